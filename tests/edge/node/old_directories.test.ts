/** Data directories that return after the cluster has continued without them, and clusters that have lost their first node. */
import { expect, test } from "bun:test";
import { cpSync, readdirSync, renameSync } from "node:fs";
import { basename } from "node:path";
import { metaId, parseTopology, type Topology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster, type ClusterOptions, wipe } from "../../harness/cluster.ts";
import { reaching } from "../../harness/marks.ts";
import { runProgram } from "../../harness/program.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";

const all = ["n1", "n2", "n3"];

/** All nodes vote on the key "a", and only n3 on "z". */
function layout(learners = ["n3"]): Topology {
  return withMeta(parseTopology({
    nodes: all.map((name) => ({ name })),
    groups: [
      { name: "wide", acceptors: all, keys: [{ to: "m" }] },
      { name: "own", acceptors: ["n3"], learners, keys: [{ from: "m" }] },
    ],
  }));
}

async function start(topology = layout(), options: ClusterOptions = {}): Promise<Cluster> {
  const cluster = await Cluster.start(topology, {
    delayMs: () => 1,
    durability: "sync",
    segmentBytes: 1 << 18,
    ...options,
  });
  await cluster.settled();
  for (const key of ["a", "z"]) await cluster.node(1).kv.put(key, "old");
  await cluster.sleep(1_000);
  return cluster;
}

function unmount(directory: string): void {
  renameSync(directory, `${directory}.volume`);
}

/** Exchanges the directory for the unmounted one. */
function swap(directory: string): void {
  renameSync(`${directory}.volume`, `${directory}.next`);
  unmount(directory);
  renameSync(`${directory}.next`, directory);
}

function read(cluster: Cluster, node: number, key: string): Promise<string> {
  return cluster.node(node).kv.get(key, { timeoutMs: 4_000 })
    .then((entry) => entry?.text() ?? "absent", () => "unavailable");
}

async function recover(cluster: Cluster, ...args: string[]): Promise<void> {
  await cluster.sleep(3_000);
  expect(await cluster.carillon(2, ["recover", ...args])).toMatchObject({ code: 0 });
}

function copiesOf(cluster: Cluster, node: number): string[] {
  const directory = cluster.directory(node);
  return readdirSync(directory).filter((name) => name.startsWith("aside-")).map((name) =>
    `${directory}/${name}`
  );
}

/** Starts n3 alone on the only copy that it has set aside. */
async function openCopy(cluster: Cluster): Promise<void> {
  const copies = copiesOf(cluster, 3);
  expect(copies).toHaveLength(1);
  cluster.kill(1, 2);
  await cluster.restart([3], async (directory) => {
    renameSync(copies[0]!, `${directory}.copy`);
    wipe(directory);
    renameSync(`${directory}.copy`, directory);
    expect(await runProgram(["journal", "adopt", directory, "--moved"])).toMatchObject({ code: 0 });
  });
  await cluster.sleep(3_000);
}

/** Only n1 and the present directory of n3 get the write. Then n2 starts beside the other directory. */
async function writeAndSwap(cluster: Cluster, value: string): Promise<void> {
  await cluster.sleep(3_000);
  cluster.running(2).checkpointing.rebase();
  await cluster.sleep(1_000);
  cluster.kill(2);
  await cluster.node(1).kv.put("a", value);
  cluster.kill(1);
  await cluster.restart([3], swap);
  await cluster.open(2);
}

slow.test("a directory does not vote after its node has voted on another, whichever is older", async () => {
  await using cluster = await start();
  await cluster.restart([3], unmount);
  for (const value of ["second", "first again"]) {
    await writeAndSwap(cluster, value);
    expect(await Promise.all([2, 3].map((node) => read(cluster, node, "a")))).toEqual([
      "unavailable",
      "unavailable",
    ]);
    await cluster.restart([3]);
    expect(await read(cluster, 2, "a")).toBe("unavailable");
    await cluster.open(1);
    await cluster.sleep(3_000);
    expect(await read(cluster, 3, "a")).toBe(value);
  }
});

slow.test(
  "an old directory serves the group that only it has, and takes part in a recovery",
  reaching([
    "rejoin: an old directory is superseded",
    "recovery: a survivor is about to force an epoch",
    "recovery: forced groups get their acceptors back",
    "recovery: the lost nodes are being removed",
  ], async () => {
    await using cluster = await start();
    await cluster.restart([3], unmount);
    await writeAndSwap(cluster, "lost");
    expect(await read(cluster, 3, "z")).toBe("old");
    await recover(cluster, "--lose", "n1");
    await cluster.node(3).kv.put("b", "new");
    expect(await read(cluster, 3, "a")).toBe("old");
  }),
);

