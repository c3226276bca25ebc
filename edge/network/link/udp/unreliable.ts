/**
 * Messages of which only the newest matters: heartbeats and votes. They are sent as unreliable datagrams and
 * never retransmitted. On lossy paths with a long RTT they are sent twice.
 *
 * On a short path without loss, so is the answer to a read. Nothing follows it that could carry its ACK, which
 * would cost as much as the answer. The reader asks again if it is lost.
 */
import type { Millis, NodeId } from "../../../../core/ids.ts";
import type { Message } from "../../../../core/message.ts";
import type { Clock } from "../../../runtime.ts";

/** A vote still unsent after this long is dropped: a heartbeat has repeated it by then. */
const voteMs = 1_000;
const againMs = 3;
const farMs = 40;
const lossyRatio = 0.0005;
const nearMs = 3;
/** One lost packet exceeds this. */
const cleanRatio = 0.0002;

export interface Unreliable {
  /** A newer message with the same key supersedes this one. */
  readonly key: string;
  readonly ttlMs: Millis;
}

/** Null for a message that needs reliable, ordered delivery on this path. */
export function asUnreliable(
  message: Message,
  path: { readonly rttMinMs: number; readonly lossRatio: number } | null = null,
): Unreliable | null {
  switch (message.kind) {
    case "heartbeat":
      return { key: "heartbeat", ttlMs: message.nextInMs };
    case "vote":
      // Votes are cumulative, each for its group and ballot; in a ring one message carries
      // those of several acceptors.
      return { key: `vote ${message.group} ${message.ballot} ${votersOf(message.votes)}`, ttlMs: voteMs };
    case "answer":
      return path !== null && path.rttMinMs < nearMs && path.lossRatio < cleanRatio
        ? { key: `answer ${message.request}`, ttlMs: voteMs }
        : null;
    default:
      return null;
  }
}

function votersOf(votes: readonly { readonly node: NodeId }[]): string | number {
  return votes.length === 1 ? votes[0]!.node : votes.map(({ node }) => node).join();
}

export function isWorthRepeating(
  { rttMs, lossRatio }: { readonly rttMs: number | null; readonly lossRatio: number },
): boolean {
  return (rttMs ?? 0) > farMs && lossRatio > lossyRatio;
}

/** Sends datagrams a second time after a short delay, since losses come in bursts. */
export class RepeatedDatagrams {
  readonly #clock: Clock;
  /** The newest datagram for each key. */
  readonly #pending = new Map<string, () => void>();
  #cancel: (() => void) | null = null;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  add(key: string, send: () => void): void {
    this.#pending.set(key, send);
    this.#cancel ??= this.#clock.wakeAt(this.#clock.now().mono + againMs, () => {
      const pending = [...this.#pending.values()];
      this.close();
      for (const send of pending) send();
    });
  }

  close(): void {
    this.#cancel?.();
    this.#cancel = null;
    this.#pending.clear();
  }
}
