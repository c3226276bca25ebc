/** The calls that a batch may hold, and their fields. Both follow from the records of operations. */
import { carillonOperations } from "../../../services/operations/carillon.ts";
import { kvOperations } from "../../../services/operations/kv.ts";
import { logOperations } from "../../../services/operations/log.ts";
import type { Operation } from "../../../services/operations/operation.ts";

/** The parameter or option that each field fills. A call has the field if its record has that name. */
const filled = {
  consistency: "consistency",
  after: "after",
  at: "at",
  ifVersion: "ifVersion",
  json: "value",
  text: "value",
  base64: "value",
  bytes: "value",
  type: "value",
  by: "by",
  version: "version",
  ttl: "ttlMs",
  expect: "expect",
  generation: "generation",
  delay: "delayMs",
  timeout: "timeoutMs",
  strict: "strict",
  idempotencyKey: "idempotencyKey",
} as const;

export interface Field {
  readonly name: keyof typeof filled;
  readonly fills: string;
  /** The index of its parameter; -1 for an option. */
  readonly at: number;
}

export interface Verb {
  /** The field that names the call, and holds its key, prefix, log or groups. */
  readonly name: string;
  readonly operation: Operation;
  /** Its key or prefix may also be given as base64url, in the field `${name}64`. */
  readonly hasKey: boolean;
  /** The other fields, by name. */
  readonly fields: ReadonlyMap<string, Field>;
  /** The index of its value among the parameters; -1 if it has none. */
  readonly valueAt: number;
  /** Those that a call must have, besides a value. */
  readonly required: readonly Field[];
}

export const verbs: readonly Verb[] = [kvOperations, logOperations, carillonOperations]
  .flatMap((operations) => Object.values<Operation>(operations))
  .flatMap((operation) => operation.verb === undefined ? [] : [verbOf(operation.verb, operation)]);

function verbOf(name: string, operation: Operation): Verb {
  const { parameters, options } = operation;
  const fields = Object.entries(filled)
    .map(([name, fills]) => ({ name, fills, at: parameters.findIndex((one) => one === fills) }) as Field)
    .filter(({ fills, at }) => at !== -1 || fills in options);
  return {
    name,
    operation,
    hasKey: parameters[0] === "key",
    fields: new Map(fields.map((field) => [field.name, field])),
    valueAt: parameters.indexOf("value"),
    required: fields.filter(({ fills, at }) => at !== -1 && fills !== "value" && fills !== "by"),
  };
}