test("a node that is slow to begin a new cluster still votes after a restart", async () => {
  await using cluster = await Cluster.start(layout(), {
    delayMs: () => 20,
    durability: "sync",
    segmentBytes: 1 << 18,
  });
  // It starts to rejoin the others' log, and then finds that it may simply begin.
  cluster.machine(3).disk.slowMs = 30;
  await cluster.sleep(4_000);
  cluster.kill(1, 2);
  await cluster.restart([3]);
  expect(cluster.running(3).wholeView().groups.map(({ voting }) => voting)).toEqual([true, true, true]);
});

slow.test("old directories resume if their nodes have not voted on the empty ones", async () => {
  await using cluster = await start();
  await cluster.restart([1, 2], unmount);
  await cluster.sleep(3_000);
  await cluster.restart([1, 2], swap);
  expect(await read(cluster, 1, "a")).toBe("old");
});

slow.test("the old directory of a sole acceptor does not undo the writes since a recovery", async () => {
  await using cluster = await start(layout(["n2", "n3"]));
  await cluster.restart([3], unmount);
  await recover(cluster, "--lose", "n3");
  await cluster.sleep(2_000);
  await cluster.node(2).kv.put("z", "new");
  await cluster.sleep(1_000);
  const heal = cluster.isolate([3]);
  await cluster.restart([3], swap);
  await cluster.sleep(3_000);
  for (let count = 0; count < 20; count++) await cluster.node(3).kv.put("z", "stray");
  heal();
  await cluster.sleep(10_000);
  await recover(cluster, "--lose", "n3");
  expect([await read(cluster, 2, "z"), await read(cluster, 3, "z")]).toEqual(["new", "new"]);
  expect([copiesOf(cluster, 2).length, copiesOf(cluster, 3).length]).toEqual([0, 1]);
});

slow.test(
  "a group that was given up is set aside when its directory returns",
  reaching([
    "give-up: an empty group replaces the lost one",
    "give-up: a node is fenced",
    "give-up: all nodes are fenced",
    "give-up: lost logs leave the catalog",
    "recovery: the data directory is set aside",
  ], async () => {
    await using cluster = await start();
    await cluster.node(3).log("lost").create({ group: "own" });
    await cluster.restart([3], unmount);
    await recover(cluster, "--lose", "n3", "--give-up", "own");
    await cluster.restart([3], swap);
    await cluster.sleep(5_000);
    expect(await cluster.node(1).logs()).toEqual([]);
    await openCopy(cluster);
    expect(await read(cluster, 3, "z")).toBe("old");
  }),
);

slow.test("a group that was given up is not served while its copy waits for space, and doctor shows the copy", async () => {
  await using cluster = await start();
  await cluster.restart([3], unmount);
  await recover(cluster, "--lose", "n3", "--give-up", "own");
  const heal = cluster.isolate([3]);
  await cluster.restart([3], swap);
  const space = { freeBytes: 1_000, totalBytes: 2 ** 30 };
  cluster.running(3).checkpointing.disk!.space = () => Promise.resolve(space);
  heal();
  await cluster.sleep(5_000);
  expect(copiesOf(cluster, 3)).toEqual([]);
  expect(await read(cluster, 3, "z")).toBe("unavailable");
  expect(await cluster.node(3).kv.put("z", "stray", { timeoutMs: 1_000 }).catch(() => "failed")).toBe(
    "failed",
  );
  expect((await cluster.node(3).status()).notReady.join()).toContain("given up");
  space.freeBytes = space.totalBytes;
  await cluster.sleep(12_000);
  expect((await cluster.node(3).status()).notReady.join()).not.toContain("given up");
  const [copy] = copiesOf(cluster, 3);
  expect((await cluster.carillon(1, ["doctor"])).stdout).toContain(basename(copy!));
  wipe(copy!);
  await cluster.sleep(1_500);
  expect((await cluster.carillon(1, ["doctor"])).stdout).not.toContain("aside");
});

slow.test("a node sets its writes aside before a rollback, which waits for disk space", async () => {
  await using cluster = await start(layout(), { durability: "async" });
  for (const node of [1, 2]) {
    cpSync(cluster.directory(node), `${cluster.directory(node)}.then`, { recursive: true });
  }
  await cluster.node(3).kv.put("a", "checkpointed");
  await cluster.node(3).components.checkpoints.makeAll();
  await cluster.node(3).kv.put("b", "journalled");
  await cluster.sleep(2_000);
  cluster.kill(3);
  await cluster.restart([1, 2], async (directory) => {
    wipe(directory);
    renameSync(`${directory}.then`, directory);
    await runProgram(["journal", "adopt", directory, "--moved"]);
  });
  await cluster.sleep(3_000);
  await cluster.node(1).kv.put("a", "quorum");
  const checkpoints = () =>
    readdirSync(cluster.directory(3)).filter((name) => name.startsWith("checkpoint-wide"));
  const before = checkpoints();
  cluster.machine(3).disk.full = true;
  await cluster.open(3);
  await cluster.sleep(4_000);
  expect(cluster.notices.join()).toContain("must be set aside first");
  expect(checkpoints()).toEqual(before);
  cluster.machine(3).disk.full = false;
  await until("n3 has rolled back", () => cluster.running(3).view().groups[0]!.abandoned !== null);
  expect(await read(cluster, 3, "a")).toBe("quorum");
  await openCopy(cluster);
  expect(await cluster.carillon(3, ["recover", "--lose", "n1,n2"])).toMatchObject({ code: 0 });
  expect([await read(cluster, 3, "a"), await read(cluster, 3, "b")]).toEqual(["checkpointed", "journalled"]);
});

