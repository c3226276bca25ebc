/** The check of the whole cluster: its commands, its cost, and what it does not report. */
import { expect, spyOn, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { documentKey, withMeta } from "../../../edge/cluster/document/document.ts";
import { keyOwnership } from "../../../edge/cluster/check/key_ownership.ts";
import { KeyIndex } from "../../../services/machines/store/key_index.ts";
import { Cluster, wipe } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import {
  expectFine,
  loseSin,
  move,
  recover,
  recoverWithoutRepair,
  repair,
  sin,
  startLagging,
  stopCopies,
  stored,
} from "./lagging.ts";

onVirtualTime();

const finding = 'Group sin holds the keys from "sin/t/" before "sin/t0", which group fra owns';
const repaired =
  'Group sin has deleted its copy of the keys from "sin/t/" before "sin/t0", which group fra owns.\n';

async function withMissedMove(): Promise<Cluster> {
  const cluster = await startLagging();
  await cluster.node("fra").kv.put("sin/t/a", "before the move");
  await stopCopies(cluster);
  await move(cluster, "fra", "sin/t/");
  await cluster.node("fra").kv.put("sin/t/a", "current");
  return cluster;
}

slow.test("doctor finds what a recovery without a repair has left, and its command repairs it", async () => {
  await using cluster = await withMissedMove();
  await recoverWithoutRepair(cluster);
  const doctor = async (): Promise<string[][]> =>
    (await cluster.carillon("fra", ["doctor"])).stdout.split("\n").map((line) => line.split("\t")).filter((
      line,
    ) => line[1] === "groups");
  const command = `carillon recover --repair --url ${cluster.url("fra")}`;
  expect(await doctor()).toEqual([["✗", "groups", finding, command]]);
  expect((await cluster.carillon("fra", ["recover"])).stderr).toContain(command);
  expect((await cluster.carillon("fra", ["recover", "--repair", "--lose", "iad"])).code).toBe(2);
  const agree = "agree with each other and the configuration";
  for (const stdout of [`${repaired}The groups ${agree}\n`, `The groups ${agree}\n`]) {
    expect(await cluster.carillon("fra", command.split(" ").slice(1))).toMatchObject({ code: 0, stdout });
  }
  expect(await doctor()).toEqual([["✓", "groups", agree]]);
});

slow.test("recover lists its repairs, and a backup then has only current values", async () => {
  await using cluster = await withMissedMove();
  await loseSin(cluster);
  expect(await cluster.carillon("fra", ["recover", "--lose", "sin"])).toMatchObject({
    code: 0,
    stderr: expect.stringContaining(repaired),
  });
  const backup = Buffer.concat(await Array.fromAsync(cluster.node("fra").admin.backup()));
  expect([backup.includes("current"), backup.includes("before the move")]).toEqual([true, false]);
});

slow.test("lost nodes are not removed before their groups have been forced", async () => {
  await using cluster = await withMissedMove();
  await loseSin(cluster);
  expect(await failure(cluster.node("fra").admin.finishRecovery(["sin"])))
    .toMatchObject({ code: "no-quorum", outcome: "none", retryable: true });
  expect((await cluster.carillon("fra", ["recover", "--lose", "sin"])).code).toBe(0);
});

slow.test("the recovery of a wiped node can be finished at a node that has not seen it empty", async () => {
  const nodes = ["n1", "n2", "n3"].map((name) => ({ name }));
  const groups = [{ name: "main", keys: [{ to: "m" }] }, {
    name: "g",
    acceptors: ["n1"],
    keys: [{ from: "m" }],
  }];
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes, groups })), {
    durability: "sync",
  });
  await cluster.settled();
  await cluster.node("n2").kv.put("m", "kept");
  await cluster.sleep(3_000);
  await cluster.restart(["n1"], wipe);
  await cluster.sleep(4_000);
  expect(await cluster.control("n2").recovery.recover(["n1"])).toEqual(["g"]);
  await cluster.sleep(2_000);
  expect((await cluster.carillon("n3", ["recover", "--lose", "n1"])).stderr).toContain("recover --repair");
  expect(await cluster.carillon("n3", ["recover", "--repair"]))
    .toMatchObject({
      code: 0,
      stdout: expect.stringContaining("Group g returns to its configured acceptors"),
    });
  await cluster.sleep(2_000);
  cluster.kill("n2");
  expect((await cluster.node("n1").kv.get("m"))?.text()).toBe("kept");
});

