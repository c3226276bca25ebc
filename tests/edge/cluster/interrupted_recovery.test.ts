/** Lost nodes that return after a recovery has forced their groups, but before it has removed them. */
import { expect, spyOn, test } from "bun:test";
import { readdirSync } from "node:fs";
import { Peers } from "../../../core/peers.ts";
import { parseTopology } from "../../../core/topology.ts";
import { RecoveryControl } from "../../../edge/cluster/recovery_control.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { expectFine } from "./lagging.ts";

onVirtualTime();

const all = ["fra", "iad", "sin"];

/** Node iad misses some writes of "k" in group `g`, and then forces every group that the lost nodes leave without a quorum. */
async function interrupted(
  acceptors: string[],
  lost: string[],
  missed = 1,
  founders = acceptors,
): Promise<Cluster> {
  const topology = withMeta(parseTopology({
    nodes: all.map((name) => ({ name, region: name })),
    groups: [
      { name: "iad", acceptors: ["iad"], learners: ["iad"], keys: [{ to: "f" }] },
      { name: "fra", acceptors: ["fra"], learners: ["fra"], keys: [{ from: "f", to: "g" }] },
      {
        name: "g",
        acceptors: founders,
        learners: [...new Set([...acceptors, "iad"])],
        keys: [{ from: "g" }],
      },
    ],
  }));
  const cluster = await Cluster.start(topology, {
    delayMs: () => 5,
    durability: "sync",
    segmentBytes: 1 << 18,
  });
  await cluster.settled();
  await cluster.node("sin").kv.put("k", "copied");
  await cluster.node("iad").admin.moveKeys("iad", { prefix: "first-change/" });
  if (founders !== acceptors) await cluster.node("iad").admin.setGroup("g", { acceptors });
  await cluster.sleep(2_000);
  await cluster.stop("iad");
  for (let count = 0; count < missed; count++) await cluster.node("sin").kv.put("k", "lost");
  cluster.kill(...lost);
  await cluster.open("iad");
  await cluster.sleep(6_000);
  expect(await cluster.control("iad").recovery.recover(lost, lost.includes("fra") ? ["fra"] : [])).toContain(
    "g",
  );
  await cluster.sleep(1_000);
  await cluster.node("iad").kv.put("since", "kept");
  return cluster;
}

async function expectOneHistory(cluster: Cluster): Promise<void> {
  for (const node of all) await cluster.node(node).kv.put("last", node);
  for (const node of all) {
    const entries = await Promise.all(["k", "since", "last"].map((key) => cluster.node(node).kv.get(key)));
    expect(entries.map((entry) => entry?.text())).toEqual(["copied", "kept", "sin"]);
  }
}

function hasCopy(cluster: Cluster, node: string): boolean {
  return readdirSync(cluster.directory(node)).some((name) => name.startsWith("aside-"));
}

slow.test.each([
  ["a sole acceptor", ["sin"], ["sin"], 1],
  ["a sole acceptor that the copy had kept up with", ["sin"], ["sin"], 0],
  ["a sole acceptor that is far ahead", ["sin"], ["sin"], 300],
  ["two of three acceptors, also of the configuration group", all, ["fra", "sin"], 20],
])("the forced history replaces that of %s", async (_, acceptors, lost, missed) => {
  await using cluster = await interrupted(acceptors, lost, missed);
  const heal = cluster.cut(lost, all.filter((node) => !lost.includes(node)));
  for (const node of lost) await cluster.open(node);
  await cluster.sleep(3_000);
  expect((await cluster.node("sin").kv.get("k"))?.text()).toBe(missed > 0 ? "lost" : "copied");
  heal();
  await cluster.sleep(10_000);
  await expectOneHistory(cluster);
  expect(all.filter((node) => hasCopy(cluster, node))).toEqual(lost);
  const { stderr } = await cluster.carillon("sin", ["recover", "--lose", lost.join()]);
  expect(stderr).toContain("carillon recover --repair");
  expect(await cluster.carillon("sin", ["recover", "--repair"])).toMatchObject({ code: 0 });
  await cluster.sleep(2_000);
  await expectOneHistory(cluster);
  await expectFine(cluster);
  cluster.kill("iad");
  await cluster.sleep(3_000);
  await cluster.node("sin").kv.put("k", "without the survivor");
  await cluster.node("sin").admin.moveKeys("g", { prefix: "fresh/" });
});

slow.test("a node whose link has broken is not removed while its heartbeats arrive", async () => {
  await using cluster = await interrupted(["sin"], ["sin"]);
  await cluster.open("sin");
  await cluster.sleep(10_000);
  const { suspected } = Peers.prototype;
  using _ = spyOn(Peers.prototype, "suspected").mockImplementation(function (this: Peers, node, now) {
    return node === 3 || suspected.call(this, node, now);
  });
  await cluster.sleep(1_000);
  const refusal = await cluster.node("iad").admin.finishRecovery(["sin"]).catch((error) => error);
  expect(cluster.control("iad").config().nodes.map(({ name }) => name)).toEqual(all);
  expect(refusal.message).toContain("sin is reachable");
});

