/** Under `async`, acceptors without a replica lose writes that only r2 has applied, and elect with r1. Then r2 returns. */
import { expect, spyOn } from "bun:test";
import { Coordinator } from "../../../core/group/coordinator.ts";
import { Persistence } from "../../../core/persistence.ts";
import { parseTopology } from "../../../core/topology.ts";
import type { GroupView } from "../../../core/view.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const replicas = ["r1", "r2"];
const adopting = (body: () => unknown): () => Promise<void> =>
  reaching(["recovery: no replica has the history of the acceptors"], body);

interface Story extends AsyncDisposable {
  readonly cluster: Cluster;
  readonly voters: readonly string[];
}

function viewAt(cluster: Cluster, node: string): GroupView {
  return cluster.running(node).view().groups.find(({ group }) => group === 1)!;
}

function stall(cluster: Cluster, nodes: readonly string[]): void {
  for (const { disk } of nodes.map((node) => cluster.machine(node))) {
    disk.faults = { ...disk.faults, slowsOnlyJournalSyncs: true };
    disk.slowMs = 60_000;
  }
}

function cutPower(cluster: Cluster, nodes: readonly string[]): void {
  cluster.cutPower(...nodes);
  for (const node of nodes) cluster.machine(node).disk.slowMs = 0;
}

/** Ends with r1 running, and all other nodes down. */
async function loseWrites(
  count: number,
  checkpointMs = 500,
  meanwhile?: (cluster: Cluster) => Promise<void>,
): Promise<Story> {
  const voters = ["v1", "v2", "v3"].slice(0, count);
  const topology = withMeta(parseTopology({
    nodes: [...voters, ...replicas].map((name) => ({ name })),
    groups: [{ name: "main", acceptors: voters, learners: replicas, keys: [{ from: "" }] }],
  }));
  let everyMs = 500;
  const cluster = await Cluster.start(topology, {
    durability: "async",
    hasPageCache: true,
    delayMs: () => 1,
    options: () => ({
      checkpoints: { everyMs, wantedMs: everyMs, restMs: everyMs, reclaimMs: everyMs, lookMs: 100 },
    }),
  });
  await cluster.settled();
  await cluster.node("r2").kv.put("old", "synced");
  await cluster.sleep(1_000);
  if (checkpointMs !== everyMs) {
    await cluster.restart(replicas, () => everyMs = checkpointMs);
    await cluster.ready();
    await cluster.sleep(1_000);
  }
  const heal = cluster.partition(["r1"]);
  await meanwhile?.(cluster);
  stall(cluster, voters);
  for (const key of ["a", "b", "unsynced"]) await cluster.node("r2").kv.put(key, "kept");
  await cluster.sleep(1_500);
  cutPower(cluster, voters);
  cluster.kill("r2");
  heal();
  return { cluster, voters, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() };
}

/** Cuts the replicas off just as the acceptors begin a ballot. Returns the function that reconnects them. */
async function electUnseen({ cluster, voters }: Story): Promise<() => void> {
  const { lead } = Coordinator.prototype;
  let heal: (() => void) | undefined;
  using _ = spyOn(Coordinator.prototype, "lead").mockImplementation(function (this: Coordinator, ...args) {
    lead.apply(this, args);
    const isMain = voters.some((node) => viewAt(cluster, node).coordinates === this.ballot);
    if (isMain) heal ??= cluster.cut(voters, replicas);
  });
  await cluster.open(...voters);
  const reconnect = await until("a ballot begins", () => heal, 30_000);
  await until(
    "it is decided",
    () => voters.every((node) => viewAt(cluster, node).decided > viewAt(cluster, "r1").decided),
  );
  return reconnect;
}

async function learnLostWrites(cluster: Cluster): Promise<void> {
  await cluster.open("r2");
  const hasThem = () => cluster.node("r1").kv.get("unsynced", { consistency: "local" }).catch(() => null);
  await until("r1 has the lost writes", hasThem, 30_000);
}

