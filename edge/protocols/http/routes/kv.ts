/** The key-value routes, and the handlers of those for one entry. */
import { CarillonError } from "../../../../core/errors.ts";
import type { Entry, Key, Kv, Refused, ReplacingOptions, WriteResult } from "../../../../services/api.ts";
import { OverwrittenEntry } from "../../../../services/kv/overwritten.ts";
import { parseOperandText } from "../../../../services/machines/txn/numbers.ts";
import { kvOperations } from "../../../../services/operations/kv.ts";
import { entryData, keyData } from "../../../formats/documents.ts";
import { badRequest } from "../../../formats/problems.ts";
import * as parameter from "../api/parameters.ts";
import { rawBody } from "../api/raw_body.ts";
import { contentType, readBody } from "../body.ts";
import type { ServerContext } from "../context.ts";
import { keyOfPath } from "../params.ts";
import { problemReply, replayedHeaders, type Reply } from "../reply.ts";
import { route, type RouteCall, type Routes } from "../route.ts";
import { type Condition, expectedBy, readCondition, writeCondition } from "./conditions.ts";
import { deleteRange, purge, revert, scan, withoutRange } from "./ranges.ts";
import { valueHeaders } from "./value_headers.ts";
import { changed } from "./watch.ts";

const ttl = parameter.ttl(
  "The entry expires this many seconds after the write, or after a duration such as `10m`. Without it, a write with `If-Match` keeps the entry's TTL, and any other entry does not expire.",
);
const prefer = parameter.plain(
  "`return=representation`: if the condition fails, the error includes the current value.",
  "return=representation",
);
const insist = parameter.flag("Accepts a prefix that ends inside a name, and so covers its neighbours.");
const keyTo = (verb: string) => ({
  ...parameter.key.key,
  missing: `Cannot ${verb} an entry: specify the key with ?key=`,
});

// These three are shared by the routes with the key in the path and in the query.
const getting = {
  runs: kvOperations.read,
  query: { ...parameter.reading, at: parameter.at, wait: parameter.wait },
  headers: parameter.cacheHeaders,
  answers: {
    200: {
      description: "The value, with the content type that it was stored with.",
      headers: ["ETag", "Carillon-Expires-At"],
      body: { bytes: null },
    },
    304: { description: "The entry still has the version in `If-None-Match`.", headers: ["ETag"] },
  },
  errors: ["bad-key", "not-found", "check-failed", "too-large", "no-partition"],
} as const;

const putting = {
  runs: kvOperations.put,
  details: "The body is stored whole and unchanged, with its `Content-Type`. " +
    "With `If-Match` or `If-None-Match: *` this is a compare-and-set. " +
    "A failed condition returns 412 with the current `ETag`.\n\n" +
    "curl's default type, `application/x-www-form-urlencoded`, is not stored. `Content-Range` and " +
    "`Content-Encoding` are refused: store compressed data as `application/gzip`.\n\n" +
    "Expiry is an ordered deletion that watches see, normally within 250 ms. Entries written just " +
    "after a node has restarted can expire up to 4 s late.",
  headers: {
    ...parameter.matchHeaders,
    ...parameter.createHeaders,
    "carillon-ttl": ttl,
    "carillon-remove-ttl": parameter.filling(
      "removesTtl",
      parameter.flag("With `If-Match`: the entry loses its TTL."),
    ),
    prefer,
  },
  body: rawBody("hello"),
  answers: {
    201: {
      description: "The entry was created.",
      headers: ["ETag", "Carillon-Expires-At", "Idempotent-Replayed"],
    },
    204: {
      description: "The entry was replaced.",
      headers: ["ETag", "Carillon-Expires-At", "Idempotent-Replayed"],
    },
  },
  errors: ["bad-key", "check-failed", "no-partition"],
} as const;

const deleting = {
  runs: kvOperations.delete,
  details: "Deleting a key that does not exist succeeds, unless `If-Match` is set.",
  headers: { ...parameter.matchHeaders, prefer },
  refuses: { "if-none-match": "it requires that there is no entry, which leaves nothing to delete" },
  answers: {
    204: { description: "The entry was deleted or did not exist.", headers: ["Idempotent-Replayed"] },
  },
  errors: ["bad-key", "check-failed", "no-partition"],
} as const;

