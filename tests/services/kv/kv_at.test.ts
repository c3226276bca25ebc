/** Reads at a position as users ask for them, on nodes that are at different positions. */
import { afterEach, expect, test } from "bun:test";
import type { WriteResult } from "../../../services/api.ts";
import { failure } from "../../harness/failure.ts";
import { settled } from "../../harness/sequencer.ts";
import { closedAfterEach, twoGroups } from "../../harness/services_cluster.ts";

const cluster = closedAfterEach(afterEach);

const version = (result: WriteResult): string => result.ok ? result.version : "";

test("a node that has not reached the position waits for it, and fails if it does not get there", async () => {
  const { services: [a, b], orderers: [, late], timers } = cluster();
  late!.pause();
  const at = version(await a!.kv.put("k", "1"));
  await a!.kv.put("k", "2");
  const behind = failure(b!.kv.get("k", { at, timeoutMs: 10 }));
  await settled();
  await timers.advance(20);
  expect(await behind).toMatchObject({ code: "behind", retryable: true });
  const reads = [b!.kv.get("k", { at }), b!.kv.scan({ at }).then(({ entries }) => entries[0]!)];
  await settled();
  late!.resume();
  for (const read of reads) expect((await read)!.text()).toBe("1");
});

test("a snapshot read shows an entry that has expired since, with its expiry time before any later renewal", async () => {
  const { services: [a], sequencer } = cluster({ nodes: 1 });
  const put = await a!.kv.put("k", "v", { ttlMs: 1_000 });
  const at = version(put);
  await a!.kv.renew("k", at, 2_000);
  const before = await a!.kv.get("k", { at });
  expect([before!.text(), before!.expiresAtMs]).toEqual(["v", put.ok ? put.expiresAtMs : 0]);
  sequencer.pass(5_000_000);
  await a!.expiry.end(sequencer.now, () => 1);
  expect(await a!.kv.get("k")).toBe(null);
  expect((await a!.kv.get("k", { at }))!.expiresAtMs).toBe(before!.expiresAtMs);
});

test("a compacted position is rejected, with the oldest readable one", async () => {
  const { services: [a] } = cluster({ nodes: 1, limits: { historyBytes: 640 } });
  const at = version(await a!.kv.put("k", "0"));
  for (let n = 1; n < 50; n++) await a!.kv.put("k", `${n}`.repeat(10));
  for (const read of [a!.kv.get("k", { at }), a!.kv.scan({ at })]) {
    const error = await failure(read);
    const oldest = error.facts!["oldest"] as string;
    expect([error.code, (await a!.kv.get("k", { at: oldest }))!.version]).toEqual(["compacted", oldest]);
  }
});

test("pages of two groups show one state, and live ones are as new as they can be", async () => {
  const { services: [a] } = cluster({ nodes: 1, topology: twoGroups });
  for (const key of ["a", "b", "y", "z"]) await a!.kv.put(key, "old");
  const first = await a!.kv.scan({ limit: 1 });
  const cursor = first.cursor!;
  for (const key of ["a", "b", "y", "z"]) await a!.kv.put(key, "new");
  const texts = async (options: { at?: string; limit?: number; live?: true }): Promise<string[]> =>
    (await a!.kv.scan({ cursor, ...options })).entries.map((entry) => `${entry.key}=${entry.text()}`);
  expect(await texts({ at: first.position })).toEqual(["b=old", "y=old", "z=old"]);
  expect(await texts({})).toEqual(["b=old", "y=old", "z=old"]);
  expect(await texts({ live: true })).toEqual(["b=new", "y=new", "z=new"]);
  expect(await texts({ limit: 1, live: true })).toEqual(["b=new"]);
});

test("a live page that one group fills asks no other, if it follows a cursor", async () => {
  const { services: [a], orderers: [orderer] } = cluster({ nodes: 1, topology: twoGroups });
  for (const key of ["a", "b", "c", "y"]) await a!.kv.put(key, key);
  const { cursor } = await a!.kv.scan({ limit: 1 });
  const asked: number[] = [];
  const { confirm } = orderer!;
  orderer!.confirm = (subscription, groups, ...rest) => {
    asked.push(...groups);
    return confirm.call(orderer!, subscription, groups, ...rest);
  };
  expect((await a!.kv.scan({ cursor: cursor!, limit: 1, live: true })).entries.map(({ key }) => key)).toEqual(
    ["b"],
  );
  expect(new Set(asked).size).toBe(1);
});
