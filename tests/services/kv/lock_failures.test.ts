/** Locks with long TTLs, and what their holders learn when requests fail. */
import { afterEach, expect, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { failureLog } from "../../../edge/util/failure_log.ts";
import type { Kv } from "../../../services/api.ts";
import { takeLock } from "../../../services/kv/lock.ts";
import { failure } from "../../harness/failure.ts";
import { settled } from "../../harness/sequencer.ts";
import { closedAfterEach, type ServicesCluster } from "../../harness/services_cluster.ts";

const cluster = closedAfterEach(afterEach);
const hour = { ttlMs: 3_600_000 };

async function pass(all: ServicesCluster, ms: number, stepMs: number): Promise<void> {
  for (let passed = 0; passed < ms; passed += stepMs) {
    all.sequencer.pass(stepMs * 1_000);
    await all.timers.advance(stepMs);
    await all.services[0]!.expiry.end(all.sequencer.now, () => 1);
    await settled();
  }
}

const keys = async (kv: Kv): Promise<number> => (await kv.scan()).entries.length;

/** The store, with every call going through `around`. */
function through(kv: Kv, around: (method: string, call: () => unknown) => unknown): Kv {
  return new Proxy(kv, {
    get: (_, method) => (...given: unknown[]) =>
      around(String(method), () => Reflect.get(kv, method).call(kv, ...given)),
  });
}

test("a lock with a TTL of an hour is renewed and released", async () => {
  const all = cluster();
  const { kv } = all.services[0]!;
  const lock = await kv.lock("x", hour);
  await pass(all, 4_000_000, 100_000);
  expect([lock.signal.aborted, await keys(kv)]).toEqual([false, 1]);
  await lock.release();
  expect(await keys(kv)).toBe(0);
});

test("an entry whose response was lost does not block the lock for a long TTL", async () => {
  const all = cluster();
  const { kv } = all.services[0]!;
  const lost = new CarillonError("timeout", "Cannot wait", { outcome: "unknown" });
  const losing = through(kv, async (_, call) => {
    await call();
    throw lost;
  });
  expect([await failure(takeLock(losing, all.timers.after, "x", hour)), await keys(kv)]).toEqual([lost, 1]);
  await pass(all, 12_000, 1_000);
  expect(await keys(kv)).toBe(0);
});

test("a release is tried again during a short outage", async () => {
  const all = cluster();
  const { kv } = all.services[0]!;
  let refusals = 4;
  const busy = new CarillonError("overloaded", "Cannot now", { retryable: true });
  const flaky = through(
    kv,
    (method, call) => method === "delete" && refusals-- > 0 ? Promise.reject(busy) : call(),
  );
  const released = (await takeLock(flaky, all.timers.after, "x", hour)).release();
  await pass(all, 3_000, 500);
  await released;
  expect(await keys(kv)).toBe(0);
});

test("the holder learns why renewals and releases fail", async () => {
  const all = cluster();
  let isRevoked = false;
  const revoked = new CarillonError("unauthenticated", "Cannot use this token");
  const kv = through(all.services[0]!.kv, (_, call) => isRevoked ? Promise.reject(revoked) : call());
  const errors: string[] = [];
  const options = { ttlMs: 900, onError: ({ message }: Error) => errors.push(message) };
  const [a, b] = [
    await takeLock(kv, all.timers.after, "a", options),
    await takeLock(kv, all.timers.after, "b", options),
  ];
  isRevoked = true;
  await a.release();
  await pass(all, 1_000, 50);
  expect(errors).toEqual([
    'Cannot release the lock "a"; others get it when its TTL of 900ms expires (Cannot use this token)',
    'Cannot renew the lock "b"; trying again (Cannot use this token)',
  ]);
  expect(b.signal.reason.cause).toBe(revoked);
});

test("background work logs persistent failures once, and transient ones never", () => {
  const lines: string[] = [];
  const report = failureLog((line) => lines.push(line), "Cannot trim logs");
  for (const code of ["timeout", "corrupt", "no-quorum", "corrupt"] as const) {
    report(new CarillonError(code, code));
  }
  report(new TypeError("a bug"));
  expect(lines).toEqual([
    "Cannot trim logs: corrupt; retrying",
    "Cannot trim logs: TypeError: a bug; retrying",
  ]);
});
