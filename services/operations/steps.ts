/** The methods that add a step to a transaction. Its rights and scope follow from the steps when it is committed. */
import type { CheckOptions, JobOptions, JobTxn, PutOptions } from "../api.ts";
import { bounds, deletedRange } from "./kv.ts";
import type { Parameter, Signature } from "./operation.ts";
import type { Known, Names } from "./options.ts";

export interface StepSignature extends Signature {
  readonly writes: boolean;
}

const ttl: Known<Omit<PutOptions, "keepTtl">> = { ttlMs: true };
const timing: Known<JobOptions> = { delayMs: true, dueAt: true, id: true };
const unrenewed: Known<CheckOptions> = { unrenewedSince: true };

export const stepSignatures: Readonly<Record<Exclude<keyof JobTxn, "commit">, StepSignature>> = {
  check: step("check", "reads", ["key", "other"], unrenewed),
  checkValue: step("checkValue", "reads", ["key", "value"]),
  checkRange: step("checkRange", "reads", [bounds, "version"], unrenewed),
  get: step("get", "reads", ["key"]),
  list: step("list", "reads", ["key", "other"]),
  put: step("put", "writes", ["key", "value"], { ...ttl, keepTtl: true }),
  add: step("add", "writes", ["key", "value"], { ...ttl, suffix: true }),
  increment: step("increment", "writes", ["key", "by"], ttl),
  sum: step("sum", "writes", ["key", "by"], ttl),
  min: step("min", "writes", ["key", "by"]),
  max: step("max", "writes", ["key", "by"]),
  append: step("append", "writes", ["other", "value"], timing),
  cancel: step("cancel", "deletes", ["other", "other"]),
  done: step("done", "writes", ["other"]),
  delete: step("delete", "deletes", ["key"]),
  deleteRange: step("deleteRange", "deletes", [deletedRange]),
};

function step(
  method: keyof JobTxn,
  effect: "reads" | "writes" | "deletes",
  parameters: readonly Parameter[],
  options: Names = {},
): StepSignature {
  const label = `txn.${method}`;
  return { label, method, parameters, options, writes: effect !== "reads", deletes: effect === "deletes" };
}
