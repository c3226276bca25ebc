/** /v1/logs/{log}/consumers: logs as work queues. */
import { CarillonError } from "../../../../core/errors.ts";
import type { Delay, Job, Settlement, TakeOptions } from "../../../../services/api.ts";
import { consumerOperations, logOperations } from "../../../../services/operations/log.ts";
import { jobPageBytesMax } from "../../../../services/queue/backup.ts";
import { whyLost } from "../../../../services/queue/times.ts";
import { jobData } from "../../../formats/documents.ts";
import { isArray, spansOf } from "../../../formats/json.ts";
import { JsonObject, refuseField } from "../../../formats/json_object.ts";
import * as parameter from "../api/parameters.ts";
import { count, nameList, object, text } from "../api/schema_fields.ts";
import { readBody, readObject } from "../body.ts";
import type { Mutable } from "../params.ts";
import { problemReply, type Reply } from "../reply.ts";
import { route, type RouteCall, type Routes } from "../route.ts";
import { jobRoutes } from "./jobs.ts";
import { insist } from "./log.ts";
import { pageReply } from "./pages.ts";
import { scheduleRoutes } from "./schedules.ts";

const verbs = ["done", "retry", "postpone", "release", "extend", "start", "fail"] as const;
const jobsMax = 1_000;
/** Enough for `jobsMax` ids, or for a long reason. */
const settlementBytesMax = 256 << 10;
/** Enough for all records that a consumer may have open, each with a delay. */
const offsetsBytesMax = 4 << 20;

const id = "0-1-1";
const ids = { ...nameList, maxItems: jobsMax };
const delays = {
  type: "array",
  items: object({ offset: count(), untilMs: { ...count("Milliseconds since 1970."), minimum: 1 } }),
  description: "Records whose delivery is delayed until a given time.",
};
const harmless = "this operation is safe to repeat";
const refuses = (why: string) => ({
  ...parameter.noConditions("there is no version"),
  "idempotency-key": why,
});
const lease = (what: string) =>
  parameter.filling("leaseMs", parameter.duration(`${what} 30 s by default.`, "30s", 1, "7 days"));
const failures = parameter.text(
  "The dead-letter log. By default it has the log's name with `-failed`.",
  "audit-failed",
);

