/**
 * Arithmetic without updates: reads the entries, computes here, and checks their versions. It serves writes that compute
 * a number and then delete it or set another kind of value, and those whose operands are invalid.
 */
import { CarillonError } from "../../../../core/errors.ts";
import { errorFrom } from "../../../../core/reasons.ts";
import type { Entry, Txn, TxnResult } from "../../../../services/api.ts";
import { badRequest } from "../../../formats/problems.ts";
import { commitOnce, pause, type Write, type Writer } from "./commit.ts";
import { addStep, contentIn, type KeyChange, readsEntry, resultOf } from "./mutations.ts";
import { u64Of } from "./values.ts";

/** Repeats the write while entries that it has read turn out to have changed. */
export async function applyChecked(service: Writer, write: Write): Promise<TxnResult> {
  for (let tries = 0; write.platform.clock.mono() < write.deadline || tries === 0; tries++) {
    const entries = await Promise.all(
      write.changes.map((change) => readsEntry(change) ? service.kv.get(change.key) : null),
    );
    const result = await attempt(service, write, entries, tries === 0);
    if (result !== null) return result;
    await pause(write.platform, tries);
  }
  throw errorFrom("overloaded", {
    action: "apply this write",
    text: "others keep changing its numbers",
    remark: "; nothing was written",
  }, { retryable: true });
}

/** Null if the entries are stale. */
async function attempt(
  service: Writer,
  { platform, checks, changes, deadline }: Write,
  entries: readonly (Entry | null)[],
  isFirst: boolean,
): Promise<TxnResult | null> {
  const results = changes.map((change, at) => resultOf(change, entries[at]!));
  // Failed checks take precedence, so a write that cannot be applied still commits its checks.
  const refusal = results.find((result) => typeof result === "string");
  const sums = changes.map((change, at) =>
    isFirst && refusal === undefined ? plainSum(change, entries[at]!) : null
  );
  if (refusal !== undefined && checks.length === 0 && !changes.some(readsEntry)) throw badRequest(refusal);
  const build = (): Txn => {
    const txn: Txn = service.txn();
    for (const [key, version] of checks) txn.check(key, version);
    changes.forEach((change, at) => {
      const [sum, result] = [sums[at]!, results[at]!];
      if (sum !== null) return txn.sum(change.key, sum);
      if (readsEntry(change)) txn.check(change.key, entries[at]!);
      if (refusal === undefined && typeof result !== "string") addStep(txn, change, result);
    });
    return txn;
  };
  let result: TxnResult;
  try {
    result = await commitOnce(platform, build, deadline);
  } catch (error) {
    // The stored value is no longer a small integer. The next attempt computes the sum itself.
    const isNoNumber = error instanceof CarillonError && error.code === "bad-request" &&
      error.outcome === "none";
    if (isNoNumber && sums.some((sum) => sum !== null)) return null;
    throw error;
  }
  if (result.ok && refusal !== undefined) throw badRequest(refusal);
  return result.ok || result.failed.some(({ check }) => check < checks.length) ? result : null;
}

/** The operand, if the store's own sum gives the right result. It keeps a TTL, which a sum of Deno removes. */
function plainSum({ steps }: KeyChange, entry: Entry | null): number | null {
  const [step] = steps;
  if (steps.length > 1 || !step || !("how" in step) || step.how !== "sum") return null;
  if (entry?.expiresAtMs !== undefined) return null;
  const numbers = [u64Of(step.operand), entry === null ? 0n : u64Of(contentIn(entry))];
  const [operand, stored] = numbers.map((number) =>
    number === null ? NaN : Number(BigInt.asIntN(64, number))
  );
  return [operand!, stored!, operand! + stored!].every(Number.isSafeInteger) ? operand! : null;
}
