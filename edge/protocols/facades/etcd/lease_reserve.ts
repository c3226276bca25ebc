/**
 * Decides who may still add leases, and attach keys to them, once their quota or a node's memory is used up
 * (docs/design/adapters.md#leases). It does nothing before a write has been refused.
 *
 * An admitted write is repeated with a check of the absent key `etcd/leases/reserve`, by which the replica's node lets the lease's
 * entries pass. The count is in memory, so a restarted node grants another reserve. The margin of dead letters bounds that for the
 * quota, and the reserve of appends for memory.
 */
import { CarillonError, restated } from "../../../../core/errors.ts";
import type { Kv } from "../../../../services/api.ts";
import type { Holder } from "../../../../services/call/peers/trail.ts";
import { leasesPrefix } from "../../../../services/machines/kv/etcd_layout.ts";
import { Share } from "../../../access/share.ts";
import type { Timers } from "../../../util/timer.ts";
import { countLeases, type LeaseHolding } from "./lease_holders.ts";

/** A count is reused for this long, or for so many times its duration. */
const countedMsMin = 1_000;
const pauseFactor = 10;

export class LeaseReserve {
  /** Set when a grant has needed no reserve. */
  hadRoom = true;
  readonly #clock: Timers;
  readonly #kv: () => Kv;
  #share = new Share();
  /** The entries that leases had when they were first refused. */
  #limit = 0;
  /** Those that `#share` counts. */
  #holders = new Map<string, Holder>();
  #counting: Promise<void> | null = null;
  #staleAt = -Infinity;

  constructor(clock: Timers, kv: () => Kv) {
    this.#clock = clock;
    this.#kv = kv;
  }

  /** Resolves if the write that got this error may add its entries from the reserve. Otherwise throws the error. */
  async admit(error: unknown, holder: Holder, entries: number): Promise<void> {
    if (!isForRoom(error)) throw error;
    if (this.#clock.mono() >= this.#staleAt) {
      const { usage, limit } = error.facts;
      const isUnused = typeof usage === "number" && usage <= (limit as number);
      this.#counting ??= this.#count(isUnused).finally(() => this.#counting = null);
      await this.#counting.catch(() => Promise.reject(error));
    }
    const share = this.#share;
    if (share.hasReserveFor(holder, this.#limit, entries)) {
      this.#holders.set(holder.id, holder);
      return share.add(holder, this.#limit, entries);
    }
    if (share.heldBy(holder) === 0) throw error;
    const held = `Of ${share.used} leases and attached keys, ${share.describe(holder)}`;
    throw restated(error, `${error.message}. ${held}. Revoke the leases that are not needed`);
  }

  /** `isUnused`: nothing has been taken from the reserve. */
  async #count(isUnused: boolean): Promise<void> {
    const beganAt = this.#clock.mono();
    const holdings = await countLeases(this.#kv());
    if (this.hadRoom || isUnused) this.#begin(holdings);
    else this.#update(holdings);
    this.hadRoom = false;
    this.#holders = new Map(Array.from(holdings, ([id, { holder }]) => [id, holder]));
    const now = this.#clock.mono();
    this.#staleAt = now + Math.max(countedMsMin, pauseFactor * (now - beganAt));
  }

  #begin(holdings: ReadonlyMap<string, LeaseHolding>): void {
    this.#share = new Share();
    for (const { holder, entries } of holdings.values()) this.#share.add(holder, Infinity, entries);
    this.#limit = this.#share.used;
  }

  /** Adds what has expired since the last count, and what other nodes have admitted. */
  #update(holdings: ReadonlyMap<string, LeaseHolding>): void {
    const share = this.#share;
    for (const [id, holder] of this.#holders) {
      share.remove(holder, Math.max(0, share.heldBy(holder) - (holdings.get(id)?.entries ?? 0)));
    }
    for (const { holder, entries } of holdings.values()) {
      share.add(holder, this.#limit, entries - share.heldBy(holder));
    }
  }
}

function isForRoom(error: unknown): error is CarillonError {
  if (!(error instanceof CarillonError) || error.outcome !== "none") return false;
  const { quota, prefix, fullState } = error.facts;
  return quota === undefined
    ? fullState !== undefined && error.code === "too-large"
    : String(prefix).startsWith(leasesPrefix);
}
