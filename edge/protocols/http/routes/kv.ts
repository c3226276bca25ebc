/** The key-value routes: single entries, scans, range deletion, /v1/count, /v1/add, /v1/increment and /v1/renew. */
import { CarillonError } from "../../../../core/errors.ts";
import type {
  Entry,
  Key,
  KeyBounds,
  Kv,
  LastingOptions,
  Refused,
  ScanOptions,
  WriteResult,
} from "../../../../services/api.ts";
import { OverwrittenEntry } from "../../../../services/kv/overwritten.ts";
import { parseOperandText } from "../../../../services/machines/txn/numbers.ts";
import { kvOperations } from "../../../../services/operations/kv.ts";
import { needsOf } from "../../../security/access/intents.ts";
import { entryData, keyData } from "../../formats/documents.ts";
import { badRequest } from "../../formats/problems.ts";
import { contentType, readBody } from "../body.ts";
import type { RouteCall, ServerContext } from "../context.ts";
import { withinDeadline } from "../deadline.ts";
import { accepted, envelope, type Format, mediaTypeOf, streamItems } from "../negotiate.ts";
import {
  bytesParameter,
  duration,
  flagParameter,
  keyOfPath,
  kvReadOptions,
  type Mutable,
  numberParameter,
  type Query,
  writeOptions,
} from "../params.ts";
import { problemReply, replayedHeaders, type Reply } from "../reply.ts";
import { admittedOf, authorize, waitSignal } from "../sessions.ts";
import { streamFor, streamReply } from "../streams/streams.ts";
import { type Condition, expectedBy, readCondition, writeCondition } from "./conditions.ts";
import { cborPageItems, pageReply, piecesOf } from "./pages.ts";
import { expiryHeader, ttlOf } from "./ttl.ts";
import { valueHeaders } from "./value_headers.ts";
import { changed } from "./watch.ts";

/** Parameters that only a scan or the deletion of a range can use. */
const rangeParameters = [
  "prefix",
  "prefix64",
  "start",
  "start64",
  "end",
  "end64",
  "limit",
  "cursor",
  "reverse",
  "keys-only",
  "everything",
];
/** Entries that a stream reads at a time. */
const streamPageEntries = 500;

export const keyPath = "/v1/kv/:key{.+}";

export function addKvRoutes(server: ServerContext): void {
  for (const [method, serve] of [["GET", getEntry], ["PUT", putEntry], ["DELETE", deleteEntry]] as const) {
    server.add(method, keyPath, (call) => serve(call, keyOfPath(call.request.url)));
  }
  server.add("GET", "/v1/kv", getEntryOrScan);
  server.add("PUT", "/v1/kv", (call) => putEntry(call, keyInQuery(call.query)));
  server.add("DELETE", "/v1/kv", deleteEntryOrRange);
  server.add("GET", "/v1/count", countEntries);
  server.add("POST", "/v1/add", addEntry);
  server.add("POST", "/v1/increment", incrementEntry);
  server.add("POST", "/v1/renew", renewEntry);
  // So that an empty key gets an error of its own, not that of an unknown path.
  for (const method of ["GET", "PUT", "DELETE"] as const) {
    server.add(method, "/v1/kv/", () => {
      throw new CarillonError(
        "bad-key",
        `Cannot use an empty key: keys have 1 to ${server.limits.keyBytesMax} bytes`,
      );
    });
  }
}

function keyInQuery(query: Query): Key {
  const key = bytesParameter(query, "key");
  if (key === undefined) {
    throw badRequest("Cannot find a key in the request: use PUT /v1/kv/KEY, or ?key64= for bytes", {
      parameter: "key64",
    });
  }
  return key;
}

/** DELETE /v1/kv is for one entry with `?key64=`, otherwise for a range. */
function deleteEntryOrRange(call: RouteCall): Promise<Reply> {
  const { query } = call;
  const key = bytesParameter(query, "key");
  if (key === undefined) return deleteRange(call);
  refuseRange(query);
  return deleteEntry(call, key);
}

/** GET /v1/kv is one entry with `?key64=`, otherwise a scan. */
function getEntryOrScan(call: RouteCall): Promise<Reply> {
  const { query } = call;
  const key = bytesParameter(query, "key");
  if (key === undefined) {
    if (query.has("wait")) {
      throw badRequest('Cannot use "wait" with a scan: use GET /v1/watch to follow changes', {
        parameter: "wait",
      });
    }
    return scan(call);
  }
  refuseRange(query);
  return getEntry(call, key);
}

