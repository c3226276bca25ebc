/** Sign-ups depend only on the regions that they need, and take no neighbour. */
import { expect, test } from "bun:test";
import { reasonOf } from "../../../core/reasons.ts";
import { type ClusterDocument, movesOf, withMeta } from "../../../edge/cluster/document/document.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { founded, nodesIn } from "./regional.ts";
import { advanceMove, cancelMoves, openMovesMax, splitKeys } from "../../../edge/cluster/changes/keys.ts";
import { logMovesMax, logsMustWait, startLogMoves } from "../../../edge/cluster/changes/log_moves.ts";
import { advanceJobs, moveJobsMax, queueJob } from "../../../edge/cluster/changes/move_jobs.ts";
import type { Change } from "../../../edge/cluster/document/change.ts";
import { prefixRange } from "../../../edge/cluster/document/prefixes.ts";
import { after, judged, viewOf } from "./documents.ts";
import { QuotaRules } from "../../../services/call/quotas/rules.ts";

const regions = [{ name: "fra" }, { name: "iad" }, { name: "sin" }];

async function start(options?: ClusterOptions): Promise<Cluster> {
  const cluster = await Cluster.start(
    withMeta(parseCluster({ nodes: nodesIn({ fra: 1, iad: 1, sin: 1 }), regions })),
    options,
  );
  await cluster.settled();
  return cluster;
}

const empty = founded({ fra: 1, iad: 1, sin: 1 }, { regions });
const [fra, iad, sin] = [1, 2, 3];
const job = (prefix: string, target: string): Change => queueJob({ ...prefixRange(prefix), target });
const many = (length: number, make: (at: number) => Change): Change[] =>
  Array.from({ length }, (_, at) => make(at));

/** As the store applies a change while sin is down. The blocked moves alone exceed the size. */
function withoutSin(document: ClusterDocument, change: Change): ClusterDocument {
  const view = viewOf(document, [sin], { [sin]: { missing: [sin] } });
  return advanceJobs(judged(change, { view, room: { bytesMax: 40_000, boundsSize: 0 } })(document), [sin]);
}

slow.test.each([
  ["to it", (at: number) => job(`t/${at}/`, "sin")],
  ["from it", (at: number) => job(`sin/${at}/`, "iad")],
  ["behind a move to it", (at: number) => at === 0 ? job("t/", "sin") : job(`t/${at}/`, "iad")],
])("while a region is down, jobs %s take no room from others", (_, make) => {
  const full = after(empty, ...many(moveJobsMax, make));
  const started = (change: Change) => movesOf(withoutSin(full, change)).slice(movesOf(full).length);
  expect(started(job("u/", "iad"))).toMatchObject([{ from: "u/", target: iad }]);
  expect(started(splitKeys("v", "iad"))).toMatchObject([{ from: "v" }]);
  expect(() => withoutSin(full, make(moveJobsMax))).toThrow("it needs group sin, which has no quorum");
  expect(() => judged(job("u/", "iad"))(full)).toThrow("1024 moves are in progress");
});

test("tenants whose moves to a dead region were cancelled can be placed elsewhere, or wait for it again", () => {
  const cancelled = after(
    empty,
    ...many(openMovesMax, (at) => job(`t/${at}/`, "sin")),
    cancelMoves("", null, "sin"),
  );
  const reclaimed = after(cancelled, ...movesOf(cancelled).map((move) => advanceMove(move, "reclaimed")));
  expect(movesOf(withoutSin(reclaimed, job("t/1/", "iad"))).at(-1)).toMatchObject({
    from: "t/1/",
    target: iad,
  });
  expect(withoutSin(reclaimed, job("u/", "sin")).moveJobs).toMatchObject([{ started: 0 }]);
});

test("a tenant with a quota cannot fill the queue by sending its parts back and forth", () => {
  const quotas = new QuotaRules([{ pattern: "t/*/", ranges: 1 }]);
  const turn = (at: number) => judged(job(`t/1/${at >> 1}/`, at % 2 === 0 ? "sin" : "fra"), { quotas });
  const busy = after(empty, ...many(9, turn));
  expect(() => turn(9)(busy)).toThrow('9 moves of "t/1/" are in progress');
  expect(judged(job("t/2/a/", "sin"), { quotas })(busy).moveJobs).toHaveLength(10);
});

test("log moves to a dead region take no room from others", () => {
  const full = after(empty, ...many(logMovesMax, (at) => startLogMoves({ name: `l${at}` }, [fra], "sin")));
  expect([iad, sin].map((target) => logsMustWait(full, { name: "x" }, [fra], target, [sin]))).toEqual([
    false,
    true,
  ]);
  expect(withoutSin(full, startLogMoves({ name: "x" }, [fra], "iad")).logMoves).toHaveLength(logMovesMax + 1);
  expect(() => withoutSin(full, startLogMoves({ name: "x" }, [fra], "sin"))).toThrow("which is the limit");
});

