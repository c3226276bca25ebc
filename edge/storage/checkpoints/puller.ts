/** Requests files from peers, and fetches them in concurrent, rate-limited pieces. */
import type { Millis, NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import type { Offer, Piece, Pull, Seek } from "../../../core/message.ts";
import type { Position } from "../../../core/position.ts";
import { TransferWindow } from "../../../services/call/pacing/transfer_window.ts";
import type { Clock } from "../../runtime.ts";
import type { Checkpointing } from "./checkpointing.ts";
import { pieceBytes } from "./provider.ts";
import type { CheckpointLimits } from "./limits.ts";
import type { PartialFile } from "../data/partial_file.ts";

/** A file that peers have. */
export interface Found {
  /** The name under which they offer it. */
  readonly name: string;
  readonly position: Position;
  readonly bytes: number;
  /** The nodes that have it. */
  readonly sources: readonly NodeId[];
}

/** The least that is requested at a time. */
const windowBytesMin = 4 * pieceBytes;
/**
 * Minimum size of a request. On a slow link a whole piece may exceed the response timeout, so it is fetched in
 * parts.
 */
const partBytesMin = 4 << 10;
/** Maximum back-off after a slow piece. */
const restMsMax: Millis = 100;
/** An attempt is abandoned after this many consecutive failures. */
const failuresMax = 8;

type Reply = Offer | Piece;

export interface PullerOptions {
  readonly node: Checkpointing;
  readonly clock: Clock;
  readonly limits: CheckpointLimits;
}

export class Puller {
  readonly #options: PullerOptions;
  readonly #waiting = new Map<
    number,
    { readonly from: NodeId; readonly reply: (message: Reply | null) => void }
  >();
  readonly #fills = new Set<Promise<boolean>>();
  /** Shared equally by the files that are being fetched. */
  readonly #window: TransferWindow;
  /** Functions that end the waits between pieces. */
  readonly #pauses = new Set<() => void>();
  /** Bytes per request: halved after a timeout, and increased by a quarter after a response. */
  #partBytes = pieceBytes;
  #request = 0;
  #closed = false;

  constructor(options: PullerOptions) {
    this.#options = options;
    this.#window = new TransferWindow({ bytesMin: windowBytesMin, bytesMax: options.limits.windowBytes });
  }

  onReply(from: NodeId, message: Reply): void {
    const waiting = this.#waiting.get(message.request);
    if (waiting?.from === from) waiting.reply(message);
  }

  /** Resolves when all writes to partial files have ended. */
  async close(): Promise<void> {
    this.#closed = true;
    for (const { reply } of this.#waiting.values()) reply(null);
    for (const end of this.#pauses) end();
    await Promise.allSettled(this.#fills);
  }

  /** Returns the node's offer for this name, or null if it does not respond. */
  async seek(node: NodeId, replica: string): Promise<Offer | null> {
    const reply = await this.#ask(node, (request) => ({ kind: "seek", request, replica }));
    return reply?.kind === "offer" && reply.replica === replica ? reply : null;
  }

  /** Fetches the rest of the file. Returns false if the transfer was interrupted. */
  async fill(part: PartialFile, found: Found): Promise<boolean> {
    if (this.#fills.size === 0) this.#window.reset();
    const filled = this.#fill(part, found);
    this.#fills.add(filled);
    return await filled.finally(() => this.#fills.delete(filled));
  }

  async #fill(part: PartialFile, found: Found): Promise<boolean> {
    const before = part.bytes;
    const { clock, limits } = this.#options;
    const began = clock.now().mono;
    const coming: { readonly piece: Promise<Uint8Array | null>; readonly askedAt: Millis }[] = [];
    let quickestMs = Infinity;
    let restedMs = 0;
    for (let asked = before; part.bytes < found.bytes;) {
      while (coming.length < this.#piecesEach && asked < found.bytes) {
        const length = Math.min(pieceBytes, found.bytes - asked);
        coming.push({ piece: this.piece(found, asked, length), askedAt: clock.now().mono });
        asked += length;
      }
      const { piece, askedAt } = coming.shift()!;
      const bytes = await piece;
      if (bytes === null || this.#closed) {
        MARK: mark?.("checkpoint transfer: a download is interrupted");
        await part.leave();
        return false;
      }
      await part.append(bytes);
      // Responses slow down when either node is under client load, so back off by the extra latency.
      const tookMs = clock.now().mono - askedAt;
      quickestMs = Math.min(quickestMs, tookMs);
      if (!this.#window.hasGrown) restedMs += Math.min(restMsMax, Math.max(0, tookMs - 2 * quickestMs));
      await this.#until(began + restedMs + (part.bytes - before) / limits.bytesPerSecond * 1_000);
    }
    return true;
  }

  get #piecesEach(): number {
    return Math.max(1, Math.floor(this.#window.bytes / pieceBytes / Math.max(1, this.#fills.size)));
  }

  /** Fetches one piece of the file. Returns null on failure. */
  async piece(found: Found, offset: number, length: number): Promise<Uint8Array | null> {
    const rotation = Math.floor(offset / pieceBytes);
    const piece = new Uint8Array(length);
    let at = 0;
    for (let failures = 0; failures < failuresMax && !this.#closed;) {
      const reachable = found.sources.filter((node) => this.#options.node.isReachable(node));
      // Heartbeats can be late, so a suspected peer gets one request. After that, other peers may offer an
      // equivalent file.
      if (reachable.length === 0 && failures > 0) return null;
      const sources = reachable.length > 0 ? reachable : found.sources;
      const node = sources[(rotation + failures) % sources.length]!;
      const bytes = await this.#part(
        node,
        found.name,
        found.position,
        offset + at,
        Math.min(length - at, this.#partBytes),
      );
      if (bytes === null) {
        failures++;
        continue;
      }
      // The response is empty if the peer has replaced this checkpoint with newer ones.
      if (bytes.byteLength === 0) return null;
      if (bytes.byteLength === length) return bytes;
      piece.set(bytes, at);
      at += bytes.byteLength;
      if (at === length) return piece;
      failures = 0;
    }
    return null;
  }

  /** Fetches one part. The result is empty if the peer no longer has the file, and null without a valid response. */
  async #part(
    node: NodeId,
    replica: string,
    position: Position,
    offset: number,
    length: number,
  ): Promise<Uint8Array | null> {
    const { clock } = this.#options;
    const askedAt = clock.now().mono;
    const reply = await this.#ask(
      node,
      (request) => ({ kind: "pull", request, replica, position, offset, length }),
    );
    if (reply === null) {
      this.#partBytes = Math.max(partBytesMin, Math.floor(this.#partBytes / 2));
      this.#window.reset();
    }
    if (reply?.kind !== "piece") return null;
    const { bytes } = reply;
    if (bytes.byteLength > 0 && (reply.offset !== offset || bytes.byteLength !== length)) return null;
    // Shorter responses are quicker, and would make whole pieces look delayed.
    if (bytes.byteLength === pieceBytes) this.#window.answered(pieceBytes, clock.now().mono - askedAt, node);
    this.#partBytes = Math.min(pieceBytes, Math.ceil(this.#partBytes * 1.25));
    return bytes;
  }

  #ask(node: NodeId, message: (request: number) => Seek | Pull): Promise<Reply | null> {
    if (this.#closed) return Promise.resolve(null);
    const request = this.#request = (this.#request + 1) >>> 0;
    return new Promise((resolve) => {
      const cancel = this.#options.clock.wakeAt(
        this.#options.clock.now().mono + this.#options.limits.answerMs,
        () => reply(null),
      );
      const reply = (found: Reply | null): void => {
        cancel();
        this.#waiting.delete(request);
        resolve(found);
      };
      this.#waiting.set(request, { from: node, reply });
      this.#options.node.send(node, message(request));
    });
  }

  #until(at: Millis): Promise<void> {
    if (at <= this.#options.clock.now().mono || this.#closed) return Promise.resolve();
    return new Promise((resolve) => {
      const end = (): void => {
        cancel();
        this.#pauses.delete(end);
        resolve();
      };
      const cancel = this.#options.clock.wakeAt(at, end);
      this.#pauses.add(end);
    });
  }
}
