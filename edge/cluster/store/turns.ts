/**
 * Keeps compare-and-set fair between nodes. A node near the configuration group's coordinator wins every race, so one
 * that keeps losing claims a turn, and the others wait until it has written. Safety never depends on a claim.
 *
 * A lock around every change would add two round trips without contention. Forwarding all changes to one node would need a wire
 * format for each kind of change.
 */
import type { Change, Kv } from "../../../services/api.ts";
import { type After, sleep } from "../../../services/call/activities.ts";

export const turnPrefix = "cluster/turns/";

/** The claim of a node that has crashed expires after this long. No node waits longer for its turn. */
const turnMs = 3_000;

export class Turns {
  readonly #kv: Kv;
  readonly #after: After;
  readonly #closing: AbortSignal;
  /** The keys of all claims. They sort by age. */
  readonly #claims = new Set<string>();
  #own: string | null = null;
  #onChange: () => void = () => {};

  constructor(kv: Kv, after: After, closing: AbortSignal) {
    this.#kv = kv;
    this.#after = after;
    this.#closing = closing;
  }

  /** Whether another node's claim comes first. */
  get isTaken(): boolean {
    return [...this.#claims].some((key) => this.#own === null || key < this.#own);
  }

  /** Takes an event of a watch that includes `turnPrefix`. */
  observe(change: Change): void {
    if (change.kind === "delete") this.#claims.delete(change.key);
    if (change.kind === "put" && change.entry.key.startsWith(turnPrefix)) this.#claims.add(change.entry.key);
    this.#onChange();
  }

  /** Call when the watch has ended, since the next one lists all claims again. */
  reset(): void {
    this.#claims.clear();
    this.#onChange();
  }

  /** Joins the queue, unless this node is in it. */
  async claim(signal: AbortSignal): Promise<void> {
    this.#own ??= await this.#kv.add(turnPrefix, "", { ttlMs: turnMs, signal }).then(({ key }) => key);
  }

  /** Waits until no other claim comes first, or until those should have expired. */
  async wait(): Promise<void> {
    if (!this.isTaken) return;
    const over = new AbortController();
    const end = (): void => over.abort();
    this.#onChange = () => this.isTaken || end();
    this.#closing.addEventListener("abort", end);
    await sleep(this.#after, turnMs, over.signal);
    this.#closing.removeEventListener("abort", end);
    if (!over.signal.aborted) this.#claims.clear();
  }

  release(): void {
    if (this.#own === null) return;
    this.#claims.delete(this.#own);
    // If this fails, the claim expires.
    this.#kv.delete(this.#own, { signal: this.#closing }).catch(() => {});
    this.#own = null;
  }
}
