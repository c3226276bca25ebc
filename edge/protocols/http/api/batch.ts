/** The route of batches. */
import { type Verb, verbs } from "../../../formats/batch_verbs.ts";
import { guarded } from "./failures.ts";
import type { Operation, Schema } from "./operation.ts";
import * as parameter from "./parameters.ts";
import { count, newValue, object, text } from "./schema_fields.ts";

const { "idempotency-key": _, ...headers } = parameter.writeHeaders;
const noVersions = "each call has a condition of its own, `ifVersion`";
const texts = (description: string): Schema => ({ type: "array", items: { type: "string" }, description });
const duration = (description: string): Schema => ({
  type: ["number", "string"],
  description: `${description} Seconds, or a duration such as \`10m\`.`,
});

const names = (listed: readonly Verb[]): string =>
  listed.map(({ name }) => `\`${name}\``).join(", ").replace(/, (?!.*,)/, " and ");
const having = (field: string): string => names(verbs.filter(({ fields }) => fields.has(field)));
const furtherFields = ({ name: verb, fields }: Verb): string =>
  [...fields.keys()].filter((name) => ![verb, `${verb}64`, "timeout", "strict", "bytes"].includes(name))
    .map((name) => `\`${name}\``).join(", ") || "none";
const unkeyed = verbs.filter(({ operation, fields }) =>
  operation.effect !== "read" && !fields.has("idempotencyKey")
);

const call = object({
  ...Object.fromEntries(
    verbs.filter(({ hasKey }) => hasKey).flatMap(({ name, operation }) => [
      [`${name}?`, text(operation.scope === "key" ? "A key." : "A prefix.")],
      [`${name}64?`, { type: "string", contentEncoding: "base64url" }],
    ]),
  ),
  ...Object.fromEntries(
    verbs.filter(({ operation }) => operation.scope === "log")
      .map(({ name }) => [`${name}?`, text("The name of a log.")]),
  ),
  "appendTo?": texts("The names of logs."),
  "multicast?": texts("The names of groups."),
  "txn?": {
    type: "object",
    description: "A transaction, as in `POST /v1/txn`. Its `ops` may read or write, but not both.",
  },
  ...newValue,
  "records?": {
    type: "array",
    items: object(newValue),
    description: `With ${having("records")}: the values.`,
  },
  ...Object.fromEntries(["start", "end"].flatMap((name) => [
    [`${name}?`, text(`With ${having(name)}: as in \`GET /v1/kv\`.`)],
    [`${name}64?`, { type: "string", contentEncoding: "base64url" }],
  ])),
  "limit?": count(`With ${having("limit")}: the maximum number of entries or records.`),
  "cursor?": text("With `scan`: the cursor of the previous page."),
  "reverse?": { type: "boolean", description: "With `scan`: in descending order." },
  "live?": { type: "boolean", description: "With `scan`: reads the current state, not that of the cursor." },
  "keysOnly?": { type: "boolean", description: "With `scan`: without values." },
  "keepTtl?": {
    type: "boolean",
    description: "With `put` and `update`: `false` removes the TTL, which a conditional write keeps.",
  },
  "consumer?": text("With `take` and `settle`: the name of the consumer."),
  "lease?": duration(`With ${having("lease")}: how long the records are leased.`),
  "maxTries?": count("With `take`: delivery attempts before a record is dead-lettered; 0 for unlimited."),
  "failures?": text(`With ${having("failures")}: the name of the dead-letter log.`),
  ...Object.fromEntries(
    ["done", "retry", "postpone", "release", "extend", "fail"].map((
      name,
    ) => [`${name}?`, texts("With `settle`: job ids.")]),
  ),
  "reason?": text("With `settle`: why the jobs in `fail` have failed."),
  "ttl?": duration("The TTL of an entry."),
  "ifVersion?": {
    type: ["string", "null"],
    description: `With ${having("ifVersion")}: the expected version; null if there must be no entry.`,
  },
  "by?": { type: "number", description: `With ${having("by")}: 1 by default.` },
  "version?": text(`With ${having("version")}: the version of the entry.`),
  "consistency?": { type: "string", enum: ["linearizable", "session", "local"] },
  "after?": text("With the consistency `session`: the position to wait for."),
  "maxStaleness?": duration(`With ${having("maxStaleness")}: how old the result may be.`),
  "session?": text(`With ${having("session")}: the token of a session, as in \`Carillon-Session\`.`),
  "at?": text(`With ${having("at")}: the position or time of a snapshot.`),
  "expect?": count(`With ${having("expect")}: the expected offset.`),
  "generation?": count(`With ${having("generation")}: the expected generation of the log.`),
  "delay?": duration(`With ${having("delay")}: how long consumers wait for the records.`),
  "dueAt?": {
    type: ["integer", "string"],
    description: `With ${having("dueAt")}: until when they wait, in Unix milliseconds or RFC 3339.`,
  },
  "id?": text(`With ${having("id")}: names the job, and replaces a waiting one with this id.`),
  "idempotencyKey?": text(`With any write but ${names(unkeyed)}.`),
  "timeout?": duration("Default: that of the request."),
  "strict?": { type: "boolean", description: "Default: the header `Carillon-Strict`." },
});

export const batchDescription: Operation = {
  id: "runBatch",
  summary: "Run independent calls in one request",
  details:
    "The calls run concurrently. They are neither atomic nor ordered, and each is authorized, admitted and " +
    "routed separately. A result has the `index` of its call, and the fields of the library's result or an `error`.\n\n" +
    "A call has one of the following fields, with a key, a prefix, a log, a list of logs or groups, or a transaction. " +
    "Each is listed with its further fields. All calls also take `timeout` and `strict`. " +
    "`take` and `settle` also need `consumer`.\n\n" +
    verbs.map((verb) => `- \`${verb.name}\`: ${furtherFields(verb)}.\n\n`).join("") +
    "Values are written as in a transaction. A transaction that both reads and writes needs a request of its own.\n\n" +
    "A batch has at most 1 000 calls, and its results hold at most 1 MiB of values; beyond that, a call gets " +
    "`too-large` and can be sent as a request of its own. A `take` does not wait for records, and releases them if they are too large. If the response breaks off, writes without a result may have been applied. " +
    "A CBOR body has `bytes` in place of `json` and `base64`.",
  query: parameter.writing,
  headers: { ...headers, ...parameter.orderHeaders },
  refuses: {
    "if-match": noVersions,
    "if-none-match": noVersions,
    "idempotency-key": "each call has one of its own, `idempotencyKey`",
  },
  needsBody: true,
  body: {
    "application/json": {
      schema: object({ calls: { type: "array", maxItems: 1_000, items: call } }),
      example: { calls: [{ put: "user/bob", json: { name: "Bob" } }, { get: "user/ada" }] },
    },
    "application/cbor": { schema: { description: "The same fields, as a CBOR map." } },
  },
  answers: {
    200: {
      description:
        "One result for each call, in the order in which they finish. A CBOR request gets CBOR by default.",
      headers: ["Carillon-Batch-Calls"],
      body: { ndjson: "BatchResult", "cbor-seq": "BatchResult" },
    },
  },
  errors: [...guarded, "bad-position", "too-large", "unsupported-type", [408, "timeout"]],
  curl: `curl localhost:4100/v1/batch -d '{"calls":[{"put":"user/bob","text":"hello"},{"get":"user/ada"}]}'`,
};
