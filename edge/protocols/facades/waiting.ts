/** An accepted stream waits out an outage, an election or an overloaded node. Clients take its errors for final. */
import { sleep } from "../../../services/call/activities.ts";
import { isTransient } from "../../../services/call/peers/peers.ts";
import type { Timers } from "../../util/timer.ts";

const pauseMsMin = 50;
const pauseMsMax = 1_000;

/**
 * Repeats `attempt`, which must be idempotent, while it fails for a reason that may pass. Throws the signal's reason once
 * that has aborted. `needsLeader`: the client would rather try another node, so only overload is waited out.
 */
export async function whenAvailable<T>(
  clock: Timers,
  signal: AbortSignal,
  attempt: () => Promise<T>,
  needsLeader = false,
): Promise<T> {
  for (let pauseMs = pauseMsMin;; pauseMs = Math.min(2 * pauseMs, pauseMsMax)) {
    try {
      return await attempt();
    } catch (error) {
      if (!isTransient(error) || error.code === "closed") throw error;
      if (needsLeader && error.code !== "overloaded") throw error;
    }
    await sleep(clock.after, pauseMs, signal);
    signal.throwIfAborted();
  }
}
