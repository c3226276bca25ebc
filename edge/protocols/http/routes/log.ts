/** /v1/logs and /v1/append: create, append, read, trim, retention, delete. */
import { CarillonError } from "../../../../core/errors.ts";
import type {
  Appended,
  AppendResult,
  LogInfo,
  LogSettings,
  LogsOptions,
  Retention,
} from "../../../../services/api.ts";
import { limitNames, limits as retentionLimits } from "../../../../services/log/amounts.ts";
import { parseConsumers } from "../../../../services/log/names.ts";
import { pastTail } from "../../../../services/log/offsets.ts";
import { msMax } from "../../../../services/queue/times.ts";
import type { Access } from "../../../security/access/access.ts";
import { carillonOperations } from "../../../../services/operations/carillon.ts";
import { logOperations } from "../../../../services/operations/log.ts";
import { needsOf } from "../../../security/access/intents.ts";
import { mediaType } from "../../formats/content_type.ts";
import { objectOf } from "../../formats/json_object.ts";
import { badRequest, quote } from "../../formats/problems.ts";
import { recordsField, recordsType, type Typed } from "../../formats/records.ts";
import { contentType, readBody, readObject, readRecords } from "../body.ts";
import type { Method, RouteCall, ServerContext } from "../context.ts";
import { withinDeadline } from "../deadline.ts";
import { accepted, envelope } from "../negotiate.ts";
import {
  checkedNames,
  duration,
  type Mutable,
  nameOfPath,
  namesMax,
  namesParameter,
  numberParameter,
  partOf,
  type Query,
  readOptions,
  wholeNumber,
  writeOptions,
} from "../params.ts";
import { problemReply, replayedHeaders, type Reply } from "../reply.ts";
import { authorize } from "../sessions.ts";
import { readCondition, writeCondition } from "./conditions.ts";
import { generationHeader, generationIn } from "./generation.ts";
import { readLog } from "./log_reads.ts";
import { cborPageItems } from "./pages.ts";
import { valueHeaders } from "./value_headers.ts";

export function addLogRoutes(server: ServerContext): void {
  const ofLog = (method: Method, rest: string, serve: typeof append): void =>
    server.add(method, `/v1/logs/:log${rest}`, (call) => serve(call, nameOfPath(call.request.url)));
  server.add("GET", "/v1/logs", listLogs);
  ofLog("PUT", "", createLog);
  ofLog("GET", "", logInfo);
  ofLog("DELETE", "", deleteLog);
  ofLog("POST", "/records", append);
  ofLog("GET", "/records", readLog);
  ofLog("GET", "/records/:offset", oneRecord);
  ofLog("POST", "/trim", trim);
  addRetentionRoutes(server);
  server.add("POST", "/v1/append", appendToSeveral);
}

/** All logs. A page of them if the client asks for one, or if CBOR could not hold all. */
async function listLogs({ limits, request, query, service }: RouteCall): Promise<Reply> {
  const options: Mutable<LogsOptions> = readOptions(request, query, limits);
  const format = accepted(request.headers.get("accept"), ["json", "cbor"]);
  const asked = numberParameter(query, "limit", 1, limits.pageItemsMax);
  const cursor = query.get("cursor");
  if (cursor !== undefined) options.cursor = cursor;
  const isPage = asked !== undefined || cursor !== undefined;
  const limit = format === "cbor"
    ? Math.min(asked ?? cborPageItems, cborPageItems)
    : asked ?? (isPage ? limits.pageItems : Infinity);
  if (limit < Infinity) options.limit = limit + 1;
  const logs = await service.logs(options);
  const more = logs.length > limit;
  const page = more ? logs.slice(0, limit) : logs;
  return envelope(format, 200, {
    logs: page,
    ...(more || isPage ? { cursor: more ? page.at(-1)!.name : null } : {}),
  });
}

