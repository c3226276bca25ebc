/** `atomic_write`: one transaction. */
import { CarillonError } from "../../../../core/errors.ts";
import { errorFrom } from "../../../../core/reasons.ts";
import type { Txn, TxnResult } from "../../../../services/api.ts";
import { badRequest } from "../../../formats/problems.ts";
import type { Platform } from "../../../util/timer.ts";
import * as pb from "../protobuf.ts";
import { applyChecked } from "./checked_write.ts";
import { commitOnce, type Write, type Writer } from "./commit.ts";
import { checkCount, storedKey } from "./keys.ts";
import { AtomicWrite, AtomicWriteOutput, checkFailure, success } from "./messages.ts";
import { addUpdate, changesOf, fitsUpdate, isArithmetic, noU64, resultOf } from "./mutations.ts";
import { stampOf, versionOf } from "./values.ts";

/** Deno's limits. */
const denoChecksMax = 100;
const denoMutationsMax = 1_000;
/** No attempt begins after this time. */
const denoRetryMs = 30_000;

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
    throw errorFrom("bad-request", {
      action: "enqueue",
      text: "KV Connect has no way to receive messages",
      remark: "; nothing was written",
    });
  }
  checkCount(checks.length, denoChecksMax, "checks in a write");
  checkCount(mutations.length, denoMutationsMax, "mutations in a write");
  const write: Write = {
    platform,
    checks: checks.map(({ key, versionstamp }) => [storedKey(prefix, key, 23), versionOf(versionstamp)]),
    changes: changesOf(prefix, mutations, nowMs),
    deadline: platform.clock.mono() + retryMs,
  };
  const isEmpty = checks.length + mutations.length === 0;
  const result = await (isEmpty ? applyEmpty(service, prefix, write) : apply(service, write));
  return pb.encode(
    AtomicWriteOutput,
    result.ok ? { status: success, versionstamp: stampOf(result.position) } : {
      status: checkFailure,
      failedChecks: result.failed.map(({ check }) => check).filter((check) => check < checks.length),
    },
  );
}

/** It is ordered like any other, so that it gets its own versionstamp. */
async function applyEmpty(
  service: Writer,
  prefix: Uint8Array,
  { platform, deadline }: Write,
): Promise<TxnResult> {
  const { position } = await commitOnce(platform, () => service.txn().check(prefix, null), deadline);
  return { ok: true, position, results: [] };
}

async function apply(service: Writer, write: Write): Promise<TxnResult> {
  const { platform, checks, changes, deadline } = write;
  const results = changes.map((change) => resultOf(change, null));
  if (
    !results.every((result) => typeof result !== "string") ||
    !changes.every((change, at) => fitsUpdate(change, results[at]!))
  ) return await applyChecked(service, write);
  const build = (): Txn => {
    const txn = service.txn();
    for (const [key, version] of checks) txn.check(key, version);
    changes.forEach((change, at) => addUpdate(txn, change, results[at]!));
    return txn;
  };
  try {
    return await commitOnce(platform, build, deadline);
  } catch (error) {
    const at = error instanceof CarillonError && error.outcome === "none"
      ? error.facts?.operation
      : undefined;
    const step = typeof at === "number" ? changes[at]?.steps.find(isArithmetic) : undefined;
    throw step === undefined ? error : badRequest(noU64(step.how));
  }
}
