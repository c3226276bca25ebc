/** The calls that a batch may hold, and their fields, for nodes and clients. Both follow from the records of operations. */
import { carillonOperations } from "../../services/operations/carillon.ts";
import { kvOperations } from "../../services/operations/kv.ts";
import { consumerOperations, logOperations } from "../../services/operations/log.ts";
import type { Operation } from "../../services/operations/operation.ts";

/** A `value` takes several fields. `bound64` is a `bound` as base64url. */
export type Kind =
  | "text"
  | "texts"
  | "flag"
  | "count"
  | "duration"
  | "time"
  | "bound"
  | "bound64"
  | "condition"
  | "operand"
  | "value"
  | "values";

/** Each field, the parameter or option that it fills, and its kind. A call has the field if its record has that name. */
const allFields: readonly (readonly [name: string, fills: string, kind: Kind])[] = [
  ["consistency", "consistency", "text"],
  ["after", "after", "text"],
  ["at", "at", "text"],
  ["maxStaleness", "maxStalenessMs", "duration"],
  ["session", "session", "text"],
  ["start", "start", "bound"],
  ["start64", "start", "bound64"],
  ["end", "end", "bound"],
  ["end64", "end", "bound64"],
  ["limit", "limit", "count"],
  ["cursor", "cursor", "text"],
  ["reverse", "reverse", "flag"],
  ["live", "live", "flag"],
  ["keysOnly", "keysOnly", "flag"],
  ["ifVersion", "ifVersion", "condition"],
  ["json", "value", "value"],
  ["text", "value", "value"],
  ["base64", "value", "value"],
  ["bytes", "value", "value"],
  ["type", "value", "value"],
  ["records", "values", "values"],
  ["by", "by", "operand"],
  ["version", "version", "text"],
  ["ttl", "ttlMs", "duration"],
  ["keepTtl", "keepTtl", "flag"],
  ["expect", "expect", "count"],
  ["generation", "generation", "count"],
  ["done", "done", "texts"],
  ["retry", "retry", "texts"],
  ["postpone", "postpone", "texts"],
  ["release", "release", "texts"],
  ["extend", "extend", "texts"],
  ["fail", "fail", "texts"],
  ["reason", "reason", "text"],
  ["delay", "delayMs", "duration"],
  ["delay", "afterMs", "duration"],
  ["dueAt", "dueAt", "time"],
  ["id", "id", "text"],
  ["lease", "leaseMs", "duration"],
  ["maxTries", "maxTries", "count"],
  ["failures", "failures", "text"],
  ["timeout", "timeoutMs", "duration"],
  ["strict", "strict", "flag"],
  ["idempotencyKey", "idempotencyKey", "text"],
];

export interface Field {
  readonly name: string;
  readonly fills: string;
  readonly kind: Kind;
  /** The index of its parameter; -1 for an option. */
  readonly at: number;
}

export interface Verb {
  /** The field that names the call, and holds its key, prefix, log, logs, groups or transaction. */
  readonly name: string;
  readonly operation: Operation;
  /** Whose method it is. Calls of a consumer have the field `consumer`. */
  readonly owner: "kv" | "log" | "consumer" | "carillon";
  /** Its key or prefix may also be given as base64url, in the field `${name}64`. */
  readonly hasKey: boolean;
  /** The other fields, by name. */
  readonly fields: ReadonlyMap<string, Field>;
  /** The index of its value among the parameters; -1 if it has none. */
  readonly valueAt: number;
  /** Those that a call must have, besides a value. */
  readonly required: readonly Field[];
}

const owners = {
  kv: kvOperations,
  log: logOperations,
  consumer: consumerOperations,
  carillon: carillonOperations,
};

export const verbs: readonly Verb[] = Object.entries(owners).flatMap(([owner, operations]) =>
  Object.values<Operation>(operations).filter(({ verb }) => verb !== undefined)
    .map((operation) => verbOf(owner as Verb["owner"], operation))
);

function verbOf(owner: Verb["owner"], operation: Operation): Verb {
  const { parameters, options } = operation;
  const fields = allFields
    .map(([name, fills, kind]) => ({ name, fills, kind, at: parameters.findIndex((one) => one === fills) }))
    .filter(({ fills, at }) => at !== -1 || fills in options)
    // The `start` of a settlement is no bound, and needs a request of its own.
    .filter(({ kind }) => owner !== "consumer" || !kind.startsWith("bound"));
  return {
    name: operation.verb!,
    operation,
    owner,
    hasKey: owner === "kv",
    fields: new Map(fields.map((field) => [field.name, field])),
    valueAt: parameters.indexOf("value"),
    required: fields.filter(({ kind, at }) => at !== -1 && kind !== "value" && kind !== "operand"),
  };
}
