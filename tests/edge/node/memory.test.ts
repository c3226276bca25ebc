/** The memory budget: where it comes from, how it is enforced, and what a full key index refuses. */
import { expect, test } from "bun:test";
import type { AdvisoryOn } from "../../../core/advisory.ts";
import { parseTopology } from "../../../core/topology.ts";
import { Admission } from "../../../edge/access/admission.ts";
import { peerRoom, type ReaderRoom } from "../../../edge/access/readers.ts";
import { memoryFindings } from "../../../edge/cli/doctor/memory.ts";
import { tenantFindings } from "../../../edge/cli/doctor/tenants.ts";
import { budgetOf } from "../../../edge/node/memory/budget.ts";
import { FullIndexes } from "../../../edge/node/memory/full_indexes.ts";
import { MemoryGuard } from "../../../edge/node/memory/memory_guard.ts";
import { resolveOptions } from "../../../edge/node/resolve.ts";
import { memoryLimit } from "../../../edge/runtime/memory_limit.ts";
import { defaultCheckpointLimits } from "../../../edge/storage/checkpoints/limits.ts";
import { open } from "../../../mod.ts";
import { assess } from "../../../edge/node/memory/shortfalls.ts";
import type { StateBytes } from "../../../services/api/status.ts";
import { ReadGate } from "../../../services/call/pacing/read_gate.ts";
import { ManualClock } from "../../harness/manual_clock.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { runtime } from "#runtime";

onVirtualTime();

const mebibyte = 1 << 20;

test.each(
  [
    ["v2", "0::/a/b\n", { "/a/b/memory.max": "max\n", "/a/memory.max": "268435456\n" }, 256, "container"],
    [
      "v2 with memory.high",
      "0::/\n",
      { "/memory.max": "536870912\n", "/memory.high": "268435456\n" },
      256,
      "container",
    ],
    [
      "v1",
      "5:cpu:/\n4:memory:/docker/1\n",
      { "/memory/memory.limit_in_bytes": "536870912\n" },
      512,
      "container",
    ],
    [
      "v1 with the limit on a pod, which its container cannot see",
      "4:memory:/kubepods/pod1/c1\n",
      {
        "/memory/memory.limit_in_bytes": "9223372036854771712\n",
        "/memory/memory.stat":
          "rss 4096\nhierarchical_memory_limit 536870912\nhierarchical_memsw_limit 1024\n",
      },
      512,
      "container",
    ],
    [
      "v1 without a limit",
      "4:memory:/\n",
      { "/memory/memory.limit_in_bytes": "9223372036854771712\n" },
      4_096,
      "machine",
    ],
    ["no cgroup", "", {}, 4_096, "machine"],
  ] as const,
)("the default budget: %s", (_, cgroups, limits, megabytes, source) => {
  const files = new Map<string, string>([
    ["/proc/meminfo", "MemTotal:        4194304 kB\n"],
    ["/proc/self/cgroup", cgroups],
    ...Object.entries(limits).map(([path, text]) => [`/sys/fs/cgroup${path}`, text] as const),
  ]);
  expect(memoryLimit((path) => files.get(path) ?? null)).toEqual({ bytes: megabytes * mebibyte, source });
});

test("a large budget keeps the defaults, and a setting overrides its part of a small one", () => {
  expect(defaultCheckpointLimits).toMatchObject(budgetOf(8_192, 1, runtime.resources).checkpoints);
  const historyOf = (store = {}) =>
    resolveOptions({ memoryMb: 256, store }, null, runtime.resources).serviceLimits;
  expect(historyOf({ valueKb: 1_100 })).toMatchObject({ historyIndexBytes: 4 * mebibyte });
  expect(historyOf({ historyMb: 8 })).toMatchObject({
    historyIndexBytes: 4 * mebibyte,
    historyBytes: 8 * mebibyte,
  });
  expect(historyOf()).toMatchObject({ historyBytes: 16 * mebibyte });
  const onDisk = (store: object): number[] => {
    const { serviceLimits, budget } = resolveOptions(
      { memoryMb: 2_048, data: "d", store },
      null,
      runtime.resources,
    );
    return [serviceLimits.historyIndexBytes!, budget.keyBytes].map((bytes) => bytes / mebibyte);
  };
  expect([{}, { historyMb: 256 }, { history: "24h" }].map(onDisk)).toEqual([[32, 896], [128, 896], [
    256,
    672,
  ]]);
  for (const megabytes of [0, 127, 256.5, NaN]) {
    expect(() => budgetOf(megabytes, 1, runtime.resources)).toThrow("from 128");
  }
});

