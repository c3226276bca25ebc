/** Under `async`, a disk stops syncing at some step of a change, and later loses power. Nothing older may be lost. */
import { expect, spyOn, test } from "bun:test";
import { Persistence } from "../../../core/persistence.ts";
import { metaId, parseTopology } from "../../../core/topology.ts";
import { removeGroup } from "../../../edge/cluster/changes/removal.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { logsOf } from "../../../edge/state_machine/records.ts";
import { snapshotRecord } from "../../../edge/state_machine/snapshots.ts";
import { Upgraded } from "../../../services/call/levels/upgraded.ts";
import { beginSync } from "../../../services/call/ordering/synced.ts";
import { Dispatcher } from "../../../services/dispatch/dispatcher.ts";
import { purgesMax } from "../../../services/machines/kv/erased.ts";
import { stateMachine } from "../../../state-machine.ts";
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { reaching } from "../../harness/marks.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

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

const withSide = withMeta(parseTopology({
  nodes,
  groups: [{ name: "main", acceptors: ["n1", "n3"], keys: [{}] }, { name: "side", acceptors: ["n2"] }],
}));

async function start(topology = apart, options: ClusterOptions = {}): Promise<Cluster> {
  const cluster = await Cluster.start(topology, { durability: "async", hasPageCache: true, ...options });
  await cluster.settled();
  await cluster.node(source).kv.put("a", "old");
  await cluster.node(source).log("jobs").create({ group: topology.groups[0]!.name });
  await cluster.node(source).log("jobs").append("old");
  await cluster.sleep(600);
  return cluster;
}

/** Until it is disposed, the upgrade is unfinished, and acceptors sync neither commands nor elections, as in 0.5.0. */
function withOldAcceptors(): Disposable {
  const { awaitingSync } = Persistence.prototype;
  const old = spyOn(Persistence.prototype, "awaitingSync").mockImplementation(
    function (this: Persistence, record) {
      const isElection = (record.kind === "promise" || record.kind === "install") && record.group !== metaId;
      if (isElection) return null;
      // Without its entries, a record has no multi-group command either.
      const bare = "entry" in record
        ? { ...record, entry: { ...record.entry, batches: [] } }
        : { ...record, entries: [] };
      return awaitingSync.call(this, bare, () => false);
    },
  );
  const isFinished = Object.getOwnPropertyDescriptor(Upgraded.prototype, "isFinished")!;
  Object.defineProperty(Upgraded.prototype, "isFinished", { get: () => false });
  return {
    [Symbol.dispose](): void {
      old.mockRestore();
      Object.defineProperty(Upgraded.prototype, "isFinished", isFinished);
    },
  };
}

