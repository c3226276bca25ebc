/**
 * The incarnations of this node that its journal covers. An epoch names each acceptor's incarnation
 * at the time of the proposal. A node that remembers that incarnation has lost none of its votes in
 * the epoch.
 */
import type { JournalRecord } from "./effects.ts";
import type { Group } from "./group/group.ts";
import type { GroupId, Lsn, Millis } from "./ids.ts";
import type { Outbox } from "./outbox.ts";

/** Number of recent incarnations that are always kept, besides those that current epochs name. */
const recentMax = 1_024;
/** By then, a node that has caught up has also adopted the configuration, whose new groups name incarnations too. */
const settleMs: Millis = 60_000;

/**
 * An alias of an incarnation that is valid in one group only, remembered after rejoining that
 * group. Remembering the incarnation itself would let the node vote in other groups that name it,
 * without having rejoined them.
 */
export function incarnationIn(group: GroupId, incarnation: number): number {
  return (incarnation ^ Math.imul(group, 0x9e3779b1)) >>> 0;
}

export class Incarnations {
  readonly #own: number;
  /** The journal record that names this incarnation; null if there is none. */
  #noted: Lsn | null = null;
  #isDurable = false;
  /** Since when each rebase has found this node caught up, and no change open. */
  #settledAt: Millis = Infinity;
  /** The newest comes last. */
  readonly #remembered = new Set<number>();

  /** `own`: the current incarnation. */
  constructor(own: number) {
    this.#own = own;
  }

  has(incarnation: number): boolean {
    return incarnation === this.#own || this.#remembered.has(incarnation);
  }

  /**
   * The journal must name this incarnation before an epoch can. Needed only in clusters whose
   * acceptors may change.
   */
  note(out: Outbox): void {
    if (this.#noted === null) this.#noted = out.record(recordOf(this.#own));
  }

  persisted(upTo: Lsn): void {
    if (this.#noted !== null && upTo >= this.#noted) this.#isDurable = true;
  }

  /**
   * Whether a restart would lose this incarnation. While true, no peer may learn it and put it into
   * an epoch.
   */
  get isSecret(): boolean {
    return this.#noted !== null && !this.#isDurable;
  }

  /**
   * The journal names it, or this node has since recovered everything that it could have lost from
   * it.
   */
  remember(incarnation: number): void {
    if (!this.has(incarnation)) this.#remembered.add(incarnation);
  }

  /** The journal has a gap, so it covers only the current incarnation. */
  forget(): void {
    this.#remembered.clear();
  }

  /**
   * Records for the next incarnation. An epoch of which this node has yet to learn may name any earlier one, however long a
   * crash loop has lasted. So old ones are dropped only by a node that knows all epochs.
   */
  records(groups: readonly Group[], now: Millis): JournalRecord[] {
    // A rebase can come before `note`, and must keep what the journal has covered so far.
    if (this.#noted === null) return [...this.#remembered].map(recordOf);
    this.#settledAt = groups.every(knowsEpochs) ? Math.min(this.#settledAt, now) : Infinity;
    if (now >= this.#settledAt + settleMs) {
      const named = new Set(groups.flatMap(({ rejoining }) => rejoining.keptIncarnations));
      const unnamed = [...this.#remembered].filter((incarnation) => !named.has(incarnation));
      for (const incarnation of unnamed.slice(0, -recentMax)) this.#remembered.delete(incarnation);
    }
    return [...this.#remembered, this.#own].map(recordOf);
  }
}

function recordOf(incarnation: number): JournalRecord {
  return { kind: "life", incarnation };
}

/** A follower of the configuration group sees no coordinator, and goes by its contacts. */
function knowsEpochs({ id, epochs, lag, shape, node }: Group): boolean {
  if (epochs.wanted !== null) return false;
  return shape.isFollower ? node.reportedCoordinator(id) !== 0 && lag.entries === 0 : lag.isCaughtUp;
}