test("a server's buffers cost streams only while memory is short, and only those that were handed much", async () => {
  let residentBytes = 100 * mebibyte;
  const resources = { ...runtime.resources, streamBufferBytes: 256 << 10 };
  const budget = budgetOf(256, 1, resources);
  expect(budget.admission.watchStreamsMax).toBe(2_048);
  const clock = new ManualClock();
  const { readers } = new Admission(runtime.clock, budget.admission);
  new MemoryGuard({
    clock,
    budgetBytes: budget.bytes,
    residentBytes: () => residentBytes,
    collect: () => {},
    onPressure: () => {},
    onShort: () => readers.limitServerBuffers(budget.serverBuffersBytes),
  }).start();
  const dropped: Record<string, number> = {};
  const streams = (kind: string, count: number, stalledSince = Infinity) =>
    Array.from({ length: count }, () => {
      const room = readers.open();
      room.reader = { stalledSince, drop: () => (dropped[kind] = (dropped[kind] ?? 0) + 1, room.close()) };
      return room;
    });
  const rooms = [streams("idle", 1_024), streams("sending", 100), streams("busy", 100)] as const;
  for (const room of rooms[0]) room.count(0, 1 << 10);
  const item = {};
  for (const room of rooms[1]) room.hold(item, mebibyte);
  for (const room of rooms[2]) room.count(0, mebibyte);
  for (const room of streams("stalled", 10, -Infinity)) room.count(0, 128 << 10);
  // A shared source and a stream to another node have no buffer in the server.
  const [source, peer] = [readers.open(), peerRoom(readers, new AbortController().signal)];
  for (const room of [source, peer]) room.hold({}, mebibyte);
  await clock.pass(1_000);
  expect(dropped).toEqual({});
  residentBytes = 180 * mebibyte;
  await clock.pass(1_000);
  expect([dropped, readers.handedBytes]).toEqual([{ stalled: 10, busy: 76 }, 32 * mebibyte]);
  for (const room of [...rooms.flat(), source, peer as ReaderRoom]) room.close();
  expect(readers.handedBytes).toBe(0);
});

test("the guard collects near the budget, and restricts admission only if that does not help", async () => {
  const clock = new ManualClock();
  const admission = new Admission(runtime.clock);
  const memory = { live: 100, garbage: 0, collections: 0 };
  new MemoryGuard({
    clock,
    budgetBytes: 256 * mebibyte,
    residentBytes: () => (memory.live + memory.garbage) * mebibyte,
    collect: () => void Object.assign(memory, { garbage: 0, collections: memory.collections + 1 }),
    onPressure: (isOn) => admission.restrict(isOn),
  }).start();
  const after = async (change: Partial<typeof memory>): Promise<number[]> => {
    Object.assign(memory, change);
    await clock.pass(200);
    admission.adapt(0);
    return [memory.collections, admission.stats().room];
  };
  expect(await after({ garbage: 50 })).toEqual([0, 2_048]);
  expect(await after({ garbage: 120 })).toEqual([1, 2_048]);
  expect(await after({ live: 220 })).toEqual([2, 32]);
  // What is no longer used is found without further growth.
  await after({ live: 100, garbage: 120 });
  await clock.pass(500);
  expect(await after({})).toEqual([3, 96]);
  // The usual growth would exceed the budget.
  expect(await after({ live: 244 })).toEqual([4, 32]);
  expect(await after({ garbage: 8 })).toEqual([5, 32]);
});