async function createLog({ limits, request, query, service }: RouteCall, name: string): Promise<Reply> {
  const condition = writeCondition(request.headers);
  const options = writeOptions(request, query, limits);
  const retention = retentionIn(query);
  const consumers = query.get("consumers")?.split(",");
  if (consumers !== undefined) parseConsumers(consumers);
  const first = numberParameter(query, "first", 0, Number.MAX_SAFE_INTEGER);
  authorize(request, needsOf(logOperations.create, [], name));
  const group = (await readObject(request, ["group"])).text("group");
  const log = service.log(name);
  const create = (settings: LogSettings) =>
    log.create({
      ...withinDeadline(request, options, limits),
      ...(group === undefined ? {} : { group }),
      ...settings,
    });
  const settings = {
    ...(retention === undefined ? {} : { retention }),
    ...(first === undefined ? {} : { first }),
    ...(consumers === undefined ? {} : { consumers }),
  };
  // A log that exists must stay as it is, even if it could still take these settings.
  const { created, ...found } = await create(condition.kind === "absent" ? {} : settings);
  if (!created && condition.kind === "absent") {
    throw new CarillonError("check-failed", `Cannot create log ${JSON.stringify(name)}: it exists`, {
      facts: { current: found, position: found.position },
    });
  }
  const { created: _, ...info } = condition.kind === "absent" && Object.keys(settings).length > 0
    ? await create(settings)
    : { ...found, created };
  const headers = infoHeaders(info);
  if (created) headers["location"] = `/v1/logs/${encodeURIComponent(name)}`;
  return envelope("json", created ? 201 : 200, { ...info, created }, headers);
}

async function logInfo({ limits, request, query, service }: RouteCall, name: string): Promise<Reply> {
  const options = readOptions(request, query, limits);
  const info = await service.log(name).info(options);
  const format = accepted(request.headers.get("accept"), ["json", "cbor"]);
  return envelope(format, 200, { ...info }, infoHeaders(info));
}

async function deleteLog({ limits, request, query, service }: RouteCall, name: string): Promise<Reply> {
  const options = writeOptions(request, query, limits);
  const { replayed, ...deleted } = await service.log(name).delete(options);
  return envelope("json", 200, deleted, replayedHeaders(replayed ? { replayed } : {}));
}

function infoHeaders(info: Pick<LogInfo, "first" | "next">): Record<string, string> {
  return { "carillon-first": String(info.first), "carillon-tail": String(info.next) };
}

async function append({ limits, request, query, service }: RouteCall, name: string): Promise<Reply> {
  const options = writeOptions(request, query, limits);
  const generation = generationIn(request);
  const delay = query.get("delay");
  const delayed = delay === undefined ? {} : { delayMs: duration(delay, "delay", 0, msMax) };
  const header = request.headers.get("carillon-expect-offset");
  const expect = header === null
    ? undefined
    : wholeNumber(header, "Carillon-Expect-Offset", 0, Number.MAX_SAFE_INTEGER);
  authorize(request, needsOf(logOperations.append, [], name));
  const { records, single } = await readRecords(request, limits, true);
  const appendedAtMs = records.map((record) => record.appendedAtMs);
  const left = {
    ...withinDeadline(request, options, limits),
    ...generation,
    ...delayed,
    ...(appendedAtMs.some((ms) => ms !== undefined) ? { appendedAtMs } : {}),
  };
  const conditional = expect === undefined ? left : { ...left, expect };
  const log = service.log(name);
  const result = single
    ? await log.append(records[0]!, conditional)
    : await log.appendAll(records, conditional);
  return result.ok ? appended(name, result) : unexpected(name, result, expect!);
}

function appended(name: string, result: Extract<AppendResult, { ok: true }>): Reply {
  const { log, first, next, position } = result;
  const headers = {
    location: `/v1/logs/${encodeURIComponent(name)}/records/${first}`,
    "carillon-tail": String(next),
    ...replayedHeaders(result),
  };
  return envelope("json", 201, { log, first, next, position }, headers);
}

function unexpected(name: string, result: Extract<AppendResult, { ok: false }>, expect: number): Reply {
  const { next, position } = result;
  const error = new CarillonError(
    "unexpected-offset",
    `Cannot append to log ${JSON.stringify(name)} at ${expect}: its tail is ${next}`,
    {
      facts: { next, position },
    },
  );
  return problemReply(error, { "carillon-tail": String(next), ...replayedHeaders(result) });
}

