/**
 * All streams of a connection, in both directions, and their flow control (RFC 9000 section 4): 4 MiB of
 * credit per stream and 32 MiB in total, replenished as bytes are delivered.
 */
import type { FrameWriter } from "./frames.ts";
import { isBulk, Lanes } from "./lanes.ts";
import { ParityReceiver } from "./parity.ts";
import { ReceiveStream } from "./receive_stream.ts";
import { highWaterBytes, lowWaterBytes, type Piece, SendStream } from "./send_stream.ts";

export const streamWindowBytes = 4_194_304;
export const connectionWindowBytes = 33_554_432;
/** The most streams that a peer may open. Stream numbers are lanes, and below twice 65 536. */
export const streamsMax = 8_192;
const streamNumberMax = 131_071;
/** Stands for the credit of the whole connection where a stream number is expected. */
export const connectionCredit = -1;
/** A WINDOW frame for this stream, which cannot exist, asks for parity. */
const parityRequest: number = streamNumberMax + 1;
/** One for this stream allows the ACK of its packet to wait for `limit` milliseconds. */
export const patienceOffer: number = streamNumberMax + 2;
/** Credit is announced when this share of it has been used, so a long path can keep the rest in flight. */
const announceShare = 1 / 8;
const windowFrameBytesMax = 1 + 4 + 8;

export interface StreamEvents {
  onStream(stream: number, bytes: Uint8Array): void;
  onWritable(stream: number): void;
}

export class Streams {
  retransmittedBytes = 0;
  /** Lost pieces that parity has replaced. */
  repairedPieces = 0;
  peerWantsParity = false;
  readonly #events: StreamEvents;
  readonly #sending = new Map<number, SendStream>();
  readonly #receiving = new Map<number, ReceiveStream>();
  readonly #lanes: Lanes = new Lanes();
  /** Streams whose new credit must be announced to the peer; `connectionCredit` and `parityRequest` may be among them. */
  readonly #owed = new Set<number>();
  /** Streams blocked by connection-level flow control. */
  readonly #held = new Set<SendStream>();
  readonly #writable: number[] = [];
  #hasAskedForParity = false;
  /** Null until the peer sends parity. */
  #parity: ParityReceiver | null = null;
  #sent = 0;
  #sendLimit = connectionWindowBytes;
  #furthest = 0;
  #delivered = 0;
  #receiveLimit = connectionWindowBytes;

  constructor(events: StreamEvents) {
    this.#events = events;
  }

  /** Whether anything can be sent now. */
  get ready(): boolean {
    return !this.#lanes.empty || this.#owed.size > 0;
  }

