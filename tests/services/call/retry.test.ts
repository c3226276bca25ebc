/** The one retry helper: what it repeats, how long it pauses, and when it gives up. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { Prng } from "../../../core/prng.ts";
import { Backoff, isTemporary, policies, retry, type RetryHost } from "../../../services/call/retry.ts";

/** Its timers fire immediately. */
function hostOf(seed = 1): RetryHost & { readonly pauses: number[] } {
  const [prng, pauses] = [new Prng(seed), [] as number[]];
  const after = (ms: number, callback: () => void) => {
    pauses.push(ms);
    queueMicrotask(callback);
    return () => {};
  };
  return { clock: { after }, entropy: () => prng.bits(), pauses };
}

const outage = new CarillonError("no-quorum", "Cannot", { retryable: true });
const failing = (times: number, error: unknown = outage) => () =>
  times-- > 0 ? Promise.reject(error) : Promise.resolve("done");

test.each(Object.entries(policies))(
  "the pauses of %s double up to a limit, and differ between callers",
  async (_, policy) => {
    const [one, other] = [hostOf(1), hostOf(2)];
    for (const host of [one, other]) expect(await retry(host, policy, failing(1_100))).toBe("done");
    const shares = one.pauses.map((ms, earlier) =>
      ms / Math.min(policy.firstMs * 2 ** earlier, policy.lastMs)
    );
    expect(Math.min(...shares)).toBeWithin(0.5, 0.51);
    expect(Math.max(...shares)).toBeWithin(0.99, 1);
    expect(one.pauses.filter((ms, at) => ms === other.pauses[at])).toEqual([]);
  },
);

test("callers wait at least as long as a node asks, and do not return together", () => {
  const busy = new CarillonError("overloaded", "Cannot", { retryable: true, retryAfterMs: 4_000 });
  const pauses = [1, 2, 3].map((seed) => new Backoff(hostOf(seed), policies.stream).nextMs(busy));
  expect(Math.min(...pauses)).toBeGreaterThanOrEqual(4_000);
  expect(new Set(pauses).size).toBe(3);
});

test.each(
  [
    ["timeout", false, "command", true],
    ["internal", true, "command", true],
    ["internal", false, "command", false],
    ["internal", false, "mirror", true],
    ["disk-full", true, "command", false],
    ["disk-full", true, "worker", true],
    ["joining", false, "stateMachine", false],
    ["closed", false, "mirror", false],
    ["closed", false, "replica", true],
    ["closed", true, "adapter", false],
    ["cancelled", true, "worker", false],
    ["forbidden", false, "mirror", false],
  ] as const,
)("%s, retryable %p, is temporary for %s: %p", (code, retryable, name, expected) => {
  expect(isTemporary(new CarillonError(code, "Cannot", { retryable }), policies[name])).toBe(expected);
});

test("a bug is not retried", async () => {
  await expect(retry(hostOf(), policies.mirror, failing(1, new TypeError("bug")))).rejects.toThrow("bug");
});

test("it gives up before a pause that would exceed the caller's limit", async () => {
  const host = hostOf();
  await expect(retry(host, policies.call, failing(99), { givesUp: (_, pausedMs) => pausedMs > 2_000 }))
    .rejects.toBe(outage);
  expect(host.pauses.reduce((sum, ms) => sum + ms)).toBeWithin(1_500, 2_000);
});

test("an abort ends the pause, and leaves one more attempt", async () => {
  const host = { ...hostOf(), clock: { after: () => () => {} } };
  const aborted = (times: number) => {
    const stop = new AbortController();
    return retry(host, policies.worker, failing(times), { signal: stop.signal, onError: () => stop.abort() });
  };
  expect(await aborted(1)).toBe("done");
  await expect(aborted(2)).rejects.toBe(outage);
});