function refuseRange(query: Query): void {
  const other = rangeParameters.find((name) => query.has(name));
  if (other === undefined) return;
  throw badRequest(`Cannot use "${other}" with "key64": that is one entry, not a range`, {
    parameter: other,
  });
}

const nameOfKey = (key: Key): string =>
  typeof key === "string" ? JSON.stringify(key) : `of ${key.byteLength} bytes`;

async function getEntry(
  { server: { access: { clock } }, limits, request, query, service: { kv } }: RouteCall,
  key: Key,
): Promise<Reply> {
  const options = kvReadOptions(request, query, limits);
  const wait = query.get("wait");
  if (wait !== undefined && options.at !== undefined) {
    throw badRequest('Cannot use "wait" with "at": the state at a position never changes', {
      parameter: "wait",
    });
  }
  const waitMs = wait === undefined || request.method === "HEAD"
    ? 0
    : duration(wait, "wait", 0, limits.waitMsMax);
  if (waitMs > 0) admittedOf(request)?.linger();
  const signal = waitMs > 0 ? waitSignal(request) : null;
  const until = waitMs > 0 ? clock.mono() + waitMs : 0;
  for (;;) {
    const { entry, position } = await kv.read(key, options);
    const left = waitMs > 0 ? until - clock.mono() : 0;
    if (
      left > 0 && !hasChanged(request, entry) && await changed(clock, kv, key, position, left, signal!)
    ) {
      continue;
    }
    return entryReply(request, key, entry, position);
  }
}

/** Whether a long poll should return. A client without a tag waits until the entry exists. */
function hasChanged({ headers }: Request, entry: Entry | null): boolean {
  return entry === null ? headers.has("if-none-match") : readCondition(headers, entry.version) !== 304;
}

function entryReply(request: Request, key: Key, entry: Entry | null, position: string): Reply {
  if (entry === null) {
    throw new CarillonError("not-found", `Cannot get key ${nameOfKey(key)}: there is no entry`, {
      facts: { position },
    });
  }
  const headers = entryHeaders(entry);
  if (readCondition(request.headers, entry.version) === 304) {
    return { status: 304, headers: { etag: headers["etag"]!, "cache-control": "no-cache" }, position };
  }
  return { status: 200, headers, body: entry.bytes(), position };
}

function entryHeaders(entry: Entry): Record<string, string> {
  const headers = valueHeaders(entry.type);
  headers["etag"] = `"${entry.version}"`;
  Object.assign(headers, expiryHeader(entry));
  // A cache may keep it but must revalidate. With If-None-Match that transfers no body.
  headers["cache-control"] = "no-cache";
  return headers;
}

async function putEntry({ limits, request, query, service: { kv } }: RouteCall, key: Key): Promise<Reply> {
  const condition = writeCondition(request.headers);
  const options = { ...writeOptions(request, query, limits), ...ttlOf(request.headers) };
  const type = contentType(request);
  authorize(request, needsOf(kvOperations.put, [key]));
  const value = { bytes: await readBody(request, limits.valueBytesMax), type };
  const result = await putUnder(kv, condition, key, value, withinDeadline(request, options, limits));
  if (!result.ok) return conditionFailed(request, "put", key, condition, result);
  return {
    status: result.created ? 201 : 204,
    headers: { etag: `"${result.version}"`, ...expiryHeader(result), ...replayedHeaders(result) },
    position: result.version,
  };
}

function putUnder(
  kv: Kv,
  condition: Condition,
  key: Key,
  value: { readonly bytes: Uint8Array; readonly type: string },
  options: LastingOptions,
): Promise<WriteResult> {
  switch (condition.kind) {
    case "always":
      return kv.put(key, value, options);
    case "absent":
      return kv.insert(key, value, options);
    case "present":
      return kv.update(key, value, options);
    case "version":
      return overAny(condition.versions, (ifVersion) => kv.put(key, value, { ...options, ifVersion }));
  }
}

/** Writes over whichever of the versions is current. The versions of an entry only grow, so none is tried twice. */
async function overAny<T extends { readonly ok: true }>(
  versions: readonly [string, ...string[]],
  write: (ifVersion: string) => Promise<T | Refused>,
): Promise<T | Refused> {
  for (let version = versions[0];;) {
    const result = await write(version);
    if (result.ok || result.current === null || !versions.includes(result.current.version)) return result;
    version = result.current.version;
  }
}

