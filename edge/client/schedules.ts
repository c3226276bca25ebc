/** The schedules of a log over HTTP, and its other rare calls on jobs. */
import type {
  CallOptions,
  JobLog,
  JobsRestored,
  LogDeleted,
  ReadOptions,
  Replayed,
  ReplayOptions,
  Schedule,
} from "../../services/api.ts";
import { parseConsumer, parseScheduleName } from "../../services/log/names.ts";
import type { logOperations } from "../../services/operations/log.ts";
import { newRuleOf } from "../../services/queue/schedule/timing.ts";
import {
  contentOf,
  deletedOf,
  type Document,
  documentsOf,
  maybeNumber,
  numberOf,
  textOf,
  typeHeader,
} from "./items.ts";
import type { DataRequest } from "./request.ts";

/** Sends a request whose path follows that of the log. Importing the operations here would split a page's first download. */
export type SendToLog = <T>(
  method: keyof typeof logOperations,
  options: object,
  request: Omit<DataRequest<T>, "lane">,
) => Promise<T>;

export async function schedule(
  send: SendToLog,
  ...[name, timing, value, options = {}]: Parameters<JobLog["schedule"]>
): Promise<Schedule> {
  newRuleOf(timing);
  const [{ everyMs, cron, timeZone }, content] = [timing, contentOf(value)];
  const query = new URLSearchParams(
    cron === undefined ? { every: `${everyMs}ms` } : { cron, "time-zone": timeZone ?? "UTC" },
  );
  return await send("schedule", options, {
    method: "PUT",
    path: `/schedules/${encodeURIComponent(parseScheduleName(name))}?${query}`,
    content: () => ({ headers: typeHeader(content), body: content.bytes }),
    result: scheduleOf,
  });
}

export async function schedules(send: SendToLog, options: ReadOptions): Promise<readonly Schedule[]> {
  const result = (list: Document): Schedule[] => documentsOf(list, "schedules").map(scheduleOf);
  return await send("schedules", options, { method: "GET", path: "/schedules", result });
}

export async function unschedule(send: SendToLog, name: string, options: CallOptions): Promise<LogDeleted> {
  const path = `/schedules/${encodeURIComponent(parseScheduleName(name))}`;
  return await send("unschedule", options, { method: "DELETE", path, result: deletedOf });
}

export async function replay(send: SendToLog, consumer: string, options: ReplayOptions): Promise<Replayed> {
  return await send("replay", options, {
    method: "POST",
    path: `/consumers/${parseConsumer(consumer)}/replay`,
    result: (result) => ({
      count: numberOf(result, "count"),
      skipped: numberOf(result, "skipped"),
      position: textOf(result, "position"),
    }),
  });
}

export async function restoreJobs(
  send: SendToLog,
  page: Uint8Array,
  options: CallOptions,
): Promise<JobsRestored> {
  return await send("restoreJobs", options, {
    method: "POST",
    path: "/jobs/restore",
    content: () => ({ body: page, headers: { "content-type": "application/octet-stream" } }),
    result: (result) => ({
      missing: numberOf(result, "missing"),
      ...maybeNumber(result, "next"),
      position: textOf(result, "position"),
    }),
  });
}

function scheduleOf(document: Document): Schedule {
  return {
    name: textOf(document, "name"),
    ...maybeNumber(document, "everyMs"),
    ...document.cron !== undefined &&
      { cron: textOf(document, "cron"), timeZone: textOf(document, "timeZone") },
    nextAtMs: numberOf(document, "nextAtMs"),
    ...maybeNumber(document, "lastAtMs"),
    ...document.warning !== undefined && { warning: textOf(document, "warning") },
    position: textOf(document, "position"),
  };
}