export const queueRoutes: Routes = {
  ...scheduleRoutes,
  ...jobRoutes,
  "GET /v1/logs/{log}/consumers": route({
    id: "listConsumers",
    summary: "List the consumers of a log",
    runs: logOperations.consumers,
    answers: { 200: { description: "Consumers by name.", body: { json: "ConsumerList" } } },
    errors: ["not-found"],
    curl: "curl localhost:4100/v1/logs/audit/consumers",
    serve: async (call) => call.answer({ consumers: await call.log.consumers(call.options) }),
  }),
  "POST /v1/logs/{log}/consumers/{consumer}/take": route({
    id: "takeRecords",
    summary: "Lease records",
    runs: consumerOperations.take,
    details:
      "Workers that use the same consumer name share the log's records. Delivery is at-least-once: a record that is " +
      "not settled before its lease expires is redelivered. The first request creates the consumer, at the oldest record.",
    query: {
      limit: parameter.number("The maximum number of records; 1 by default.", 1, 1, 1_000),
      lease: lease("The lease duration (visibility timeout)."),
      "max-tries": parameter.filling(
        "maxTries",
        parameter.number(
          "Delivery attempts before a record goes to the dead-letter log; 5 by default, 0 for unlimited.",
          5,
          0,
          65_534,
        ),
      ),
      failures,
      wait: parameter.wait,
    },
    headers: {
      "carillon-generation": parameter.generation("Respond 404 unless the log is of this generation."),
      "carillon-wait-only": parameter.filling(
        "waitOnly",
        parameter.flag(
          "Lease nothing, and respond as soon as records may be available. Such a request can be aborted at no cost.",
        ),
      ),
      "carillon-must-exist": parameter.filling(
        "mustExist",
        parameter.flag("Respond 404 instead of creating the consumer."),
      ),
      "carillon-count-crashes": parameter.filling(
        "countCrashes",
        parameter.flag(
          "For a worker that dead-letters failed jobs itself, and reports `start` for each job with 2 or more `crashes`.",
        ),
      ),
    },
    refuses: refuses("if the response is lost, the records are redelivered"),
    answers: { 200: { description: "The oldest available records.", body: { json: "Jobs", cbor: "Jobs" } } },
    errors: ["not-found"],
    curl: "curl -X POST 'localhost:4100/v1/logs/audit/consumers/mailer/take?wait=1s'",
    returnsData: true,
    serve: take,
  }),
  "POST /v1/logs/{log}/consumers/{consumer}/settle": route({
    id: "settleRecords",
    summary: "Acknowledge, retry or fail leased records",
    runs: consumerOperations.settle,
    details:
      "Each parameter takes job ids, separated by commas. `lost` in the response lists the jobs that were not " +
      "settled because their lease had expired. If that applies to all of them, the status is 412. Use the body " +
      "if the ids or the reason are too long for a URL.",
    query: {
      done: parameter.commaSeparated("Jobs to acknowledge as finished.", id),
      retry: parameter.commaSeparated("Jobs to redeliver.", id),
      postpone: parameter.commaSeparated("Jobs to redeliver, without counting the attempt.", id),
      delay: parameter.filling(
        "afterMs",
        parameter.duration(
          "With `retry` and `postpone`: the delay before redelivery; none by default.",
          "10s",
          0,
          "100 years",
        ),
      ),
      release: parameter.commaSeparated("Jobs to redeliver immediately, without counting the attempt.", id),
      extend: parameter.commaSeparated("Jobs whose lease to extend.", id),
      start: parameter.commaSeparated(
        "Like `extend`, for jobs with 2 or more `crashes` that are about to run.",
        id,
      ),
      lease: lease("With `extend` and `start`: the new lease duration, from now."),
      fail: parameter.commaSeparated("Jobs to move to the dead-letter log.", id),
      reason: parameter.text("With `fail`: the reason to record in the dead-letter log.", "no such address"),
      failures,
    },
    refuses: refuses(harmless),
    body: {
      "application/json": {
        schema: object({
          ...Object.fromEntries(verbs.map((verb) => [`${verb}?`, ids])),
          "reason?": text(),
          "stack?": text("With `fail`: a stack trace for the dead letter."),
        }),
        example: { done: [id] },
      },
    },
    answers: {
      200: { description: "The jobs were settled, except for those in `lost`.", body: { json: "Settled" } },
    },
    errors: ["not-found", "check-failed", "exists-differently"],
    curl: 'curl -X POST "localhost:4100/v1/logs/audit/consumers/mailer/settle?done=$(' +
      "curl -s -X POST localhost:4100/v1/logs/audit/consumers/mailer/take | grep -o '[0-9]*-[0-9a-z]*-[0-9]*')\"",
    serve: settle,
  }),
  "POST /v1/logs/{log}/consumers/{consumer}/replay": route({
    id: "replayDeadLetters",
    summary: "Replay a consumer's dead letters",
    runs: logOperations.replay,
    details:
      "They keep their offsets, and no other consumer gets them. Each is replayed once, so repeat the request after an error.",
    query: {
      limit: parameter.number("At most this many, the oldest first; all by default.", 100, 1),
      discard: parameter.flag(
        "Discard them instead. They stay in their log, but are no longer counted or replayed.",
      ),
      failures: parameter.text("Only those in this dead-letter log.", "audit-failed"),
    },
    refuses: refuses("each dead letter is replayed only once"),
    answers: {
      200: { description: "The dead letters were replayed or discarded.", body: { json: "Replayed" } },
    },
    errors: ["not-found"],
    curl: "curl -X POST localhost:4100/v1/logs/audit/consumers/mailer/replay",
    serve: async (call) =>
      call.answer(await call.log.replay(call.consumer.name, { ...call.options, ...call.given })),
  }),
  "POST /v1/logs/{log}/consumers/{consumer}/seek": route({
    id: "moveConsumer",
    summary: "Move a consumer to an offset",
    runs: consumerOperations.seek,
    details:
      "The consumer continues at `from`. Earlier records count as finished, except for those that the body lists. " +
      "All its leases end. The consumer is created if it does not exist.",
    query: {
      from: {
        ...parameter.from("An offset, or `tail-N` for the last N records. `tail-0` means only new ones."),
        required: true,
        missing: "Cannot seek without an offset: specify ?from=OFFSET, or ?from=tail-0 for new records",
      },
      insist,
    },
    refuses: refuses("a seek to an offset is safe to repeat"),
    body: {
      "application/json": {
        schema: object({
          "unfinished?": {
            type: "array",
            items: count(),
            maxItems: 60_000,
            description: "Offsets before `from` that remain unfinished.",
          },
          "delays?": delays,
        }),
        example: { unfinished: [0] },
      },
    },
    answers: {
      200: {
        description: "`next` is the first offset not yet delivered to the consumer.",
        body: { json: "Sought" },
      },
    },
    errors: ["not-found", "past-tail"],
    curl: "curl -X POST 'localhost:4100/v1/logs/audit/consumers/archiver/seek?from=tail-0'",
    async serve(call) {
      call.authorize();
      const body = await readObject(call.request, ["unfinished", "delays"], offsetsBytesMax);
      const open = { unfinished: body.wholeNumbers("unfinished"), delays: delaysIn(body) };
      return call.answer(
        await call.consumer.seek(call.given.from, { ...open, insist: call.given.insist, ...call.options }),
      );
    },
  }),
  "DELETE /v1/logs/{log}/jobs": route({
    id: "cancelJob",
    summary: "Cancel a waiting job",
    runs: logOperations.cancel,
    details: "A job that is running is not affected. Readers still see the record.",
    query: {
      id: {
        ...parameter.text("The id with which the job was appended.", "order-7"),
        required: true,
        missing: "Cannot cancel a job without its id: specify ?id=ID",
      },
    },
    refuses: parameter.noConditions("there is no version"),
    answers: {
      200: {
        description: "`cancelled` reports whether such a job was waiting.",
        headers: ["Idempotent-Replayed"],
        body: { json: "Cancelled" },
      },
    },
    errors: ["not-found"],
    curl: "curl -X DELETE 'localhost:4100/v1/logs/audit/jobs?id=order-7'",
    serve: async (call) => call.answer(await call.log.cancel(call.given.id, call.options)),
  }),
  "POST /v1/logs/{log}/jobs/restore": route({
    id: "restoreJobs",
    summary: "Restore waiting jobs from a backup",
    runs: logOperations.restoreJobs,
    details:
      "The body is the `bytes` of a `J` block. Send these in order, after the log's records and consumers.",
    refuses: refuses(harmless),
    body: { "application/octet-stream": { schema: { type: "string", format: "binary" }, example: "" } },
    answers: {
      200: {
        description: "The jobs are restored, except for `missing` ones.",
        body: { json: "JobsRestored" },
      },
    },
    errors: ["not-found"],
    curl: "curl -X POST localhost:4100/v1/logs/audit/jobs/restore",
    async serve(call) {
      call.authorize();
      return call.answer(
        await call.log.restoreJobs(await readBody(call.request, jobPageBytesMax), call.options),
      );
    },
  }),
  "POST /v1/logs/{log}/delays": route({
    id: "delayRecords",
    summary: "Delay the delivery of records that are in the log",
    runs: logOperations.delay,
    details:
      "For copies of a queue: a new job is appended with `?delay=`. It has no effect on a consumer that has reached " +
      "the record already.",
    refuses: refuses(harmless),
    body: {
      "application/json": {
        schema: object({ "delays?": delays }),
        example: { delays: [{ offset: 0, untilMs: 1_769_860_800_000 }] },
      },
    },
    answers: { 200: { description: "The delays are set.", body: { json: "Delayed" } } },
    errors: ["not-found", "past-tail"],
    curl: `curl localhost:4100/v1/logs/audit/delays -d '{"delays":[{"offset":0,"untilMs":1769860800000}]}'`,
    async serve(call) {
      call.authorize();
      const body = await readObject(call.request, ["delays"], offsetsBytesMax);
      return call.answer(await call.log.delay(delaysIn(body), call.options));
    },
  }),
  "GET /v1/logs/{log}/consumers/{consumer}": route({
    id: "getConsumer",
    summary: "Get a consumer's progress",
    runs: consumerOperations.info,
    answers: {
      200: { description: "Counts of waiting, leased and finished records.", body: { json: "Consumer" } },
    },
    errors: ["not-found"],
    curl: "curl localhost:4100/v1/logs/audit/consumers/mailer",
    serve: async (call) => call.answer(await call.consumer.info(call.options)),
  }),
  "DELETE /v1/logs/{log}/consumers/{consumer}": route({
    id: "forgetConsumer",
    summary: "Delete a consumer",
    runs: consumerOperations.forget,
    details: "Retention no longer keeps records for it. Only a seek creates a consumer of this name again.",
    query: { insist },
    refuses: refuses(harmless),
    answers: {
      200: { description: "`existed` reports whether the consumer existed.", body: { json: "Deleted" } },
    },
    errors: ["not-found"],
    curl: "curl -X DELETE localhost:4100/v1/logs/audit/consumers/mailer",
    async serve(call) {
      return call.answer(await call.consumer.forget({ ...call.given, ...call.options }));
    },
  }),
};