slow.test("a lost acceptor follows a recovered group that has other acceptors by now", async () => {
  await using cluster = await interrupted(["sin"], ["sin"], 1, ["iad"]);
  await cluster.node("iad").admin.setGroup("g", { acceptors: ["iad", "fra"] });
  await cluster.sleep(3_000);
  await cluster.open("sin");
  await cluster.sleep(10_000);
  await expectOneHistory(cluster);
});

slow.test("a lost acceptor gives way although it has entered the next epoch on its old log", async () => {
  await using cluster = await interrupted(["sin"], ["sin"]);
  await cluster.node("iad").admin.moveKeys("iad", { prefix: "further-change/" });
  const heal = cluster.cut(["sin"], ["iad"]);
  await cluster.open("sin");
  await cluster.sleep(5_000);
  expect(cluster.running("sin").view().groups.find(({ group }) => group === 3)?.epoch).toBe(2);
  heal();
  await cluster.sleep(10_000);
  await expectOneHistory(cluster);
});

slow.test("the check reports a split until the old side has rolled back, and a repair changes nothing meanwhile", async () => {
  await using cluster = await interrupted(["sin"], ["sin"]);
  const heal = cluster.cut(["sin"], ["iad"]);
  await cluster.open("sin");
  await cluster.sleep(3_000);
  const { version } = cluster.control("fra").config();
  const expectSplit = async (): Promise<void> => {
    expect((await cluster.node("fra").admin.repair()).findings[0]).toMatchObject({
      kind: "split-group",
      group: "g",
    });
    expect(cluster.control("fra").config().version).toBe(version);
  };
  await expectSplit();
  const space = { freeBytes: 1_000, totalBytes: 2 ** 30 };
  cluster.running("sin").checkpointing.disk!.space = () => Promise.resolve(space);
  heal();
  await cluster.sleep(6_000);
  const { kv } = cluster.node("sin");
  const calls = await Promise.allSettled([
    kv.get("k", { timeoutMs: 500 }),
    kv.delete("x", { timeoutMs: 500 }),
  ]);
  expect(calls.map(({ status }) => status)).toEqual(["rejected", "rejected"]);
  expect(cluster.running("sin").view().groups.find(({ group }) => group === 3)?.coordinates).toBe(0);
  await expectSplit();
  space.freeBytes = space.totalBytes;
  await cluster.sleep(12_000);
  expect((await cluster.node("fra").admin.repair()).findings).toEqual([]);
  await expectOneHistory(cluster);
});

test("recover and doctor print the command that finishes an interrupted recovery", async () => {
  await using cluster = await interrupted(["sin"], ["fra", "sin"]);
  const url = `--url ${cluster.url("iad")}`;
  const run = (line: string) => cluster.carillon("iad", `${line} ${url}`.split(" "));
  const finish = "recover --lose fra,sin --give-up fra";
  const command = `carillon ${finish} ${url}`;
  const { stderr } = await run("recover");
  expect(stderr).toContain("An unfinished recovery has already continued g, +cluster");
  expect(stderr).not.toContain("nothing is lost");
  expect(stderr).toContain(command);
  expect((await run("doctor")).stdout).toContain(command);
  expect((await run("recover --lose fra,sin")).stderr).toContain(command);
  expect((await run("recover --lose fra,sin,g --give-up fra")).stderr).toContain('there is no node "g"');
  expect((await run("recover --lose iad")).stderr).toContain("iad is reachable");
  expect(await run(finish)).toMatchObject({ code: 0, stderr: expect.stringContaining("revoked") });
});

slow.test("a recovery may name nodes that an earlier one has removed", async () => {
  await using cluster = await interrupted(["sin"], ["sin"]);
  expect(await cluster.carillon("iad", ["recover", "--lose", "sin"]))
    .toMatchObject({ code: 0, stderr: expect.not.stringContaining("revoked") });
  await cluster.sleep(2_000);
  cluster.kill("fra");
  await cluster.sleep(4_000);
  expect(await cluster.carillon("iad", ["recover", "--lose", "sin,fra", "--give-up", "fra"]))
    .toMatchObject({ code: 0 });
});

slow.test("a refusal after a group was given up does not say that nothing was changed", async () => {
  await using cluster = await interrupted(["sin"], ["fra", "sin"]);
  using _ = spyOn(RecoveryControl.prototype, "finishRecovery").mockImplementation(
    async function (this: RecoveryControl, lost, giveUp) {
      await this.giveUp(lost, giveUp!);
      return await this.removeLost(["iad"]);
    },
  );
  const { stderr } = await cluster.carillon("iad", ["recover", "--lose", "fra,sin", "--give-up", "fra"]);
  expect(stderr).toContain("it may have been applied");
  expect(stderr).not.toContain("Nothing was changed");
});