/** The body is `{ "logs": […], "records": […] }`; with `?logs=a,b` it is the same as for one log. */
async function appendToSeveral({ limits, request, query, service }: RouteCall): Promise<Reply> {
  const options = writeOptions(request, query, limits);
  const append = async (logs: readonly string[], records: readonly Typed[]): Promise<Reply> =>
    severalAppended(await service.append(logs, records, withinDeadline(request, options, limits)));
  if (query.has("logs")) {
    const names = namesParameter(query, "logs", "log");
    authorize(request, needsOf(carillonOperations.append, [names]));
    return await append(names, (await readRecords(request, limits)).records);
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

function severalAppended(results: readonly Appended[]): Reply {
  const { position } = results[0]!;
  const data = results.map(({ log, first, next }) => ({ log, first, next }));
  return envelope("json", 201, { results: data, position }, replayedHeaders(results[0]!));
}

/** The value of one record as the body, without its offset and position. */
async function oneRecord(
  { server, limits, request, query, service }: RouteCall,
  name: string,
): Promise<Reply> {
  const offset = wholeNumber(partOf(request.url, 4), "offset", 0, Number.MAX_SAFE_INTEGER);
  const options = { ...readOptions(request, query, limits), ...generationIn(request) };
  const page = await service.log(name).read({ ...options, from: offset, limit: 1 });
  const record = page.records[0];
  if (record === undefined) {
    throw pastTail(name, `read log "${name}" at`, offset, page.tail, { position: page.position });
  }
  const headers = valueHeaders(record.type);
  headers["etag"] = `"${record.position}"`;
  headers["cache-control"] = cachingOf(server.access);
  headers["carillon-record-position"] = record.position;
  headers[generationHeader] = String(page.generation);
  if (record.appendedAtMs !== undefined) {
    headers["carillon-appended-at"] = new Date(record.appendedAtMs).toISOString();
  }
  if (readCondition(request.headers, record.position) === 304) {
    delete headers["content-type"];
    return { status: 304, headers, position: page.position };
  }
  return { status: 200, headers, body: record.bytes(), position: page.position };
}

/**
 * A cache may keep a record, but must revalidate it each time: the log may have been deleted and created again. If the
 * node has tokens, only a private cache may keep it.
 */
function cachingOf({ requiresToken }: Access): string {
  return requiresToken ? "private, no-cache" : "public, no-cache";
}

/** `?before=7`, or `{ "before": 7 }` in the body. */
async function trim({ limits, request, query, service }: RouteCall, name: string): Promise<Reply> {
  const options = writeOptions(request, query, limits);
  const generation = generationIn(request);
  const inUrl = numberParameter(query, "before", 0, Number.MAX_SAFE_INTEGER);
  authorize(request, needsOf(logOperations.trim, [], name));
  const inBody = (await readObject(request, ["before"])).wholeNumber("before");
  if (inUrl !== undefined && inBody !== undefined) {
    throw badRequest('Cannot use "before" in the URL and in the body: give it once');
  }
  const before = inUrl ?? inBody;
  if (before === undefined) {
    throw badRequest("Cannot trim: give ?before=OFFSET, the first offset to keep", {
      parameter: "before",
    });
  }
  const { replayed, ...info } = await service.log(name).trim(
    before,
    { ...withinDeadline(request, options, limits), ...generation },
  );
  return envelope("json", 200, info, {
    ...infoHeaders(info),
    ...replayedHeaders(replayed ? { replayed } : {}),
  });
}

function addRetentionRoutes(server: ServerContext): void {
  const path = "/v1/logs/:log/retention";
  server.add("PUT", path, (call) => {
    const retention = retentionIn(call.query);
    if (retention !== undefined) return retain(call, retention);
    throw badRequest(
      `Cannot change the log's retention: specify ${
        limitNames.join(", ")
      } or several of them; DELETE keeps everything`,
    );
  });
  server.add("DELETE", path, (call) => retain(call, null));
}

async function retain(
  { limits, request, query, service }: RouteCall,
  retention: Retention | null,
): Promise<Reply> {
  const name = nameOfPath(request.url);
  const options = writeOptions(request, query, limits);
  const info = await service.log(name).retain(retention, options);
  return envelope("json", 200, { ...info }, infoHeaders(info));
}

/** Undefined if the URL has no limit. */
function retentionIn(query: Query): Retention | undefined {
  const retention: Mutable<Retention> = {};
  for (const name of limitNames) {
    const text = query.get(name);
    if (text === undefined) continue;
    const amount = retentionLimits[name].read(text);
    if (typeof amount !== "number") {
      throw badRequest(`Cannot use ${name} ${quote(text)}: ${amount.trouble}`, { parameter: name });
    }
    retention[retentionLimits[name].field] = amount;
  }
  return Object.keys(retention).length === 0 ? undefined : retention;
}
