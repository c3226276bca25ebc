/**
 * Checks "Real-time order" in docs/reference/http.md on positions: within a group, a write that is sent after another has completed
 * is ordered after it, whether or not they conflict. The promise about a multi-group command in between follows from that.
 */
import { demand } from "../sim/oracle/violation.ts";
import type { Call } from "./history.ts";

export function checkRealTime(calls: readonly Call[]): void {
  const writes = calls.filter(({ position, isRead }) => position !== null && !isRead);
  // The name of every key, log and group contains the group's number first.
  const groups = writes.map(({ steps }) => steps.map(({ name }) => /\d+/.exec(name)![0]));
  writes.forEach((first, i) =>
    writes.forEach((second, j) =>
      demand(
        first.answeredAt >= second.calledAt || first.position! < second.position! ||
          !groups[i]!.some((group) => groups[j]!.includes(group)),
        "real-time",
        () =>
          `${second.id} at ${second.position} was sent after ${first.id} had completed at ${first.position}`,
      )
    )
  );
}
