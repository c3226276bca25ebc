/** The routes of the logs. */
import { defaultHttpLimits as limits } from "../limits.ts";
import { recordsType } from "../../formats/records.ts";
import { reading, receiving, repeating, writing } from "./failures.ts";
import type { Operation } from "./operation.ts";
import { rawBody } from "./raw_body.ts";
import * as parameter from "./parameters.ts";
import { object, ref } from "./schema_fields.ts";

const noVersions = "records have no versions";

const generation = parameter.number(
  "The expected generation of the log. The response is 404 if the log has since been deleted and recreated.",
  0,
  0,
);
const generationHeader = { "carillon-generation": generation };

const newRecords = { type: "array", items: ref("NewRecord") };
const paid = { json: { paid: true } };

/** The bodies with records: one record of any type, or a batch. */
const records: NonNullable<Operation["body"]> = {
  ...rawBody("ada logged in"),
  "application/x-ndjson": {
    schema: { type: "string", description: "A batch: one record in each line." },
    example: '{"n":1}\n{"n":2}\n',
  },
  "application/cbor-seq": { schema: { description: "A batch: one record in each CBOR item." } },
  [recordsType]: { schema: object({ records: newRecords }), example: { records: [paid] } },
};

const refusedForRetention = {
  "if-match": noVersions,
  "if-none-match": noVersions,
  "idempotency-key": "this operation is already idempotent",
};
/** There is no body that could be too large. */
const retaining = [...writing.filter((failure) => failure !== "too-large"), "not-found"] as const;
const retained: Operation["answers"] = {
  200: {
    description: "The log with its new retention.",
    headers: ["Carillon-First", "Carillon-Tail"],
    body: { json: "Log" },
  },
};

