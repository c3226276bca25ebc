/**
 * Validates the arguments of `admin` calls, with the same errors for an embedded node and over HTTP. Like the data calls that delete,
 * these reject unknown fields: ignoring a misspelled `dryRun` or range bound would change the cluster.
 */
import { CarillonError } from "../../core/errors.ts";
import { refuseUndefined } from "../../services/machines/destructive.ts";
import type { Admin } from "../admin/api.ts";
import { MovedLogs, MoveRange, RevokeOptions } from "../admin/arguments.ts";
import { adminCalls, anyObject } from "../admin/calls.ts";
import { entriesOf, isOptional, problemOf, type Schema } from "../util/schema.ts";
import { didYouMean } from "../util/suggest.ts";
import { copyOfData } from "./copies.ts";

type Fields = Readonly<Record<string, unknown>>;

/** `limits`: the fields without which a call affects more. They may be undefined if one set of `instead` has values. */
const limited = new Map<object, { readonly limits: string[]; readonly instead: string[][] }>([
  [MoveRange.entries, { limits: ["prefix", "from", "to"], instead: [["prefix"], ["from", "to"]] }],
  [MovedLogs.entries, { limits: ["name", "prefix", "source"], instead: [["name"], ["prefix"]] }],
  [RevokeOptions.entries, { limits: ["subject"], instead: [] }],
]);

/** Errors reject the returned promise, or are thrown by the first step of the returned stream. */
export function validated(admin: Admin): Admin {
  const methods = admin as unknown as Record<string, (...given: unknown[]) => unknown>;
  const wrapped = Object.entries(adminCalls).map(([method, { parameters: signature }]) => {
    const parameters = Object.entries(signature);
    const invoke = (given: readonly unknown[]): unknown => {
      parameters.forEach(([parameter, schema], index) => checkArgument(schema, given[index], parameter));
      if (given.slice(parameters.length).some((extra) => extra !== undefined)) {
        const expected = `${method}(${Object.keys(signature).join(", ")})`;
        throw invalid(`Cannot use ${given.length} arguments: the call is ${expected}`, "options");
      }
      return methods[method]!(...given);
    };
    const stream = async function* (...given: unknown[]): AsyncGenerator<unknown> {
      yield* invoke(given) as AsyncIterable<unknown>;
    };
    const promise = async (...given: unknown[]): Promise<unknown> => await invoke(given);
    const call = method === "followEvents" || method === "backup" ? stream : promise;
    return [method, (...given: unknown[]): unknown => call(...copyOfData(given))];
  });
  return Object.fromEntries(wrapped);
}

/** Throws CarillonError `bad-request`. */
export function checkValue(schema: Schema, value: unknown, parameter: string): void {
  const problem = problemOf(schema, value);
  if (problem === null) return;
  const shown = typeof value === "string" ? ` ${JSON.stringify(value.slice(0, 100))}` : "";
  throw invalid(`Cannot use ${parameter}${shown}: ${problem}`, parameter);
}

/** Reports an unknown field first, because it may be the misspelling of one that is missing. */
export function checkArgument(schema: Schema, value: unknown, parameter: string): void {
  const entries = entriesOf(schema);
  if (entries === undefined || value === undefined && isOptional(schema)) {
    return checkValue(schema, value, parameter);
  }
  checkValue(anyObject, value, parameter);
  const [given, known] = [value as Fields, Object.keys(entries)];
  const unknown = Object.keys(given).find((field) => !known.includes(field))?.slice(0, 64);
  if (unknown !== undefined) {
    const fields = `the fields are ${known.join(", ")}${didYouMean(unknown, known)}`;
    throw invalid(`Cannot use ${JSON.stringify(unknown)} in ${parameter}: ${fields}`, unknown);
  }
  for (const field of known) checkValue(entries[field]!, given[field], field);
  const { limits = [], instead = [] } = limited.get(entries) ?? {};
  if (!instead.some((set) => set.every((field) => given[field] !== undefined))) {
    refuseUndefined(given, limits);
  }
}

function invalid(message: string, parameter: string): CarillonError {
  return new CarillonError("bad-request", message, { facts: { parameter } });
}