async function served(cluster: Cluster, key: string): Promise<(string | undefined)[]> {
  for (const node of replicas) {
    await until(`${node} serves`, () => cluster.node(node).kv.put("after", "").catch(() => null), 40_000);
  }
  return await Promise.all(replicas.map(async (node) => (await cluster.node(node).kv.get(key))?.text()));
}

async function adopt(count: number, checkpointMs?: number): Promise<void> {
  await using story = await loseWrites(count, checkpointMs);
  const { cluster, voters } = story;
  const reconnect = await electUnseen(story);
  await learnLostWrites(cluster);
  reconnect();
  expect(await served(cluster, "unsynced")).toEqual(["kept", "kept"]);
  expect(voters.map((node) => viewAt(cluster, node).abandoned?.commands)).toEqual(voters.map(() => 0));
}

slow.test(
  "an acceptor adopts the history that all replicas have learned during its election",
  adopting(() => adopt(1)),
);

slow.test("three acceptors adopt that history", adopting(() => adopt(3)));

slow.test(
  "an acceptor adopts that history from an older checkpoint",
  adopting(() => adopt(1, 600_000)),
);

slow.test.each([
  ["recovery: no replica has the history of the acceptors", ["v1", "v2", "v3"]],
  ["recovery: a diverged log is rolled back", ["v1", "v2", "v3", "r1", "r2"]],
])("the group serves after a second power failure at %s", async (mark, nodes) => {
  await using story = await loseWrites(3);
  const { cluster } = story;
  const reconnect = await electUnseen(story);
  await learnLostWrites(cluster);
  const paused = cluster.pauseAt(mark);
  reconnect();
  await paused;
  cutPower(cluster, nodes);
  await cluster.open(...nodes);
  expect(await served(cluster, "unsynced")).toEqual(["kept", "kept"]);
});

slow.test(
  "nothing is ordered in a history that the only replica which has it could forget",
  adopting(async () => {
    await using story = await loseWrites(1);
    const { cluster, voters } = story;
    stall(cluster, ["r1"]);
    await cluster.open(...voters);
    await until(
      "a ballot begins",
      () => viewAt(cluster, "r1").logBallot === viewAt(cluster, "v1").coordinates,
    );
    const put = cluster.node("r1").kv.put("new", "", { timeoutMs: 2_000 });
    expect(
      await put.catch((error) => error),
    ).toMatchObject({ code: "timeout" });
    cutPower(cluster, ["r1"]);
    const reconnect = cluster.cut(voters, replicas);
    await cluster.open("r1");
    await learnLostWrites(cluster);
    reconnect();
    expect(await served(cluster, "unsynced")).toEqual(["kept", "kept"]);
  }),
);

slow.test("acceptors keep their history while a replica that may have it is away", async () => {
  await using story = await loseWrites(1);
  const { cluster, voters } = story;
  await cluster.open(...voters);
  await until("r1 serves", () => cluster.node("r1").kv.put("new", "kept").catch(() => null), 30_000);
  await cluster.sleep(200);
  cutPower(cluster, ["r1", ...voters]);
  await cluster.open("r2", ...voters);
  await cluster.sleep(5_000);
  await cluster.open("r1");
  expect(await served(cluster, "new")).toEqual(["kept", "kept"]);
  expect(await cluster.node("r2").kv.get("unsynced")).toBeNull();
});

slow.test("acceptors keep a history without commands too, while a replica that has it is away", async () => {
  await using story = await loseWrites(1);
  const { cluster, voters } = story;
  await cluster.open(...voters);
  await until("r1 reads", () => cluster.node("r1").kv.get("old").catch(() => null), 30_000);
  await cluster.sleep(1_000);
  cluster.kill("r1");
  await cluster.open("r2");
  await cluster.sleep(5_000);
  await cluster.open("r1");
  expect(await served(cluster, "unsynced")).toEqual([undefined, undefined]);
});

