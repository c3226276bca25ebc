/**
 * The clock may report values only up to a durable ceiling, so that a later incarnation never
 * reports a lower one. A higher ceiling is written well before the clock reaches the current one.
 */
import type { Context } from "./context.ts";
import type { Lsn, Micros, Millis, Stamp } from "./ids.ts";
import type { Topology } from "./topology.ts";

/**
 * A node is in use for this long after its start or a command. The holder of a one-minute lock
 * renews it sooner.
 */
const inUseMs: Millis = 30_000;

export class Ceiling {
  readonly #context: Context;
  /** The list that `#lead` was computed from; it is replaced when the cluster changes. */
  #groups: Topology["groups"] = [];
  #lead: Micros = 0;
  #startedAt: Millis | null = null;
  /** The ceiling read from the journal at startup. */
  restored: Stamp = 0;
  /** The ceiling that is being written. */
  #next: { readonly lsn: Lsn; readonly stamp: Stamp } | null = null;

  constructor(context: Context) {
    this.#context = context;
  }

  /** The highest ceiling written, whether or not it is durable yet. */
  get stamp(): Stamp {
    return Math.max(this.restored, this.#context.clock.ceiling, this.#next?.stamp ?? 0);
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
   * A crash advances the clock to its ceiling. While that leaves it ahead of the wall clock, it
   * runs slowly and the next ceiling is placed closer; otherwise consecutive crashes would add to
   * the offset.
   *
   * Keys written meanwhile outlive their TTL by that offset, so it is kept small while the node is
   * in use and writes anyway.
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
