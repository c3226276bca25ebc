/** A summary of the queues. The consumers that need attention are unmet goals. */
import { CarillonError } from "../../../core/errors.ts";
import type { Inventory } from "../../../services/api.ts";
import { restoreConsumer } from "../../../services/machines/log/names.ts";
import { overdueMs, restoreGoal, stuckMs } from "../../health/queue_goals.ts";
import { count, span } from "../../util/units.ts";
import { type Finding, fine, warning } from "./findings.ts";

const shownMax = 5;

/** None for a token that may not read logs. */
export async function queueFindings(carillon: Pick<Inventory, "queues">): Promise<Finding[]> {
  const page = await carillon.queues({ timeoutMs: 2_000 }).catch((error: unknown) => {
    if (error instanceof CarillonError) return null;
    throw error;
  });
  if (page === null) return [];
  const restores = page.consumers.filter(({ name }) => name === restoreConsumer);
  const restoring = new Set(restores.map(({ log }) => log));
  // The nodes report these only once their jobs are overdue.
  const paused = restores.filter(({ oldestDueMs = 0 }) => oldestDueMs < overdueMs).slice(0, shownMax)
    .map(({ log }) => restoreGoal(log))
    .map(({ text, outlook, next }) => warning("queues", `${text}; ${outlook}`, next));
  const well = page.consumers.filter(({ log, oldestDueMs = 0, deadLetters = 0, longestRunning }) =>
    !restoring.has(log) && oldestDueMs < overdueMs && deadLetters === 0 && (longestRunning?.ms ?? 0) < stuckMs
  )
    .sort((a, b) => (b.oldestDueMs ?? -1) - (a.oldestDueMs ?? -1));
  const findings = well.slice(0, shownMax).map(({ log, name, delayed, oldestDueMs }) => {
    const due = oldestDueMs === undefined
      ? "no job is due"
      : `its oldest job has been due for ${span(oldestDueMs)}`;
    return fine(
      "queues",
      `consumer ${name} of queue ${log} has ${count(delayed, "delayed job")} and no dead letters; ${due}`,
    );
  });
  return well.length <= shownMax
    ? [...paused, ...findings]
    : [...paused, ...findings, fine("queues", "for the other consumers: carillon queue ls")];
}