export const logOperations: Readonly<Record<string, Operation>> = {
  "GET /v1/logs": {
    id: "listLogs",
    summary: "List the logs",
    query: {
      limit: parameter.number("Logs per page. By default, all are returned.", 2, 1, limits.pageItemsMax),
      cursor: parameter.text("The `cursor` of the previous page.", "audit"),
      ...parameter.reading,
    },
    headers: parameter.readHeaders,
    answers: { 200: { description: "Logs by name.", body: { json: "LogList", cbor: "LogList" } } },
    errors: [...reading, "bad-cursor"],
    curl: "curl localhost:4100/v1/logs",
  },
  "PUT /v1/logs/{log}": {
    id: "createLog",
    summary: "Create a log if it does not exist",
    details:
      "`group` in the body chooses the group that orders the log. Without it, a name with `/` is placed like a key, and any other near the node. " +
      "Without retention limits, the log keeps all records.",
    query: {
      ...parameter.retention,
      consumers: parameter.text(
        "Creates a queue with these consumers, separated by commas. Retention never deletes their unfinished records.",
        "mailer",
      ),
      first: parameter.number(
        "The offset of the first record, for a log that is copied from elsewhere.",
        0,
        0,
      ),
      ...parameter.writing,
    },
    headers: { ...parameter.timeoutHeader, ...parameter.createHeaders },
    refuses: {
      "if-match":
        'a log has no version; only "If-None-Match: *" is possible, which creates it if it does not exist',
      "idempotency-key": "creating a log is already idempotent",
    },
    body: {
      "application/json": { schema: object({ "group?": { type: "string" } }), example: { group: "main" } },
    },
    answers: {
      201: {
        description: "The log was created.",
        headers: ["Location", "Carillon-First", "Carillon-Tail"],
        body: { json: "CreatedLog" },
      },
      200: {
        description: "The log existed with these settings.",
        headers: ["Carillon-First", "Carillon-Tail"],
        body: { json: "CreatedLog" },
      },
    },
    errors: [...receiving, "not-found", "exists-differently", "check-failed", "joining"],
    curl: "curl -X PUT localhost:4100/v1/logs/audit",
  },
  "GET /v1/logs/{log}": {
    id: "getLog",
    summary: "Get a log's offsets and settings",
    query: parameter.reading,
    headers: parameter.readHeaders,
    answers: {
      200: {
        description: "The log, with its first and next offset.",
        headers: ["Carillon-First", "Carillon-Tail"],
        body: { json: "Log", cbor: "Log" },
      },
    },
    errors: [...reading, "not-found"],
    curl: "curl localhost:4100/v1/logs/audit",
  },
  "DELETE /v1/logs/{log}": {
    id: "deleteLog",
    summary: "Delete a log with all its records",
    details: "Readers get 404. A log with the same name can be created immediately, and starts at offset 0.",
    query: parameter.writing,
    headers: parameter.writeHeaders,
    refuses: { "if-match": "a log has no version", "if-none-match": "a log has no version" },
    answers: {
      200: {
        description: "The log no longer exists. `existed` reports whether it did.",
        headers: ["Idempotent-Replayed"],
        body: { json: "Deleted" },
      },
    },
    errors: [...writing.filter((failure) => failure !== "too-large"), ...repeating, "joining"],
    curl: "curl -X DELETE localhost:4100/v1/logs/old",
  },
  "POST /v1/logs/{log}/records": {
    id: "appendRecords",
    summary: "Append records to a log",
    details: `The content type decides whether the body is one record or a batch. A batch has at most ` +
      `${limits.batchRecordsMax} records, and is appended atomically.`,
    query: {
      delay: parameter.duration("Delays delivery of the records to consumers.", "10s", "7 days"),
      ...parameter.writing,
    },
    headers: {
      ...parameter.writeHeaders,
      ...generationHeader,
      "carillon-expect-offset": parameter.number("Append only if the first record gets this offset.", 0, 0),
    },
    refuses: {
      "if-match": `${noVersions}; use Carillon-Expect-Offset to append at one offset only`,
      "if-none-match": `${noVersions}; use Carillon-Expect-Offset to append at one offset only`,
    },
    body: records,
    answers: {
      201: {
        description: "The records have the offsets from `first` (inclusive) to `next` (exclusive).",
        headers: ["Location", "Carillon-Tail", "Idempotent-Replayed"],
        body: { json: "Appended" },
      },
    },
    errors: [...receiving, ...repeating, "not-found", "unexpected-offset", "joining"],
    curl: "curl localhost:4100/v1/logs/audit/records -d 'ada logged in'",
  },
  "GET /v1/logs/{log}/records": {
    id: "readRecords",
    summary: "Read or follow a log",
    details: "A page as JSON or CBOR, or a stream. An event stream stays open and sends new records; " +
      "the other streams end at the tail, unless `follow` is set.",
    query: {
      from: parameter.text("An offset, or `tail-N` for the last N records.", "0", {
        pattern: "^(tail-)?[0-9]+$",
      }),
      limit: parameter.number(
        `Records in a page: ${limits.pageItems} by default, at most ${limits.pageItemsMax}. ` +
          "For a stream, the total number of records.",
        2,
        1,
      ),
      bytes: parameter.number("Bytes of payload in a page.", 1_000, 1, limits.pageBytesMax),
      clamp: parameter.flag("If the offset is out of range, start at the nearest one."),
      generation,
      wait: parameter.wait,
      follow: parameter.flag("Keep the stream open and send new records."),
      ...parameter.reading,
    },
    headers: { ...parameter.readHeaders, ...generationHeader, "last-event-id": parameter.lastEventId("0") },
    answers: {
      200: {
        description: "Records in the order of their offsets.",
        headers: ["Carillon-Tail", "Carillon-Next", "Carillon-Generation"],
        body: {
          json: "RecordPage",
          cbor: "RecordPage",
          ndjson: "Record",
          "cbor-seq": "Record",
          sse: "Record",
        },
      },
    },
    errors: [...reading, "not-found", "past-tail", "trimmed"],
    curl: "curl 'localhost:4100/v1/logs/audit/records?from=tail-10'",
  },
  "GET /v1/logs/{log}/records/{offset}": {
    id: "getRecord",
    summary: "Read one record",
    details: "The response has an `ETag`, for conditional requests.",
    query: parameter.reading,
    headers: { ...parameter.readHeaders, ...generationHeader, ...parameter.cacheHeaders },
    answers: {
      200: {
        description: "The payload, with the content type that it was appended with.",
        headers: ["ETag", "Carillon-Record-Position", "Carillon-Appended-At", "Carillon-Generation"],
        body: { bytes: null },
      },
      304: {
        description: "The record matches `If-None-Match`.",
        headers: ["ETag", "Carillon-Record-Position", "Carillon-Appended-At", "Carillon-Generation"],
      },
    },
    errors: [...reading, "not-found", "past-tail", "trimmed", "check-failed"],
    curl: "curl localhost:4100/v1/logs/audit/records/0",
  },
  "POST /v1/logs/{log}/trim": {
    id: "trimLog",
    summary: "Trim a log",
    details: "Deletes every record below the offset `before`, given as a parameter or in the body.",
    query: { before: parameter.number("The first offset to keep.", 0, 0), ...parameter.writing },
    headers: { ...parameter.writeHeaders, ...generationHeader },
    refuses: { "if-match": noVersions, "if-none-match": noVersions },
    body: {
      "application/json": {
        schema: object({ "before?": { type: "integer", minimum: 0 } }),
        example: { before: 0 },
      },
    },
    answers: {
      200: {
        description: "The log after the trim.",
        headers: ["Carillon-First", "Carillon-Tail", "Idempotent-Replayed"],
        body: { json: "Log" },
      },
    },
    errors: [...receiving, ...repeating, "not-found", "past-tail"],
    curl: "curl -X POST 'localhost:4100/v1/logs/audit/trim?before=0'",
  },
  "PUT /v1/logs/{log}/retention": {
    id: "retainLog",
    summary: "Set a log's retention",
    details:
      "The limits in the query replace all previous ones. Records beyond them are deleted within seconds.",
    query: { ...parameter.retention, ...parameter.writing },
    headers: parameter.timeoutHeader,
    refuses: refusedForRetention,
    answers: retained,
    errors: [...retaining, "joining"],
    curl: "curl -X PUT 'localhost:4100/v1/logs/audit/retention?max-age=7d'",
  },
  "DELETE /v1/logs/{log}/retention": {
    id: "retainAllOfLog",
    summary: "Remove a log's retention limits",
    query: parameter.writing,
    headers: parameter.timeoutHeader,
    refuses: refusedForRetention,
    answers: retained,
    errors: [...retaining, "joining"],
    curl: "curl -X DELETE localhost:4100/v1/logs/audit/retention",
  },
  "POST /v1/append": {
    id: "appendToLogs",
    summary: "Append the same records to several logs, atomically",
    details: "With the parameter `logs`, the body is read as for one log.",
    query: { logs: parameter.names("Names of logs, separated by commas.", "audit"), ...parameter.writing },
    headers: parameter.writeHeaders,
    refuses: {
      "if-match": noVersions,
      "if-none-match": noVersions,
      "carillon-expect-offset": "it is for appends to one log",
      "carillon-generation": "it is for appends to one log",
    },
    body: {
      "application/json": {
        schema: object({ logs: { type: "array", items: { type: "string" } }, records: newRecords }),
        example: { logs: ["audit"], records: [paid] },
      },
      ...records,
    },
    answers: {
      201: {
        description: "The offsets in each log.",
        headers: ["Idempotent-Replayed"],
        body: { json: "AppendedToLogs" },
      },
    },
    errors: [...receiving, ...repeating, "not-found", "no-spanning-group", "joining"],
    curl: `curl localhost:4100/v1/append -d '{"logs":["audit"],"records":[{"json":{"paid":true}}]}'`,
  },
};