/** Each case with today's acceptors, and with those of 0.5.0. */
function forBoth(cases: readonly (readonly [string, number])[]): [string, number, string][] {
  return cases.flatMap(([mark, node]) =>
    ["today", "0.5.0"].map((release) => [mark, node, release] as [string, number, string])
  );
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

slow.test.each(forBoth([
  ["move: the target has opened the range", target],
  ["move: about to hand over", source],
  ["move: committed", target],
  ["move: the source clears its copies", source],
]))("keys survive unsynced steps after %s, at n%d of %s", async (mark, node, release) => {
  await using cluster = await start();
  using _ = release === "today" ? null : withOldAcceptors();
  await Promise.all([losePowerFrom(cluster, mark, node), cluster.node(other).admin.moveKeys("g2", range)]);
  await expectWhole(cluster, target, source);
});

slow.test.each(forBoth([
  ["log move: the target has opened the batch", target],
  ["log move: about to hand over", source],
  ["log move: committed", target],
  ["log move: the source clears its copies", source],
]))("a log survives unsynced steps after %s, at n%d of %s", async (mark, node, release) => {
  await using cluster = await start();
  using _ = release === "today" ? null : withOldAcceptors();
  const { admin } = cluster.node(other);
  await Promise.all([losePowerFrom(cluster, mark, node), admin.moveLogs("g2", { name: "jobs" })]);
  await expectWhole(cluster, source, target);
});

slow.test("a driver with sync waits for a target of 0.5.0 with async", async () => {
  const options: ClusterOptions["options"] = (name) => name === "n2" ? {} : { durability: "sync" };
  await using cluster = await start(apart, { options });
  using _ = withOldAcceptors();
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

test("writes continue in the other groups while a move waits for the target's disk", async () => {
  await using cluster = await start();
  const { admin, kv } = cluster.node(other);
  const opened = cluster.pauseAt("move: the target has opened the range");
  await admin.moveKeys("g2", range);
  const { resume } = await opened;
  stall(cluster, target);
  resume();
  await cluster.sleep(1_000);
  expect(cluster.control(other).config().moves).toHaveLength(1);
  for (const key of ["a", "t"]) expect(await cluster.time(() => kv.put(key, "new"))).toBeLessThan(50);
});

test(
  "a sync does not pass for that of writes which were lost before it",
  reaching(["sync: the coordinator has changed since the first step"], async () => {
    await using cluster = await start();
    const { kv } = cluster.node(other);
    const sync = await beginSync(cluster.at(other).context, [target]);
    stall(cluster, target);
    await kv.put("m", "unsynced");
    await losePower(cluster, target);
    await until("the write is lost", () => kv.get("m").then((entry) => entry === null, () => false));
    expect(await sync().catch((error) => error)).toMatchObject({ code: "in-progress" });
  }),
);

test("a sync needs the disks of a quorum, and no more", async () => {
  await using cluster = await start(together);
  const sync = await beginSync(cluster.at(1).context, [1], { timeoutMs: 500 });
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

slow.test("a job whose queue loses power does not run again beside its dead letter", async () => {
  await using cluster = await start();
  const node = cluster.node(other);
  await node.log("failed").create({ group: "g1" });
  await node.admin.moveLogs("g2", { name: "failed" });
  await ended(cluster);
  const queue = node.log("jobs").consumer("worker");
  const { jobs } = await queue.take({ leaseMs: 5_000 });
  await cluster.sleep(600);
  stall(cluster, source);
  const failing = queue.settle({ fail: [jobs[0]!.id], failures: "failed" }).catch(() => {});
  await Promise.all([failing, losePower(cluster, source)]);
  await cluster.sleep(30_000);
  const [{ next: letters }, again] = [await node.log("failed").info(), await queue.take()];
  expect(letters + again.jobs.length).toBe(1);
});

slow.test("a transaction across groups survives a power failure in one of them", async () => {
  await using cluster = await start();
  const node = cluster.node(other);
  stall(cluster, target);
  const committing = node.txn().put("b", "both").put("m", "both").commit().catch(() => {});
  await Promise.all([committing, losePower(cluster, target)]);
  const read = async (key: string) =>
    (await until("a read", () => node.kv.read(key).catch(() => null), 30_000)).entry?.text();
  expect(await read("m")).toBe(await read("b"));
});

slow.test("no record is appended to a log whose creation is lost", async () => {
  await using cluster = await start(together);
  const log = cluster.node(1).log("new");
  const rejoin = cluster.partition([3]);
  stall(cluster, 2);
  await log.create({ timeoutMs: 1_000 }).catch(() => {});
  cluster.cutPower(2);
  cluster.machine(2).disk.slowMs = 0;
  rejoin();
  const reconnect = cluster.partition([1]);
  const appending = log.append("hidden", { timeoutMs: 20_000 }).catch(() => {});
  await cluster.open(2);
  await until("the others continue", () => cluster.node(3).kv.put("b", "").catch(() => null), 30_000);
  reconnect();
  await appending;
  await cluster.sleep(1_000);
  const stored = cluster.at(3).context.replicas.log(1).machine.extent("new").next;
  expect(stored).toBe(await cluster.node(3).log("new").info().then(({ next }) => next, () => 0));
});

slow.test("an election waits for the disks of a quorum", async () => {
  await using cluster = await start(together);
  const coordinator = () => cluster.at(2).context.orderer.coordinatorOf(1);
  expect(coordinator()).toBe(1);
  stall(cluster, 3);
  cluster.kill(1);
  await cluster.sleep(10_000);
  expect(coordinator()).toBe(0);
});

test.each(["today", "0.5.0"])(
  "the catalog lists a log until its group has synced the deletion: %s",
  async (release) => {
    await using cluster = await start();
    using _ = release === "today" ? null : withOldAcceptors();
    stall(cluster, source);
    const deleted = cluster.node(other).log("jobs").delete().catch(() => {});
    await Promise.all([deleted, losePower(cluster, source)]);
    expect((await cluster.node(source).admin.check()).findings).toEqual([]);
  },
);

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
  using _ = withOldAcceptors();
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

slow.test("a restore's write is not acknowledged unsynced by an acceptor that has missed the closing", async () => {
  await using cluster = await start();
  const { admin, kv } = cluster.node(other);
  const { awaitingSync } = Persistence.prototype;
  let onVote = (): void => {};
  using _ = spyOn(Persistence.prototype, "awaitingSync").mockImplementation(
    function (this: Persistence, record, mustSync) {
      if (!("group" in record) || record.group !== target) return awaitingSync.call(this, record, mustSync);
      if (record.kind === "accept") onVote();
      return null;
    },
  );
  await admin.beginRestore("monday", { groups: ["g2"] });
  const { forRestore } = cluster.at(other);
  const restore = (key: string) =>
    until("it is restored", () => forRestore.kv.put(key, "restored").catch(() => null));
  await restore("m1");
  await cluster.sleep(600);
  onVote = () => {
    onVote = () => {};
    stall(cluster, target);
  };
  await Promise.all([restore("m2"), losePower(cluster, target)]);
  await admin.finishRestore({ groups: ["g2"] });
  expect((await kv.scan({ prefix: "m" })).entries.map(({ key }) => key)).toEqual(["m1", "m2"]);
});

slow.test.each([["group", { groups: ["g2"] }], ["cluster", {}]])(
  "a node that has missed the closing of a %s acknowledges no unsynced write of a restore",
  async (_, closed) => {
    await using cluster = await start();
    const headers = { "carillon-restore": "1", "carillon-timeout": "1s" };
    const restore = async (): Promise<boolean> => {
      const request = new Request("http://localhost/v1/kv/m", { method: "PUT", headers, body: "restored" });
      return (await cluster.node(target).fetch(request)).ok;
    };
    const heal = cluster.partition([target]);
    await cluster.sleep(3_000);
    await cluster.node(other).admin.beginRestore("monday", closed);
    stall(cluster, target);
    expect(await restore()).toBe(false);
    heal();
    await losePower(cluster, target);
    await until("the restore continues", restore);
    await cluster.node(other).admin.finishRestore(closed);
    expect((await cluster.node(other).kv.get("m"))?.text()).toBe("restored");
  },
);

slow.test.each([["has a log", true], ["is empty", false]])(
  "a closed group without a quorum holds up a change only if it has a log: it %s",
  async (_, hasLog) => {
    await using cluster = await start(withSide);
    if (hasLog) await cluster.node(1).log("late").create({ group: "side" });
    cluster.kill(2);
    await cluster.sleep(3_000);
    // As if the log had been created during the closing.
    await cluster.control(1).change(removeGroup("side"), false);
    await cluster.sleep(500);
    expect(await cluster.at(1).barrier().then(() => "passed", ({ code }) => code)).toBe(
      hasLog ? "no-quorum" : "passed",
    );
  },
);

slow.test("a change waits for the sync of a closed group that is electing its coordinator", async () => {
  await using cluster = await start(withSide);
  using _ = withOldAcceptors();
  const { context: { orderer }, barrier } = cluster.at(1);
  for (const node of cluster.ids) {
    cluster.node(node).components.checkpoints.makeAll = () => new Promise(() => {});
  }
  await cluster.node(1).admin.removeGroup("side");
  await cluster.sleep(500);
  stall(cluster, 2);
  const coordinatorOf = orderer.coordinatorOf.bind(orderer);
  const electing = spyOn(orderer, "coordinatorOf").mockImplementation((id) =>
    id === 2 ? 0 : coordinatorOf(id)
  );
  const outcome = barrier().then(() => "passed", ({ code }) => code);
  await cluster.sleep(200);
  electing.mockRestore();
  expect(await outcome).toBe("timeout");
});

/** A state machine that adds numbers. The log `apart` is in the target, and the others are in the source. */
async function startSums(cluster: Cluster, apart: string) {
  const node = cluster.node(other);
  for (const name of ["snapshots", "results", "notices", "commands"]) {
    await node.log(`sum/${name}`).create({ group: name === apart ? "g2" : "g1" });
  }
  const sums = stateMachine<number, number>(node, { partitions: ["sum"] });
  const serve = (sum = 0) =>
    sums.serve<number>("sum", {
      rulesVersion: 1,
      apply: (added) => sum += added,
      snapshot: () => [sum],
      async restore(items) {
        for await (const item of items) sum = item;
      },
    }, { onError: () => {} });
  const first = await serve();
  await cluster.sleep(600);
  return { first, serve, add: (added: number) => sums.call("sum", added) };
}

slow.test("a state machine's logs are not trimmed behind snapshots that a power failure takes back", async () => {
  await using cluster = await start();
  const { first, serve, add } = await startSums(cluster, "snapshots");
  stall(cluster, target);
  for (let round = 0; round < 3; round++) {
    for (const added of [1, 2]) await add(added);
    await first.snapshot();
  }
  await first.stop();
  await losePower(cluster, target);
  const second = await serve();
  expect(await add(1)).toBe(10);
  for (const added of [1, 2]) await second.snapshot().then(() => add(added));
  await second.stop();
  expect((await cluster.node(other).log("sum/commands").info()).first).toBeGreaterThan(0);
});

slow.test("a state machine's snapshot is never ahead of the results that another group loses", async () => {
  await using cluster = await start();
  const { first, serve, add } = await startSums(cluster, "results");
  stall(cluster, target);
  for (const added of [1, 2]) await add(added);
  await Promise.all([first.snapshot().catch(() => {}), losePower(cluster, target)]);
  await first.stop().catch(() => {});
  const second = await serve();
  expect(await add(1)).toBe(4);
  await second.stop();
});

slow.test(
  "a trim that arrives after the loss of its snapshot is refused",
  reaching(["sync: a trim is refused, because its snapshot is missing"], async () => {
    await using cluster = await start();
    const logs = logsOf(cluster.node(other), "sum");
    for (const log of Object.values(logs)) await log.create({ group: "g2" });
    const complete = (first: number) =>
      logs.snapshots.appendAll([
        snapshotRecord({ writer: "w", complete: null }),
        snapshotRecord({
          writer: "w",
          complete: {
            writer: "w",
            first,
            end: first + 1,
            bytes: 0,
            progress: { next: 0, bytes: 0, last: "" },
          },
        }),
      ]);
    await complete(0);
    await cluster.sleep(600);
    stall(cluster, target);
    await complete(2);
    await losePower(cluster, target);
    await expect(logs.snapshots.trim(2)).rejects.toThrow("needs its records from offset 0");
    await complete(2);
    await logs.snapshots.append("another program's");
    expect(await logs.snapshots.trim(2)).toMatchObject({ first: 2 });
  }),
);

slow.test("a purge that a power failure undoes has no id that later purges could confirm", async () => {
  await using cluster = await start();
  const { kv } = cluster.node(other);
  stall(cluster, source);
  await kv.delete("a");
  const outcome = await kv.purge({ start: "a", end: "b" }, { timeoutMs: 500 }).catch((error) => error);
  expect(outcome).toMatchObject({ code: "timeout", outcome: "unknown" });
});

slow.test("a purge is not acknowledged if its group loses it before the sync", async () => {
  await using cluster = await start(together);
  const { kv } = cluster.node(source);
  const rejoin = cluster.partition([other]);
  stall(cluster, target);
  await kv.delete("a");
  const outcome = kv.purge({ start: "a", end: "b" }, { timeoutMs: 20_000 }).catch((error) => error);
  await cluster.sleep(1_000);
  cluster.cutPower(target);
  cluster.machine(target).disk.slowMs = 0;
  rejoin();
  const reconnect = cluster.partition([source]);
  await cluster.open(target);
  await until("the others continue", () => cluster.node(other).kv.put("b", "").catch(() => null), 30_000);
  reconnect();
  expect(await outcome).toMatchObject({ outcome: "unknown" });
  expect((await kv.get("a"))?.text()).toBe("old");
});

slow.test("after later purges, a replica still tells a lost one from a kept one", async () => {
  await using cluster = await start();
  const node = cluster.node(source);
  const purge = async (start: string) => (await node.kv.purge({ start, end: "c" })).erasure!;
  const kept = await purge("a");
  await cluster.sleep(600);
  stall(cluster, source);
  // Its id is stored by a client, and from a release that returned it before the sync.
  const old = withOldAcceptors();
  const unsynced = spyOn(cluster.at(source).context.orderer.journal!, "sync").mockImplementation((done) =>
    done()
  );
  const lost = await purge("b");
  unsynced.mockRestore();
  old[Symbol.dispose]();
  await losePower(cluster, source);
  const { kv, erasure } = cluster.node(source);
  await Promise.all(Array.from({ length: purgesMax + 1 }, () => kv.purge({ start: "a", end: "c" })));
  const isLost = async (id: string) => (await erasure(id)).remaining.some(({ kind }) => kind === "lost");
  expect([await isLost(kept), await isLost(lost)]).toEqual([false, true]);
});

async function loseVoters(count: number, retainEntries: number): Promise<void> {
  const voters = ["v1", "v2", "v3"].slice(0, count);
  const replicas = ["r1", "r2"];
  const topology = withMeta(parseTopology({
    nodes: [...voters, ...replicas].map((name) => ({ name })),
    groups: [{ name: "main", acceptors: voters, learners: replicas, keys: [{ from: "" }] }],
  }));
  await using cluster = await Cluster.start(topology, {
    durability: "async",
    hasPageCache: true,
    delayMs: () => 1,
    // Frequent checkpoints and a short log stand for heavy writes.
    options: () => ({ checkpoints: { everyMs: 500, restMs: 0, lookMs: 100 } }),
    limits: { retainEntries },
  });
  await cluster.settled();
  const { kv } = cluster.node("r1");
  const fillCheckpoints = async (rounds: number): Promise<void> => {
    for (let round = 0; round < rounds; round++) {
      for (let key = 0; key < 5; key++) await kv.put(`new/${key}`, "");
      await cluster.sleep(800);
    }
  };
  await kv.put("old", "synced");
  await fillCheckpoints(2);
  const ids = cluster.ids.slice(0, voters.length);
  stall(cluster, ...ids);
  await fillCheckpoints(4);
  cluster.cutPower(...voters);
  for (const id of ids) cluster.machine(id).disk.slowMs = 0;
  const heal = cluster.cut(voters, replicas);
  await cluster.open(...voters);
  await cluster.sleep(5_000);
  // One replica is enough.
  cluster.kill("r2");
  heal();
  await until("the group serves", () => kv.put("after", "").catch(() => null), 30_000);
  await cluster.open("r2");
  await cluster.ready();
  for (const node of replicas) expect((await cluster.node(node).kv.get("old"))?.text()).toBe("synced");
}

slow.test("a group serves after a power failure at its only acceptor, which has no replica", () =>
  loseVoters(1, 8_192));

slow.test("three acceptors without a replica continue after a power failure, although the log is trimmed", () =>
  loseVoters(3, 2));

slow.test(
  "a snapshot is not completed after the loss of what it covers",
  reaching(["sync: a snapshot is refused, because what it covers is lost"], async () => {
    await using cluster = await start();
    const logs = logsOf(cluster.node(other), "sum");
    for (const log of Object.values(logs)) await log.create({ group: log === logs.results ? "g2" : "g1" });
    await cluster.sleep(600);
    stall(cluster, target);
    for (const log of [logs.commands, logs.results]) await log.append("");
    await losePower(cluster, target);
    const complete = { writer: "w", first: 0, end: 0, bytes: 0, progress: { next: 1, bytes: 0, last: "" } };
    const append = () =>
      logs.snapshots.append(snapshotRecord({ writer: "w", complete }), { idempotencyKey: "snapshot w 0" });
    await expect(append()).rejects.toThrow('"sum/results" ends at offset 0');
    await logs.results.append("");
    expect(await append()).toMatchObject({ ok: true });
  }),
);

slow.test(
  "a restore's write is repeated if its coordinator restarts before the sync",
  reaching(["sync: the coordinator has changed since the first step"], async () => {
    await using cluster = await start();
    await cluster.node(other).admin.beginRestore("monday", { groups: ["g2"] });
    const { invoke } = Dispatcher.prototype;
    const losing = spyOn(Dispatcher.prototype, "invoke").mockImplementation(
      function (this: Dispatcher, operation, args) {
        losing.mockRestore();
        return Promise.resolve(invoke.call(this, operation, args)).finally(async () => {
          await losePower(cluster, target);
          await cluster.sleep(2_000);
        }) as never;
      },
    );
    const outcome = await cluster.at(other).forRestore.kv.put("m", "restored").catch((error) => error);
    expect(outcome).toMatchObject({ retryable: true, outcome: "unknown" });
  }),
);
