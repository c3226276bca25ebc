/** An empty group is removed without the nodes that are away, and these lose nothing in it when they return. */
import { expect, test } from "bun:test";
import { groupById, parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { LostGroups } from "../../../services/commit/lost_groups.ts";
import { fenceGroup } from "../../../services/dispatch/logs/fence.ts";
import { fenceMessages } from "../../../services/multicast/fence.ts";
import type { Orderer } from "../../../services/replica/orderer.ts";
import type { Replica } from "../../../services/replica/replica.ts";
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";

const names = ["n1", "n2", "n3"];

async function start(options: ClusterOptions = {}, acceptors = names): Promise<Cluster> {
  const groups = [{ name: "main", keys: [{}] }, { name: "side", acceptors }];
  const topology = withMeta(parseTopology({ nodes: names.map((name) => ({ name })), groups }));
  const cluster = await Cluster.start(topology, { durability: "sync", ...options });
  await cluster.settled();
  await cluster.sleep(1_000);
  return cluster;
}

function removed(cluster: Cluster, withinMs = 6_000): Promise<unknown> {
  const config = () => cluster.control("n1").config();
  return until(() => `the group is gone: ${config().pending}`, () => config().groups.length === 1, withinMs);
}

slow.test.each([[names], [["n3", "n1"]]])(
  "a group that votes at %j is removed while n3 is down",
  async (acceptors) => {
    await using cluster = await start({}, acceptors);
    cluster.kill("n3");
    await cluster.sleep(2_000);
    await cluster.node("n1").admin.removeGroup("side");
    await removed(cluster);
    await cluster.node("n1").kv.put("a", "1");
    await cluster.open("n3");
    await cluster.ready();
    expect((await cluster.node("n3").kv.get("a"))?.text()).toBe("1");
  },
);

slow.test("a group stays while the absent nodes alone could acknowledge messages to it", async () => {
  await using cluster = await start({}, ["n3"]);
  const heal = cluster.partition(["n3"]);
  await cluster.node("n1").admin.removeGroup("side");
  await cluster.sleep(6_000);
  await cluster.node("n3").multicast(["side"], "x");
  expect(cluster.control("n1").config().groups).toHaveLength(2);
  heal();
  await removed(cluster, 15_000);
});

slow.test("a sender and coordinators that have missed the closing of a group acknowledge no message to it", async () => {
  await using cluster = await start();
  cluster.kill("n3");
  await cluster.sleep(2_000);
  // The removal stops before its last step.
  const passed = Promise.withResolvers<void>();
  for (const node of [1, 2]) {
    const services = cluster.at(node);
    const { barrier } = services;
    services.barrier = () => barrier().then(() => new Promise(() => passed.resolve()));
  }
  await cluster.node("n1").admin.removeGroup("side");
  await passed.promise;
  for (const node of [1, 2]) {
    Reflect.deleteProperty(groupById(cluster.at(node).context.orderer.topology, 2), "closed");
  }
  expect(await failure(cluster.node("n1").multicast(["main", "side"], "x"))).toMatchObject({
    code: "joining",
    outcome: "none",
  });
});

slow.test("a fence refuses a message in all its groups, also after a restart", async () => {
  await using cluster = await start();
  const { context } = cluster.at(1);
  // As if all nodes had yet to learn of this configuration.
  await fenceMessages(context, 2, { ...context.orderer.topology, version: 1 });
  await cluster.node("n1").components.checkpoints.makeAll();
  await cluster.restart(["n1"]);
  await cluster.ready();
  const { digest } = cluster.at(1);
  expect(digest()).toEqual(cluster.at(2).digest());
  expect(await failure(cluster.node("n1").multicast(["main", "side"], "x"))).toMatchObject({
    code: "joining",
    outcome: "none",
    message: 'Cannot multicast to main, side: group "side" is being removed; nothing was written',
  });
  await cluster.node("n1").multicast(["main"], "x");
});

slow.test(
  "a sender lifts the fence of a group that is open again",
  reaching(["group removal: the fence for messages is lifted"], async () => {
    await using cluster = await start();
    const { context } = cluster.at(1);
    const topology = { ...context.orderer.topology };
    await cluster.node("n1").admin.drainNode("n3");
    await fenceMessages(context, 2, topology);
    await cluster.node("n1").multicast(["main", "side"], "x", { idempotencyKey: "once" });
    // A late copy of the fence has no effect.
    await fenceMessages(context, 2, topology);
    expect(context.replicas.messages(1).replica.parking.commits.fences).toMatchObject([{
      group: 2,
      isClosed: false,
    }]);
  }),
);

slow.test("a group is removed under unbroken load", async () => {
  await using cluster = await start({ delayMs: () => 20 });
  let isOver = false;
  const writers = [0, 13].map(async (afterMs) => {
    await cluster.sleep(afterMs);
    while (!isOver) await cluster.node("n1").kv.put("a", "1");
  });
  await cluster.node("n1").admin.removeGroup("side");
  await removed(cluster).finally(() => isOver = true);
  await Promise.all(writers);
});

slow.test(
  "a node whose checkpoints stall delays a removal only for a while",
  reaching(["group removal: continues without a node"], async () => {
    await using cluster = await start();
    cluster.node("n3").components.checkpoints.makeAll = () => new Promise(() => {});
    await cluster.node("n1").admin.removeGroup("side");
    await removed(cluster, 20_000);
  }),
);

slow.test(
  "a node that has missed a removal creates no log in the group",
  reaching(
    ["group removal: continues without a node", "group removal: the catalog refuses a late log"],
    async () => {
      await using cluster = await start();
      const heal = cluster.partition(["n3"]);
      const late = cluster.node("n3").log("late").create({ group: "side", timeoutMs: 30_000 }).catch((
        error,
      ) => error);
      await cluster.sleep(100);
      const resume = cluster.pause("n3");
      await cluster.node("n1").admin.removeGroup("side");
      await removed(cluster);
      heal();
      resume();
      expect(await late).toMatchObject({ outcome: "none" });
      expect(await cluster.node("n1").log("late").create()).toMatchObject({ group: "main", created: true });
    },
  ),
);

slow.test(
  "a fence outlasts checkpoints and the move of the catalog, and yields to a later configuration",
  reaching([
    "group removal: the fence of a reopened group is lifted",
    "catalog move: the old catalog is sealed",
  ], async () => {
    const topology = withMeta(parseTopology({ nodes: names.map((name) => ({ name })) }));
    await using cluster = await Cluster.start(topology, { durability: "sync" });
    await cluster.settled();
    const fence = () => fenceGroup(cluster.at("n1").context, 1, { ...topology, version: 3 });
    const create = (name: string) => cluster.node("n1").log(name).create({ group: "main" });
    await fence();
    await cluster.node("n1").admin.addGroup("side", { acceptors: names });
    await cluster.sleep(2_000);
    await cluster.node("n1").components.checkpoints.makeAll();
    await cluster.restart(["n1"]);
    await cluster.settled();
    expect(cluster.control("n1").config().version).toBe(3);
    await expect(create("a")).rejects.toThrow('group "main" is being removed');
    expect(await cluster.control("n1").check()).toMatchObject({ findings: [], unchecked: [] });

    await cluster.node("n1").admin.drainNode("n3");
    await cluster.sleep(100);
    await create("a");
    await fence();
    expect(await create("b")).toMatchObject({ created: true });
  }),
);

test("a replica takes a removed group for absent only once it has caught up", () => {
  const confirmations: (() => void)[] = [];
  const replica = {
    confirm: (_: unknown, done: () => void) => confirmations.push(done),
  } as unknown as Replica;
  const groups = new LostGroups({ topology: {} } as Orderer);
  expect(groups.ofRemoved(2, replica).kind).toBe("unknown");
  confirmations.pop()!();
  expect([2, 3].map((group) => groups.ofRemoved(group, replica).kind)).toEqual(["absent", "unknown"]);
});

test("a node leaves although a group that it never had waits for a dead one", async () => {
  const groups = [{ name: "main", acceptors: names, learners: names, keys: [{}] }];
  const nodes = [...names, "n4"].map((name) => ({ name }));
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes, groups })));
  await cluster.settled();
  const { admin } = cluster.node("n1");
  cluster.kill("n3");
  await cluster.sleep(3_000);
  await admin.setGroup("main", { acceptors: ["n2", "n1", "n3"] });
  await admin.removeNode("n4");
  await until("n4 has left", async () => (await admin.config()).nodes.length === 3);
  expect((await admin.config()).pending).toEqual([expect.stringContaining("group main waits until")]);
});
