/**
 * The stream from this node to each other one: parts, votes, steps, results and probes. What a tick adds to it shares a packet,
 * and if the node is busy, so does what a period adds to a stream to another region (pacer.ts). Nodes that share no group
 * exchange no heartbeats, so messages carry their sender's clock.
 */
import { type Millis, type NodeId, type Origin, origin, originNode } from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import type { Orderer } from "../replica/orderer.ts";
import { type Codec, decodeNote, encodeNote, type Message } from "./notes.ts";
import type { Pacer } from "./pacer.ts";
import { decodePlainVote, encodePlainVote } from "./plain_votes.ts";
import { areApart } from "./regions.ts";

/** A larger message gets a note of its own, so that small ones do not wait for it on the link. */
const sharedBytesMax = 16_000;

/** Addresses whichever incarnation of the node is running. */
export function anyIncarnation(node: NodeId): Origin {
  return origin(node, 0);
}

export interface CourierOptions {
  readonly orderer: Orderer;
  readonly codec: Codec;
  readonly pacer: Pacer;
}

interface Stream {
  /** By the incarnation that they address. */
  readonly messages: Map<Origin, Message[]>;
  readonly notes: Uint8Array[];
}

export class Courier {
  /** Gets the messages that arrive. */
  receive: (from: Origin, message: Message) => void = () => {};
  readonly #orderer: Orderer;
  readonly #codec: Codec;
  readonly #pacer: Pacer;
  readonly #queued = new Map<NodeId, Stream>();
  readonly #sentMs = new Map<NodeId, Millis>();
  #isFlushDue = false;
  #isClosed = false;

  constructor({ orderer, codec, pacer }: CourierOptions) {
    this.#orderer = orderer;
    this.#codec = codec;
    this.#pacer = pacer;
    orderer.listen((_from, bytes) => this.#onNote(bytes));
  }

  /** Best-effort. `to` may be this node. */
  send(to: Origin, message: Message): void {
    const { messages } = this.#streamTo(originNode(to));
    const queued = messages.get(to);
    const alike = message.kind !== "logged"
      ? undefined
      : queued?.findLast((one) =>
        one.kind === "logged" && one.group === message.group && one.step === message.step
      );
    if (alike?.kind === "logged" && message.kind === "logged") alike.stamps.push(...message.stamps);
    else if (!queued?.push(message)) messages.set(to, [message]);
  }

  /** Like `Orderer.tell`. */
  tell(nodes: readonly NodeId[], note: Uint8Array): void {
    for (const node of nodes) this.#streamTo(node).notes.push(note);
  }

  close(): void {
    this.#flush(false);
    this.#isClosed = true;
  }

  /** Sends what need not wait now, rather than when the current task ends. */
  readonly flush = (): void => this.#flush(this.#pacer.isBusy);

  #flush(isBusy: boolean): void {
    this.#isFlushDue = false;
    if (this.#isClosed || this.#queued.size === 0) return this.#queued.clear();
    const { self, topology, multiGroup } = this.#orderer;
    const { mono } = multiGroup.clock();
    for (const [node, stream] of [...this.#queued]) {
      // A part has its timestamp, and the proposer has waited for the period before it chose that.
      const isHeld = isBusy && areApart(topology, self, node) && !hasPart(stream) &&
        this.#pacer.holds(this.#sentMs.get(node) ?? -Infinity, this.flush);
      MARK: mark?.("commit: a stream waits for its period", isHeld);
      // Messages to this node may have led to another flush.
      if (!isHeld && this.#queued.get(node) === stream) {
        this.#queued.delete(node);
        this.#sentMs.set(node, mono);
        for (const note of stream.notes) this.#orderer.tell([node], note);
        for (const [to, messages] of stream.messages) this.#transmit(to, messages);
      }
    }
  }

  #streamTo(node: NodeId): Stream {
    if (!this.#isFlushDue) void Promise.resolve().then(this.flush);
    this.#isFlushDue = true;
    let stream = this.#queued.get(node);
    if (stream === undefined) this.#queued.set(node, stream = { messages: new Map(), notes: [] });
    return stream;
  }

  #transmit(to: Origin, messages: readonly Message[]): void {
    const { self, origin: from, multiGroup } = this.#orderer;
    if (originNode(to) === self) return messages.forEach((message) => this.#deliver(from, () => message));
    const { stamp: clock, mono } = multiGroup.clock();
    const tell = (encoded: readonly Uint8Array[]): void =>
      this.#orderer.tell([originNode(to)], encodeNote({ from, to, clock }, encoded));
    let [shared, bytes] = [[] as Uint8Array[], 0];
    for (const message of messages) {
      // The wait for the period is no distance.
      const sent = message.kind === "probe" ? { ...message, sentMs: mono } : message;
      const encoded = encodePlainVote(sent) ?? this.#codec.encode(sent);
      if (shared.length > 0 && bytes + encoded.byteLength > sharedBytesMax) {
        tell(shared);
        [shared, bytes] = [[], 0];
      }
      shared.push(encoded);
      bytes += encoded.byteLength;
    }
    tell(shared);
  }

  #onNote(bytes: Uint8Array): void {
    const note = this.#isClosed ? null : decodeNote(bytes);
    if (note === null) return;
    if (note.clock > this.#orderer.multiGroup.clock().stamp) this.#orderer.multiGroup.observe(note.clock);
    const { self, origin } = this.#orderer;
    if (note.to !== origin && note.to !== anyIncarnation(self)) return;
    for (const message of note.messages) {
      this.#deliver(note.from, () => decodePlainVote(message) ?? this.#codec.decode(message) as Message);
    }
  }

  #deliver(from: Origin, read: () => Message): void {
    try {
      this.receive(from, read());
    } catch (error) {
      // No message changes replicated state, so a faulty one is no reason to stop the node.
      this.#orderer.report(error);
    }
  }
}

function hasPart({ messages }: Stream): boolean {
  return messages.values().some((queued) => queued.some(({ kind }) => kind === "part"));
}
