/** The routes of the key-value store: entries, scans and watches. */
import { defaultHttpLimits as limits } from "../limits.ts";
import { reading, receiving, repeating, streaming, writing } from "./failures.ts";
import type { Operation } from "./operation.ts";
import { rawBody } from "./raw_body.ts";
import * as parameter from "./parameters.ts";

const ttl = {
  "carillon-ttl": parameter.text(
    "TTL: the entry expires this many seconds after the write, or after a duration such as `10m`. Without it, the entry does not expire.",
    "30",
    { pattern: parameter.durationPattern },
  ),
};

/** Shared by the routes with the key in the path and in the query. */
type SharedFields = Omit<Operation, "id" | "summary" | "curl">;

const getting: SharedFields = {
  query: { ...parameter.reading, at: parameter.at, wait: parameter.wait },
  headers: { ...parameter.readHeaders, ...parameter.cacheHeaders },
  answers: {
    200: {
      description: "The value, with the content type that it was stored with.",
      headers: ["ETag", "Carillon-Expires-At"],
      body: { bytes: null },
    },
    304: { description: "The entry still has the version in `If-None-Match`.", headers: ["ETag"] },
  },
  errors: [...reading, "bad-key", "not-found", "check-failed", "too-large", "no-partition"],
};

const putting: SharedFields = {
  details: "The body is stored whole and unchanged, with its `Content-Type`. " +
    "With `If-Match` or `If-None-Match: *` this is a compare-and-set.",
  query: parameter.writing,
  headers: {
    ...parameter.writeHeaders,
    ...parameter.matchHeaders,
    ...parameter.createHeaders,
    ...ttl,
    prefer: parameter.text(
      "`return=representation`: if the condition fails, the error includes the current value.",
      "return=representation",
    ),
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
  errors: [...receiving, ...repeating, "bad-key", "check-failed", "no-partition", "joining"],
};

const deleting: SharedFields = {
  details: "Deleting a key that does not exist succeeds, unless `If-Match` is set.",
  query: parameter.writing,
  headers: {
    ...parameter.writeHeaders,
    ...parameter.matchHeaders,
    prefer: putting.headers!["prefer"]!,
  },
  refuses: { "if-none-match": "it requires that there is no entry, which leaves nothing to delete" },
  answers: {
    204: { description: "The entry was deleted or did not exist.", headers: ["Idempotent-Replayed"] },
  },
  errors: [...writing, ...repeating, "bad-key", "check-failed", "no-partition"],
};

const required = { ...parameter.key64["key64"]!, required: true } as const;

const unconditional = "an increment has no condition; use a transaction with a check";

export const kvOperations: Readonly<Record<string, Operation>> = {
  "PUT /v1/kv/{key}": {
    id: "putEntry",
    summary: "Write an entry",
    ...putting,
    curl: "curl -X PUT localhost:4100/v1/kv/user/ada -d 'hello'",
  },
  "GET /v1/kv/{key}": {
    id: "getEntry",
    summary: "Read an entry",
    details:
      "With `wait`, this is a long poll: it returns when the version no longer matches `If-None-Match`, " +
      "or, without that header, when the entry exists.",
    ...getting,
    curl: "curl localhost:4100/v1/kv/user/ada",
  },
  "DELETE /v1/kv/{key}": {
    id: "deleteEntry",
    summary: "Delete an entry",
    ...deleting,
    curl: "curl -X DELETE localhost:4100/v1/kv/user/bob",
  },
  "GET /v1/kv": {
    id: "scanEntries",
    summary: "List entries in key order",
    details: "Returns a page as JSON or CBOR, or all entries as a stream. " +
      "With `key64`, returns the value of that one entry, like `/v1/kv/{key}`.",
    query: {
      ...parameter.range,
      limit: parameter.number(
        `Entries in a page: ${limits.pageItems} by default, at most ${limits.pageItemsMax}. ` +
          "For a stream, the total number of entries.",
        2,
        1,
      ),
      cursor: parameter.text(
        "The `cursor` of the previous page. Pass that page's `position` as `at` to read the same snapshot.",
        "",
      ),
      reverse: parameter.flag("List in descending order."),
      "keys-only": parameter.flag("Omit types and values."),
      ...getting.query,
      ...parameter.key64,
      wait: { ...parameter.wait, description: `With \`key64\`: ${parameter.wait.description}` },
    },
    headers: getting.headers!,
    answers: {
      200: {
        description: "Entries.",
        headers: ["ETag", "Carillon-Expires-At"],
        body: { json: "EntryPage", cbor: "EntryPage", ndjson: "Entry", "cbor-seq": "Entry", bytes: null },
      },
      304: getting.answers[304]!,
    },
    errors: [...getting.errors, "bad-cursor"],
    curl: "curl 'localhost:4100/v1/kv?prefix=user/'",
  },
  "POST /v1/kv": {
    id: "putEntries",
    summary: "Import entries",
    details: "The body has the format of a streamed scan. Versions are ignored, " +
      "and entries whose `expiresAtMs` has passed are skipped. " +
      "The import is not atomic: after a failure, `written` in the error is the number of entries written. " +
      "If a key occurs more than once, the last entry wins.",
    query: parameter.writing,
    headers: { ...parameter.timeoutHeader, ...parameter.createHeaders },
    refuses: {
      "if-match":
        'entries get new versions; only "If-None-Match: *" is possible, which leaves keys that exist as they are',
      "idempotency-key": "writing these entries is already idempotent",
    },
    body: {
      "application/x-ndjson": {
        schema: { type: "string", description: "One entry in each line." },
        example: '{"key":"user/ada","type":"","text":"hello"}\n',
      },
      "application/cbor-seq": {
        schema: { description: "One entry in each CBOR item: `key` as text or bytes, `type` and `bytes`." },
      },
    },
    answers: {
      200: {
        description:
          "`written` counts the entries written; `existing` those skipped because of `If-None-Match: *`.",
        body: { json: "WrittenEntries" },
      },
    },
    errors: [...receiving, "no-partition", "joining"],
    curl:
      `curl localhost:4100/v1/kv -H 'Content-Type: application/x-ndjson' -d '{"key":"user/ada","type":"","text":"hello"}'`,
  },
  "PUT /v1/kv": {
    id: "putBinaryEntry",
    summary: "Write an entry with a binary key",
    ...putting,
    query: { key64: required, ...parameter.writing },
    curl: "curl -X PUT 'localhost:4100/v1/kv?key64=_wAB' -d 'hello'",
  },
  "DELETE /v1/kv": {
    id: "deleteEntries",
    summary: "Delete all entries of a range",
    ...deleting,
    details: "The deletion is atomic per group, in steps of at most 10 000 keys. " +
      "With `key64`, deletes one entry with a binary key, like `/v1/kv/{key}`. " +
      "Only that form accepts a condition or an idempotency key.",
    query: {
      ...parameter.range,
      everything: parameter.flag("Delete every key. Without this, a range is required."),
      ...parameter.key64,
      ...parameter.writing,
    },
    answers: {
      200: { description: "The range was deleted.", body: { json: "DeletedEntries" } },
      ...deleting.answers,
    },
    errors: [...deleting.errors, "joining"],
    curl: "curl -X DELETE 'localhost:4100/v1/kv?prefix=session/'",
  },
  "GET /v1/count": {
    id: "countEntries",
    summary: "Count the entries of a range",
    details: "All groups of the range are counted at one position. No value is read.",
    query: { ...parameter.range, ...parameter.reading, at: parameter.at },
    headers: parameter.readHeaders,
    answers: { 200: { description: "The number of entries.", body: { json: "CountedEntries" } } },
    errors: [...reading, "bad-key", "too-large"],
    curl: "curl 'localhost:4100/v1/count?prefix=user/'",
  },
  "POST /v1/add": {
    id: "addEntry",
    summary: "Write an entry under a generated key",
    details: "The key is `prefix` followed by the entry's version, so the keys sort in write order.",
    query: {
      prefix: parameter.range["prefix"]!,
      prefix64: parameter.range["prefix64"]!,
      ...parameter.writing,
    },
    headers: { ...parameter.writeHeaders, ...ttl },
    refuses: { "if-match": "the entry is new", "if-none-match": "the entry is always new" },
    body: rawBody("hello"),
    answers: {
      201: {
        description: "The entry was created.",
        headers: ["ETag", "Idempotent-Replayed"],
        body: { json: "AddedEntry" },
      },
    },
    errors: [...receiving, ...repeating, "bad-key", "no-partition", "joining"],
    curl: "curl 'localhost:4100/v1/add?prefix=jobs/' -d 'hello'",
  },
  "POST /v1/increment": {
    id: "incrementEntry",
    summary: "Increment a counter",
    details: "A missing entry counts as 0. Concurrent increments do not conflict. " +
      "If the entry holds no number, or an integer would be rounded, nothing is written.",
    query: {
      key: { ...parameter.watched["key"]!, example: "hits/ada" },
      key64: { ...parameter.watched["key64"]!, example: "aGl0cy9hZGE" },
      by: { description: "The amount to add; 1 by default.", schema: { type: "number" }, example: "5" },
      ...parameter.writing,
    },
    headers: {
      ...parameter.writeHeaders,
      "carillon-ttl": {
        ...ttl["carillon-ttl"],
        description: "An entry without a TTL expires after this many seconds. One that has a TTL keeps it.",
      },
    },
    refuses: { "if-match": unconditional, "if-none-match": unconditional },
    answers: {
      200: {
        description: "The new value.",
        headers: ["ETag", "Idempotent-Replayed"],
        body: { json: "IncrementedEntry" },
      },
    },
    errors: [...writing, ...repeating, "bad-key", "no-partition", "joining"],
    curl: "curl -X POST 'localhost:4100/v1/increment?key=hits/ada' -H 'Carillon-TTL: 60'",
  },
  "POST /v1/renew": {
    id: "renewEntry",
    summary: "Extend an entry's TTL",
    details: "The entry keeps its value and version. Its TTL is never shortened, " +
      "and an entry without a TTL does not get one: the response has `renewed: false`.",
    query: {
      key: parameter.watched["key"]!,
      key64: parameter.watched["key64"]!,
      ...parameter.writing,
    },
    headers: {
      ...parameter.timeoutHeader,
      "if-match": parameter.text(
        "The version that the entry must have. By default, any version matches.",
        '"00000000000000010000"',
      ),
      "carillon-ttl": {
        ...ttl["carillon-ttl"],
        description: "The entry expires no earlier than this many seconds from now.",
        required: true,
      },
      prefer: putting.headers!["prefer"]!,
    },
    refuses: { "idempotency-key": "renewing an entry is safe to repeat" },
    answers: {
      200: { description: "The new expiry time.", body: { json: "RenewedEntry" } },
    },
    errors: [...writing, "bad-key", "not-found", "check-failed", "no-partition", "joining"],
    curl: "curl -X POST 'localhost:4100/v1/renew?key=user/ada' -H 'Carillon-TTL: 30'",
  },
  "GET /v1/watch": {
    id: "watchEntries",
    summary: "Watch a key, a prefix or a range",
    details: "Without `after`, every existing entry comes first, then `caught-up`, then every change. " +
      "To resume, send the position of the last event as `after`.",
    query: {
      ...parameter.watched,
      after: parameter.after,
      limit: parameter.limitOf("changes"),
      progress: parameter.duration(
        "Send `caught-up` at this interval, covering every write completed by then. At least 100 ms.",
        "5s",
        "10m",
      ),
      stalls: parameter.flag("Send `stalled` every second while the watch waits for an unavailable group."),
    },
    headers: { "last-event-id": parameter.lastEventId("00000000000000010000") },
    answers: {
      200: {
        description: "Changes in the order of their positions.",
        body: { ndjson: "Change", sse: "Change", "cbor-seq": "Change" },
      },
    },
    errors: [...streaming, "bad-key", "too-large", "no-partition", "disk-full"],
    curl: "curl -N 'localhost:4100/v1/watch?prefix=user/&limit=1'",
  },
};
