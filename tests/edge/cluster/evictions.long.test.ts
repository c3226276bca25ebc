/** What Kubernetes evicts agrees with what the cluster can spare. */
import { expect, test } from "bun:test";
import { parseTopology, type Topology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import { Cluster, type ClusterOptions, wipe } from "../../harness/cluster.ts";
import { Pods } from "../../harness/pods.ts";
import { testSeed } from "../../harness/seed.ts";
import { until } from "../../harness/until.ts";
import { Prng } from "../../sim/prng.ts";
import { nodesIn } from "./regional.ts";

/** Long enough for the nodes and the kubelet to notice any change. */
const settleMs = 30_000;

/** `groups`: the acceptors of each, which owns the keys from its name on. Node `a1` is on host `a`. */
function topologyOf(groups: Record<string, string>): Topology {
  const names = Object.keys(groups);
  const members = (name: string): string[] => groups[name]!.split(" ");
  return withMeta(parseTopology({
    nodes: [...new Set(names.flatMap(members))].map((name) => ({ name })),
    groups: names.map((name, at) => ({
      name,
      keys: [{ from: at === 0 ? "" : name, to: names[at + 1] ?? null }],
      acceptors: members(name),
      learners: members(name),
    })),
  }));
}

async function start(
  topology: Topology,
  options: ClusterOptions = { options: (name) => ({ host: name[0]! }) },
) {
  const cluster = await Cluster.start(topology, { durability: "sync", ...options });
  await cluster.settled();
  const pods = new Pods(cluster);
  await cluster.sleep(settleMs);
  const run = (via: string, line: string) => cluster.carillon(via, line.split(" "));
  const dispose = (): Promise<void> => {
    pods[Symbol.dispose]();
    return cluster[Symbol.asyncDispose]();
  };
  return { cluster, pods, run, [Symbol.asyncDispose]: dispose };
}

const three = topologyOf({ g: "a1 b1 c1" });
/** The first five nodes are the configuration group. */
const regions = topologyOf({ g: "a1 b1 c1", h: "d1 e1 a2", x: "x1 y1 z1" });

test("of healthy pods, one is evicted at a time", async () => {
  await using world = await start(three);
  expect(world.pods.evict("a1", "b1", "c1")).toEqual(["a1"]);
});

test("after may stop, both pods of a machine are evicted, also while a region is lost", async () => {
  await using world = await start(regions);
  const { cluster, pods, run } = world;
  pods.crash("x1", "y1", "z1");
  await cluster.sleep(settleMs);
  expect((await run("b1", "nodes drain host:a --wait 1m")).stderr).toEndWith("a1, a2 may stop\n");
  expect(pods.evict("b1", "a1", "a2", "c1")).toEqual(["a1", "a2"]);
  await cluster.sleep(settleMs);
  expect(pods.evict("b1", "c1")).toEqual([]);
});

test("while a region is lost, each machine of another region is serviced in turn", async () => {
  const nodes = nodesIn({ fra: 3, iad: 3, sin: 3 });
  const regions = ["fra", "iad", "sin"].map((name) => ({ name }));
  await using world = await start(withMeta(parseCluster({ nodes, regions })), { delayMs: () => 20 });
  const { cluster, pods, run } = world;
  pods.crash("sin-1", "sin-2", "sin-3");
  await cluster.sleep(settleMs);
  for (const name of ["fra-1", "fra-2", "fra-3"]) {
    expect((await run("iad-1", `nodes drain ${name} --wait 2m`)).stderr).toEndWith(`${name} may stop\n`);
    expect(pods.evict(...cluster.names)).toEqual([name]);
    await cluster.sleep(10_000);
    await cluster.node("iad-1").logs();
    await pods.start(name);
    expect((await run("iad-1", `nodes drain ${name} --undo`)).code).toBe(0);
  }
});

test("a region that is cut off keeps serving, costs no quorum, and lets drained pods go elsewhere", async () => {
  const nodes = nodesIn({ fra: 3, iad: 3, sin: 3 });
  const regions = ["fra", "iad", "sin"].map((name) => ({ name }));
  await using world = await start(withMeta(parseCluster({ nodes, regions })), { delayMs: () => 20 });
  const { cluster, pods, run } = world;
  const heal = cluster.partition(["sin-1", "sin-2", "sin-3"]);
  await cluster.sleep(settleMs);
  expect(pods.unready).toEqual([expect.stringMatching(/^sin-/)]);
  expect(pods.evict(...cluster.names.filter((name) => !pods.unready.includes(name)))).toEqual([]);
  expect((await run("iad-1", "nodes drain fra-1 --wait 2m")).stderr).toEndWith("fra-1 may stop\n");
  expect(pods.evict("fra-1", "fra-2", "iad-1")).toEqual(["fra-1"]);
  await cluster.sleep(10_000);
  await cluster.node("iad-1").logs();
  heal();
  await cluster.sleep(settleMs);
  expect(pods.unready).toEqual(["fra-1"]);
});

test("with maxUnavailable: 0, no healthy pod is evicted while another one becomes evictable", async () => {
  await using world = await start(three);
  const { cluster, pods, run } = world;
  pods.maxUnavailable = 0;
  await run("c1", "nodes drain a1");
  for (let ms = 0; ms < settleMs; ms += 500) {
    pods.evict("b1", "c1", "a1");
    await cluster.sleep(500);
  }
  expect(pods.gone).toEqual(["a1"]);
  await cluster.node("b1").kv.put("g", "");
});

test("of two drained pods that a group cannot spare together, one is evicted", async () => {
  await using world = await start(three);
  await world.run("c1", "nodes drain a1 b1");
  await world.cluster.sleep(settleMs);
  expect(world.pods.evict("c1", "a1", "b1")).toHaveLength(1);
});

test("a drained pod that has become necessary is ready again, although /readyz fails", async () => {
  await using world = await start(three);
  const { cluster, pods, run } = world;
  expect((await run("c1", "nodes drain a1 --wait 1m")).code).toBe(0);
  pods.crash("b1");
  await cluster.sleep(10_000);
  expect([pods.evict("a1", "c1"), (await fetch(`${cluster.url("a1")}/readyz`)).status]).toEqual([[], 503]);
});

test("the last replica is not evicted", async () => {
  await using world = await start(three);
  world.pods.crash("b1", "c1");
  await world.cluster.sleep(settleMs);
  expect(world.pods.evict("a1")).toEqual([]);
});

test("a pod beyond a partition gets no clients, and protects the others", async () => {
  await using world = await start(three);
  world.cluster.isolate(["a1"]);
  await world.cluster.sleep(settleMs);
  expect([world.pods.unready, world.pods.evict("b1", "c1")]).toEqual([["a1"], []]);
});

test("a pod with a full disk is evicted in place of a drained one", async () => {
  await using world = await start(three, { hasPageCache: true });
  const { cluster, pods, run } = world;
  await run("c1", "nodes drain a1 --wait 1m");
  cluster.machine("b1").disk.full = true;
  await until("the disk is full", async () => {
    await cluster.node("c1").kv.put("key", "x".repeat(500_000));
    return !(await cluster.node("b1").admin.readiness()).ready;
  });
  await cluster.sleep(settleMs);
  expect(pods.evict("c1", "a1", "b1")).toEqual(["b1"]);
});

test("a pod that starts alone is not ready", async () => {
  await using world = await start(three);
  world.pods.crash("a1", "b1", "c1");
  await world.pods.start("a1");
  await world.cluster.sleep(settleMs);
  expect(world.pods.unready).toEqual(["a1", "b1", "c1"]);
});

test("doctor reports no error for a drained machine that has stopped, until a quorum is lost", async () => {
  await using world = await start(regions);
  const { cluster, pods, run } = world;
  await run("b1", "nodes drain host:a --wait 1m");
  pods.crash("a1", "a2");
  await cluster.sleep(settleMs);
  const { code, stdout } = await run("b1", "doctor");
  expect([code, stdout.match(/^✗.*/gm)]).toEqual([0, null]);
  expect(stdout).toContain("node a1\tis drained and stopped");
  pods.crash("c1");
  await cluster.sleep(settleMs);
  expect((await run("b1", "doctor")).stdout).toMatch(/^✗\toutage/m);
});

test(`after random faults, simultaneous evictions stop no group (TEST_SEED=${testSeed})`, async () => {
  const groups = { g: "a1 b1 c1", h: "a2 b1 d1", i: "a1 b1 c1 d1 e1" };
  const prng = new Prng(testSeed);
  await using world = await start(topologyOf(groups));
  const { cluster, pods, run } = world;
  const membersOf = Object.entries(groups).map(([name, text]) => ({ name, members: text.split(" ") }));
  const serving = async (): Promise<string[]> => {
    const found = await Promise.all(membersOf.map(async ({ name, members }) => {
      const running = members.filter((node) => !pods.gone.includes(node));
      const puts = running.map((node) => cluster.node(node).kv.put(name, "", { timeoutMs: 8_000 }));
      return await Promise.any(puts).then(() => [name], () => []);
    }));
    return found.flat();
  };
  const some = (max: number): string[] => prng.shuffle([...cluster.names]).slice(0, prng.int(max + 1));
  for (let round = 0; round < 6; round++) {
    const [drained, crashed, isolated, wiped] = [some(3), some(2), some(1), some(1)];
    const story = JSON.stringify({ round, drained, crashed, isolated, wiped });
    if (drained.length > 0) expect((await run("e1", `nodes drain ${drained.join(" ")}`)).code, story).toBe(0);
    const mend = cluster.isolate(isolated);
    pods.crash(...crashed, ...wiped);
    for (const name of wiped) wipe(cluster.directory(name));
    await pods.start(...wiped.filter((name) => !crashed.includes(name)));
    await cluster.sleep(settleMs);

    const before = await serving();
    const via = cluster.names.find((name) => ![...crashed, ...isolated, ...wiped].includes(name))!;
    const promised =
      drained.length > 0 && (await cluster.node(via).admin.mayStop(drained.join())).answer === "yes"
        ? drained.filter((name) => !crashed.includes(name))
        : [];
    const evicted: string[] = [];
    for (let second = 0; second < 30; second++) {
      evicted.push(...pods.evict(...prng.shuffle([...cluster.names])));
      if (second === 0) expect(evicted, story).toEqual(expect.arrayContaining(promised));
      await cluster.sleep(1_000);
    }
    await cluster.sleep(6_000);
    expect(await serving(), `${story}, evicted ${evicted}`).toEqual(before);

    mend();
    await pods.start(...pods.gone);
    await cluster.sleep(settleMs);
    if (drained.length > 0) await run("e1", `nodes drain ${drained.join(" ")} --undo`);
    await cluster.sleep(settleMs);
    expect(pods.unready, story).toEqual([]);
  }
});
