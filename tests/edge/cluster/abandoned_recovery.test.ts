/** A recovery forces its groups at n3, and is not finished. The nodes that it took for lost return while n3 is off. */
import { expect, test } from "bun:test";
import { readdirSync } from "node:fs";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { movesEnded } from "./lagging.ts";

onVirtualTime();

const all = ["n1", "n2", "n3"];
const lost = ["n1", "n2"];
const topology = withMeta(parseTopology({ nodes: all.map((name) => ({ name })) }));

async function forced(crashes: string[] = []): Promise<Cluster> {
  const cluster = await Cluster.start(topology, {
    delayMs: () => 1,
    durability: "sync",
    segmentBytes: 1 << 18,
    options: (name) => ({ onCrash: ({ message }) => void crashes.push(`${name}: ${message}`) }),
  });
  await cluster.node("n1").kv.put("k", "before");
  await cluster.sleep(2_000);
  await force(cluster);
  return cluster;
}

async function force(cluster: Cluster): Promise<void> {
  cluster.kill(...lost);
  await cluster.sleep(5_000);
  await cluster.node("n3").admin.forceRecovery(lost);
  await cluster.sleep(1_000);
  await cluster.node("n3").kv.put("k", "survivor");
}

async function open(cluster: Cluster, ...nodes: string[]): Promise<void> {
  for (const node of nodes) await cluster.open(node);
  await cluster.sleep(6_000);
}

async function continueWithout(cluster: Cluster): Promise<void> {
  cluster.kill("n3");
  await open(cluster, ...lost);
  await cluster.node("n1").kv.put("k", "majority");
}

async function expectAt(cluster: Cluster, nodes: string[], value: string): Promise<void> {
  for (const node of nodes) expect((await cluster.node(node).kv.get("k"))?.text()).toBe(value);
}

function withCopies(cluster: Cluster): string[] {
  return all.filter((node) => readdirSync(cluster.directory(node)).some((name) => name.startsWith("aside-")));
}

slow.test.each([0, 3])(
  "the survivor stops until the recovery is abandoned (%d changes of its own)",
  async (changes) => {
    const crashes: string[] = [];
    await using cluster = await forced(crashes);
    for (let count = 0; count < changes; count++) await cluster.node("n3").admin.inviteNode(`new${count}`);
    await continueWithout(cluster);
    await open(cluster, "n3");
    await expectAt(cluster, lost, "majority");
    expect(crashes).toEqual([
      expect.stringMatching(/^n3: Cannot continue the unfinished recovery .*recover --abandon/),
    ]);
    expect(withCopies(cluster)).toEqual([]);
    cluster.kill("n3");
    const { stdout } = await cluster.carillon("n1", ["doctor"]);
    expect(stdout).toContain("carillon recover --abandon");
    expect(stdout).not.toMatch(/start (n3|it)/i);
    expect((await cluster.carillon("n1", ["recover"])).stderr).toMatch(
      /Diagnosis: contested-recovery: .*Either side may have/s,
    );
    expect(await cluster.carillon("n1", ["recover", "--abandon"])).toMatchObject({ code: 0 });
    await open(cluster, "n3");
    await expectAt(cluster, all, "majority");
    expect([crashes.length, withCopies(cluster)]).toEqual([1, ["n3"]]);
    expect((await cluster.carillon("n1", ["recover", "--abandon"])).stdout).toContain("nothing to abandon");
    expect((await cluster.node("n1").admin.repair()).findings).toEqual([]);
    await cluster.sleep(2_000);
    for (const node of all) expect(cluster.control(node).config().nodes.map(({ name }) => name)).toEqual(all);
    cluster.kill("n1");
    await cluster.sleep(3_000);
    await cluster.node("n3").kv.put("k", "n3 votes again");
  },
);

slow.test("a recovery can be abandoned in advance, which does not void the next", async () => {
  const crashes: string[] = [];
  await using cluster = await forced(crashes);
  cluster.kill("n3");
  await open(cluster, ...lost);
  await (await cluster.client("n2")).admin.abandonRecovery();
  await open(cluster, "n3");
  await expectAt(cluster, all, "before");
  await force(cluster);
  await open(cluster, ...lost);
  await expectAt(cluster, all, "survivor");
  expect(crashes).toEqual([]);
});

slow.test("a contested recovery can still be finished", async () => {
  await using cluster = await forced();
  await continueWithout(cluster);
  await open(cluster, "n3");
  cluster.kill(...all);
  await open(cluster, "n3");
  expect(await cluster.carillon("n3", ["recover", "--lose", "n1,n2"])).toMatchObject({ code: 0 });
  await expectAt(cluster, ["n3"], "survivor");
});

test("a recovery is not abandoned at its survivor, or with other flags", async () => {
  await using cluster = await forced();
  const run = async (...flags: string[]) =>
    (await cluster.carillon("n3", ["recover", "--abandon", ...flags])).stderr;
  expect(await run()).toContain("this node follows its history");
  expect(await run("--lose", "n1")).toContain("cannot be combined with --lose");
});

slow.test.each(["abandoned", "finished"])(
  "a move into a forced group waits until the recovery is %s",
  async (end) => {
    const others = ["n4", "n5", "n6"];
    const twoGroups = withMeta(parseTopology({
      nodes: [...all, ...others].map((name) => ({ name })),
      groups: [
        { name: "main", acceptors: others, learners: others, keys: [{ from: "l" }] },
        { name: "side", acceptors: all, learners: all, keys: [{ to: "l" }] },
      ],
    }));
    await using cluster = await Cluster.start(twoGroups, {
      delayMs: () => 2,
      durability: "sync",
      segmentBytes: 1 << 18,
    });
    await cluster.settled();
    const { kv, admin } = cluster.node("n4");
    await kv.put("t/old", "kept");
    await cluster.sleep(1_000);
    cluster.kill(...lost);
    await admin.moveKeys("side", { prefix: "t/" });
    await cluster.sleep(4_000);
    await cluster.node("n3").admin.forceRecovery(lost);
    await cluster.sleep(2_000);
    // This records the forced epoch, which does not finish the recovery.
    await admin.inviteNode("n7");
    await cluster.sleep(2_000);
    expect(cluster.control("n4").config().pending.join()).toContain("waits until the recovery is finished");
    expect((await kv.get("t/old"))?.text()).toBe("kept");
    expect(cluster.control("n4").recovery.earlierSteps().forced).toEqual(["side"]);
    expect(await cluster.node("n3").admin.abandonRecovery().catch(String)).toContain("follows its history");
    if (end === "finished") await admin.finishRecovery(lost);
    else {
      await continueWithout(cluster);
      await cluster.node("n1").admin.abandonRecovery();
      await open(cluster, "n3");
      await expectAt(cluster, all, "majority");
    }
    await movesEnded(cluster, "n4");
    expect((await kv.get("t/old"))?.text()).toBe("kept");
  },
);