slow.test("a tenant is placed although a region has failed with all moves in flight", async () => {
  await using cluster = await start();
  await cluster.node(1).log("u/events").create();
  cluster.kill(sin);
  const burst = many(openMovesMax, (at) => job(`sin/${at}/`, "iad"));
  await cluster.control(1).change((now) => after(now, ...burst), false, "repair");
  expect(await cluster.node(2).place("u/", "iad")).toMatchObject({ region: "iad" });
});

slow.test("a sign-up names the owner that is down, and one under its region's prefix needs no other", async () => {
  await using cluster = await start();
  const [node, client] = [cluster.node(iad), await cluster.client(iad)];
  // A new cluster first moves its catalog of logs out of the first region.
  await cluster.sleep(1_500);
  cluster.kill(fra);
  await cluster.sleep(3_000);
  await client.log("iad/tenant/1/events").create();
  expect((await client.place("iad/tenant/1/", "iad")).from).toEqual([]);
  for (const handle of [node, client]) {
    expect(await failure(handle.place("tenant/2/", "iad", { timeoutMs: 2_500 }))).toMatchObject({
      message: expect.stringMatching(
        /within 2500 ms.*group fra, which owns the prefix now and has no quorum$/,
      ),
      facts: { blockedBy: ["fra"] },
    });
  }
  expect((await client.locate("tenant/2/")).region).toBe("fra");

  cluster.kill(sin);
  await cluster.sleep(3_000);
  expect((await client.kv.put("iad/tenant/3/name", "Acme", { ifVersion: null })).ok).toBe(true);
  expect((await client.kv.scan({ prefix: "iad/tenant/3/" })).entries).toHaveLength(1);
  expect((await client.locate("iad/tenant/3/", { local: true })).region).toBe("iad");
  await client.log("iad/tenant/1/events").append("still served");
});

slow.test("no entrance places or purges a neighbour, unless the caller insists", async () => {
  await using cluster = await start();
  const [node, client] = [cluster.node(1), await cluster.client(1)];
  await node.place("t/42/", "sin");
  await node.kv.put("t/42/plan", "old");
  const { version } = (await node.kv.get("t/42/plan"))!;
  await node.kv.put("t/42/plan", "new");
  for (const { kv, place } of [node, client]) {
    const calls = [
      place("t/4", "iad"),
      place("t/4", "iad", { dryRun: true }),
      place("t/5", "iad"),
      kv.purge({ prefix: "t/4" }),
      kv.purge({ prefix: new TextEncoder().encode("t/4") }),
    ];
    for (const error of await Promise.all(calls.map((call) => failure(call)))) {
      expect([reasonOf(error)?.kind, error.outcome]).toEqual(["covers-neighbour", "none"]);
    }
  }
  const purge = (query: string) => fetch(`${cluster.url(1)}/v1/purge?prefix=t/4${query}`, { method: "POST" });
  const run = async (line: string) => (await cluster.carillon(1, line.split(" "))).code;
  expect([(await purge("")).status, await run("place t/4 iad"), await run("kv purge --prefix t/4")]).toEqual([
    400,
    2,
    2,
  ]);
  expect((await node.kv.get("t/42/plan", { at: version }))?.text()).toBe("old");

  expect([await run("kv purge --prefix t/4 --insist"), (await purge("&insist")).status]).toEqual([0, 200]);
  expect((await failure(node.kv.get("t/42/plan", { at: version }))).code).toBe("compacted");
  expect(await run("place t/4 iad --insist")).toBe(0);
  expect((await node.locate("t/42/")).region).toBe("iad");
});

slow.test("short deadlines count as failures only while the node is stuck", async () => {
  await using cluster = await start({
    durability: "sync",
    options: () => ({ etcd: { host: "127.0.0.1", port: 0 } }),
  });
  const failed = async () =>
    Number(/^carillon_failed_requests_total (\d+)/m.exec(await cluster.node(1).admin.metrics())![1]);
  const hurry = async (): Promise<void> => {
    for (let round = 0; round < 8; round++) {
      const responses = await Promise.all([
        ...["a", "sin/a"].map((key) =>
          fetch(`${cluster.url(1)}/v1/kv/${key}?timeout=5ms`, { method: "PUT", body: "1" })
        ),
        fetch(`${cluster.node(1).etcdUrl}/v3/kv/put`, {
          method: "POST",
          headers: { "grpc-timeout": "5m" },
          body: '{"key":"YQ=="}',
        }),
      ]);
      expect(responses.map(({ status }) => status)).toEqual([504, 504, 503]);
      await cluster.sleep(400);
    }
  };
  // The first call of etcd prepares its revisions, whatever its deadline.
  await fetch(`${cluster.node(1).etcdUrl}/v3/kv/put`, { method: "POST", body: '{"key":"YQ=="}' });
  for (const node of [fra, sin]) cluster.machine(node).disk.slowMs = 300;
  await hurry();
  expect(await failed()).toBe(0);
  cluster.machine(fra).disk.slowMs = 10_000;
  await hurry();
  expect(await failed()).toBeGreaterThan(8);
  cluster.kill(fra);
});