slow.test("a recovery fails if a finding remains", async () => {
  await using cluster = await withMissedMove();
  using _ = spyOn(keyOwnership, "repair").mockImplementation(async function* () {});
  expect(await failure(recover(cluster))).toMatchObject({
    outcome: "applied",
    message: expect.stringContaining(finding),
  });
  expect((await cluster.carillon("fra", ["recover", "--repair"])).code).toBe(1);
});

test("an unreachable group is unchecked, and so are all without the configuration group", async () => {
  await using cluster = await startLagging();
  const { admin } = await cluster.client("fra");
  const unchecked = async (): Promise<string[]> => (await admin.check()).unchecked.map(({ group }) => group);
  cluster.isolate(["sin"]);
  expect(await unchecked()).toEqual(["sin", "syd"]);
  expect(await cluster.carillon("fra", ["recover", "--repair"]))
    .toMatchObject({ code: 1, stdout: "", stderr: expect.stringContaining("Group sin is unchecked") });
  cluster.kill("iad");
  expect(await unchecked()).toEqual(["fra", "sin", "syd", "iad", "+cluster"]);
});

slow.test("the check visits as many entries, and sends as many bytes, with a hundred times the keys", async () => {
  await using cluster = await startLagging();
  const costWith = async (keys: number) => {
    await Promise.all(Array.from({ length: keys }, (_, at) => cluster.at("sin").kv.put(`sin/${at}`, "")));
    await cluster.sleep(100);
    const cost = { visits: 0, bytes: 0 };
    const { walk } = KeyIndex.prototype;
    using counts = spyOn(KeyIndex.prototype, "count");
    using _ = spyOn(KeyIndex.prototype, "walk").mockImplementation(
      function (this: KeyIndex, from, to, reverse, visit) {
        return walk.call(this, from, to, reverse, () => (cost.visits++, visit()));
      },
    );
    const stop = cluster.interceptPeerCalls("fra", (send) =>
      async function* (...request) {
        for await (const reply of send(...request)) {
          cost.bytes += request[1].byteLength + reply.byteLength;
          yield reply;
        }
      });
    expect(await cluster.node("fra").admin.check()).toEqual({ findings: [], unchecked: [] });
    stop();
    expect(counts).not.toHaveBeenCalled();
    return cost;
  };
  const few = await costWith(20);
  expect(few.visits * few.bytes).toBeGreaterThan(0);
  expect(await costWith(2_000)).toEqual(few);
});

slow.test("the check finds nothing beside moves, and logs that come and go", async () => {
  await using cluster = await startLagging();
  const node = cluster.node("fra");
  await node.kv.put("a/k", "");
  await node.log("a/log").create();
  let isDone = false;
  const repeat = async (act: () => Promise<unknown>): Promise<void> => {
    while (!isDone) await Promise.all([act(), cluster.sleep(60)]);
  };
  const others = Promise.all([
    repeat(() => expectFine(cluster)),
    repeat(async () => {
      await node.log("b").create({ group: "sin" });
      await node.append(["a/log", "b"], ["x"]);
      await node.log("b").delete();
    }),
  ]);
  for (const group of ["sin", "syd", "fra"]) await move(cluster, group, "a/");
  isDone = true;
  await others;
});

slow.test.each(["recovery", "repair"])(
  "a %s continues from the newest configuration that a node has saved",
  async (how) => {
    await using cluster = await startLagging();
    const store = cluster.at("fra").cluster!;
    const earlier = (await store.get(documentKey))!.json();
    await cluster.node("fra").kv.put("in/a", "kept");
    await move(cluster, "sin", "in/");
    await stopCopies(cluster);
    await store.put(documentKey, { json: earlier });
    if (how === "repair") await recoverWithoutRepair(cluster);
    const sentences = how === "repair" ? (await repair(cluster)).repaired : await recover(cluster);
    expect(sentences).toEqual([expect.stringContaining("The stored configuration had gone back")]);
    expect(cluster.control("iad").config().nodes.map(({ name }) => name)).toEqual(["fra", "iad"]);
    expect(stored(cluster, sin)).toEqual(["in/a"]);
  },
);

slow.test("a repair gives a forced group no lost acceptors, and names the command that removes them", async () => {
  await using cluster = await withMissedMove();
  await loseSin(cluster);
  await cluster.control("iad").recovery.recover(["sin"]);
  await cluster.sleep(1_000);
  const { findings } = await cluster.node("iad").admin.repair();
  expect(findings[0]?.command).toBe("carillon recover --lose sin");
  expect((await cluster.carillon("fra", ["recover", "--lose", "sin"])).code).toBe(0);
  await expectFine(cluster);
});
