/** The schedules of a log over HTTP. */
import { CarillonError } from "../../core/errors.ts";
import type { CallOptions, JobLog, LogDeleted, ReadOptions, Schedule } from "../../services/api.ts";
import { parseScheduleName } from "../../services/log/names.ts";
import { logOperations } from "../../services/operations/log.ts";
import { ruleOf } from "../../services/queue/schedule/timing.ts";
import { contentOf, type Document, documentsOf, maybeNumber, numberOf, textOf, typeHeader } from "./items.ts";
import { explainMissingRoute } from "./missing_route.ts";
import { deletedOf } from "./queue.ts";
import type { DataRequest, Recorded } from "./request.ts";

/** Sends a request whose path follows that of the log. */
export type SendToLog = <T>(
  operation: Recorded,
  options: object,
  request: Omit<DataRequest<T>, "lane">,
) => Promise<T>;

export async function schedule(
  send: SendToLog,
  ...[name, timing, value, options = {}]: Parameters<JobLog["schedule"]>
): Promise<Schedule> {
  ruleOf(timing);
  const [{ everyMs, cron, timeZone }, content] = [timing, contentOf(value)];
  const query = new URLSearchParams(
    cron === undefined ? { every: `${everyMs}ms` } : { cron, "time-zone": timeZone ?? "UTC" },
  );
  return await send(logOperations.schedule, options, {
    method: "PUT",
    path: `/schedules/${parseScheduleName(name)}?${query}`,
    content: () => ({ headers: typeHeader(content), body: content.bytes }),
    result: scheduleOf,
  }).catch(explain);
}

export async function schedules(send: SendToLog, options: ReadOptions): Promise<readonly Schedule[]> {
  const result = (list: Document): Schedule[] => documentsOf(list, "schedules").map(scheduleOf);
  return await send(logOperations.schedules, options, { method: "GET", path: "/schedules", result }).catch(
    explain,
  );
}

export async function unschedule(send: SendToLog, name: string, options: CallOptions): Promise<LogDeleted> {
  const path = `/schedules/${parseScheduleName(name)}`;
  return await send(logOperations.unschedule, options, { method: "DELETE", path, result: deletedOf }).catch(
    explain,
  );
}

function scheduleOf(document: Document): Schedule {
  return {
    name: textOf(document, "name"),
    ...maybeNumber(document, "everyMs"),
    ...document.cron !== undefined &&
      { cron: textOf(document, "cron"), timeZone: textOf(document, "timeZone") },
    nextAtMs: numberOf(document, "nextAtMs"),
    ...maybeNumber(document, "lastAtMs"),
    position: textOf(document, "position"),
  };
}

function explain(error: unknown): never {
  const isOfLog = error instanceof CarillonError && error.facts["log"] !== undefined;
  throw isOfLog ? error : explainMissingRoute(error, "use schedules", "joining");
}
