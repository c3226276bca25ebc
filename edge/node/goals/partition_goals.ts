/** Turns the status of a partition into unmet goals. They never quote a replica, whose message may contain users' data. */
import type { Millis } from "../../../core/ids.ts";
import type { UnmetReason } from "../../cluster/document/unmet.ts";
import { explanationOf, showCommand } from "../../state_machine/explanations.ts";
import type { PartitionStatus } from "../../state_machine/status.ts";
import { count } from "../../util/units.ts";

export interface Concern {
  readonly reason: UnmetReason;
  /** When it expires, by the monotonic clock. */
  readonly until: Millis;
}

/** Longer than a call's default timeout, and than a takeover by another replica. */
const stalledMs: Millis = 15_000;
/** A supervisor has restarted a replica by then. */
const abandonedMs: Millis = 60_000;
const divergedMs: Millis = 3_600_000;

/** `earlier`: the concerns of the previous status. */
export function concernsOf(
  status: PartitionStatus,
  earlier: readonly Concern[],
  now: { readonly mono: Millis; readonly unixMs: number },
): Concern[] {
  const { partition, offset, backlog, cause, notices } = status;
  const common = { subject: partition, next: showCommand(partition), needsOperator: true };
  const concerns: Concern[] = [];
  if (cause !== undefined) {
    const { why, outlook, needsOperator } = explanationOf(cause, status);
    const text = `partition ${partition} has stalled at offset ${offset}, with a backlog of ${
      count(backlog, "record")
    }: ${why}`;
    concerns.push({
      reason: { ...common, kind: "partition-stalled", text, outlook, needsOperator },
      until: Infinity,
    });
  }
  if (status.snapshotsFail) {
    const text = `the snapshots of partition ${partition} fail`;
    const outlook = "its log grows until one succeeds";
    concerns.push({ reason: { ...common, kind: "snapshots-failing", text, outlook }, until: Infinity });
  }
  const dissent = notices.findLast(({ reason }) => reason === "diverged");
  // Under `rr` a notice has no time, so it counts as new while the log has its command.
  const isPast = dissent?.atMs === undefined && (dissent?.offset ?? 0) < status.first;
  if (dissent !== undefined && cause !== "diverged" && !isPast) {
    const text = `replicas of partition ${partition} have disagreed at or before offset ${dissent.offset}`;
    const outlook = "the recorded results stand, and it can recur until the application is corrected";
    const ageMs = Math.max(0, now.unixMs - (dissent.atMs ?? now.unixMs));
    const until = earlier.find(({ reason }) => reason.text === text)?.until ?? now.mono + divergedMs - ageMs;
    concerns.push({ reason: { ...common, kind: "partition-diverged", text, outlook }, until });
  }
  return concerns;
}

/** `waitedMs`: for how long the partition has been at its offset. */
export function goalsOf(concerns: readonly Concern[], waitedMs: Millis, now: Millis): UnmetReason[] {
  return concerns.filter(({ until }) => now < until).flatMap(({ reason }) => {
    if (reason.kind !== "partition-stalled") return reason;
    const needsOperator = reason.needsOperator === true || waitedMs >= abandonedMs;
    return waitedMs < stalledMs ? [] : { ...reason, needsOperator, ageMs: waitedMs };
  });
}