export const kvRoutes: Routes = {
  "PUT /v1/kv/{key}": route({
    id: "putEntry",
    summary: "Write an entry",
    ...putting,
    curl: "curl -X PUT localhost:4100/v1/kv/user/ada -d 'hello'",
    serve: (call) => putEntry(call, keyOfPath(call.request.url)),
  }),
  "GET /v1/kv/{key}": route({
    id: "getEntry",
    summary: "Read an entry",
    details:
      "With `wait`, this is a long poll: it returns when the version no longer matches `If-None-Match`, " +
      "or, without that header, when the entry exists.",
    ...getting,
    curl: "curl localhost:4100/v1/kv/user/ada",
    serve: (call) => getEntry(call, keyOfPath(call.request.url)),
  }),
  "DELETE /v1/kv/{key}": route({
    id: "deleteEntry",
    summary: "Delete an entry",
    ...deleting,
    curl: "curl -X DELETE localhost:4100/v1/kv/user/bob",
    serve: (call) => deleteEntry(call, keyOfPath(call.request.url)),
  }),
  "GET /v1/kv": route({
    id: "scanEntries",
    summary: "List entries in key order",
    runs: kvOperations.scan,
    details: "Returns a page as JSON or CBOR, or all entries as a stream. " +
      "With `key64`, returns the value of that one entry, like `/v1/kv/{key}`." +
      "\n\nAll pages are one snapshot of all their groups at `position`, except with `live`, `consistency=local` or " +
      "`max-staleness`. `cursor` is null on the last page.",
    query: {
      ...parameter.range,
      limit: parameter.pageLimit("Entries"),
      cursor: parameter.text(
        "The `cursor` of the previous page. The page is read at that one's position, unless it has `live` or `consistency=linearizable`.",
        "",
      ),
      live: parameter.flag(
        "Read each page at its own moment. That needs no history, but may show part of a transaction.",
      ),
      reverse: parameter.flag("List in descending order."),
      "keys-only": parameter.filling("keysOnly", parameter.flag("Omit types and values.")),
      ...getting.query,
      key64: parameter.key64,
      wait: { ...parameter.wait, description: `With \`key64\`: ${parameter.wait.description}` },
    },
    headers: getting.headers,
    answers: {
      200: {
        description: "Entries.",
        headers: ["ETag", "Carillon-Expires-At"],
        body: { json: "EntryPage", cbor: "EntryPage", ndjson: "Entry", "cbor-seq": "Entry", bytes: null },
      },
      304: getting.answers[304],
    },
    errors: [...getting.errors, "bad-cursor"],
    curl: "curl 'localhost:4100/v1/kv?prefix=user/'",
    serve(call) {
      const { key, waitMs } = call.given;
      if (key !== undefined) return getEntry(withoutRange(call), key);
      if (waitMs === undefined) return scan(call);
      throw badRequest('Cannot use "wait" with a scan: use GET /v1/watch to follow changes', {
        parameter: "wait",
      });
    },
  }),
  "PUT /v1/kv": route({
    id: "putBinaryEntry",
    summary: "Write an entry with a binary key",
    ...putting,
    query: {
      key64: {
        ...parameter.key64,
        required: true,
        missing: "Cannot find a key in the request: use PUT /v1/kv/KEY, or ?key64= for bytes",
      },
    },
    curl: "curl -X PUT 'localhost:4100/v1/kv?key64=_wAB' -d 'hello'",
    serve: (call) => putEntry(call, call.given.key),
  }),
  "DELETE /v1/kv": route({
    id: "deleteEntries",
    summary: "Delete all entries of a range",
    ...deleting,
    details: "The deletion is atomic per group, in steps of at most 10 000 keys. " +
      "With `key64`, deletes one entry with a binary key, like `/v1/kv/{key}`. " +
      "Only that form accepts a condition or an idempotency key.",
    query: {
      ...parameter.range,
      insist,
      everything: parameter.flag("Delete every key. Without this, a range is required."),
      paged: parameter.flag("Respond after about a second, with `more` if the request must be repeated."),
      key64: parameter.key64,
    },
    answers: {
      200: { description: "The range was deleted.", body: { json: "DeletedEntries" } },
      ...deleting.answers,
    },
    curl: "curl -X DELETE 'localhost:4100/v1/kv?prefix=session/'",
    serve: (call) =>
      call.given.key === undefined ? deleteRange(call) : deleteEntry(withoutRange(call), call.given.key),
  }),
  "POST /v1/revert": route({
    id: "revertEntries",
    summary: "Restore what a range held at an earlier time",
    runs: kvOperations.revert,
    details: "Restores values, content types and TTLs, and deletes the keys created since. " +
      "Equal keys are not written, and concurrent writes are kept. " +
      "Up to 1 000 keys and 1 MiB it is atomic, and fails if one of them is written meanwhile. " +
      "If the history does not reach back that far, nothing is changed.",
    query: {
      ...parameter.key,
      ...parameter.range,
      insist,
      everything: parameter.flag("Revert every key. Without this, a key or a range is required."),
      to: {
        ...parameter.moment("The time or position whose state is restored."),
        required: true,
        missing: "Cannot revert these keys: specify a time or position with ?to=, such as to=10m+ago",
      },
      "dry-run": parameter.filling("dryRun", parameter.flag("Report the changes without making them.")),
      paged: parameter.flag(
        "Return after one step, which writes up to 1 000 keys, with a `cursor` if more may follow.",
      ),
      cursor: parameter.text(
        "The `cursor` of the previous step.",
        "0000000000000001000000000000000000010000AXU",
      ),
    },
    refuses: parameter.noConditions("a revert checks each key itself"),
    answers: { 200: { description: "What was changed, or would be.", body: { json: "RevertedEntries" } } },
    errors: ["bad-key", "bad-position", "bad-cursor", "compacted", "behind", "check-failed"],
    curl: "curl -X POST 'localhost:4100/v1/revert?prefix=session/&to=10m+ago&dry-run'",
    serve: revert,
  }),
  "POST /v1/purge": route({
    id: "purgeEntries",
    summary: "Erase the deleted and replaced values of a range",
    runs: kvOperations.purge,
    details:
      "Current values stay. Reads, watches and reverts can no longer reach the others. It also erases the deleted and trimmed records of the logs with such names. " +
      "The values leave the files of all nodes within 30 minutes, but remain in backups. It is safe to repeat.",
    query: {
      ...parameter.key,
      ...parameter.range,
      insist,
      everything: parameter.flag("Purge every key. Without this, a key or a range is required."),
    },
    refuses: parameter.noConditions("a purge changes no entry"),
    answers: {
      200: { description: "The old values cannot be read any more.", body: { json: "PurgedEntries" } },
    },
    errors: ["bad-key"],
    curl: "curl -X POST 'localhost:4100/v1/purge?prefix=closed-account/'",
    serve: purge,
  }),
  "GET /v1/count": route({
    id: "countEntries",
    summary: "Count the entries of a range",
    runs: kvOperations.count,
    details: "All groups of the range are counted at one position. No value is read.",
    query: { ...parameter.range, ...parameter.reading, at: parameter.at },
    answers: { 200: { description: "The number of entries.", body: { json: "CountedEntries" } } },
    errors: ["bad-key", "too-large"],
    curl: "curl 'localhost:4100/v1/count?prefix=user/'",
    serve: async (call) => call.answer(await call.service.kv.count({ ...call.options, ...call.given })),
  }),
  "POST /v1/add": route({
    id: "addEntry",
    summary: "Write an entry under a generated key",
    runs: kvOperations.add,
    details: "The key is `prefix` followed by the entry's version, so the keys sort in write order. " +
      "If the prefix is split, each key goes to the group that owns it.",
    query: {
      ...parameter.prefix,
      prefix: {
        ...parameter.prefix.prefix,
        missing: "Cannot add an entry: specify the key's prefix with ?prefix=",
      },
    },
    headers: { "carillon-ttl": ttl },
    refuses: { "if-match": "the entry is new", "if-none-match": "the entry is always new" },
    body: rawBody("hello"),
    answers: {
      201: {
        description: "The entry was created.",
        headers: ["ETag", "Idempotent-Replayed"],
        body: { json: "AddedEntry" },
      },
    },
    errors: ["bad-key", "no-partition"],
    curl: "curl 'localhost:4100/v1/add?prefix=jobs/' -d 'hello'",
    async serve(call) {
      const { prefix, ...ttl } = call.given;
      const value = await call.readValue(prefix);
      const { key, keyBytes, ...added } = await call.service.kv.add(prefix, value, call.remaining(ttl));
      return call.answer({ ...keyData({ key, keyBytes }), ...added }, 201);
    },
  }),
  "POST /v1/increment": route({
    id: "incrementEntry",
    summary: "Increment a counter",
    runs: kvOperations.increment,
    details: "A missing entry counts as 0. Concurrent increments do not conflict. " +
      "If the entry holds no number, or an integer would be rounded, nothing is written.",
    query: {
      key: { ...keyTo("increment"), example: "hits/ada" },
      key64: { ...parameter.key.key64, example: "aGl0cy9hZGE" },
      by: {
        description: "The amount to add; 1 by default.",
        schema: { type: "number" },
        example: "5",
        parse: (text: string) => parseOperandText(text),
      },
    },
    headers: {
      "carillon-ttl": parameter.ttl(
        "An entry without a TTL expires after this many seconds. One that has a TTL keeps it.",
      ),
    },
    refuses: parameter.noConditions("an increment has no condition; use a transaction with a check"),
    answers: {
      200: {
        description: "The new value.",
        headers: ["ETag", "Idempotent-Replayed"],
        body: { json: "IncrementedEntry" },
      },
    },
    errors: ["bad-key", "no-partition"],
    curl: "curl -X POST 'localhost:4100/v1/increment?key=hits/ada' -H 'Carillon-TTL: 60'",
    async serve(call) {
      // `curl -d 5` would otherwise add 1.
      if (Number(call.request.headers.get("content-length")) > 0) {
        throw badRequest("Cannot increment an entry by the body of the request: send the number as ?by=");
      }
      const { key, by = 1, ...ttl } = call.given;
      return call.answer(await call.service.kv.increment(key, by, { ...call.options, ...ttl }));
    },
  }),
  "POST /v1/renew": route({
    id: "renewEntry",
    summary: "Extend an entry's TTL",
    runs: kvOperations.renew,
    details: "The entry keeps its value and version. Its TTL is never shortened, " +
      "and an entry without a TTL does not get one: the response has `renewed: false`.",
    query: { ...parameter.key, key: keyTo("renew") },
    headers: {
      "if-match": parameter.plain(
        "The version that the entry must have. By default, any version matches.",
        '"00000000000000010000"',
      ),
      "carillon-ttl": {
        ...parameter.ttl("The entry expires no earlier than this many seconds from now."),
        required: true,
        missing: "Cannot renew an entry: specify the new TTL in the header Carillon-TTL",
      },
      prefer,
    },
    refuses: { "idempotency-key": "renewing an entry is safe to repeat" },
    answers: { 200: { description: "The new expiry time.", body: { json: "RenewedEntry" } } },
    errors: ["bad-key", "not-found", "check-failed", "no-partition"],
    curl: "curl -X POST 'localhost:4100/v1/renew?key=user/ada' -H 'Carillon-TTL: 30'",
    serve: renewEntry,
  }),
};

