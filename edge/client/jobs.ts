/** Listing and changing single jobs over HTTP. */
import type {
  CallOptions,
  JobChanged,
  JobInfo,
  JobsOptions,
  JobsPage,
  JobState,
} from "../../services/api.ts";
import { parseJobKey } from "../../services/queue/job_key.ts";
import { parseId } from "../../services/queue/times.ts";
import { type Document, documentsOf, maybeNumber, numberOf, recordOf, textOf } from "./items.ts";
import type { SendToLog } from "./schedules.ts";

export async function jobs(send: SendToLog, log: string, options: JobsOptions): Promise<JobsPage> {
  const { consumer, state, key, id, limit, cursor } = options;
  // A URL would turn null into the id "null", and the job would seem finished.
  if (id !== undefined) parseId(id);
  const given = Object.entries({ consumer, state, key, id, limit, cursor }).filter(([, one]) =>
    one !== undefined
  );
  return await send("jobs", options, {
    method: "GET",
    path: `/jobs?${new URLSearchParams(given as [string, string][])}`,
    fields: { ...options, key: undefined, id: undefined, limit: undefined, cursor: undefined },
    result: (page) => ({
      jobs: documentsOf(page, "jobs").map((job) => infoOf(job, log)),
      ...textsIn(page, "cursor"),
      position: textOf(page, "position"),
    }),
  });
}

export async function changeJob(
  send: SendToLog,
  call: "runJob" | "replayJob" | "cancelJob",
  key: string,
  options: CallOptions,
): Promise<JobChanged> {
  parseJobKey(key);
  return await send(call, options, {
    method: call === "cancelJob" ? "DELETE" : "POST",
    path: `/jobs/${key}${{ runJob: "/run", replayJob: "/replay", cancelJob: "" }[call]}`,
    result: (result) => ({
      changed: result.changed === true,
      ...textsIn(result, "state"),
      position: textOf(result, "position"),
    }),
  });
}

function infoOf(document: Document, log: string): JobInfo {
  return Object.assign(recordOf(document), {
    key: textOf(document, "key"),
    log,
    consumer: textOf(document, "consumer"),
    state: textOf(document, "state") as JobState,
    tries: numberOf(document, "tries"),
    ...maybeNumber(document, "dueAtMs"),
    ...maybeNumber(document, "startedAtMs"),
    ...maybeNumber(document, "failedAtMs"),
    ...textsIn(document, "appendedId", "schedule", "lastError"),
  });
}

function textsIn(document: Document, ...names: string[]): object {
  return Object.fromEntries(
    names.filter((name) => name in document).map((name) => [name, textOf(document, name)]),
  );
}