/** r1 follows the new history through `act`, loses its disk, and gets the old history from r2. */
async function loseNewHistory(
  { cluster, voters }: Story,
  act: () => Promise<unknown> = () => cluster.node("r1").kv.put("new", "synced"),
): Promise<void> {
  await cluster.open(...voters);
  await until("r1 reads", () => cluster.node("r1").kv.get("old").catch(() => null), 30_000);
  await act();
  await cluster.sleep(1_000);
  await cluster.restart(voters);
  await until("r1 reads again", () => cluster.node("r1").kv.get("old").catch(() => null), 30_000);
  const reconnect = cluster.cut(voters, replicas);
  await cluster.restart(["r1"], () => cluster.machine("r1").disk.wipe());
  await cluster.open("r2");
  await until(
    "r1 has the old history",
    () => viewAt(cluster, "r1").decided === viewAt(cluster, "r2").decided,
    30_000,
  );
  await cluster.sleep(1_000);
  reconnect();
  await cluster.sleep(5_000);
  for (const node of voters) {
    expect(viewAt(cluster, node)).toMatchObject({ isDiverged: false, abandoned: null, voting: true });
    expect(viewAt(cluster, node).divergent).toHaveLength(replicas.length);
  }
}

slow.test.each([1, 3])(
  "acceptors keep synced writes that no replica has, until an operator decides (%d)",
  async (count) => {
    await using story = await loseWrites(count);
    const { cluster, voters } = story;
    await loseNewHistory(story);
    const command = `recover --lose ${voters.join(",")}`;
    for (const node of ["v1", "r2"]) {
      const { stdout, stderr } = await cluster.carillon(node, ["status"]);
      expect(stdout + stderr).toContain(`carillon ${command}`);
    }
    cluster.kill(...voters);
    await cluster.sleep(3_000);
    expect(await cluster.carillon("r2", command.split(" "))).toMatchObject({ code: 0 });
    expect(await served(cluster, "unsynced")).toEqual(["kept", "kept"]);
  },
);

slow.test("a sole acceptor that has lost a ballot keeps the synced writes of its next one", async () => {
  await using story = await loseWrites(1, 500, async (cluster) => {
    // As in the journal of an acceptor that has run 0.5.0, which does not sync elections.
    const { awaitingSync } = Persistence.prototype;
    using _ = spyOn(Persistence.prototype, "awaitingSync").mockImplementation(
      function (this: Persistence, record, mustSync) {
        const isElection = (record.kind === "promise" || record.kind === "install") && record.group === 1;
        return isElection ? null : awaitingSync.call(this, record, mustSync);
      },
    );
    const reconnect = cluster.cut(["v1"], ["r2"]);
    await cluster.restart(["v1"]);
    await cluster.sleep(1_000);
    stall(cluster, ["v1"]);
    reconnect();
    await until("r2 reads", () => cluster.node("r2").kv.get("old").catch(() => null), 30_000);
  });
  await loseNewHistory(story);
});

slow.test(
  "acceptors adopt the history of one replica once the other is removed",
  adopting(async () => {
    await using story = await loseWrites(3);
    const { cluster } = story;
    const reconnect = await electUnseen(story);
    cluster.kill("r1");
    await cluster.open("r2");
    reconnect();
    await cluster.sleep(5_000);
    expect(viewAt(cluster, "v1")).toMatchObject({ isDiverged: false, abandoned: null });
    expect(await cluster.carillon("r2", ["nodes", "remove", "r1"])).toMatchObject({ code: 0 });
    const { kv } = cluster.node("r2");
    await until("r2 serves", () => kv.put("after", "").catch(() => null), 40_000);
    expect((await kv.get("unsynced"))?.text()).toBe("kept");
  }),
);

slow.test("acceptors do not return to a history that lacks their epoch", async () => {
  await using story = await loseWrites(3);
  const { cluster } = story;
  await loseNewHistory(story, async () => {
    await cluster.carillon("v1", ["groups", "set", "main", "--acceptors", "v2,v1,v3"]);
    await until("the epoch begins", () => viewAt(cluster, "r1").epoch === 1);
  });
});
