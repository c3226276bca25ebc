/** The routes of transactions and snapshots. */
import { positionPattern } from "../../../util/schema.ts";
import { writing } from "./failures.ts";
import type { Operation, Schema } from "./operation.ts";
import * as parameter from "./parameters.ts";
import { newValue, object } from "./schema_fields.ts";

const noVersions = "each entry has a version of its own; send it in `checks`";
const key: Schema = { type: "string" };
const key64: Schema = { type: "string", contentEncoding: "base64url" };
const bounds = Object.fromEntries(
  ["prefix", "start", "end"].flatMap((name) => [[`${name}?`, key], [`${name}64?`, key64]]),
);
const number: Schema = { type: "number" };

export const txnDescription: Operation = {
  id: "commitTransaction",
  summary: "Commit a transaction over keys and logs",
  details: "If all `checks` pass, all `ops` are applied atomically at one position. Otherwise the response " +
    "is 412, and `failed` lists the index (`check`) and the current `version`, or the `job`, of each " +
    "failed check. A check is one of these:\n\n" +
    '- `{"key":K,"version":V}`: the entry has this version, or with null does not exist. A value may ' +
    "replace the version.\n\n" +
    '- `{"range":{"prefix":P},"since":POSITION}`: the range is unchanged. A range has `prefix`, ' +
    "`start` or `end`.\n\n" +
    '- `{"done":ID,"log":LOG,"consumer":NAME}`: the lease of this job has not expired. The commit ' +
    "acknowledges the job.\n\n" +
    "A value is `json`, `text` or `base64`, with an optional `type`. The operations and their results " +
    "are:\n\n" +
    '- `{"put":K,"json":…}`, optionally with `ttl` and `keepTtl`.\n\n' +
    '- `{"add":PREFIX,"json":…}`, optionally with `suffix` and `ttl`, returns `key`.\n\n' +
    '- `{"delete":K}` returns `existed`.\n\n' +
    '- `{"deleteRange":RANGE}` returns `deleted`. The range of all keys is `{"everything":true}`.\n\n' +
    '- `{"sum":K,"by":1}` (optionally with `ttl`), `{"min":K,"value":3}` and `{"max":K,"value":3}` ' +
    "return `value` and `expiresAtMs`.\n\n" +
    '- `{"append":LOG,"json":…}`, optionally with `delay` or `dueAt`, and `id`, returns `offset`.\n\n' +
    '- `{"cancel":LOG,"id":ID}` returns `existed`.\n\n' +
    '- `{"multicast":[GROUP],"json":…}` sends a message to these groups, if the transaction commits. It may occur once.\n\n' +
    '- `{"get":K}` returns `entry`, which is null if it is missing. `{"list":PREFIX,"limit":10}` ' +
    "returns `entries`.\n\n" +
    "Binary keys go into `key64`, `put64` and so on, as base64url. A CBOR body has `bytes` in place " +
    "of `json` and `base64`, and may have byte strings as keys. All reads together may return 16 MiB " +
    "and 100 000 entries; beyond that, nothing is written. A transaction that reads takes no " +
    "idempotency key.",
  refuses: parameter.noConditions(noVersions),
  needsBody: true,
  body: {
    "application/json": {
      schema: object({
        "checks?": {
          type: "array",
          items: object({
            "key?": key,
            "key64?": key64,
            "range?": object(bounds),
            "since?": { type: "string", pattern: positionPattern },
            "unrenewedSince?": {
              type: "string",
              pattern: positionPattern,
              description: "The check also fails if a TTL has been extended after this position.",
            },
            "done?": { type: "string", description: "The id of a job, from `take`." },
            "log?": { type: "string", description: "With `done`: the job's log." },
            "consumer?": { type: "string", description: "With `done`: the job's consumer." },
            "version?": { type: ["string", "null"] },
            ...newValue,
          }),
        },
        "ops?": {
          type: "array",
          items: object({
            ...Object.fromEntries(
              ["put", "add", "suffix", "delete", "sum", "min", "max", "get", "list"].flatMap((verb) => [
                [`${verb}?`, key],
                [`${verb}64?`, key64],
              ]),
            ),
            "deleteRange?": object({ ...bounds, "everything?": { const: true } }),
            "append?": { type: "string", description: "The name of a log, which must exist." },
            "multicast?": { type: "array", items: { type: "string" }, description: "The names of groups." },
            ...newValue,
            "delay?": {
              type: ["number", "string"],
              description: "With `append`: how long consumers wait for it, in seconds or as `10m`.",
            },
            "dueAt?": {
              type: ["integer", "string"],
              description: "With `append`: until when they wait, in Unix milliseconds or RFC 3339.",
            },
            "cancel?": { type: "string", description: "The name of a log." },
            "id?": {
              type: "string",
              description: "With `append` and `cancel`: the waiting job to replace or drop.",
            },
            "ttl?": {
              ...number,
              description:
                "With `put` and `add`: the TTL in seconds. With `sum`: the same, unless the entry already has a TTL. " +
                "A duration such as `10m` is also accepted.",
            },
            "keepTtl?": {
              type: "boolean",
              description:
                "With `put`: the entry keeps its expiry time. `ttl` then applies only if it has none.",
            },
            "by?": { ...number, description: "With `sum`: 1 by default." },
            "value?": { ...number, description: "With `min` and `max`." },
            "limit?": { type: "integer", description: "With `list`: 100 by default, at most 1 000." },
          }),
        },
      }),
      example: {
        checks: [{ key: "acct/a", version: null }],
        ops: [{ put: "acct/a", json: { eur: 90 } }, { sum: "stats/transfers", by: 1 }],
      },
    },
    "application/cbor": { schema: { description: "The same fields, as a CBOR map." } },
  },
  answers: {
    200: {
      description: "The transaction committed. `results` has one item per operation.",
      headers: ["Idempotent-Replayed"],
      body: { json: "Committed", cbor: "Committed" },
    },
  },
  errors: ["bad-key", "bad-position", "not-found", "check-failed", "no-partition", "no-spanning-group"],
  curl: `curl localhost:4100/v1/txn -d '{"ops":[{"put":"user/ada","text":"hello"},{"sum":"users"}]}'`,
};

export const snapshotDescription: Operation = {
  id: "takeSnapshot",
  summary: "Get a position at which several key ranges can be read together",
  details:
    "Gets, scans and counts `at` this position, within these ranges, are together one linearizable read. " +
    "`optional` ranges are included only as far as they are in the groups of `ranges`. Each list has at most 1 000 ranges." +
    " `included` lists the optional parts that are covered. The request costs as much as a scan of " +
    "these groups.",
  query: parameter.writing,
  headers: { ...parameter.timeoutHeader, ...parameter.strictHeader },
  needsBody: true,
  body: {
    "application/json": {
      schema: object({
        ranges: { type: "array", items: object(bounds) },
        "optional?": { type: "array", items: object(bounds) },
      }),
      example: { ranges: [{ prefix: "user/" }] },
    },
  },
  answers: { 200: { description: "The position of the snapshot.", body: { json: "Snapshot" } } },
  errors: [...writing, "bad-key", "too-large", [408, "timeout"], "no-spanning-group"],
  curl: `curl localhost:4100/v1/snapshot -d '{"ranges":[{"prefix":"user/"},{"prefix":"acct/"}]}'`,
};
