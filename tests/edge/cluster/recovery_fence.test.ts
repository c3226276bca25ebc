/** A group is recovered from a copy that lacks a transaction. The intact groups must agree on it, however slow they are. */
import { expect, spyOn } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { parseTopology } from "../../../core/topology.ts";
import { ForceSteps } from "../../../edge/cluster/controllers/force_steps.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { baseLevel, currentLevel } from "../../../services/call/levels/command_levels.ts";
import { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { atLevel, levels } from "../../harness/held.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

/** Each group has one node of its name. Node `copy` also replicates `u`, and orders the configuration. */
async function start(level: number): Promise<Cluster> {
  const parsed = withMeta(parseTopology({
    nodes: ["a", "e", "u", "copy"].map((name) => ({ name })),
    groups: [
      { name: "a", acceptors: ["a"], learners: ["a"], keys: [{ to: "e" }] },
      { name: "e", acceptors: ["e"], learners: ["e"], keys: [{ from: "e", to: "u" }] },
      { name: "u", acceptors: ["u"], learners: ["u", "copy"], keys: [{ from: "u" }] },
    ],
  }));
  const topology = { ...parsed, meta: { ...parsed.meta!, acceptors: [4], q1: 1, q2: 1 } };
  const cluster = await Cluster.start(topology, {
    delayMs: () => 5,
    durability: "sync",
    hasPageCache: true,
    ...atLevel(level),
  });
  await cluster.settled(level);
  for (const node of ["a", "copy"]) await count(cluster, node);
  await cluster.sleep(100);
  return cluster;
}

function count(cluster: Cluster, node: string): Promise<unknown> {
  return cluster.at(node).txn().sum("a", 1).sum("e", 1).sum("u", 1).commit({ timeoutMs: 60_000 });
}

/** The writes that the node begins in the next 200 ms take this long. */
function stall(cluster: Cluster, node: string, ms: number): void {
  const { disk } = cluster.machine(node);
  disk.slowMs = ms;
  void cluster.sleep(200).then(() => disk.slowMs = 0);
}

async function lose(cluster: Cluster): Promise<void> {
  cluster.kill("u");
  await until("the loss", async () => (await cluster.node("copy").admin.recoveryStatus()).losses.length > 0);
  await cluster.sleep(2_000);
}

async function counts(cluster: Cluster): Promise<unknown[]> {
  const entries = await until("a read", () => cluster.at("a").kv.getMany(["a", "e"]).catch(() => null));
  return entries.map((entry) => entry!.json());
}

/** Only `a` hears from `u` directly, and its disk stalls as it logs the commit. */
async function commitUnlogged(cluster: Cluster, stallMs: number): Promise<void> {
  cluster.cut(["e", "copy"], ["u"]);
  const finds = cluster.at("a").commandLevel() === baseLevel ? "the decision" : "all groups prepared";
  const found = cluster.pauseAt(`commit: a replica finds ${finds}`, ["a"]);
  const counted = count(cluster, "a");
  const { resume } = await found;
  stall(cluster, "a", stallMs);
  resume();
  await counted;
  await lose(cluster);
}

slow.test(
  "a recovery waits for a commit that a stalled disk has yet to log",
  reaching(["recovery: a replica is told of another's commit"], async () => {
    await using cluster = await start(baseLevel);
    await commitUnlogged(cluster, 16_000);
    const { code, stderr } = await cluster.carillon("copy", ["recover", "--lose", "u"]);
    expect([code, await counts(cluster)]).toEqual([0, [3, 3]]);
    expect(stderr).toContain("Waiting: group a has not logged its decisions");
  }),
);

slow.test.each([false, true])(
  "a prepared command commits although a disk stalls (it then loses power: %p)",
  async (losesPower) => {
    await using cluster = await start(currentLevel);
    await commitUnlogged(cluster, losesPower ? 1e9 : 16_000);
    expect((await cluster.at("e").kv.get("e"))!.json()).toBe(3);
    if (losesPower) {
      cluster.cutPower("a");
      await cluster.open("a");
      await cluster.sleep(3_000);
    }
    expect((await cluster.carillon("copy", ["recover", "--lose", "u"])).code).toBe(0);
    expect(await counts(cluster)).toEqual([3, 3]);
  },
);

slow.test("a disk that never resumes is named, and the recovery ends without its node", async () => {
  await using cluster = await start(baseLevel);
  await commitUnlogged(cluster, 1e9);
  const { admin } = cluster.node("copy");
  expect(await failure(admin.forceRecovery(["u"]))).toMatchObject({
    outcome: "none",
    retryable: true,
    message:
      "Cannot recover yet: group a has not logged its decisions on transactions with the lost groups; " +
      "check the disks and links of a. Nothing was changed. If a node stays stuck, restart it, or stop it and " +
      "add it to --lose; try: carillon recover --lose u",
  });
  expect((await failure(cluster.at("copy").kv.get("u"))).code).toBe("no-quorum");
  await cluster.at("e").kv.put("e/served", "");
  cluster.kill("a");
  await cluster.sleep(3_000);
  const { code, stderr } = await cluster.carillon("copy", ["recover", "--lose", "u,a", "--give-up", "a"]);
  expect([code, stderr]).toEqual([0, stderr]);
  expect((await cluster.at("e").kv.get("e"))!.json()).toBe(3);
});

slow.test("a commit survives the restart of the only node that has decided it, if a round has seen it", async () => {
  await using cluster = await start(baseLevel);
  await commitUnlogged(cluster, 1e9);
  await failure(cluster.node("copy").admin.forceRecovery(["u"]));
  cluster.cutPower("a");
  await cluster.open("a");
  await until(
    "the recovery",
    async () => (await cluster.carillon("copy", ["recover", "--lose", "u"])).code === 0,
  );
  expect(await counts(cluster)).toEqual([3, 3]);
});

slow.test.each(levels)("no group commits with a vote from before the recovery (level %d)", async (level) => {
  await using cluster = await start(level);
  cluster.cut(["e", "copy"], ["u"]);
  stall(cluster, "e", 12_000);
  const counted = count(cluster, "a").then(() => "done", ({ outcome }) => outcome);
  await cluster.sleep(100);
  await lose(cluster);
  expect((await cluster.carillon("copy", ["recover", "--lose", "u"])).code).toBe(0);
  expect([await counted, await counts(cluster)]).toEqual([level === baseLevel ? "unknown" : "none", [2, 2]]);
});

slow.test.each(levels)(
  "a transaction that the recovered group has lost is not attempted again (level %d)",
  async (level) => {
    await using cluster = await start(level);
    const proposing = cluster.pauseAt("commit: a delegate proposes its part", ["u"]);
    const counted = count(cluster, "e").then(() => "done", ({ outcome }) => outcome);
    const { resume } = await proposing;
    cluster.cut(["e", "copy"], ["u"]);
    resume();
    await cluster.sleep(100);
    await lose(cluster);
    expect((await cluster.carillon("copy", ["recover", "--lose", "u"])).code).toBe(0);
    expect([await counted, await counts(cluster)]).toEqual([level === baseLevel ? "unknown" : "applied", [
      3,
      3,
    ]]);
  },
);

slow.test("a recovery does not wait for a log replica whose spanning group is lost too", async () => {
  const learners = ["a", "u"];
  const parsed = withMeta(parseTopology({
    nodes: learners.map((name) => ({ name })),
    groups: [
      { name: "a", acceptors: ["a"], learners, keys: [{ to: "u" }] },
      { name: "u", acceptors: ["u"], learners, keys: [{ from: "u" }] },
      { name: "all", acceptors: ["u"], learners, spans: ["a", "u"] },
    ],
  }));
  await using cluster = await Cluster.start(parsed, { delayMs: () => 5, durability: "sync" });
  await cluster.settled();
  await cluster.at("a").txn().sum("a", 1).sum("u", 1).commit();
  cluster.kill("u");
  await cluster.sleep(3_000);
  expect((await cluster.node("a").admin.forceRecovery(["u"])).groups).toContain("u");
});

slow.test("the command reports a hand-over that has failed, and still finishes the recovery", async () => {
  await using cluster = await start(currentLevel);
  await lose(cluster);
  using _ = spyOn(ForceSteps.prototype, "check").mockResolvedValueOnce(["group u may still accept writes"]);
  const { code, stderr } = await cluster.carillon("copy", ["recover", "--lose", "u"]);
  expect([code, stderr]).toEqual([0, expect.stringContaining("Warning: group u may still accept writes")]);
  expect(cluster.control("copy").config().nodes.map(({ name }) => name)).not.toContain("u");
});

slow.test("a node that refuses its report is not passed over", async () => {
  await using cluster = await start(currentLevel);
  await lose(cluster);
  const { peers } = cluster.at("copy").context;
  const call = peers.call.bind(peers);
  peers.call = (operation, groups, args, calling) =>
    operation.name === "recovery.settle" && calling.node === 1
      ? Promise.reject(new CarillonError("joining", "Cannot run the operation", { retryable: true }))
      : call(operation, groups, args, calling);
  const force = () => cluster.node("copy").admin.forceRecovery(["u"]);
  expect((await failure(force())).message).toContain("a has not reported its decisions");
  peers.call = call;
  expect((await force()).groups).toEqual(["u"]);
});