  get unsentBytes(): number {
    let sum = 0;
    for (const stream of this.#sending.values()) sum += stream.unsentBytes;
    return sum;
  }

  /** Bytes written to bulk lanes and not acknowledged. */
  get bulkBytes(): number {
    let sum = 0;
    for (const stream of this.#sending.values()) if (isBulk(stream.id)) sum += stream.unackedBytes;
    return sum;
  }

  /** Bytes written and not acknowledged. */
  get unackedBytes(): number {
    let sum = 0;
    for (const stream of this.#sending.values()) sum += stream.unackedBytes;
    return sum;
  }

  write(id: number, bytes: Uint8Array): boolean {
    let stream = this.#sending.get(id);
    if (stream === undefined) {
      stream = new SendStream(id, streamWindowBytes);
      this.#sending.set(id, stream);
    }
    stream.write(bytes);
    this.#schedule(stream);
    if (stream.unsentBytes <= highWaterBytes) return true;
    stream.waited = true;
    return false;
  }

  /** Writes credit first, then bytes by priority, until the packet is full or nothing is left. */
  fill(writer: FrameWriter, pieces: Piece[], windows: number[]): void {
    for (const id of this.#owed) {
      if (writer.room < windowFrameBytesMax) return;
      this.#owed.delete(id);
      windows.push(id);
      this.#announce(id, writer);
    }
    for (let stream = this.#lanes.shift(); stream !== null; stream = this.#lanes.shift()) {
      const piece = stream.fill(writer, this.#sendLimit - this.#sent);
      if (piece === null) {
        // The packet is full, or the stream waits for credit until a WINDOW of the peer schedules it again.
        if (!stream.ready(this.#sendLimit - this.#sent)) {
          if (stream.unsentBytes > 0) this.#held.add(stream);
          continue;
        }
        this.#lanes.unshift(stream);
        return;
      }
      pieces.push(piece);
      if (piece.isNew) this.#sent += piece.end - piece.start;
      else this.retransmittedBytes += piece.end - piece.start;
      this.#schedule(stream);
      if (stream.waited && stream.unsentBytes <= lowWaterBytes) {
        stream.waited = false;
        this.#writable.push(stream.id);
      }
    }
  }

  /** Tells writers to resume. Separate from `fill`, because they write synchronously. */
  notify(): void {
    while (this.#writable.length > 0) this.#events.onWritable(this.#writable.shift()!);
  }

  acked(pieces: readonly Piece[]): void {
    for (const { stream, start, end } of pieces) stream.acked(start, end);
  }

  lost(pieces: readonly Piece[], windows: readonly number[]): void {
    for (const { stream, start, end } of pieces) {
      stream.lost(start, end);
      this.#schedule(stream);
    }
    for (const id of windows) this.#owed.add(id);
  }

  /** Returns null on success, "full" if the peer must retransmit the bytes, or else its protocol violation. */
  receive(id: number, offset: number, bytes: Uint8Array): string | null {
    let stream = this.#receiving.get(id);
    if (stream === undefined) {
      if (id > streamNumberMax || this.#receiving.size >= streamsMax) {
        return `the peer opens stream ${id} beyond the ${streamsMax} allowed`;
      }
      stream = new ReceiveStream(id, streamWindowBytes);
      this.#receiving.set(id, stream);
    }
    const end = offset + bytes.byteLength;
    if (end > stream.limit) {
      return `the peer sends ${end} bytes on stream ${id}, which may have ${stream.limit}`;
    }
    const further = Math.max(0, end - stream.furthest);
    if (this.#furthest + further > this.#receiveLimit) {
      return "the peer exceeds the connection's flow control limit";
    }
    const before = stream.delivered;
    if (!isBulk(id)) {
      this.#parity?.keep(id, offset, bytes);
      if (offset > before && !this.#hasAskedForParity) this.#askForParity();
    }
    if (!stream.receive(offset, bytes, (part) => this.#events.onStream(id, part))) return "full";
    this.#furthest += further;
    this.#delivered += stream.delivered - before;
    if (stream.limit - stream.delivered <= streamWindowBytes * (1 - announceShare)) this.#owed.add(id);
    if (this.#receiveLimit - this.#delivered <= connectionWindowBytes / 2) this.#owed.add(connectionCredit);
    return null;
  }

  /** Returns the same as `receive`. */
  receiveParity(id: number, offset: number, spanBytes: number, bytes: Uint8Array): string | null {
    this.#parity ??= new ParityReceiver();
    const delivered = this.#receiving.get(id)?.delivered ?? 0;
    if (delivered >= offset + spanBytes) return null;
    const repaired = this.#parity.repair(id, offset, spanBytes, bytes);
    if (repaired === null) return null;
    this.repairedPieces += 1;
    return this.receive(id, repaired.start, repaired.bytes);
  }

  onStreamWindow(id: number, limit: number): void {
    if (id === parityRequest) this.peerWantsParity = true;
    const stream = this.#sending.get(id);
    if (stream === undefined || limit <= stream.limit) return;
    stream.limit = limit;
    this.#schedule(stream);
  }

  onConnectionWindow(limit: number): void {
    if (limit <= this.#sendLimit) return;
    this.#sendLimit = limit;
    for (const stream of this.#held) this.#schedule(stream);
    this.#held.clear();
  }

  #schedule(stream: SendStream): void {
    if (stream.ready(this.#sendLimit - this.#sent)) this.#lanes.push(stream);
    else if (stream.unsentBytes > 0) this.#held.add(stream);
  }

  #askForParity(): void {
    this.#hasAskedForParity = true;
    this.#owed.add(parityRequest);
  }

  #announce(id: number, writer: FrameWriter): void {
    if (id === parityRequest) return writer.streamWindow(id, 0);
    if (id === connectionCredit) {
      this.#receiveLimit = Math.max(this.#receiveLimit, this.#delivered + connectionWindowBytes);
      writer.connectionWindow(this.#receiveLimit);
      return;
    }
    const stream = this.#receiving.get(id)!;
    stream.limit = Math.max(stream.limit, stream.delivered + streamWindowBytes);
    writer.streamWindow(id, stream.limit);
  }
}
