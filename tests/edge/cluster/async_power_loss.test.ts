/** Under `async`, a disk stops syncing at some step of a change, and later loses power. Nothing older may be lost. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { beginSync, durably } from "../../../services/call/synced.ts";
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { reaching } from "../../harness/marks.ts";

const [source, target, other] = [1, 2, 3];
const nodes = [{ name: "n1" }, { name: "n2" }, { name: "n3" }];
/** Each group has a journal of its own, and the configuration group outlives any one of them. */
const apart = withMeta(parseTopology({
  nodes,
  groups: [{ from: "", to: "m" }, { from: "m", to: "t" }, { from: "t" }].map((range, at) => (
    { name: `g${at + 1}`, acceptors: [`n${at + 1}`], learners: [`n${at + 1}`], keys: [range] }
  )),
}));
const together = withMeta(parseTopology({ nodes }));

async function start(topology = apart, options: ClusterOptions = {}): Promise<Cluster> {
  const cluster = await Cluster.start(topology, { durability: "async", hasPageCache: true, ...options });
  await cluster.settled();
  await cluster.node(source).kv.put("a", "old");
  await cluster.node(source).log("jobs").create({ group: topology.groups[0]!.name });
  await cluster.node(source).log("jobs").append("old");
  await cluster.sleep(600);
  return cluster;
}

function stall(cluster: Cluster, ...stalled: number[]): void {
  for (const { disk } of stalled.map((node) => cluster.machine(node))) {
    disk.faults = { ...disk.faults, slowsOnlyJournalSyncs: true };
    disk.slowMs = 60_000;
  }
}

/** The change first gets the time to go as far as it will. */
async function losePower(cluster: Cluster, ...lost: number[]): Promise<void> {
  await cluster.sleep(1_000);
  cluster.cutPower(...lost);
  for (const node of lost) cluster.machine(node).disk.slowMs = 0;
  await cluster.open(...lost);
  await cluster.ready();
}

async function losePowerFrom(cluster: Cluster, mark: string, node: number): Promise<void> {
  const { resume } = await cluster.pauseAt(mark);
  stall(cluster, node);
  resume();
  await losePower(cluster, node);
}

function ended(cluster: Cluster): Promise<unknown> {
  return until(
    "the change has ended",
    () => cluster.ids.every((node) => cluster.control(node).config().pending.length === 0),
  );
}

async function expectWhole(cluster: Cluster, keysIn: number, logIn: number): Promise<void> {
  await ended(cluster);
  const node = cluster.node(other);
  expect((await node.kv.get("a"))?.text()).toBe("old");
  expect(await node.log("jobs").info()).toMatchObject({ group: `g${logIn}`, next: 1 });
  expect((await node.admin.check()).findings).toEqual([]);
  const holds = (id: number): boolean =>
    cluster.at(id).context.replicas.kv(id).machine.versionOf("a") !== null;
  expect(cluster.ids.filter(holds)).toEqual([keysIn]);
}

const range = { from: "a", to: "b" };

slow.test.each([
  ["move: the target has opened the range", target],
  ["move: about to hand over", source],
  ["move: committed", target],
  ["move: the source clears its copies", source],
])("keys survive unsynced steps after %s, at n%d", async (mark, node) => {
  await using cluster = await start();
  await Promise.all([losePowerFrom(cluster, mark, node), cluster.node(other).admin.moveKeys("g2", range)]);
  await expectWhole(cluster, target, source);
});

slow.test.each([
  ["log move: the target has opened the batch", target],
  ["log move: about to hand over", source],
  ["log move: committed", target],
  ["log move: the source clears its copies", source],
])("a log survives unsynced steps after %s, at n%d", async (mark, node) => {
  await using cluster = await start();
  const { admin } = cluster.node(other);
  await Promise.all([losePowerFrom(cluster, mark, node), admin.moveLogs("g2", { name: "jobs" })]);
  await expectWhole(cluster, source, target);
});

