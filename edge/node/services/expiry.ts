/** Runs the timer that deletes expired keys. It is idle while no key has a TTL. */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import type { Expiry } from "../../../services/kv/expiry.ts";
import type { Clock } from "../../runtime.ts";
import { failureLog } from "../../util/failure_log.ts";
import type { RunningNode } from "../start_node.ts";

/** Polling interval while keys have expired but another node has to delete them. */
const pollIntervalMs = 50;
/** Maximum wait, because the time may be adjusted in the meantime. */
const pollIntervalMsMax = 60_000;
/** The same until the time is confirmed, which adds the downtime to it. */
const unconfirmedMsMax = 250;

/** Returns a lookup of each group's coordinator as known to this node, or 0 if it has none. */
export function coordinatorsAt(node: Pick<RunningNode, "view">): (group: GroupId) => NodeId {
  const { groups } = node.view();
  return (id) => groups.find(({ group }) => group === id)?.coordinator ?? 0;
}

/** Returns a function that stops the timer. `log` receives unexpected errors. */
export function startExpiryTimer(
  clock: Clock,
  expiry: Expiry,
  node: Pick<RunningNode, "view" | "orderer">,
  log: (message: string) => void,
): () => void {
  const onFailure = failureLog(log, "Cannot delete expired keys");
  const { timekeeping } = node.orderer;
  let cancel = () => {};
  let pollAt = Infinity;
  const plan = (): void => {
    const { next } = expiry;
    if (next === null) return;
    const waitMsMax = timekeeping.times().trust === "confirmed" ? pollIntervalMsMax : unconfirmedMsMax;
    const waitMs = Math.min(Math.max((next - timekeeping.now()) / 1_000, pollIntervalMs), waitMsMax);
    const at = clock.now().mono + waitMs;
    // If each call restarted the minimum wait, steady traffic would postpone the poll indefinitely.
    if (at >= pollAt) return;
    cancel();
    pollAt = at;
    cancel = clock.wakeAt(at, poll);
  };
  const poll = (): void => {
    pollAt = Infinity;
    if (timekeeping.times().trust !== "unknown") {
      expiry.end(timekeeping.now(), coordinatorsAt(node)).catch(onFailure);
    }
    plan();
  };
  expiry.onNext = plan;
  return () => {
    expiry.onNext = () => {};
    cancel();
  };
}
