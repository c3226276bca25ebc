/** The methods that add a step to a transaction. Its rights and scope follow from the steps when it is committed. */
import type { CheckOptions, JobOptions, JobTxn, PutOptions } from "../api.ts";
import { bounds, deletedRange } from "./kv.ts";
import type { Parameter, Signature } from "./operation.ts";
import { defined, type Known, type Names } from "./options.ts";

const ttl: Known<Omit<PutOptions, "keepTtl">> = { ttlMs: true };
const timing: Known<JobOptions> = { delayMs: true, dueAt: true, id: true };
const unrenewed: Known<CheckOptions> = {
  unrenewedSince: defined(
    "unrenewedSince: undefined, which would check nothing; pass a position, or leave the option out",
  ),
};

export const stepSignatures: Readonly<Record<Exclude<keyof JobTxn, "commit">, Signature>> = {
  check: step("check", ["key", "other"], unrenewed),
  checkValue: step("checkValue", ["key", "value"]),
  checkRange: step("checkRange", [bounds, "version"], unrenewed),
  get: step("get", ["key"]),
  list: step("list", ["key", "other"]),
  put: step("put", ["key", "value"], { ...ttl, keepTtl: true }),
  add: step("add", ["key", "value"], { ...ttl, suffix: true }),
  increment: step("increment", ["key", "by"], ttl),
  sum: step("sum", ["key", "by"], ttl),
  min: step("min", ["key", "by"]),
  max: step("max", ["key", "by"]),
  append: step("append", ["other", "value"], timing),
  multicast: step("multicast", ["groups", "value"]),
  cancel: step("cancel", ["other", "other"]),
  done: step("done", ["other"]),
  delete: step("delete", ["key"]),
  deleteRange: step("deleteRange", [deletedRange]),
};

function step(method: keyof JobTxn, parameters: readonly Parameter[], options: Names = {}): Signature {
  return { label: `txn.${method}`, method, parameters, options };
}