slow.test("a driver with sync waits for a target with async", async () => {
  const options: ClusterOptions["options"] = (name) => name === "n2" ? {} : { durability: "sync" };
  await using cluster = await start(apart, { options });
  const { admin } = cluster.node(other);
  await Promise.all([losePowerFrom(cluster, "move: committed", target), admin.moveKeys("g2", range)]);
  await expectWhole(cluster, target, source);
});

slow.test("a write that the source loses has not been copied", async () => {
  await using cluster = await start();
  const copied = cluster.pauseAt("move: the entries are copied");
  await cluster.node(other).admin.moveKeys("g2", range);
  const { resume } = await copied;
  stall(cluster, source);
  resume();
  await cluster.node(source).kv.put("a", "unsynced");
  await losePower(cluster, source);
  await expectWhole(cluster, target, source);
});

slow.test("a cancelled move ends only when the source has synced that it serves the keys again", async () => {
  await using cluster = await start();
  const { admin } = cluster.node(other);
  const [{ resume }] = await Promise.all([
    cluster.pauseAt("move: about to commit"),
    admin.moveKeys("g2", range),
  ]);
  await admin.cancelMoves("g2", range);
  const lost = losePowerFrom(cluster, "move: the source takes back its keys", source);
  resume();
  await lost;
  await expectWhole(cluster, source, source);
});

test("writes continue in both groups while a move waits for the target's disk", async () => {
  await using cluster = await start();
  const { admin, kv } = cluster.node(other);
  const opened = cluster.pauseAt("move: the target has opened the range");
  await admin.moveKeys("g2", range);
  const { resume } = await opened;
  stall(cluster, target);
  resume();
  await cluster.sleep(1_000);
  expect(cluster.control(other).config().moves).toHaveLength(1);
  for (const key of ["a", "m"]) expect(await cluster.time(() => kv.put(key, "new"))).toBeLessThan(50);
});

test(
  "a sync does not pass for that of steps which were lost before it",
  reaching([
    "sync: steps are repeated after an election",
    "sync: the coordinator has changed since the first step",
  ], async () => {
    await using cluster = await start();
    const { context } = cluster.at(other);
    const { kv } = cluster.node(other);
    const sync = await beginSync(context, target);
    let runs = 0;
    await durably(context, target, async () => {
      if (++runs === 1) stall(cluster, target);
      await kv.put("m", "step");
      if (runs > 1) return;
      await losePower(cluster, target);
      await until("the step is lost", () => kv.get("m").then((entry) => entry === null, () => false));
    });
    expect((await kv.get("m"))?.text()).toBe("step");
    expect(await sync().catch((error) => error)).toMatchObject({ code: "in-progress" });
  }),
);

test("a sync needs the disks of a quorum, and no more", async () => {
  await using cluster = await start(together);
  const sync = await beginSync(cluster.at(1).context, 1, { timeoutMs: 500 });
  for (const [node, outcome] of [[1, "synced"], [2, "timeout"]] as const) {
    stall(cluster, node);
    await cluster.node(1).kv.put("a", "new");
    expect(await sync().then(() => "synced", ({ code }) => code)).toBe(outcome);
  }
});

slow.test.each([[[1, 2]], [[2, 3]]])(
  "the configuration group waits for the disks of %j, and other writes pass it",
  async (stalled) => {
    await using cluster = await start(together);
    stall(cluster, ...stalled);
    const stored = cluster.at(1).cluster!.put("test", "", { timeoutMs: 1_000 }).catch((error) => error);
    await cluster.sleep(100);
    expect(await cluster.time(() => cluster.node(1).kv.put("a", "new"))).toBeLessThan(50);
    expect(await stored).toMatchObject({ code: "timeout" });
  },
);

