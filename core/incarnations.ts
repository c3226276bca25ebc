/**
 * The incarnations of this node that its journal covers. An epoch names each acceptor's incarnation
 * at the time of the proposal. A node that remembers that incarnation has lost none of its votes in
 * the epoch.
 */
import type { JournalRecord } from "./effects.ts";
import type { GroupId, Lsn } from "./ids.ts";
import type { Outbox } from "./outbox.ts";

/**
 * Number of recent incarnations kept, besides those that current epochs name. An epoch of which this node has yet to
 * learn may name any of them, and a crash loop adds many.
 */
const recentMax = 1_024;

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
    if (this.#noted === null) this.#noted = out.record({ kind: "life", incarnation: this.#own });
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

  /** Records for the next incarnation. `named`: the incarnations that current epochs name. */
  records(named: readonly number[]): JournalRecord[] {
    if (this.#noted === null) return [];
    const [all, needed] = [[...this.#remembered], new Set(named)];
    const recent = new Set(all.filter((incarnation) => !needed.has(incarnation)).slice(-recentMax));
    const kept = all.filter((incarnation) => needed.has(incarnation) || recent.has(incarnation));
    return [...kept, this.#own].map((incarnation) => ({ kind: "life", incarnation }));
  }
}
