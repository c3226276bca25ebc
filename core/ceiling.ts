/**
 * The clock may only state values up to a ceiling that is on disk, so that no later life states a lower one. A higher
 * ceiling is written well before the clock gets there.
 */
import type { Context } from "./context.ts";
import type { Lsn, Micros, Millis, Stamp } from "./ids.ts";
import type { Topology } from "./topology.ts";

/** A node counts as in use for this long after its start, and after a command. Whoever holds a lock of a minute renews it sooner. */
const inUseMs: Millis = 30_000;

export class Ceiling {
  readonly #context: Context;
  /** The list that `#lead` was taken from: it is replaced when the cluster changes. */
  #groups: Topology["groups"] = [];
  #lead: Micros = 0;
  #startedAt: Millis | null = null;
  /** From the journal, at the start. */
  restored: Stamp = 0;
  /** The one that is being written. */
  #next: { readonly lsn: Lsn; readonly stamp: Stamp } | null = null;

  constructor(context: Context) {
    this.#context = context;
  }

  /** The highest that the journal has, or will have. */
  get stamp(): Stamp {
    return Math.max(this.#context.clock.ceiling, this.#next?.stamp ?? 0);
  }

  restore(stamp: Stamp): void {
    this.restored = Math.max(this.restored, stamp);
  }

  persisted(upTo: Lsn): void {
    if (this.#next === null || this.#next.lsn > upTo) return;
    this.#context.clock.raise(this.#next.stamp);
    this.#next = null;
  }

  /**
   * A crash takes the clock to its ceiling. While it is ahead of the wall clock because of that, it runs slowly, and the next
   * ceiling need not be as far away: otherwise each crash in a row would add to the distance.
   *
   * Entries that are written meanwhile outlive their time by that distance. So it is short while the node is in use, and
   * writes anyway.
   */
  raise(): void {
    const { clock, limits, out, now, activeUntil } = this.#context;
    if (this.#next !== null) return;
    this.#startedAt ??= now;
    const isInUse = now < Math.max(this.#startedAt, activeUntil) + inUseMs;
    const ahead = limits.clockAheadMicros / (isInUse ? 4 : 1);
    const room = Math.max(ahead - clock.aheadOfWall, limits.clockAheadMicros / 16);
    const needed = clock.last + this.#largestLead() + room / 2;
    if (clock.ceiling >= needed) return;
    const stamp = Math.ceil(needed + room / 2);
    this.#next = { lsn: out.record({ kind: "ceiling", stamp }), stamp };
  }

  #largestLead(): Micros {
    const { groups } = this.#context.topology;
    if (groups !== this.#groups) {
      this.#groups = groups;
      this.#lead = Math.max(0, ...groups.map(({ leadMicros }) => leadMicros));
    }
    return this.#lead;
  }
}
