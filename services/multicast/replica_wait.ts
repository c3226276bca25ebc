/** A listener's wait for a replica, which knows whether a message takes effect. It waits for one thing at a time. */
import type { GroupId } from "../../core/ids.ts";
import { comparePositions, type Position } from "../../core/position.ts";
import { messagesClaim } from "../machines/parking/claims.ts";
import type { Parked } from "../machines/parking/parked.ts";
import type { Replica } from "../replica/replica.ts";

export class ReplicaWait {
  cancel = (): void => {};
  #waits = false;
  /** The undecided message for which it waits. */
  #parked: Parked | null = null;

  get blockedBy(): GroupId | undefined {
    return this.#parked?.blockedBy?.[0];
  }

  forPosition(replica: Replica, position: Position, wake: () => void): void {
    if (this.#waits) return;
    this.#waits = true;
    const reached = () => {
      this.#waits = false;
      wake();
    };
    this.cancel = replica.confirm([], reached, position);
  }

  /** Returns false if no message up to the position is undecided, and there is nothing to wait for. */
  forDecision(replica: Replica, position: Position, wake: () => void): boolean {
    const parked = replica.parking.firstWriter(messagesClaim);
    if (parked === undefined || comparePositions(parked.position, position) > 0) return false;
    if (this.#waits) return true;
    this.#waits = true;
    const { waiters } = this.#parked = parked;
    const changed = (): void => {
      waiters.delete(changed);
      this.#parked = null;
      this.#waits = false;
      wake();
    };
    waiters.add(changed);
    this.cancel = () => void waiters.delete(changed);
    replica.parking.events.onAwaited?.(parked);
    return true;
  }
}