async function deleteEntry({ limits, request, query, service: { kv } }: RouteCall, key: Key): Promise<Reply> {
  const condition = writeCondition(request.headers);
  const options = writeOptions(request, query, limits);
  const result = condition.kind === "version"
    ? await overAny(condition.versions, (ifVersion) => kv.delete(key, { ...options, ifVersion }))
    : await kv.delete(key, options);
  if (!result.ok) return conditionFailed(request, "delete", key, condition, result);
  // Deleting nothing changes nothing, so `If-Match: *` can be evaluated after the deletion.
  if (condition.kind === "present" && !result.existed) {
    return conditionFailed(request, "delete", key, condition, { ...result, ok: false, current: null });
  }
  return { status: 204, headers: replayedHeaders(result), position: result.position };
}

/** 412 with the ETag of the current entry, and with its value if the client asked for it. */
function conditionFailed(
  request: Request,
  verb: string,
  key: Key,
  condition: Condition,
  refused: Refused,
): Reply {
  const { current, position } = refused;
  const found = current === null ? "nothing" : `version ${current.version}`;
  const wanted = request.headers.get("prefer")?.includes("return=representation") ?? false;
  const gone = current instanceof OverwrittenEntry;
  const error = new CarillonError(
    "check-failed",
    `Cannot ${verb} key ${nameOfKey(key)}: expected ${expectedBy(condition)}, found ${found}`,
    {
      facts: {
        current: current === null
          ? null
          : wanted
          ? entryData("json", current, gone)
          : { version: current.version },
        position,
      },
    },
  );
  const headers: Record<string, string> = replayedHeaders(refused);
  if (current !== null) headers["etag"] = `"${current.version}"`;
  if (wanted) headers["preference-applied"] = "return=representation";
  return problemReply(error, headers);
}

function boundsIn(query: Query): KeyBounds {
  const bounds: Mutable<KeyBounds> = {};
  for (const name of ["prefix", "start", "end"] as const) {
    const bound = bytesParameter(query, name);
    if (bound !== undefined) bounds[name] = bound;
  }
  return bounds;
}

async function countEntries({ limits, request, query, service: { kv } }: RouteCall): Promise<Reply> {
  const options = Object.assign(kvReadOptions(request, query, limits), boundsIn(query));
  return envelope("json", 200, { ...await kv.count(options) });
}

async function scan({ server, limits, request, query, service: { kv } }: RouteCall): Promise<Reply> {
  const format = accepted(request.headers.get("accept"), ["json", "cbor", "ndjson", "cbor-seq"]);
  const options: Mutable<ScanOptions> = Object.assign(kvReadOptions(request, query, limits), boundsIn(query));
  const cursor = query.get("cursor");
  if (cursor !== undefined) options.cursor = cursor;
  if (flagParameter(query, "reverse")) options.reverse = true;
  const keysOnly = flagParameter(query, "keys-only");
  if (keysOnly) options.keysOnly = true;
  const streams = format === "ndjson" || format === "cbor-seq";
  // A stream may have any length, so its limit may be any number.
  const limit = numberParameter(query, "limit", 1, streams ? Number.MAX_SAFE_INTEGER : limits.pageItemsMax);
  if (streams) return streamScan(kv, server, request, format, options, limit ?? Infinity);
  if (limit !== undefined || format === "cbor") {
    options.limit = format === "cbor" ? Math.min(limit ?? limits.pageItems, cborPageItems) : limit!;
  }
  const { entries, cursor: next, position } = await kv.scan(options);
  return pageReply(
    server.slices,
    format,
    "entries",
    entries,
    (entry) => entryData(format, entry, keysOnly),
    {
      cursor: next,
      position,
    },
  );
}

/** The first page is read before the response begins, so that its errors still get a status. */
async function streamScan(
  kv: Kv,
  server: ServerContext,
  request: Request,
  format: Format,
  options: Mutable<ScanOptions>,
  limit: number,
): Promise<Reply> {
  const keysOnly = options.keysOnly ?? false;
  options.limit = Math.min(limit, streamPageEntries);
  const first = await kv.scan(options);
  const encoded = (piece: readonly Entry[]): Uint8Array =>
    streamItems(format, piece.map((entry) => entryData(format, entry, keysOnly)));
  const [piece = [], ...others] = piecesOf(first.entries);
  if (others.length === 0 && (first.cursor === null || first.entries.length >= limit)) {
    // The result is complete and small, so a stream would cost more than the entries.
    const headers = { "content-type": mediaTypeOf(format) };
    return { status: 200, headers, body: encoded(piece), position: first.position };
  }
  return streamReply({
    ...streamFor(server, request),
    format,
    position: first.position,
    open: async function* (signal) {
      let page = first;
      for (let left = limit;;) {
        for (const piece of piecesOf(page.entries)) {
          yield encoded(piece);
        }
        left -= page.entries.length;
        if (page.cursor === null || left <= 0) return;
        page = await kv.scan({
          ...options,
          cursor: page.cursor,
          limit: Math.min(left, streamPageEntries),
          signal,
        });
      }
    },
  });
}

