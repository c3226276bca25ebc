/** gRPC over HTTP/2: each message has a flag byte and a big-endian length, and the status is in the trailers. */
import type { Exchange } from "../../../runtime/serve_rpc.ts";
import { joined } from "../../../util/text.ts";
import { decode, type Encodable, encode, type Type } from "../protobuf.ts";
import { codes, RpcError } from "./errors.ts";
import { lastField, Outbox, sharedIn, withoutLast } from "./outbox.ts";

/** How the messages of one call travel: over gRPC, or the JSON gateway. */
export interface Wire {
  /** Null at the end of the requests. `onBytes` is told what arrives, and may throw. */
  next<T>(type: Type<T>, bytesMax: number, onBytes?: (bytes: number) => void): Promise<T | null>;
  /** Sends a message of a stream, together with the others of this tick. Resolves when it has been written. */
  send<T>(type: Type<T>, message: Encodable<T>): Promise<void>;
  /** Sends the only response, and ends the call. */
  reply<T>(type: Type<T>, message: Encodable<T>): Promise<void>;
  end(error: RpcError | null): void;
}

/** The compares and operations of a request, including nested ones. */
export const itemsMax = 4_096;
const prefixBytes = 5;
/** Large responses are written in pieces, so that the timeout for stalled clients does not hit slow ones. */
const pieceBytes = 1 << 20;
const lastPieceBytes = 16 << 10;

/** `restBytes`: the length of further fields, which the caller sends after these. */
export function frame<T>(type: Type<T>, message: Encodable<T>, restBytes = 0): Uint8Array {
  const bytes = encode(type, message, prefixBytes);
  const length = bytes.length - prefixBytes + restBytes;
  for (let at = 1; at < prefixBytes; at++) bytes[at] = length >>> 8 * (4 - at);
  return bytes;
}

/** Splits a body into messages. */
export class Deframer {
  #chunks: Uint8Array[] = [];
  #bytes = 0;

  push(chunk: Uint8Array): void {
    this.#chunks.push(chunk);
    this.#bytes += chunk.length;
  }

  /** Null until a message is complete. One that is too large is refused as soon as its length is known. */
  take(bytesMax: number): Uint8Array | null {
    if (this.#bytes < prefixBytes) return null;
    if (this.#chunks[0]!.length < prefixBytes) this.#chunks = [joined(this.#chunks)];
    const head = this.#chunks[0]!;
    if (head[0] !== 0) {
      throw new RpcError(codes.unimplemented, "Cannot read compressed messages; disable compression");
    }
    const length = head[1]! * 2 ** 24 + (head[2]! << 16 | head[3]! << 8 | head[4]!);
    if (length > bytesMax) {
      throw new RpcError(
        codes.resourceExhausted,
        `grpc: received message larger than max (${length} vs. ${bytesMax})`,
      );
    }
    const end = prefixBytes + length;
    if (this.#bytes < end) return null;
    const all = joined(this.#chunks);
    this.#bytes -= end;
    this.#chunks = this.#bytes === 0 ? [] : [all.subarray(end)];
    return all.subarray(prefixBytes, end);
  }

  finish(): void {
    if (this.#bytes > 0) {
      throw new RpcError(codes.invalidArgument, "Cannot read the body: it ends within a message");
    }
  }
}

const unitsMs = { H: 3_600_000, M: 60_000, S: 1_000, m: 1, u: 1e-3, n: 1e-6 } as const;

/** Parses the header `grpc-timeout`. */
export function timeoutMsOf(header: string | undefined): number {
  if (header === undefined) return Infinity;
  const [, count, unit] = /^(\d{1,9})([HMSmun])$/.exec(header) ?? [];
  if (unit !== undefined) return Number(count) * unitsMs[unit as keyof typeof unitsMs];
  throw new RpcError(codes.invalidArgument, `Cannot read the grpc-timeout ${JSON.stringify(header)}`);
}

/** Writes all but the last piece of a response, and returns that. */
export async function writeMost(exchange: Exchange, bytes: Uint8Array): Promise<Uint8Array> {
  const last = Math.max(0, bytes.length - lastPieceBytes);
  for (let at = 0; at < last; at += pieceBytes) {
    await exchange.write(bytes.subarray(at, Math.min(last, at + pieceBytes)));
  }
  return last === 0 ? bytes : bytes.subarray(last);
}

const head = { "content-type": "application/grpc" };
const success = { "grpc-status": "0" };

export class GrpcWire implements Wire {
  readonly #exchange: Exchange;
  readonly #deframer = new Deframer();
  /** Null until the first message of a stream. */
  #outbox: Outbox | null = null;
  #hasResponded = false;

  constructor(exchange: Exchange) {
    this.#exchange = exchange;
  }

  async next<T>(type: Type<T>, bytesMax: number, onBytes?: (bytes: number) => void): Promise<T | null> {
    for (;;) {
      const message = this.#deframer.take(bytesMax);
      if (message !== null) return decode(type, message, itemsMax);
      const chunk = await this.#exchange.read();
      if (chunk === null) return this.#deframer.finish(), null;
      onBytes?.(chunk.length);
      this.#deframer.push(chunk);
    }
  }

  send<T>(type: Type<T>, message: Encodable<T>): Promise<void> {
    this.#respond();
    const outbox = this.#outbox ??= new Outbox(this.#exchange);
    const shared = sharedIn(type, message), { name } = lastField(type);
    const encodeEvent = (event: unknown): Uint8Array => encode(type, { [name]: [event] } as never);
    let sharedBytes = 0;
    for (const event of shared) sharedBytes += event.encoded("protobuf", encodeEvent).length;
    outbox.add(frame(shared.length === 0 ? type : withoutLast(type), message, sharedBytes));
    for (const event of shared) outbox.add(event.encoded("protobuf", encodeEvent));
    return outbox.written;
  }

  async reply<T>(type: Type<T>, message: Encodable<T>): Promise<void> {
    const bytes = frame(type, message);
    this.#respond();
    // After an await, the head and the body would each take a system call.
    this.#exchange.end(
      bytes.length <= lastPieceBytes ? bytes : await writeMost(this.#exchange, bytes),
      success,
    );
  }

  end(error: RpcError | null): void {
    const status = error === null ? success : {
      "grpc-status": String(error.code),
      "grpc-message": escaped(error.message),
      ...error.reason !== undefined && { "carillon-reason": escaped(error.reason) },
    };
    if (this.#hasResponded) (this.#outbox ?? this.#exchange).end(undefined, status);
    else this.#exchange.respond(200, { ...head, ...status }, true);
  }

  #respond(): void {
    if (!this.#hasResponded) this.#exchange.respond(200, head);
    this.#hasResponded = true;
  }
}

/** Clients limit the size of trailers. */
function escaped(text: string): string {
  return text.slice(0, 600).toWellFormed().replace(/[^ -$&-~]+/g, encodeURIComponent);
}
