/**
 * `atomic_write`: one transaction. Clients have no idempotency key and repeat a write after any 5xx, so an attempt with
 * an unknown outcome is repeated here, under a key of our own.
 */
import { CarillonError } from "../../../../core/errors.ts";
import type { Entry, Txn, TxnResult, Version } from "../../../../services/api.ts";
import { withOutcome } from "../../../../services/call/effects.ts";
import type { Service } from "../../../security/access/service.ts";
import { badRequest } from "../../formats/problems.ts";
import * as pb from "../protobuf.ts";
import { checkCount, storedKey } from "./keys.ts";
import { AtomicWrite, AtomicWriteOutput, checkFailure, success } from "./messages.ts";
import { addStep, changesOf, type KeyChange, plainSum, readsEntry, resultOf } from "./mutations.ts";
import { stampOf, versionOf } from "./values.ts";
import { type Platform, randomFraction, randomId, sleep } from "../../../timer.ts";

/** Deno's limits. */
const denoChecksMax = 100;
const denoMutationsMax = 1_000;
/** No attempt begins after this time. */
const denoRetryMs = 30_000;
const pauseMsMax = 200;

type Writer = Pick<Service, "kv" | "txn">;

interface Write {
  readonly platform: Platform;
  readonly checks: readonly (readonly [key: Uint8Array, version: Version | null])[];
  readonly changes: readonly KeyChange[];
  readonly deadline: number;
}

export async function atomicWrite(
  platform: Platform,
  service: Writer,
  prefix: Uint8Array,
  body: Uint8Array,
  nowMs: number,
  retryMs: number = denoRetryMs,
): Promise<Uint8Array> {
  const { checks, mutations, enqueues } = pb.decode(AtomicWrite, body);
  if (enqueues.length > 0) {
    throw badRequest("Cannot enqueue: KV Connect has no way to receive messages; nothing was written");
  }
  checkCount(checks.length, denoChecksMax, "checks in a write");
  checkCount(mutations.length, denoMutationsMax, "mutations in a write");
  const result = checks.length + mutations.length === 0
    ? { ok: true as const, position: (await service.kv.read(prefix)).position }
    : await apply(service, {
      platform,
      checks: checks.map(({ key, versionstamp }) => [storedKey(prefix, key, 23), versionOf(versionstamp)]),
      changes: changesOf(prefix, mutations, nowMs),
      deadline: platform.clock.mono() + retryMs,
    });
  return pb.encode(
    AtomicWriteOutput,
    result.ok ? { status: success, versionstamp: stampOf(result.position) } : {
      status: checkFailure,
      failedChecks: result.failed.map(({ check }) => check).filter((check) => check < checks.length),
    },
  );
}

/** Repeats the write while entries that it has read turn out to have changed. */
async function apply(service: Writer, write: Write): Promise<TxnResult> {
  for (let tries = 0; write.platform.clock.mono() < write.deadline || tries === 0; tries++) {
    const entries = await Promise.all(
      write.changes.map((change) => readsEntry(change) ? service.kv.get(change.key) : null),
    );
    const result = await attempt(service, write, entries, tries === 0);
    if (result !== null) return result;
    await pause(write.platform, tries);
  }
  throw new CarillonError(
    "overloaded",
    "Cannot apply this write: others keep changing its numbers; nothing was written",
    { retryable: true },
  );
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

/** Once an attempt may have been applied, no error reports the outcome `none`. */
async function commitOnce(platform: Platform, build: () => Txn, deadline: number): Promise<TxnResult> {
  const idempotencyKey = randomId(platform);
  for (let tries = 0;; tries++) {
    try {
      return await build().commit({ idempotencyKey });
    } catch (error) {
      if (!(error instanceof CarillonError) || tries === 0 && error.outcome === "none") throw error;
      const mayHelp = error.code !== "closed" && (error.retryable || error.outcome === "unknown");
      if (!mayHelp || platform.clock.mono() > deadline) throw withOutcome(error, "unknown");
    }
    await pause(platform, tries);
  }
}

/** Random, so that writers which have collided do not collide again. */
async function pause(platform: Platform, tries: number): Promise<void> {
  if (tries > 0) await sleep(platform.clock, randomFraction(platform) * Math.min(2 ** tries, pauseMsMax));
}
