/** What a stream sends: messages that share encoded parts with other streams, and are written together. */
import type { Exchange } from "../../../runtime/serve_rpc.ts";
import { joined } from "../../../util/text.ts";
import { SharedEvent } from "../../shared_event.ts";
import type { Field, Type } from "../protobuf.ts";

const none: readonly SharedEvent[] = [];

export function lastField(type: Type<unknown>): Field {
  return type.fields!().at(-1)!;
}

/** Empty unless the message's last field is a list of `SharedEvent`. */
export function sharedIn(type: Type<unknown>, message: unknown): readonly SharedEvent[] {
  const last = (message as Record<string, unknown>)[lastField(type).name];
  return Array.isArray(last) && last[0] instanceof SharedEvent ? last : none;
}

const shortened = new WeakMap<Type<unknown>, Type<unknown>>();

/** The type of the part that precedes the shared items. */
export function withoutLast<T>(type: Type<T>): Type<T> {
  if (!shortened.has(type)) {
    const fields = type.fields!().slice(0, -1);
    shortened.set(type, { ...type, fields: () => fields });
  }
  return shortened.get(type) as Type<T>;
}

/** The runtime gets this much at a time, so a client that reads slowly holds references instead of copies. */
const writeBytes = 64 << 10;

export class Outbox {
  readonly #exchange: Exchange;
  /** Collects pieces until the earlier ones have been written. */
  #open: Uint8Array[] | null = null;
  #written = Promise.resolve();

  constructor(exchange: Exchange) {
    this.#exchange = exchange;
  }

  /** Resolves once all pieces so far have been written. Pieces that are written together have the same promise. */
  get written(): Promise<void> {
    return this.#written;
  }

  add(piece: Uint8Array): void {
    if (this.#open !== null) return void this.#open.push(piece);
    const pieces = this.#open = [piece];
    this.#written = this.#written.then(() => this.#write(pieces));
  }

  /** Ends the response after the last piece. */
  end(bytes?: Uint8Array, trailers?: Readonly<Record<string, string>>): void {
    const end = (): void => this.#exchange.end(bytes, trailers);
    this.#written.then(end, end);
  }

  async #write(pieces: readonly Uint8Array[]): Promise<void> {
    this.#open = null;
    for (let next = 0; next < pieces.length;) {
      const first = next;
      let bytes = pieces[next++]!.length;
      while (next < pieces.length && (bytes += pieces[next]!.length) <= writeBytes) next++;
      const chunk = joined(pieces.slice(first, next));
      for (let at = 0; at < chunk.length; at += writeBytes) {
        await this.#exchange.write(chunk.length <= writeBytes ? chunk : chunk.subarray(at, at + writeBytes));
      }
    }
  }
}
