/** The routes of logs, and the handlers of those that list or change them. */
import { CarillonError } from "../../../../core/errors.ts";
import type {
  AppendOptions,
  DropOptions,
  GenerationOptions,
  LogSettings,
  LogsOptions,
  Retention,
} from "../../../../services/api.ts";
import { type LimitName, limits } from "../../../../services/log/amounts.ts";
import { parseConsumers } from "../../../../services/log/names.ts";
import { carillonOperations } from "../../../../services/operations/carillon.ts";
import { logOperations } from "../../../../services/operations/log.ts";
import { cborPageItems } from "../../../codec/cbor_response.ts";
import { mediaType } from "../../../formats/media_type.ts";
import { objectOf } from "../../../formats/json_object.ts";
import { badRequest, quote } from "../../../formats/problems.ts";
import { recordsField, recordsType, type Typed } from "../../../formats/records.ts";
import type { Operation, Parameter, Parsed } from "../api/operation.ts";
import { dueAtOf } from "../../../formats/due_at.ts";
import * as parameter from "../api/parameters.ts";
import { rawBody } from "../api/raw_body.ts";
import { object, ref } from "../api/schema_fields.ts";
import { contentType, readBody, readObject, readRecords } from "../body.ts";
import { defaultHttpLimits } from "../limits.ts";
import { checkedNames, namesMax, wholeNumber } from "../params.ts";
import { problemReply, replayedHeaders, type Reply } from "../reply.ts";
import { route, type RouteCall, type Routes } from "../route.ts";
import { writeCondition } from "./conditions.ts";
import { readLog, readRecord } from "./log_reads.ts";

const noVersions = "records have no versions";

const expected =
  "The expected generation of the log. The response is 404 if the log has since been deleted and recreated.";
const generationHeader = { "carillon-generation": parameter.generation(expected) };

const retention = {
  "max-age": limit(
    "max-age",
    parameter.plain("Delete records older than this: a number with `ms`, `s`, `m`, `h`, `d` or `w`.", "7d"),
  ),
  "max-bytes": limit(
    "max-bytes",
    parameter.plain(
      "Keep this many bytes of the newest records: a number, optionally with a unit such as `GB`.",
      "10GB",
    ),
  ),
  "max-records": limit(
    "max-records",
    parameter.number("Keep this many of the newest records.", 1_000_000, 1),
  ),
};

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

const retaining = {
  runs: logOperations.retain,
  refuses: {
    ...parameter.noConditions(noVersions),
    "idempotency-key": "this operation is already idempotent",
  },
  answers: {
    200: {
      description: "The log with its new retention.",
      headers: ["Carillon-First", "Carillon-Tail"],
      body: { json: "Log" },
    },
  },
  errors: ["not-found"],
} as const;

export const insist = parameter.flag(
  "Drops unfinished and dead jobs too. Without it, a request that would drop any is refused.",
);