async function take(call: RouteCall<TakeOptions>): Promise<Reply> {
  const { server, format, given } = call;
  const signal = given.waitMs === undefined ? call.request.signal : call.linger();
  const { jobs, ...rest } = await call.consumer.take({ ...call.options, ...given, signal });
  const dataOf = (job: Job) => jobData(format, job);
  return await pageReply(server.slices, format, "jobs", jobs, dataOf, rest);
}

async function settle(call: RouteCall<Settlement>): Promise<Reply> {
  const settlement = { ...call.options, ...call.given };
  call.authorize(settlement);
  // The body is read only if the URL names no job.
  if (countIn(settlement) === 0) Object.assign(settlement, await settlementIn(call.request));
  const settled = await call.consumer.settle(settlement);
  const { lost, position } = settled;
  if (lost.length < countIn(settlement)) return call.answer(settled);
  // No job was settled, which a script that checks only the status has to see.
  return problemReply(
    new CarillonError(
      "check-failed",
      `Cannot settle ${lost.join(", ")}: ${whyLost}`,
      { facts: { lost, position } },
    ),
  );
}

function countIn(settlement: Settlement): number {
  return verbs.reduce((sum, verb) => sum + (settlement[verb]?.length ?? 0), 0);
}

/** The jobs, and the reason, in a body. */
async function settlementIn(request: Request): Promise<Settlement> {
  const body = await readObject(request, [...verbs, "reason", "stack"], settlementBytesMax);
  const settlement: Mutable<Settlement> = {};
  for (const verb of verbs) if (body.part(verb) !== undefined) settlement[verb] = body.texts(verb, jobsMax);
  const reason = body.text("reason");
  if (reason !== undefined) settlement.reason = reason;
  const stack = body.text("stack");
  if (stack !== undefined) settlement.stack = stack;
  return settlement;
}

/** Empty if the field is absent. */
function delaysIn(body: JsonObject): Delay[] {
  const list = body.part("delays");
  if (list === undefined) return [];
  const refuse = (): never => refuseField("delays", 'a list of objects with "offset" and "untilMs"');
  if (!isArray(body.json, list)) return refuse();
  return Array.from(spansOf(body.json, list), (part) => {
    const delay = new JsonObject(body.json, part, ["offset", "untilMs"], "a delay");
    return {
      offset: delay.wholeNumber("offset") ?? refuse(),
      untilMs: delay.wholeNumber("untilMs") ?? refuse(),
    };
  });
}
