/** Builds the item of a batch from the record of its operation. */
import type { Content } from "../../services/memory/content.ts";
import type { Operation } from "../../services/operations/operation.ts";
import { idempotent } from "../../services/operations/options.ts";
import { type Field, verbs } from "../formats/batch_verbs.ts";
import type { Operation as Call } from "./call.ts";

export type Batched = Pick<Call<unknown>, "verb" | "item" | "bytes">;

/** Bounds the number of small fields and list items in a batch. */
const overheadBytes = 32;

/** The scheduler adds the options that all calls share. */
const fieldsOf: ReadonlyMap<string | undefined, readonly Field[]> = new Map(verbs.map(({ name, fields }) => [
  name,
  [...fields.values()].filter(({ at, fills, kind }) =>
    at === -1 && !(fills in idempotent) && kind !== "bound64"
  ),
]));

/**
 * `subject`: what the verb names. `records`: the values of an append. The item is null if an option has another type
 * than declared, because the call's own route decides whether to accept it.
 */
export function batchItem(
  { verb }: Pick<Operation, "verb">,
  subject: unknown,
  options: object,
  records?: readonly Content[],
): Required<Batched> {
  const item: Record<string, unknown> = {};
  let bytes = sizeOf(item[verb!] = subject);
  for (const { name, fills, kind } of fieldsOf.get(verb)!) {
    const given = (options as Record<string, unknown>)[fills];
    if (given === undefined) continue;
    const value = encoded(kind, given);
    if (value === null) return { verb: verb!, item: null, bytes: 0 };
    bytes += sizeOf(item[name] = value);
  }
  if (records !== undefined) {
    bytes += sizeOf(item.records = records.map(({ type, bytes }) => ({ type, bytes })));
  }
  return { verb: verb!, item, bytes };
}

/** Copies keys and lists, which the caller may reuse while the call waits. */
function encoded(kind: Field["kind"], given: unknown): unknown {
  switch (kind) {
    case "bound":
      return given instanceof Uint8Array ? new Uint8Array(given) : typeof given === "string" ? given : null;
    case "flag":
      return Boolean(given);
    case "count":
      return Number.isSafeInteger(given) ? given : null;
    case "duration":
      return typeof given === "number" ? `${Math.ceil(given)}ms` : null;
    case "time":
      return typeof given === "number" || given instanceof Date ? Math.ceil(+given) : null;
    case "texts":
      return Array.isArray(given) && given.every(isText) ? [...given] : null;
    default:
      return isText(given) ? given : null;
  }
}

function isText(given: unknown): boolean {
  return typeof given === "string" && given !== "";
}

function sizeOf(value: unknown): number {
  if (typeof value === "string" || value instanceof Uint8Array) return value.length;
  if (typeof value !== "object" || value === null) return 0;
  let bytes = 0;
  if (Array.isArray(value)) { for (const one of value) bytes += overheadBytes + sizeOf(one); }
  else for (const name in value) bytes += sizeOf((value as Record<string, unknown>)[name]);
  return bytes;
}
