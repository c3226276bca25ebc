/**
 * Forward error correction for busy control and ordering lanes. At thousands of packets a second, even rare
 * loss keeps an ordered stream waiting for some retransmission most of the time. So after every few packets of
 * a stream, the sender adds their parity, from which the receiver rebuilds any one of them.
 *
 * A span of the stream is cut into rows as long as its longest piece, and the parity is the XOR of the rows. A
 * lost piece takes at most one byte from each column, wherever it begins:
 *
 *   a b c d        The piece "g h i j" is lost.
 *   e f . .        g = parity[2] ^ c ^ k
 *   . . k l
 */
import type { Millis } from "../../../../core/ids.ts";
import { type FrameWriter, parityHeaderBytes, paritySpanBytesMax } from "./frames.ts";
import { Ranges } from "./ranges.ts";
import type { Piece, SendStream } from "./send_stream.ts";

/** At 2 % loss, one span in fifty loses two packets, and waits for a retransmission. */
const rowsMax = 10;
/** A span that has not filled is closed after this fraction of an RTT. */
const openRtts = 1 / 8;
/** A stream that has had a backlog for this many RTTs saturates the path. Parity would only slow it down. */
const backlogRtts = 2;
/** The receiver keeps this many of the newest pieces, of all streams together. */
const keptPieces = 256;

interface Span {
  readonly stream: SendStream;
  readonly start: number;
  readonly dueAt: Millis;
  end: number;
  rowBytes: number;
}

export class ParitySender {
  /** In the order in which they were opened. */
  readonly #open = new Map<SendStream, Span>();
  readonly #closed: Span[] = [];
  readonly #backlogSince = new Map<SendStream, Millis>();

  /** When to call `closeDue`. */
  get dueAt(): Millis {
    return this.#open.size === 0 ? Infinity : this.#open.values().next().value!.dueAt;
  }

  get ready(): boolean {
    return this.#closed.length > 0;
  }

  /** Call for each piece that is sent for the first time. `isCopied`: it is protected otherwise. */
  sent(piece: Piece, isCopied: boolean, roundTripMs: Millis, now: Millis): void {
    const { stream } = piece;
    const since = this.#backlogSince.get(stream) ?? now;
    if (stream.unsentBytes === 0) this.#backlogSince.delete(stream);
    else this.#backlogSince.set(stream, since);
    if (!isCopied && now - since <= backlogRtts * roundTripMs) {
      this.#cover(piece, now + openRtts * roundTripMs);
    }
  }

  closeDue(now: Millis): void {
    while (this.dueAt <= now) this.#close(this.#open.values().next().value!);
  }

  /** Writes the parity of the oldest closed span, unless it has been acknowledged or the path MTU has shrunk. */
  fill(writer: FrameWriter): void {
    const { stream, start, end, rowBytes } = this.#closed.shift()!;
    if (parityHeaderBytes(stream.id, start, end - start, rowBytes) + rowBytes > writer.room) return;
    const parity = new Uint8Array(rowBytes);
    let at = 0;
    const copy = (bytes: Uint8Array): void => {
      fold(parity, at, bytes);
      at += bytes.byteLength;
    };
    if (stream.read(start, end, { copy })) writer.parity(stream.id, start, end - start, parity);
  }

  #cover({ stream, start, end }: Piece, dueAt: Millis): void {
    const previous = this.#open.get(stream);
    if (previous !== undefined && end - previous.start > paritySpanBytesMax) this.#close(previous);
    const span = this.#open.get(stream) ?? { stream, start, dueAt, end, rowBytes: 0 };
    this.#open.set(stream, span);
    span.end = end;
    span.rowBytes = Math.max(span.rowBytes, end - start);
    if (end - span.start > (rowsMax - 1) * span.rowBytes) this.#close(span);
  }

  #close(span: Span): void {
    this.#open.delete(span.stream);
    this.#closed.push(span);
  }
}

/** Bytes of a stream, from `start` on. */
interface Part {
  readonly id: number;
  readonly start: number;
  readonly bytes: Uint8Array;
}

export class ParityReceiver {
  readonly #kept: Part[] = [];
  #next = 0;

  /** Keeps a copy, because the stream's reader may modify what it is given. */
  keep(id: number, start: number, bytes: Uint8Array): void {
    this.#kept[this.#next] = { id, start, bytes: new Uint8Array(bytes) };
    this.#next = (this.#next + 1) % keptPieces;
  }

  /** The bytes that are missing from the span. Null if there are none, or too many. */
  repair(id: number, start: number, spanBytes: number, parity: Uint8Array): Part | null {
    const missing = new Ranges();
    missing.add(start, start + spanBytes);
    const rest = new Uint8Array(parity);
    for (const part of this.#kept) {
      const end = part.start + part.bytes.byteLength;
      if (part.id !== id || end <= start || part.start >= start + spanBytes) continue;
      // Retransmissions overlap, and a byte that is folded in twice cancels out.
      for (let at = 0; at < missing.count; at += 1) {
        const [from, to] = [Math.max(part.start, missing.starts[at]!), Math.min(end, missing.ends[at]!)];
        if (from < to) fold(rest, from - start, part.bytes.subarray(from - part.start, to - part.start));
      }
      missing.remove(part.start, end);
    }
    if (missing.count !== 1) return null;
    const from = missing.starts[0]!;
    const length = missing.ends[0]! - from;
    if (length > rest.byteLength) return null;
    const bytes = new Uint8Array(length);
    for (let at = 0; at < length; at += 1) bytes[at] = rest[(from - start + at) % rest.byteLength]!;
    return { id, start: from, bytes };
  }
}

/** XORs bytes that begin at `offset` of a span into their columns. */
function fold(parity: Uint8Array, offset: number, bytes: Uint8Array): void {
  const rowBytes = parity.length;
  for (let at = 0, column = offset % rowBytes; at < bytes.length; column = 0) {
    const end = Math.min(bytes.length, at + rowBytes - column);
    while (at < end) parity[column++]! ^= bytes[at++]!;
  }
}