test("where freed arrays stay resident, the guard collects before garbage takes new memory", async () => {
  const clock = new ManualClock();
  const memory = { garbage: 0, kept: 0 };
  new MemoryGuard({
    clock,
    budgetBytes: 256 * mebibyte,
    residentBytes: () => (150 + memory.kept) * mebibyte,
    arrayBytes: () => (20 + memory.garbage) * mebibyte,
    collect: () => memory.garbage = 0,
    onPressure: () => {},
  }).start();
  for (let step = 0; step < 200; step++) {
    memory.kept = Math.max(memory.kept, memory.garbage += 2);
    await clock.pass(20);
  }
  expect(memory.kept).toBe(18);
});

test("large reads are spread over ticks, in order", async () => {
  const ticks: (() => void)[] = [];
  const gate = new ReadGate(2 * mebibyte, (_, tick) => ticks.push(tick));
  const begun: number[] = [];
  for (let read = 0; read < 5; read++) void Promise.resolve(gate.pass(mebibyte)).then(() => begun.push(read));
  expect(gate.pass(100)).toBeNull();
  for (const expected of [[0, 1], [0, 1, 2, 3], [0, 1, 2, 3, 4]]) {
    await Promise.resolve();
    expect(begun).toEqual(expected);
    ticks.shift()!();
  }
  expect(ticks).toEqual([]);
});

/** Opens 40 streams. Returns how many have an item by the tick after the first of them. */
async function firstItemsInOneTick(stream: (signal: AbortSignal) => AsyncIterable<unknown>): Promise<number> {
  const stop = new AbortController();
  const counted = Promise.withResolvers<number>();
  let reads = 0;
  await Promise.all(Array.from({ length: 40 }, async () => {
    await stream(stop.signal)[Symbol.asyncIterator]().next();
    if (++reads === 1) runtime.clock.after(0, () => counted.resolve(reads));
  }));
  stop.abort();
  return await counted.promise;
}

test.each(["watch", "tail"])("large first pages are spread over ticks: %s", async (kind) => {
  await using node = await open({ memoryMb: 256 });
  const value = new Uint8Array(900_000);
  const log = node.log("large");
  await log.create();
  // The mean size of the records is small.
  await Promise.all(Array.from({ length: 1_000 }, () => log.append("small")));
  await Promise.all([node.kv.put("large", value), log.append(value)]);
  const stream = (signal: AbortSignal) =>
    kind === "watch" ? node.kv.watch({ key: "large" }, { signal }) : log.tail({ from: 1_000, signal });
  // A tick admits five of them, for a 64th of the budget. The next tick was due before the count.
  expect(await firstItemsInOneTick(stream)).toBeLessThanOrEqual(10);
});

test("a large value does not delay the first pages of other keys' watches", async () => {
  await using node = await open({ memoryMb: 256 });
  await Promise.all([node.kv.put("large", new Uint8Array(900_000)), node.kv.put("small", "1")]);
  const watch = (signal: AbortSignal) => node.kv.watch({ key: "small" }, { signal });
  expect(await firstItemsInOneTick(watch)).toBe(40);
});

const limits = { keyBytes: 100, parkedBytes: 10, recordBytes: 20, wholeRecordBytes: 300, valueBytes: 400 };
const empty: StateBytes = {
  keys: 0,
  deadlines: 0,
  logs: 0,
  catalog: 0,
  queues: 0,
  ranges: 0,
  idempotency: 0,
  counters: 0,
  parked: 0,
  values: 0,
};

test.each<[Partial<StateBytes>, string]>([
  [{ keys: 99, idempotency: 20, counters: 500 }, ""],
  [{ keys: 90, idempotency: 30 }, "entries: keys"],
  [{ keys: 49, idempotency: 500 }, ""],
  [{ keys: 30, deadlines: 20, logs: 40, queues: 10 }, "entries: logs"],
  [{ keys: 500, logs: 5, catalog: 2, ranges: 2 }, "entries: keys"],
  [{ keys: 500, logs: 12 }, "entries: keys, extensions: keys"],
  [{ queues: 112 }, "entries: queues, extensions: queues, leases: queues"],
  [{ keys: 70, catalog: 15, ranges: 15 }, "entries: keys, catalog: catalog, ranges: ranges"],
  [{ ranges: 50 }, "ranges: ranges"],
  [{ parked: 10 }, "parked: parked"],
  [{ keys: 50, values: 350 }, "values: values"],
])("a node with %j refuses [%s]", (state, refused) => {
  const { shortfalls } = assess({ ...empty, ...state }, limits, []);
  expect(shortfalls.map(({ growth, kind }) => `${growth}: ${kind}`).join(", ")).toBe(refused);
});