export const logRoutes: Routes = {
  "GET /v1/logs": route({
    id: "listLogs",
    summary: "List the logs",
    details:
      "Like creating and deleting a log, this needs a quorum of the configuration group. While a group " +
      "with logs is down, add `consistency=local`, which omits the logs of which no replica responds.",
    runs: carillonOperations.logs,
    query: {
      limit: parameter.number("Logs per page. By default, all are returned.", 2, 1, "pageItemsMax"),
      cursor: parameter.text("The `cursor` of the previous page.", "audit"),
    },
    answers: { 200: { description: "Logs by name.", body: { json: "LogList", cbor: "LogList" } } },
    errors: ["bad-cursor"],
    curl: "curl localhost:4100/v1/logs",
    serve: listLogs,
  }),
  "PUT /v1/logs/{log}": route({
    id: "createLog",
    summary: "Create a log if it does not exist",
    runs: logOperations.create,
    details:
      "`group` in the body chooses the group that orders the log. Without it, a name with `/` is placed like a key, and any other near the node. " +
      "Without retention limits, the log keeps all records." +
      " If the log exists with other settings, the error is `exists-differently`.",
    query: {
      ...retention,
      consumers: parameter.commaSeparated(
        "Creates a queue with these consumers, separated by commas. Retention never deletes their unfinished records.",
        "mailer",
      ),
      first: parameter.number(
        "The offset of the first record, for a log that is copied from elsewhere.",
        0,
        0,
      ),
    },
    headers: parameter.createHeaders,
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
    errors: ["not-found", "exists-differently", "check-failed"],
    curl: "curl -X PUT localhost:4100/v1/logs/audit",
    serve: createLog,
  }),
  "GET /v1/logs/{log}": route({
    id: "getLog",
    summary: "Get a log's offsets and settings",
    runs: logOperations.info,
    answers: {
      200: {
        description: "The log, with its first and next offset.",
        headers: ["Carillon-First", "Carillon-Tail"],
        body: { json: "Log", cbor: "Log" },
      },
    },
    errors: ["not-found"],
    curl: "curl localhost:4100/v1/logs/audit",
    serve: async (call) => call.answer(await call.log.info(call.options)),
  }),
  "DELETE /v1/logs/{log}": route({
    id: "deleteLog",
    summary: "Delete a log with all its records",
    runs: logOperations.delete,
    details: "Readers get 404. A log with the same name can be created immediately, and starts at offset 0." +
      " It has a higher `generation`. When you continue from an offset, send its generation, to get 404 " +
      "instead of another log's records.",
    query: { insist },
    refuses: parameter.noConditions("a log has no version"),
    answers: {
      200: {
        description: "The log no longer exists. `existed` reports whether it did.",
        headers: ["Idempotent-Replayed"],
        body: { json: "Deleted" },
      },
    },
    curl: "curl -X DELETE localhost:4100/v1/logs/old",
    serve: async (call) => call.answer(await call.log.delete({ ...call.given, ...call.options })),
  }),
  "POST /v1/logs/{log}/records": route({
    id: "appendRecords",
    summary: "Append records to a log",
    runs: logOperations.append,
    details: `The content type decides whether the body is one record or a batch. A batch has at most ` +
      `${defaultHttpLimits.batchRecordsMax} records, and is appended atomically.` +
      " Offsets have no gaps. JSON must be UTF-8, and is stored as sent. With `Carillon-Expect-Offset`, " +
      "retries are safe: at another offset, the response is 412 with `Carillon-Tail`.",
    query: {
      delay: parameter.filling(
        "delayMs",
        parameter.duration("Delays delivery of the records to consumers.", "10s", 0, "100 years"),
      ),
      "due-at": parameter.filling(
        "dueAt",
        parameter.parsed(
          parameter.plain(
            "Delays it until this time instead: RFC 3339, or Unix milliseconds.",
            "2030-01-31T09:30:00Z",
          ),
          dueAtOf,
        ),
      ),
      id: parameter.text(
        "Names the job of a single record. It replaces a waiting job with this id.",
        "order-7",
      ),
    },
    headers: {
      ...generationHeader,
      "carillon-expect-offset": parameter.filling(
        "expect",
        parameter.parsed(
          parameter.number("Append only if the first record gets this offset.", 0, 0),
          (text) => wholeNumber(text, "Carillon-Expect-Offset", 0, Number.MAX_SAFE_INTEGER),
        ),
      ),
    },
    refuses: parameter.noConditions(`${noVersions}; use Carillon-Expect-Offset to append at one offset only`),
    body: records,
    answers: {
      201: {
        description: "The records have the offsets from `first` (inclusive) to `next` (exclusive).",
        headers: ["Location", "Carillon-Tail", "Idempotent-Replayed"],
        body: { json: "Appended" },
      },
    },
    errors: ["not-found", "unexpected-offset"],
    curl: "curl localhost:4100/v1/logs/audit/records -d 'ada logged in'",
    serve: append,
  }),
  "GET /v1/logs/{log}/records": route({
    id: "readRecords",
    summary: "Read or follow a log",
    runs: logOperations.read,
    details: "A page as JSON or CBOR, or a stream. An event stream stays open and sends new records; " +
      "the other streams end at the tail, unless `follow` is set." +
      "\n\nA page starts at the oldest record by default; continue from its `next`. `tail` is the offset of " +
      "the next append. `appendedAtMs` is absent with the merge `rr`.\n\n" +
      "An event stream starts at the tail by default, and resumes from an `id`, which is an offset or " +
      "`OFFSET@GENERATION@POSITION`. If a stream breaks before its first record, resume from the header " +
      "`Carillon-Next`.",
    query: {
      from: parameter.from("An offset, or `tail-N` for the last N records."),
      limit: parameter.pageLimit("Records"),
      bytes: parameter.number("Bytes of payload in a page.", 1_000, 1, "pageBytesMax"),
      clamp: parameter.flag("If the offset is out of range, start at the nearest one."),
      "raw-times": parameter.filling(
        "rawTimes",
        parameter.flag("In a page, do not correct an `appendedAtMs` that lies in the future."),
      ),
      generation: parameter.number(expected, 0, 0),
      wait: parameter.wait,
      follow: parameter.flag("Keep the stream open and send new records."),
    },
    headers: { ...generationHeader, ...parameter.lastEventId("0") },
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
    errors: ["not-found", "past-tail", "trimmed"],
    curl: "curl 'localhost:4100/v1/logs/audit/records?from=tail-10'",
    serve: readLog,
  }),
  "GET /v1/logs/{log}/records/{offset}": route({
    id: "getRecord",
    summary: "Read one record",
    runs: logOperations.read,
    details: "The response has an `ETag`, for conditional requests.",
    headers: { ...generationHeader, ...parameter.cacheHeaders },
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
    errors: ["not-found", "past-tail", "trimmed", "check-failed"],
    curl: "curl localhost:4100/v1/logs/audit/records/0",
    serve: readRecord,
  }),
  "POST /v1/logs/{log}/trim": route({
    id: "trimLog",
    summary: "Trim a log",
    runs: logOperations.trim,
    details: "Deletes every record below the offset `before`, given as a parameter or in the body.",
    query: { before: parameter.number("The first offset to keep.", 0, 0), insist },
    headers: generationHeader,
    refuses: parameter.noConditions(noVersions),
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
    errors: ["not-found", "past-tail"],
    curl: "curl -X POST 'localhost:4100/v1/logs/audit/trim?before=0'",
    serve: trim,
  }),
  "PUT /v1/logs/{log}/retention": route({
    id: "retainLog",
    summary: "Set a log's retention",
    details:
      "The limits in the query replace all previous ones. Records beyond them are deleted within seconds." +
      " `max-age` may keep records 10% longer, and `max-bytes` may keep 64 KiB or one record more. `GB` " +
      "is 10⁹ bytes, and `GiB` 2³⁰.",
    ...retaining,
    query: retention,
    curl: "curl -X PUT 'localhost:4100/v1/logs/audit/retention?max-age=7d'",
    async serve(call) {
      if (Object.keys(call.given).length > 0) {
        return call.answer(await call.log.retain(call.given, call.options));
      }
      const names = Object.keys(retention).join(", ");
      throw badRequest(
        `Cannot change the log's retention: specify ${names} or several of them; DELETE keeps everything`,
      );
    },
  }),
  "DELETE /v1/logs/{log}/retention": route({
    id: "retainAllOfLog",
    summary: "Remove a log's retention limits",
    ...retaining,
    curl: "curl -X DELETE localhost:4100/v1/logs/audit/retention",
    serve: async (call) => call.answer(await call.log.retain(null, call.options)),
  }),
  "POST /v1/append": route({
    id: "appendToLogs",
    summary: "Append the same records to several logs, atomically",
    runs: carillonOperations.append,
    details: "With the parameter `logs`, the body is read as for one log.",
    query: { logs: parameter.names("log", "Names of logs, separated by commas.", "audit") },
    refuses: {
      ...parameter.noConditions(noVersions),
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
    errors: ["not-found", "no-spanning-group"],
    curl: `curl localhost:4100/v1/append -d '{"logs":["audit"],"records":[{"json":{"paid":true}}]}'`,
    serve: appendToSeveral,
  }),
};

/** One of the limits of a retention. */
function limit<Name extends LimitName>(name: Name, described: Parameter) {
  return parameter.filling<(typeof limits)[Name]["field"], Parsed<number>>(
    limits[name].field,
    parameter.parsed(described, (text) => {
      const amount = limits[name].read(text);
      if (typeof amount === "number") return amount;
      throw badRequest(`Cannot use ${name} ${quote(text)}: ${amount.trouble}`, { parameter: name });
    }),
  );
}

/** All logs. A page of them if the client asks for one, or if CBOR could not hold all. */
async function listLogs(call: RouteCall<LogsOptions>): Promise<Reply> {
  const { limit: asked, cursor } = call.given;
  const isPage = asked !== undefined || cursor !== undefined;
  const limit = call.format === "cbor"
    ? Math.min(asked ?? cborPageItems, cborPageItems)
    : asked ?? (isPage ? call.limits.pageItems : Infinity);
  const logs = await call.service.logs({
    ...call.options,
    ...call.given,
    ...limit < Infinity && { limit: limit + 1 },
  });
  const more = logs.length > limit;
  const page = more ? logs.slice(0, limit) : logs;
  return call.answer({
    logs: page,
    ...(more || isPage ? { cursor: more ? page.at(-1)!.name : null } : {}),
  });
}

async function createLog(
  call: RouteCall<Retention & Pick<LogSettings, "first" | "consumers">>,
): Promise<Reply> {
  const mustBeNew = writeCondition(call.request.headers).kind === "absent";
  const { first, consumers, ...retention } = call.given;
  if (consumers !== undefined) parseConsumers(consumers);
  call.authorize();
  const group = (await readObject(call.request, ["group"])).text("group");
  const { log } = call;
  const create = (settings: LogSettings) =>
    log.create(call.remaining({ ...group !== undefined && { group }, ...settings }));
  const settings = {
    ...Object.keys(retention).length > 0 && { retention },
    ...first !== undefined && { first },
    ...consumers !== undefined && { consumers },
  };
  // A log that exists must stay as it is, even if it could still take these settings.
  const { created, ...found } = await create(mustBeNew ? {} : settings);
  if (!created && mustBeNew) {
    throw new CarillonError("check-failed", `Cannot create log ${JSON.stringify(log.name)}: it exists`, {
      facts: { current: found, position: found.position },
    });
  }
  const info = mustBeNew && Object.keys(settings).length > 0 ? await create(settings) : found;
  const location = `/v1/logs/${encodeURIComponent(log.name)}`;
  return call.answer({ ...info, created }, created ? 201 : 200, created ? { location } : {});
}

async function append(call: RouteCall<AppendOptions>): Promise<Reply> {
  call.authorize();
  const { records, single } = await readRecords(call.request, call.limits, true);
  const appendedAtMs = records.map((record) => record.appendedAtMs);
  const isDated = appendedAtMs.some((ms) => ms !== undefined);
  // Copying the options is a measurable part of a plain append.
  const isPlain = !isDated && Object.keys(call.given).length === 0;
  const options = call.remaining(isPlain ? undefined : { ...call.given, ...isDated && { appendedAtMs } });
  const { log } = call;
  const result = await (single ? log.append(records[0]!, options) : log.appendAll(records, options));
  if (result.ok) {
    const { ok: _, ...appended } = result;
    return call.answer(appended, 201, {
      location: `/v1/logs/${encodeURIComponent(log.name)}/records/${result.first}`,
    });
  }
  const { next, position } = result;
  const error = new CarillonError(
    "unexpected-offset",
    `Cannot append to log ${JSON.stringify(log.name)} at ${options.expect}: its tail is ${next}`,
    { facts: { next, position } },
  );
  return problemReply(error, { "carillon-tail": String(next), ...replayedHeaders(result) });
}

/** The body is `{ "logs": […], "records": […] }`; with `?logs=a,b` it is the same as for one log. */
async function appendToSeveral(call: RouteCall<{ readonly logs?: string[] }>): Promise<Reply> {
  const { limits, request, given } = call;
  const append = async (logs: readonly string[], records: readonly Typed[]): Promise<Reply> => {
    const appended = await call.service.append(logs, records, call.remaining());
    const { position, replayed } = appended[0]!;
    const results = appended.map(({ log, first, next }) => ({ log, first, next }));
    return call.answer({ results, position, replayed }, 201);
  };
  if (given.logs !== undefined) {
    call.authorize(given.logs);
    return await append(given.logs, (await readRecords(request, limits)).records);
  }
  const type = mediaType(contentType(request));
  if (type !== "" && type !== "application/json" && type !== recordsType) {
    throw new CarillonError(
      "unsupported-type",
      `Cannot read a body of type ${JSON.stringify(type)}: without ?logs= this route reads application/json`,
    );
  }
  const body = objectOf(await readBody(request, limits.batchBodyBytesMax), ["logs", "records"]);
  const names = checkedNames(body.texts("logs", namesMax), "log");
  return await append(names, recordsField(body, limits));
}

/** `?before=7`, or `{ "before": 7 }` in the body. */
async function trim(
  call: RouteCall<GenerationOptions & DropOptions & { readonly before?: number }>,
): Promise<Reply> {
  const { before: inUrl, ...options } = call.given;
  call.authorize();
  const inBody = (await readObject(call.request, ["before"])).wholeNumber("before");
  if (inUrl !== undefined && inBody !== undefined) {
    throw badRequest('Cannot use "before" in the URL and in the body: give it once');
  }
  const before = inUrl ?? inBody;
  if (before === undefined) {
    throw badRequest("Cannot trim: give ?before=OFFSET, the first offset to keep", {
      parameter: "before",
    });
  }
  return call.answer(await call.log.trim(before, call.remaining(options)));
}