/** So that an empty key gets an error of its own, not that of an unknown path. */
export function addEmptyKeyRoutes(server: ServerContext): void {
  for (const method of ["GET", "PUT", "DELETE"] as const) {
    server.add(method, "/v1/kv/", () => {
      throw new CarillonError(
        "bad-key",
        `Cannot use an empty key: keys have 1 to ${server.limits.keyBytesMax} bytes`,
      );
    });
  }
}

const nameOfKey = (key: Key): string =>
  typeof key === "string" ? JSON.stringify(key) : `of ${key.byteLength} bytes`;

async function getEntry(
  call: RouteCall<{ readonly at?: string; readonly waitMs?: number }>,
  key: Key,
): Promise<Reply> {
  const { server: { access: { clock } }, request, service: { kv }, given } = call;
  if (given.waitMs !== undefined && given.at !== undefined) {
    throw badRequest('Cannot use "wait" with "at": the state at a position never changes', {
      parameter: "wait",
    });
  }
  const options = given.at === undefined ? call.options : { ...call.options, at: given.at };
  const waitMs = request.method === "HEAD" ? 0 : given.waitMs ?? 0;
  const signal = waitMs > 0 ? call.linger() : null;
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

function expiryHeader({ expiresAtMs }: { readonly expiresAtMs?: number }): Record<string, string> {
  return expiresAtMs === undefined ? {} : { "carillon-expires-at": new Date(expiresAtMs).toISOString() };
}

async function putEntry(
  call: RouteCall<{ readonly ttlMs?: number; readonly removesTtl?: true }>,
  key: Key,
): Promise<Reply> {
  const { limits, request, service: { kv }, given: { ttlMs, removesTtl } } = call;
  const condition = writeCondition(request.headers);
  // As `call.readValue`, which would add a promise to every put.
  const type = contentType(request);
  call.authorize(key);
  const value = { bytes: await readBody(request, limits.valueBytesMax), type };
  const options = call.remaining(ttlMs === undefined ? undefined : { ttlMs });
  const result = await putUnder(
    kv,
    condition,
    key,
    value,
    removesTtl ? { ...options, keepTtl: false } : options,
  );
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
  options: ReplacingOptions,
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

async function deleteEntry({ request, options, service: { kv } }: RouteCall, key: Key): Promise<Reply> {
  const condition = writeCondition(request.headers);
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

async function renewEntry(call: RouteCall<{ readonly key: Key; readonly ttlMs: number }>): Promise<Reply> {
  const { request, options, service: { kv }, given: { key, ttlMs } } = call;
  const condition = writeCondition(request.headers);
  if (condition.kind === "absent" || condition.kind === "version" && condition.versions.length > 1) {
    throw badRequest(
      'Cannot renew an entry under this condition: only If-Match: "…" is possible, with one version',
    );
  }
  call.authorize(key);
  const version = condition.kind === "version"
    ? condition.versions[0]
    : (await kv.get(key, options))?.version;
  if (version === undefined) {
    throw new CarillonError("not-found", `Cannot renew key ${nameOfKey(key)}: there is no entry`);
  }
  const result = await kv.renew(key, version, ttlMs, options);
  if (!result.ok) return conditionFailed(request, "renew", key, condition, result);
  const { renewed, position, expiresAtMs } = result;
  return call.answer({ renewed, expiresAtMs, position });
}