slow.test.each([["old", source], ["new", target]])(
  "a change of voters waits for the disks of the %s ones",
  async (_, node) => {
    await using cluster = await start();
    const { admin } = cluster.node(other);
    stall(cluster, node);
    await admin.setGroup("g1", { acceptors: ["n2"] });
    await cluster.sleep(1_500);
    const { epoch, isUnsettled } = cluster.running(source).view().groups.find(({ group }) => group === 1)!;
    expect({ epoch, isUnsettled }).toEqual(
      node === source ? { epoch: 0, isUnsettled: undefined } : { epoch: 1, isUnsettled: true },
    );
    await losePower(cluster, node);
    await expectWhole(cluster, source, source);
  },
);

slow.test("a job stays in its queue until another group has synced its dead letter", async () => {
  await using cluster = await start();
  const node = cluster.node(source);
  await node.log("failed").create({ group: "g1" });
  await node.admin.moveLogs("g2", { name: "failed" });
  await ended(cluster);
  const queue = node.log("jobs").consumer("worker");
  const { jobs } = await queue.take();
  await cluster.sleep(100);
  stall(cluster, target);
  const fail = () => queue.settle({ fail: [jobs[0]!.id], failures: "failed" }).then(() => true, () => false);
  await Promise.all([until("the job has failed", fail), losePower(cluster, target)]);
  expect(await cluster.node(target).log("failed").info()).toMatchObject({ next: 1 });
});

test("the catalog lists a log until its group has synced the deletion", async () => {
  await using cluster = await start();
  stall(cluster, source);
  const deleted = cluster.node(other).log("jobs").delete().catch(() => {});
  await Promise.all([deleted, losePower(cluster, source)]);
  expect((await cluster.node(source).admin.check()).findings).toEqual([]);
});

slow.test("restored data opens only when it is synced", async () => {
  await using cluster = await start();
  const { admin } = cluster.node(other);
  stall(cluster, target);
  // Like an acceptor that has yet to learn of the closing, it does not wait for the sync.
  await cluster.at(target).forRestore.kv.put("m", "restored");
  await admin.beginRestore("backup");
  expect(await Promise.race([admin.finishRestore(), cluster.sleep(3_000)])).toBeUndefined();
});

slow.test("a group remembers a transaction until the other one has synced the decision", async () => {
  await using cluster = await start(apart, { serviceLimits: { commitsKept: 1 } });
  const { commits } = cluster.at(source).context.replicas.kv(source).replica.parking;
  const commit = async (count: number): Promise<void> => {
    for (let n = 0; n < count; n++) {
      await cluster.node(source).txn().put("b", `${n}`).put("m", `${n}`).commit();
      await cluster.sleep(100);
    }
  };
  await commit(10);
  expect(commits.size).toBeLessThan(7);
  stall(cluster, target);
  await commit(10);
  expect(commits.size).toBeGreaterThanOrEqual(10);
});

slow.test.each([["group", { groups: ["g2"] }], ["cluster", {}]])(
  "a closed %s acknowledges only the restored data that it has synced",
  async (_, closed) => {
    await using cluster = await start();
    const { admin, kv } = cluster.node(other);
    await admin.beginRestore("monday", closed);
    stall(cluster, target);
    const restore = () => cluster.at(other).forRestore.kv.put("m", "restored", { timeoutMs: 1_000 });
    expect(await restore().catch((error) => error)).toMatchObject({ code: "timeout" });
    await losePower(cluster, target);
    await until("the restore continues", () => restore().catch(() => null));
    await admin.finishRestore(closed);
    stall(cluster, target);
    expect(await cluster.time(() => kv.put("n", "new"))).toBeLessThan(50);
    await losePower(cluster, target);
    expect((await until("a read", () => kv.get("m").catch(() => null))).text()).toBe("restored");
  },
);

slow.test("a new group that cannot begin does not hold up the removal of another", async () => {
  await using cluster = await start(together);
  const { admin } = cluster.node(1);
  await admin.addGroup("empty", { acceptors: ["n1"] });
  await ended(cluster);
  cluster.pause(3);
  await admin.addGroup("stuck", { acceptors: ["n3"] });
  await admin.removeGroup("empty");
  await until(
    "it is removed",
    async () => (await admin.config()).groups.every(({ name }) => name !== "empty"),
  );
});
