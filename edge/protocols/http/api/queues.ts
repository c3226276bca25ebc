/** The routes of logs as work queues. */
import { reading, receiving, writing } from "./failures.ts";
import type { Operation } from "./operation.ts";
import * as parameter from "./parameters.ts";

const id = "0-1-1";
const ids = { type: "array", items: { type: "string" }, maxItems: 1_000 } as const;
const delays = {
  type: "array",
  items: {
    type: "object",
    properties: {
      offset: { type: "integer", minimum: 0 },
      untilMs: { type: "integer", minimum: 1, description: "Milliseconds since 1970." },
    },
    required: ["offset", "untilMs"],
  },
  description: "Records whose delivery is delayed until a given time.",
} as const;
const harmless = "this operation is safe to repeat";
const refuses = (why: string) => ({
  "if-match": "there is no version",
  "if-none-match": "there is no version",
  "idempotency-key": why,
});
/** There is no body that could be too large. */
const bodiless = writing.filter((failure) => failure !== "too-large");
const lease = (what: string) => parameter.duration(`${what} 30 s by default.`, "30s", "7 days");
const failures = parameter.text(
  "The dead-letter log. By default it has the log's name with `-failed`.",
  "audit-failed",
);

export const queueOperations: Readonly<Record<string, Operation>> = {
  "GET /v1/logs/{log}/consumers": {
    id: "listConsumers",
    summary: "List the consumers of a log",
    query: parameter.reading,
    headers: parameter.readHeaders,
    answers: { 200: { description: "Consumers by name.", body: { json: "ConsumerList" } } },
    errors: [...reading, "not-found"],
    curl: "curl localhost:4100/v1/logs/audit/consumers",
  },
  "POST /v1/logs/{log}/consumers/{consumer}/take": {
    id: "takeRecords",
    summary: "Lease records",
    details:
      "Workers that use the same consumer name share the log's records. Delivery is at-least-once: a record that is " +
      "not settled before its lease expires is redelivered. The first request creates the consumer, at the oldest record.",
    query: {
      limit: parameter.number("The maximum number of records; 1 by default.", 1, 1, 1_000),
      lease: lease("The lease duration (visibility timeout)."),
      "max-tries": parameter.number(
        "Delivery attempts before a record goes to the dead-letter log; 5 by default, 0 for unlimited.",
        5,
        0,
        65_534,
      ),
      failures,
      wait: parameter.wait,
      ...parameter.writing,
    },
    headers: {
      ...parameter.timeoutHeader,
      "carillon-generation": parameter.number("Respond 404 unless the log is of this generation.", 0, 0),
    },
    refuses: refuses("if the response is lost, the records are redelivered"),
    answers: {
      200: { description: "The oldest available records.", body: { json: "Jobs", cbor: "Jobs" } },
    },
    errors: [...bodiless, "not-found", "joining"],
    curl: "curl -X POST 'localhost:4100/v1/logs/audit/consumers/mailer/take?wait=1s'",
  },
  "POST /v1/logs/{log}/consumers/{consumer}/settle": {
    id: "settleRecords",
    summary: "Acknowledge, retry or fail leased records",
    details:
      "Each parameter takes job ids, separated by commas. `lost` in the response lists the jobs that were not " +
      "settled because their lease had expired. If that applies to all of them, the status is 412. Use the body " +
      "if the ids or the reason are too long for a URL.",
    query: {
      done: parameter.text("Jobs to acknowledge as finished.", id),
      retry: parameter.text("Jobs to redeliver.", id),
      delay: parameter.duration(
        "With `retry`: the delay before redelivery; none by default.",
        "10s",
        "7 days",
      ),
      release: parameter.text("Jobs to redeliver immediately, without counting the attempt.", id),
      extend: parameter.text("Jobs whose lease to extend.", id),
      lease: lease("With `extend`: the new lease duration, from now."),
      fail: parameter.text("Jobs to move to the dead-letter log.", id),
      reason: parameter.text("With `fail`: the reason to record in the dead-letter log.", "no such address"),
      failures,
      ...parameter.writing,
    },
    headers: parameter.timeoutHeader,
    refuses: refuses(harmless),
    body: {
      "application/json": {
        schema: {
          type: "object",
          properties: {
            done: ids,
            retry: ids,
            release: ids,
            extend: ids,
            fail: ids,
            reason: { type: "string" },
          },
        },
        example: { done: [id] },
      },
    },
    answers: {
      200: { description: "The jobs were settled, except for those in `lost`.", body: { json: "Settled" } },
    },
    errors: [...receiving, "not-found", "joining", "check-failed", "exists-differently"],
    curl: 'curl -X POST "localhost:4100/v1/logs/audit/consumers/mailer/settle?done=$(' +
      "curl -s -X POST localhost:4100/v1/logs/audit/consumers/mailer/take | grep -o '[0-9]*-[0-9a-z]*-[0-9]*')\"",
  },
  "POST /v1/logs/{log}/consumers/{consumer}/seek": {
    id: "moveConsumer",
    summary: "Move a consumer to an offset",
    details:
      "The consumer continues at `from`. Earlier records count as finished, except for those that the body lists. " +
      "All its leases end. The consumer is created if it does not exist.",
    query: {
      from: {
        ...parameter.text(
          "An offset, or `tail-N` for the last N records. `tail-0` means only new ones.",
          "0",
          {
            pattern: "^(tail-)?[0-9]+$",
          },
        ),
        required: true,
      },
      ...parameter.writing,
    },
    headers: parameter.timeoutHeader,
    refuses: refuses("a seek to an offset is safe to repeat"),
    body: {
      "application/json": {
        schema: {
          type: "object",
          properties: {
            unfinished: {
              type: "array",
              items: { type: "integer", minimum: 0 },
              maxItems: 60_000,
              description: "Offsets before `from` that remain unfinished.",
            },
            delays,
          },
        },
        example: { unfinished: [0] },
      },
    },
    answers: {
      200: {
        description: "`next` is the first offset not yet delivered to the consumer.",
        body: { json: "Sought" },
      },
    },
    errors: [...receiving, "not-found", "joining", "past-tail"],
    curl: "curl -X POST 'localhost:4100/v1/logs/audit/consumers/mailer/seek?from=tail-0'",
  },
  "POST /v1/logs/{log}/delays": {
    id: "delayRecords",
    summary: "Delay the delivery of records that are in the log",
    details:
      "For copies of a queue: a new job is appended with `?delay=`. It has no effect on a consumer that has reached " +
      "the record already.",
    query: parameter.writing,
    headers: parameter.timeoutHeader,
    refuses: refuses(harmless),
    body: {
      "application/json": {
        schema: { type: "object", properties: { delays } },
        example: { delays: [{ offset: 0, untilMs: 1_769_860_800_000 }] },
      },
    },
    answers: { 200: { description: "The delays are set.", body: { json: "Delayed" } } },
    errors: [...receiving, "not-found", "joining", "past-tail"],
    curl: `curl localhost:4100/v1/logs/audit/delays -d '{"delays":[{"offset":0,"untilMs":1769860800000}]}'`,
  },
  "GET /v1/logs/{log}/consumers/{consumer}": {
    id: "getConsumer",
    summary: "Get a consumer's progress",
    query: parameter.reading,
    headers: parameter.readHeaders,
    answers: {
      200: { description: "Counts of waiting, leased and finished records.", body: { json: "Consumer" } },
    },
    errors: [...reading, "not-found"],
    curl: "curl localhost:4100/v1/logs/audit/consumers/mailer",
  },
  "DELETE /v1/logs/{log}/consumers/{consumer}": {
    id: "forgetConsumer",
    summary: "Delete a consumer",
    details:
      "Retention no longer keeps records for it. A new consumer with the same name starts from the beginning.",
    query: parameter.writing,
    headers: parameter.timeoutHeader,
    refuses: refuses(harmless),
    answers: {
      200: { description: "`existed` reports whether the consumer existed.", body: { json: "Deleted" } },
    },
    errors: [...bodiless, "not-found", "joining"],
    curl: "curl -X DELETE localhost:4100/v1/logs/audit/consumers/mailer",
  },
};
