/** Reads with a maximum staleness. n1 alone votes in `eu` and n2 in `us`; n3 replicates both, 50 ms away. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { SnapshotRead, SnapshotReadOutput } from "../../../edge/protocols/facades/deno/messages.ts";
import * as pb from "../../../edge/protocols/facades/protobuf.ts";
import { packed } from "../../edge/protocols/facades/deno/kit.ts";
import type { ReadOptions } from "../../../services/api.ts";
import { Freshness } from "../../../services/call/reads/freshness.ts";
import type { Replica } from "../../../services/replica/replica.ts";
import { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import { slow } from "../../harness/slow.ts";

const learners = ["n1", "n2", "n3"];

async function start(): Promise<Cluster> {
  const topology = withMeta(parseTopology({
    nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }, { name: "n4" }],
    groups: [
      { name: "eu", keys: [{ to: "m" }], acceptors: ["n1"], learners },
      { name: "us", keys: [{ from: "m" }], acceptors: ["n2"], learners },
    ],
  }));
  const cluster = await Cluster.start(topology, { delayMs: (from, to) => from + to === 7 ? 0 : 50 });
  await cluster.settled();
  await cluster.node(1).kv.put("a", "old");
  await cluster.node(2).kv.put("z", "old");
  return cluster;
}

const second: ReadOptions = { maxStalenessMs: 1_000 };
const textAt3 = (cluster: Cluster, options = second): Promise<string | undefined> =>
  cluster.node(3).kv.get("a", options).then((entry) => entry?.text(), (error) => error.code);

slow.test("after the first, bounded reads are local for as long as there is demand", async () => {
  await using cluster = await start();
  const { kv } = cluster.node(3);
  const log = cluster.node(3).log("audit");
  await log.create({ group: "eu" });
  const reads = (): Promise<unknown> =>
    Promise.all([kv.get("a", second), kv.scan(second), kv.count(second), log.read(second)]);
  expect(await cluster.time(reads)).toBeGreaterThanOrEqual(100);
  for (let round = 0; round < 8; round++) {
    await cluster.sleep(1_700);
    expect(await cluster.time(reads)).toBe(0);
  }
  expect(await cluster.time(() => kv.get("a", { maxStalenessMs: 50 }))).toBeGreaterThanOrEqual(100);
  expect(await cluster.time(() => kv.get("a", { ...second, consistency: "linearizable" }))).toBe(100);
  await cluster.sleep(12_000);
  expect(await cluster.time(reads), "refreshing has ended").toBeGreaterThanOrEqual(100);
});

test("a bound of a year holds on to a replica for minutes", () => {
  let mono = 0;
  let timer: { readonly at: number; readonly ring: () => void } | undefined;
  const freshness = new Freshness(() => ({ mono, wall: 0 }), (ms, ring) => {
    timer = { at: mono + ms, ring };
    return () => timer = undefined;
  });
  // It has been dropped, so it confirms nothing.
  freshness.isRecent({ confirm: () => () => {} } as unknown as Replica, 365 * 86_400_000);
  for (let due = timer; due !== undefined; due = timer) {
    [mono, timer] = [due.at, undefined];
    due.ring();
  }
  expect(mono).toBeWithin(60_000, 180_000);
});

slow.test("a replica that is cut off serves a bounded read until the bound, and then fails", async () => {
  await using cluster = await start();
  await textAt3(cluster);
  const heal = cluster.partition([3]);
  await cluster.node(1).kv.put("a", "new");
  expect(await textAt3(cluster)).toBe("old");
  await cluster.sleep(1_000);
  expect(await textAt3(cluster)).toBe("no-quorum");
  heal();
  await cluster.sleep(2_000);
  expect(await cluster.time(async () => expect(await textAt3(cluster)).toBe("new"))).toBe(0);
});

slow.test.each([["a linearizable read", 4_000], ["only following", 15_000]])(
  "after %s, a replica that is cut off serves a bound of %d ms",
  async (before, maxStalenessMs) => {
    await using cluster = await start();
    await cluster.sleep(17_000);
    if (before !== "only following") await textAt3(cluster, {});
    cluster.partition([3]);
    await cluster.sleep(3_000);
    expect(await textAt3(cluster, { maxStalenessMs })).toBe("old");
    expect(await textAt3(cluster, { maxStalenessMs: 3_000 })).toBe("no-quorum");
  },
);

test("after a read under a lease, a replica that is cut off serves a bounded read", async () => {
  const nodes = ["fra", "sin"].map((region) => ({ name: region, region }));
  await using cluster = await Cluster.start(
    withMeta(parseCluster({ nodes, regions: [{ name: "fra", localReads: "all" }] })),
    { delayMs: () => 50 },
  );
  await cluster.settled();
  await cluster.sleep(7_000);
  const { kv } = cluster.node("sin");
  expect(await cluster.time(() => kv.get("a"))).toBe(0);
  cluster.partition(["sin"]);
  await cluster.sleep(3_000);
  expect(await kv.get("a", { maxStalenessMs: 4_000 })).toBeNull();
  expect((await failure(kv.get("a", { maxStalenessMs: 3_000 }))).code).toBe("no-quorum");
});

slow.test.each(["kill", "pause"] as const)(
  "a local list omits the logs that have no replica left after a %s",
  async (fault) => {
    const nodes = ["fra", "iad", "sin"].map((region) => ({ name: region, region }));
    await using cluster = await Cluster.start(
      withMeta(parseCluster({ nodes, regions: nodes.map(({ name }) => ({ name })) })),
    );
    await cluster.settled();
    const client = await cluster.client("fra");
    for (const name of ["fra/a", "iad/b", "iad/c", "sin/d"]) await client.log(name).create();
    cluster[fault]("iad");
    const logs = await client.logs({ consistency: "local", limit: 2, timeoutMs: 1_000 });
    expect(logs.map(({ name }) => name)).toEqual(["fra/a", "sin/d"]);
    expect((await failure(client.logs())).retryable).toBe(true);
  },
);

test("a lease proves the age of a replica only once that has applied the marked writes", () => {
  const freshness = new Freshness(() => ({ mono: 0, wall: 0 }), () => () => {});
  let apply = (): void => {};
  const replica = {
    underLease: () => ({ major: 1, group: 1, minor: 0 }),
    confirm: (_: unknown, passed: () => void) => apply = passed,
  } as unknown as Replica;
  freshness.onLeasedRead(replica);
  expect(freshness.ageMs(replica)).toBe(Infinity);
  apply();
  expect(freshness.ageMs(replica)).toBe(0);
});

slow.test("the age counts from when the quorum read began", async () => {
  await using cluster = await start();
  const first = textAt3(cluster);
  // n1 has responded, and n3 is frozen before it gets the response.
  await cluster.sleep(75);
  const resume = cluster.pause(3);
  await cluster.sleep(50);
  cluster.partition([3]);
  await cluster.node(1).kv.put("a", "new");
  await cluster.sleep(1_100);
  resume();
  expect(await first).toBe("old");
  expect(await textAt3(cluster)).toBe("no-quorum");
});

slow.test("the bound holds if the wall clock is set back", async () => {
  await using cluster = await start();
  await textAt3(cluster);
  cluster.partition([3]);
  await cluster.node(1).kv.put("a", "new");
  await cluster.sleep(1_001);
  cluster.machine(3).clock.step(-900);
  expect(await textAt3(cluster)).toBe("no-quorum");
});

slow.test("the bound holds after a suspension, which only the wall clock shows", async () => {
  await using cluster = await start();
  await textAt3(cluster);
  cluster.partition([3]);
  await cluster.node(1).kv.put("a", "new");
  cluster.machine(3).clock.step(1_001);
  expect(await textAt3(cluster)).toBe("no-quorum");
});

slow.test("a tenth of the bound is left for a slow clock", async () => {
  await using cluster = await start();
  await textAt3(cluster);
  cluster.partition([3]);
  await cluster.sleep(790);
  expect(await textAt3(cluster)).toBe("old");
  await cluster.sleep(20);
  expect(await textAt3(cluster)).toBe("no-quorum");
});

slow.test("a bounded read waits for a parked transaction only if that may be older than the bound", async () => {
  await using cluster = await start();
  const minute = { maxStalenessMs: 60_000 };
  await textAt3(cluster, minute);
  const committed = cluster.node(1).txn().put("a", "new").put("z", "new").commit();
  const replica = cluster.at(3).replicas.find((replica) => replica.home === cluster.topology.groups[0]!.id)!;
  while (replica.parking.isEmpty) await cluster.sleep(1);
  const { kv } = cluster.node(3);
  expect(await cluster.time(() => Promise.all([kv.get("a", minute), kv.count({ ...minute, end: "m" })])))
    .toBe(0);
  await committed;
});

slow.test("a bounded read sees an acknowledged transaction that is still parked at its replica", async () => {
  await using cluster = await start();
  for (const text of ["1", "2", "3"]) {
    await cluster.node(4).txn().put("a", text).put("z", text).commit();
    await cluster.sleep(2);
    expect((await cluster.node(1).kv.get("a", { maxStalenessMs: 1 }))?.text()).toBe(text);
  }
});

slow.test("a bound reaches the replica through HTTP, batches, the CLI and a node without data", async () => {
  await using cluster = await start();
  const minute = { maxStalenessMs: 60_000 };
  const { kv } = await cluster.client(4);
  await cluster.node(3).kv.scan();
  cluster.partition([3, 4]);
  await cluster.node(1).kv.put("a", "new");
  expect((await kv.get("a", minute))?.text()).toBe("old");
  const [entries, page, { count }] = await Promise.all([
    kv.getMany(["a", "z"], minute),
    kv.scan(minute),
    kv.count(minute),
  ]);
  expect([...entries, ...page.entries].map((entry) => entry?.text())).toEqual(["old", "old", "old", "old"]);
  expect(count).toBe(2);
  expect((await cluster.carillon(4, ["kv", "get", "a", "--max-staleness", "1m"])).stdout).toBe("old");
  expect(await (await fetch(`${cluster.url(4)}/v1/kv/a?max-staleness=1m`)).text()).toBe("old");
});

slow.test("a command refuses a session read without a position or a bound", async () => {
  await using cluster = await start();
  const get = (...flags: string[]) =>
    cluster.carillon(1, ["kv", "get", "a", "--consistency", "session", ...flags]);
  expect(await get()).toMatchObject({ code: 2, stdout: "", stderr: expect.stringContaining("of any age") });
  expect(await get("--max-staleness", "1m")).toMatchObject({ stdout: "old", stderr: "" });
});

slow.test("Deno's eventual endpoint is local, and at most five seconds old", async () => {
  await using cluster = await start();
  const base = `${cluster.url(3)}/v1/deno/app`;
  const { endpoints } = await (await fetch(base, { method: "POST", body: '{"supportedVersions":[3]}' }))
    .json();
  expect(endpoints.map(({ consistency }: ReadOptions) => consistency)).toEqual(["strong", "eventual"]);
  const ranges = ["a", "b"].map((key) => ({ start: packed(key), end: packed(`${key}z`), limit: 9 }));
  const read = async (): Promise<unknown> => {
    const url = `${new URL(endpoints[1].url, base)}/snapshot_read`;
    const response = await fetch(url, { method: "POST", body: pb.encode(SnapshotRead, { ranges }) });
    if (!response.ok) return response.status;
    return pb.decode(SnapshotReadOutput, await response.bytes()).ranges.map(({ values }) => values.length);
  };
  await cluster.node(1).kv.put("deno/app/\x02a\0", "1");
  await textAt3(cluster, {});
  expect(await read()).toEqual([1, 0]);
  cluster.partition([3]);
  await cluster.node(1).kv.put("deno/app/\x02b\0", "1");
  await cluster.sleep(4_000);
  expect(await read()).toEqual([1, 0]);
  await cluster.sleep(1_000);
  expect(await read()).toBe(503);
});

slow.test("a bound is refused where it would be ignored", async () => {
  await using cluster = await start();
  const { position } = await cluster.node(1).kv.read("a");
  for (const { kv } of [cluster.node(1), await cluster.client(1)]) {
    for (
      const options of [
        { ...second, consistency: "local" },
        { ...second, consistency: "session", after: position },
        { ...second, at: position },
        { maxStalenessMs: -1 },
        { maxStalenessMs: NaN },
      ] as const
    ) {
      expect((await failure(kv.get("a", options))).code).toBe("bad-request");
      expect((await failure(kv.scan(options))).code).toBe("bad-request");
    }
  }
});