async function addEntry({ limits, request, query, service: { kv } }: RouteCall): Promise<Reply> {
  const prefix = bytesParameter(query, "prefix");
  if (prefix === undefined) {
    throw badRequest("Cannot add an entry: specify the key's prefix with ?prefix=", { parameter: "prefix" });
  }
  const options = { ...writeOptions(request, query, limits), ...ttlOf(request.headers) };
  const type = contentType(request);
  authorize(request, needsOf(kvOperations.add, [prefix]));
  const value = { bytes: await readBody(request, limits.valueBytesMax), type };
  const { version, expiresAtMs, ...added } = await kv.add(
    prefix,
    value,
    withinDeadline(request, options, limits),
  );
  const data = { ...keyData(added), version, ...(expiresAtMs === undefined ? {} : { expiresAtMs }) };
  const headers = { etag: `"${version}"`, ...replayedHeaders(added) };
  return { ...envelope("json", 201, data, headers), position: version };
}

async function incrementEntry({ limits, request, query, service: { kv } }: RouteCall): Promise<Reply> {
  const key = bytesParameter(query, "key");
  if (key === undefined) {
    throw badRequest("Cannot increment an entry: specify the key with ?key=", { parameter: "key" });
  }
  // `curl -d 5` would otherwise add 1.
  if (Number(request.headers.get("content-length")) > 0) {
    throw badRequest("Cannot increment an entry by the body of the request: send the number as ?by=");
  }
  const by = parseOperandText(query.get("by") ?? "1");
  const options = { ...writeOptions(request, query, limits), ...ttlOf(request.headers) };
  const result = await kv.increment(key, by, options);
  const { replayed: _, ...data } = result;
  const headers = { etag: `"${data.version}"`, ...replayedHeaders(result) };
  return { ...envelope("json", 200, data, headers), position: data.version };
}

async function renewEntry({ limits, request, query, service: { kv } }: RouteCall): Promise<Reply> {
  const key = bytesParameter(query, "key");
  if (key === undefined) {
    throw badRequest("Cannot renew an entry: specify the key with ?key=", { parameter: "key" });
  }
  const condition = writeCondition(request.headers);
  if (condition.kind === "absent" || condition.kind === "version" && condition.versions.length > 1) {
    throw badRequest(
      'Cannot renew an entry under this condition: only If-Match: "…" is possible, with one version',
    );
  }
  const { ttlMs } = ttlOf(request.headers);
  if (ttlMs === undefined) {
    throw badRequest("Cannot renew an entry: specify the new TTL in the header Carillon-TTL", {
      header: "carillon-ttl",
    });
  }
  const options = writeOptions(request, query, limits);
  authorize(request, needsOf(kvOperations.renew, [key]));
  const version = condition.kind === "version"
    ? condition.versions[0]
    : (await kv.get(key, options))?.version;
  if (version === undefined) {
    throw new CarillonError("not-found", `Cannot renew key ${nameOfKey(key)}: there is no entry`);
  }
  const result = await kv.renew(key, version, ttlMs, options);
  if (!result.ok) return conditionFailed(request, "renew", key, condition, result);
  const { renewed, position, expiresAtMs } = result;
  return envelope("json", 200, {
    renewed,
    ...(expiresAtMs === undefined ? {} : { expiresAtMs }),
    position,
  });
}

/** DELETE /v1/kv without `key64`. */
async function deleteRange({ limits, request, query, service: { kv } }: RouteCall): Promise<Reply> {
  if (writeCondition(request.headers).kind !== "always") {
    throw badRequest("Cannot delete a range under a condition: If-Match is for one entry");
  }
  const range = boundsIn(query);
  const everything = flagParameter(query, "everything");
  if (everything && Object.keys(range).length > 0) {
    throw badRequest('Cannot delete "everything" and a range together: specify only one', {
      parameter: "everything",
    });
  }
  const options = writeOptions(request, query, limits);
  const { deleted, position } = await kv.deleteRange(everything ? { everything } : range, options);
  return envelope("json", 200, { deleted, position });
}
