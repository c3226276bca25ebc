/**
 * Sends the messages of one tick to each node in one note, and passes on those that arrive. Nodes that share no group
 * exchange no heartbeats, so every note carries its sender's clock.
 */
import { type NodeId, type Origin, origin, originNode } from "../../core/ids.ts";
import type { Orderer } from "../replica/orderer.ts";
import { type Codec, decodeNote, encodeNote, type Message } from "./notes.ts";
import { decodePlainVote, encodePlainVote } from "./plain_votes.ts";

/** A larger message gets a note of its own, so that small ones do not wait for it on the link. */
const sharedBytesMax = 16_000;

/** Addresses whichever incarnation of the node is running. */
export function anyIncarnation(node: NodeId): Origin {
  return origin(node, 0);
}

export interface CourierOptions {
  readonly orderer: Orderer;
  readonly codec: Codec;
}

export class Courier {
  readonly #orderer: Orderer;
  readonly #codec: Codec;
  readonly #receive: (from: Origin, message: Message) => void;
  #queued = new Map<Origin, Message[]>();
  #isClosed = false;

  constructor(
    { orderer, codec }: CourierOptions,
    receive: (from: Origin, message: Message) => void,
  ) {
    this.#orderer = orderer;
    this.#codec = codec;
    this.#receive = receive;
    orderer.listen((_from, bytes) => this.#onNote(bytes));
  }

  /** Best-effort. `to` may be this node. */
  send(to: Origin, message: Message): void {
    if (this.#queued.size === 0) void Promise.resolve().then(() => this.flush());
    if (!this.#queued.get(to)?.push(message)) this.#queued.set(to, [message]);
  }

  close(): void {
    this.flush();
    this.#isClosed = true;
  }

  /** Sends what is queued now, rather than when the current task ends. */
  flush(): void {
    if (this.#queued.size === 0) return;
    const queued = this.#queued;
    this.#queued = new Map();
    const { self, origin: from } = this.#orderer;
    for (const [to, messages] of this.#isClosed ? [] : queued) {
      if (originNode(to) === self) {
        for (const message of messages) this.#deliver(from, () => message);
        continue;
      }
      const head = { from, to, clock: this.#orderer.multiGroup.clock().stamp };
      const tell = (encoded: readonly Uint8Array[]): void =>
        this.#orderer.tell([originNode(to)], encodeNote(head, encoded));
      let [shared, bytes] = [[] as Uint8Array[], 0];
      for (const message of messages) {
        const encoded = encodePlainVote(message) ?? this.#codec.encode(message);
        if (shared.length > 0 && bytes + encoded.byteLength > sharedBytesMax) {
          tell(shared);
          [shared, bytes] = [[], 0];
        }
        shared.push(encoded);
        bytes += encoded.byteLength;
      }
      tell(shared);
    }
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
      this.#receive(from, read());
    } catch (error) {
      // No message changes replicated state, so a faulty one is no reason to stop the node.
      this.#orderer.report(error);
    }
  }
}
