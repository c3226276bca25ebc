/** Combines the mutations of an atomic write into one step for each key, since a transaction writes a key once. */
import type { Entry, Txn } from "../../../../services/api.ts";
import { durationMsMax } from "../../../../services/call/arguments/duration.ts";
import { combineU64, u64Content, u64Operand, type U64Step } from "../../../../services/machines/txn/u64.ts";
import { binaryString } from "../../../../services/memory/bytes.ts";
import type { Content } from "../../../../services/memory/content.ts";
import type { UpdatingTxn } from "../../../../services/txn/steps.ts";
import { badRequest } from "../../../formats/problems.ts";
import { joined } from "../../../util/text.ts";
import type * as pb from "../protobuf.ts";
import { storedKey, stringTag } from "./keys.ts";
import { type Mutation, mutationTypes } from "./messages.ts";
import { contentOf, u64Of } from "./values.ts";

/** Null deletes the entry. */
type Written = (Content & { readonly ttlMs?: number }) | null;

interface Arithmetic {
  readonly how: "sum" | "min" | "max";
  readonly operand: Content;
}

/** What a write does to one key. */
export interface KeyChange {
  readonly key: Uint8Array;
  /** The versionstamp is appended to the key as a string part. */
  readonly hasSuffix: boolean;
  readonly steps: (Written | Arithmetic)[];
}

/** Throws `bad-request` or `too-large`. */
export function changesOf(
  prefix: Uint8Array,
  mutations: readonly pb.Decoded<typeof Mutation>[],
  nowMs: number,
): readonly KeyChange[] {
  const changes = new Map<string, KeyChange>();
  for (const mutation of mutations) {
    const hasSuffix = mutation.type === mutationTypes.setWithSuffix;
    if (mutation.key.length === 0 && !hasSuffix) throw badRequest("Cannot write an empty key");
    const name = `${hasSuffix} ${binaryString(mutation.key)}`;
    const change = changes.get(name) ?? { key: storedKey(prefix, mutation.key), hasSuffix, steps: [] };
    changes.set(name, change);
    change.steps.push(stepOf(mutation, nowMs));
  }
  return [...changes.values()];
}

function stepOf(
  { type, value, expireAtMs, sumMin, sumMax }: pb.Decoded<typeof Mutation>,
  nowMs: number,
): Written | Arithmetic {
  if (type === mutationTypes.delete) return null;
  const how = (["sum", "min", "max"] as const).find((how) => mutationTypes[how] === type);
  if (how === undefined && type !== mutationTypes.set && type !== mutationTypes.setWithSuffix) {
    throw badRequest(`Cannot apply a mutation of type ${type}: it is not supported`);
  }
  if (value === undefined) throw badRequest("Cannot apply a mutation without a value");
  if (sumMin.length + sumMax.length > 0) {
    throw badRequest("Cannot apply a sum with bounds: they are not supported");
  }
  if (how !== undefined) return { how, operand: contentOf(value) };
  const ttlMs = Math.min(Math.max(Math.ceil(expireAtMs - nowMs), 1), durationMsMax);
  return { ...contentOf(value), ...expireAtMs > 0 && { ttlMs } };
}

/** Whether the result depends on the stored entry. */
export function readsEntry({ steps: [first] }: KeyChange): boolean {
  return isArithmetic(first!);
}

export function isArithmetic(step: Written | Arithmetic): step is Arithmetic {
  return step !== null && "how" in step;
}

/** The entry after all steps, or why one of them cannot be applied, in the words of Deno. */
export function resultOf({ steps }: KeyChange, entry: Entry | null): Written | string {
  let current: Written = entry && contentIn(entry);
  for (const step of steps) {
    if (step === null || !("how" in step)) {
      current = step;
      continue;
    }
    const { how } = step;
    const operand = u64Of(step.operand);
    if (operand === null) return `Failed to perform '${how}' mutation on a non-U64 operand`;
    if (current === null) {
      current = step.operand;
      continue;
    }
    const before = u64Of(current);
    if (before === null) return noU64(how);
    current = u64Content(combineU64(before, { how, value: operand }));
  }
  return current;
}

export function noU64(how: string): string {
  return `Failed to perform '${how}' mutation on a non-U64 value in the database`;
}

/** An update has a number as its result, so it cannot test the entry and then write something else. */
export function fitsUpdate(change: KeyChange, written: Written): boolean {
  return !readsEntry(change) || written !== null && u64Of(written) !== null;
}

/**
 * Lets the replicas do the arithmetic. `written`: the result without an entry. A number that is set is an update too, so
 * that the replicas know it when a concurrent sum arrives.
 */
export function addUpdate(txn: UpdatingTxn, change: KeyChange, written: Written): void {
  const { key, hasSuffix, steps } = change;
  const value = written && u64Of(written);
  if (value === null || hasSuffix) return addStep(txn, change, written);
  const overwriteAt = steps.findIndex((step) => !isArithmetic(step));
  // Those before an overwrite only matter in that they refuse another kind of value.
  const all = steps.slice(0, overwriteAt === -1 ? undefined : overwriteAt).filter(isArithmetic)
    .map(({ how, operand }): U64Step => ({ how, value: u64Of(operand)! }));
  if (overwriteAt !== -1) all.push({ how: "set", value });
  const { ttlMs } = written!;
  txn.update(key, "u64", u64Operand(all), ttlMs === undefined ? {} : { ttlMs });
}

export function addStep(txn: Txn, { key, hasSuffix }: KeyChange, written: Written): void {
  if (written === null) return void txn.delete(key);
  const { ttlMs, ...content } = written;
  const expiry = ttlMs === undefined ? {} : { ttlMs };
  if (!hasSuffix) txn.put(key, content, expiry);
  else txn.add(joined([key, Uint8Array.of(stringTag)]), content, { ...expiry, suffix: Uint8Array.of(0) });
}

export function contentIn(entry: Entry): Content {
  return { type: entry.type, bytes: entry.bytes() };
}