test(
  "a full node makes the other replicas of its groups refuse new keys, until it has room or is gone",
  async () => {
    const clock = new ManualClock();
    const topology = parseTopology({
      nodes: [{ name: "n1" }, { name: "n2" }],
      groups: [{ name: "shared", acceptors: ["n1", "n2"] }, {
        name: "own",
        acceptors: ["n1"],
        learners: ["n1"],
      }],
    });
    let used = 0;
    const node = (
      self: number,
      usedBytes: () => number,
      send: (message: AdvisoryOn<"memory">) => void,
    ): FullIndexes => {
      const options = {
        self,
        topology,
        clock,
        limits,
        log: () => {},
      };
      const measure = (): StateBytes => ({ ...empty, keys: usedBytes() });
      return new FullIndexes({ ...options, measure, send: (_, message) => send(message) });
    };
    const n1 = node(1, () => 0, () => {});
    const n2 = node(2, () => used, (message) => n1.onAdvisory(2, message));
    n2.start();
    const after = async (bytes: number, ms = 500): Promise<unknown[]> => {
      used = bytes;
      await clock.pass(ms);
      return [n1.fullIndexOf(1)?.node, n1.fullIndexOf(2)?.node];
    };
    expect(await after(100, 5_000)).toEqual(["n2", undefined]);
    expect(await after(97)).toEqual(["n2", undefined]);
    expect(await after(90)).toEqual([undefined, undefined]);
    expect(await after(100)).toEqual(["n2", undefined]);
    n2.close();
    expect(await after(100, 3_000)).toEqual([undefined, undefined]);
    expect(n1.isShort).toBe(false);
  },
);

slow.test("a full key index refuses new keys, and nothing else", async () => {
  await using node = await open({ memoryMb: 128 });
  const { kv } = node;
  const memory = async () => (await node.status()).memory!;
  await Promise.all([kv.put("old", "1"), kv.increment("count"), node.log("events").create()]);
  let keys = 0;
  while ((await memory()).keyBytes < 16 * mebibyte) {
    const key = (): string => `long/${keys++}`.padEnd(2_000, "k");
    await Promise.allSettled(Array.from({ length: 500 }, () => kv.put(key(), "")));
  }
  await until("the index is full", async () => (await memory()).refusesKeys);

  const refused = { code: "too-large", outcome: "none", retryable: false, facts: { fullNode: "local" } };
  const before = (await kv.count()).count;
  for (
    const write of [
      () => kv.put("new", ""),
      () => kv.insert("new", ""),
      () => kv.add("new/", ""),
      () => kv.increment("new"),
      () => node.txn().put("old", "lost").put("new", "").commit(),
    ]
  ) await expect(write()).rejects.toMatchObject(refused);
  expect([(await kv.count()).count, (await kv.get("old"))!.text()]).toEqual([before, "1"]);

  expect((await kv.put("old", "2")).ok).toBe(true);
  expect((await kv.update("new", "")).ok).toBe(false);
  expect((await kv.increment("count")).value).toBe(2);
  expect((await node.txn().put("old", "3").delete("count").commit()).ok).toBe(true);
  await node.log("events").append("record");
  expect(await (await node.fetch(new Request("http://node/metrics"))).text()).toContain(
    "carillon_key_index_full 1",
  );
  expect(memoryFindings([{ name: "n1", memory: await memory() }])[0]).toMatchObject({
    level: "wrong",
    remedy: "delete keys, or raise node.memoryMb of n1 and restart it",
  });
  const [largest] = await tenantFindings(
    node,
    [{ name: "local", memory: await memory(), diskFull: false }],
    "",
    () => 0,
  );
  expect(largest?.text).toMatch(/take the most memory at local: "long\/" \(\d\d[.\d]* Mi?B/);

  await kv.deleteRange({ prefix: "long/" });
  expect((await kv.put("new", "")).ok).toBe(true);
  expect((await memory()).stateBytes!.keys).toBeLessThan(1_000);
});