/** Only n1 votes, also in the configuration group, as in a cluster that has grown from it. */
function founded(learners: string[], nodes = all): Topology {
  return withMeta(parseTopology({
    nodes: nodes.map((name) => ({ name })),
    groups: [{ name: "main", acceptors: ["n1"], learners, keys: [{}] }],
  }));
}

slow.test.each([["no replica", ["n1"]], ["a replica that restarts", ["n1", "n4"]]])(
  "a wiped founder does not begin its group again, with %s",
  async (_, learners) => {
    await using cluster = await start(founded(learners, [...all, "n4"]));
    await cluster.node(1).admin.addGroup("other", { acceptors: ["n2"] });
    await cluster.sleep(8_000);
    expect(cluster.node(2).components.topology.meta!.acceptors).toEqual([1, 2, 3]);
    cluster.kill(4);
    for (const change of [wipe, () => {}]) {
      await cluster.restart([1], change);
      await cluster.sleep(4_000);
      expect(await read(cluster, 1, "a")).toBe("unavailable");
    }
    await cluster.open(4);
    await cluster.sleep(3_000);
    await cluster.restart([1]);
    expect(await read(cluster, 1, "a")).toBe("unavailable");
    await recover(cluster, "--lose", "n1", ...learners.length === 1 ? ["--give-up", "main"] : []);
    expect(await read(cluster, 1, "a")).toBe(learners.length === 1 ? "absent" : "old");
  },
);

slow.test("a recovery of the configuration group does not begin the founder's group again", async () => {
  await using cluster = await start(founded(["n1"]));
  await cluster.restart([1], wipe);
  await cluster.sleep(4_000);
  cluster.running(2).force(metaId);
  await cluster.sleep(4_000);
  expect(await read(cluster, 1, "a")).toBe("unavailable");
});

slow.test("the survivors of a cluster that was begun again stop, and can still be recovered from", async () => {
  const crashes: string[] = [];
  await using cluster = await start(founded(all), {
    options: () => ({ onCrash: (error) => void crashes.push(error.message) }),
  });
  cluster.kill(2);
  await cluster.restart([1, 3], wipe);
  await cluster.sleep(4_000);
  expect(await read(cluster, 1, "a")).toBe("absent");
  await cluster.open(2).catch((error) => crashes.push(error.message));
  await cluster.sleep(3_000);
  expect(crashes[0]).toContain("have begun an empty cluster");
  cluster.kill(1, 3);
  await cluster.restart([2]);
  await cluster.restart([1, 3], wipe);
  await recover(cluster, "--lose", "n1");
  expect(await read(cluster, 1, "a")).toBe("old");
});

slow.test("empty nodes begin no cluster while a node that their file does not list dials them", async () => {
  await using cluster = await start(founded(all));
  cluster.kill(1, 2);
  const unlisted = cluster.node(3);
  const file = withMeta(parseTopology({
    nodes: cluster.topology.nodes.slice(0, 2).map(({ name, link, http }) => ({ name, link, http })),
  }));
  Object.assign(cluster.topology, file);
  await cluster.restart([1], wipe);
  await cluster.sleep(3_000);
  await cluster.restart([2], wipe);
  await cluster.sleep(2_000);
  expect(await read(cluster, 1, "a")).toBe("unavailable");
  expect((await cluster.node(1).status()).notReady.join()).toContain("carillon config export");
  await unlisted.close();
  await cluster.sleep(12_000);
  await cluster.node(1).kv.put("a", "new");
});

slow.test("a quorum of empty nodes begins no cluster while an unlisted node dials only the third", async () => {
  await using cluster = await start(founded(all, [...all, "n4"]));
  cluster.kill(1, 2, 3);
  cluster.cut([4], [2, 3]);
  const unlisted = cluster.node(4);
  const file = withMeta(parseTopology({
    nodes: cluster.topology.nodes.slice(0, 3).map(({ name, link, http }) => ({ name, link, http })),
  }));
  Object.assign(cluster.topology, file);
  await cluster.restart([1], wipe);
  await cluster.sleep(3_000);
  await cluster.restart([2, 3], wipe);
  await cluster.sleep(2_000);
  expect(await read(cluster, 2, "a")).toBe("unavailable");
  await unlisted.close();
  await cluster.sleep(12_000);
  await cluster.node(2).kv.put("a", "new");
});
