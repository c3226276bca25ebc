/** How long each parked command has waited. Times are those of the ledger. */
import type { GroupId, Millis } from "../../core/ids.ts";
import type { Parked } from "../machines/parking/parked.ts";
import type { Stage } from "../machines/parking/stage.ts";
import type { Ledger } from "./ledger.ts";
import { blockedMs, type Wait } from "./stalls.ts";

export const tickMs: Millis = 50;
/** After this time, other nodes are queried for votes, and any replica proposes an action. */
export const stepInMs: Millis = 500;
/**
 * For so long, a command's wait begins anew whenever another one with its groups is prepared. Those groups work then, and are
 * only slow. Queries from every replica would add to their load. A queue on one key gets no such time, so it is found as early.
 */
const graceMs: Millis = 1_000;

export interface Watch extends Wait {
  readonly parkedMs: Millis;
  sinceMs: Millis;
  /** When this node has found the command's action; Infinity without one. */
  actionMs: Millis;
  /** When this node has proposed that action. */
  proposedMs: Millis;
  /** The stage at the last tick, and since when the command has had it. */
  stage: Stage;
  stageMs: Millis;
  /** When to ask other nodes. */
  dueMs: Millis;
}

export class Watches {
  readonly #ledger: Pick<Ledger, "nowMs">;
  /** Most commands end before the first tick, and need none. */
  readonly #watches = new WeakMap<Parked, Watch>();
  readonly #preparedMs = new Map<GroupId, Millis>();

  constructor(ledger: Pick<Ledger, "nowMs">) {
    this.#ledger = ledger;
  }

  get(parked: Parked): Watch | undefined {
    return this.#watches.get(parked);
  }

  isLate(parked: Parked): boolean {
    return this.#ledger.nowMs - (this.#watches.get(parked)?.sinceMs ?? Infinity) >= stepInMs;
  }

  onPrepared({ participants }: Parked): void {
    for (const group of participants) this.#preparedMs.set(group, this.#ledger.nowMs);
  }

  /** To be called in each tick. The last one was `ms` ago. */
  update(parked: Parked, ms: Millis): Watch {
    const { nowMs } = this.#ledger;
    const sinceMs = nowMs - Math.min(ms, tickMs);
    const { stage, action } = parked;
    let watch = this.#watches.get(parked);
    if (watch === undefined) {
      watch = {
        parkedMs: sinceMs,
        sinceMs,
        missedMs: sinceMs + blockedMs,
        actionMs: Infinity,
        proposedMs: -Infinity,
        stage,
        stageMs: sinceMs,
        dueMs: sinceMs + stepInMs,
      };
      this.#watches.set(parked, watch);
    } else if (
      parked.prepares && parked.waitsFor.size === 0 && nowMs - watch.parkedMs < graceMs &&
      nowMs - watch.sinceMs <= stepInMs
    ) {
      this.#restart(parked, watch);
    }
    if (action !== null && watch.actionMs === Infinity) watch.actionMs = sinceMs;
    if (watch.stage !== stage) [watch.stage, watch.stageMs] = [stage, sinceMs];
    return watch;
  }

  #restart({ participants }: Parked, watch: Watch): void {
    let sinceMs = Infinity;
    for (const group of participants) sinceMs = Math.min(sinceMs, this.#preparedMs.get(group) ?? -Infinity);
    if (sinceMs <= watch.sinceMs) return;
    watch.sinceMs = sinceMs;
    watch.stageMs = Math.max(watch.stageMs, sinceMs);
    watch.missedMs = sinceMs + blockedMs;
    watch.dueMs = sinceMs + stepInMs;
  }
}
