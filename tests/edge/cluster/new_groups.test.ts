/** A group whose nodes fail while it is being added. */
import { expect, test } from "bun:test";
import { parseTopology, type Topology } from "../../../core/topology.ts";
import { addGroup } from "../../../edge/cluster/changes/keys.ts";
import { removeNode, setGroup } from "../../../edge/cluster/changes/membership.ts";
import { withGroup } from "../../../edge/cluster/changes/regions/changes.ts";
import { newGroupSets, withNewGroups, withReplaced } from "../../../edge/cluster/changes/new_groups.ts";
import { addGroups } from "../../../edge/cluster/changes/spanning.ts";
import { initialDocument, withMeta } from "../../../edge/cluster/document/document.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import { giveUpGroups } from "../../../edge/cluster/recovery/give_up.ts";
import { Cluster, type Node, wipe } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { nodesIn } from "./regional.ts";

const founders = ["fra-1", "fra-2", "fra-3"];
/** The configuration group needs only the first node. */
const plain = parseTopology({
  nodes: nodesIn({ fra: 3 }),
  groups: [{ name: "main", acceptors: ["fra-1"], keys: [{}] }],
});

/** Nodes that a policy places name their hosts, so that no change has to ask one that is paused. */
async function start(topology: Topology): Promise<Cluster> {
  const cluster = await Cluster.start(withMeta(topology), {
    durability: "sync",
    options: (host) => topology === plain ? {} : { host },
  });
  await cluster.settled();
  await cluster.sleep(500);
  return cluster;
}

/** The nodes die before they learn of the change. A pause breaks no link, so the others still take them for up. */
async function dyingDuring(
  cluster: Cluster,
  nodes: readonly Node[],
  change: () => Promise<unknown>,
): Promise<void> {
  for (const node of nodes) cluster.pause(node);
  await change();
  cluster.kill(...nodes);
}

function completed(cluster: Cluster): Promise<unknown> {
  const pending = () => cluster.control(1).config().pending;
  return until(() => `nothing is pending: ${pending()}`, () => pending().length === 0, 30_000);
}

function groupsOf(cluster: Cluster): string[] {
  return cluster.control(1).config().groups.map(({ id, name, acceptors }) =>
    `${id} ${name}: ${acceptors.toSorted()}`
  );
}

slow.test(
  "a group whose founders lose their disks is replaced, and its move completes",
  reaching(
    ["new group: one that cannot begin is replaced", "new group: a call waits for its beginning"],
    async () => {
      await using cluster = await start(plain);
      const node = cluster.node(1);
      await node.kv.put("t/key", "1");
      await node.log("t/log").create();
      await dyingDuring(cluster, [2, 3], () => node.admin.addGroup("side", { acceptors: founders }));
      await node.admin.moveKeys("side", { prefix: "t/" });
      await expect(node.log("early").create({ group: "side" })).rejects.toMatchObject({
        code: "no-quorum",
        outcome: "none",
      });
      await cluster.restart([2, 3], wipe);
      await completed(cluster);
      expect(groupsOf(cluster)[1]).toBe(`3 side: ${founders}`);
      expect(cluster.control(1).groupsOfKeys()("t/key")).toBe("side");
      expect((await cluster.node(2).kv.get("t/key"))?.text()).toBe("1");
      expect(await node.log("t/log").info()).toMatchObject({ group: "side" });
      expect(await node.log("early").create({ group: "side" })).toMatchObject({ created: true });
    },
  ),
);

slow.test("a group gets no data until the configuration records its beginning", async () => {
  await using cluster = await start(plain);
  const node = cluster.node(1);
  await node.kv.put("t/key", "1");
  // Every node still takes the group for new, although it has a coordinator.
  await node.admin.addGroup("side", { acceptors: founders });
  const isNew = () => node.components.topology.groups[1]?.isNew === true;
  const waits = cluster.ids.map((id) => {
    const kv = cluster.at(id).cluster!;
    const put = kv.put.bind(kv);
    kv.put = (key, value, options) =>
      key === "cluster" && !JSON.stringify(value).includes('"isNew"')
        ? Promise.reject(new Error("held back"))
        : put(key, value, options);
    return () => kv.put = put;
  });
  await node.admin.moveKeys("side", { from: "t/" });
  await cluster.sleep(1_000);
  const refused = { code: "timeout", outcome: "none" };
  await expect(node.multicast(["side"], "x", { timeoutMs: 300 })).rejects.toMatchObject(refused);
  await expect(node.log("early").create({ group: "side", timeoutMs: 300 })).rejects.toMatchObject(refused);
  expect([isNew(), cluster.at(1).stats().replicas.find(({ group }) => group === "side")!.commands]).toEqual([
    true,
    0,
  ]);
  for (const end of waits) end();
  await node.multicast(["side"], "x");
  await completed(cluster);
});

slow.test("a group that has begun is not replaced, even without keys", async () => {
  await using cluster = await start(plain);
  await cluster.node(1).admin.addGroup("side", { acceptors: founders });
  await cluster.sleep(50);
  await cluster.node(1).multicast(["side"], "x");
  await cluster.restart([2, 3], wipe);
  await cluster.sleep(10_000);
  expect(groupsOf(cluster)[1]).toBe(`2 side: ${founders}`);
});

test("a group on named nodes waits for them, and begins once the operator names others", async () => {
  await using cluster = await start(plain);
  const { admin } = cluster.node(1);
  await dyingDuring(cluster, [2, 3], () => admin.addGroup("side", { acceptors: founders }));
  await cluster.sleep(6_000);
  expect(groupsOf(cluster)[1]).toBe(`2 side: ${founders}`);
  expect((await admin.config()).pending).toEqual([
    "the new group side has yet to begin: fra-2, fra-3 cannot vote",
  ]);
  await admin.setGroup("side", { acceptors: ["fra-1"] });
  await completed(cluster);
  await cluster.node(1).multicast(["side"], "x");
});

slow.test(
  "a shard on spares that have just died is added again on others",
  reaching(["new group: one that cannot begin is replaced"], async () => {
    const regions = [{ name: "fra", shards: 1, balance: false }];
    await using cluster = await start(parseCluster({ nodes: nodesIn({ fra: 8 }), regions }));
    await completed(cluster);
    const paused = cluster.pauseAt("shards: about to create one");
    await cluster.node(1).admin.setRegion("fra", { shards: 2 });
    const { resume } = await paused;
    cluster.kill(5, 6);
    resume();
    await until(
      () => `${groupsOf(cluster)}`,
      () => groupsOf(cluster)[1] === "3 fra.2: fra-4,fra-7,fra-8",
      30_000,
    );
  }),
);

slow.test(
  "a region whose chosen nodes have just died begins on its others",
  reaching(["new group: one that cannot begin is replaced"], async () => {
    const groups = [{ name: "main", acceptors: ["iad-1"], keys: [{}] }];
    await using cluster = await start(parseTopology({ nodes: nodesIn({ iad: 1, fra: 5 }), groups }));
    await dyingDuring(cluster, ["fra-1", "fra-2"], () => cluster.node(1).admin.addRegion("fra", {}));
    await completed(cluster);
    expect(groupsOf(cluster)[1]).toBe("3 fra: fra-3,fra-4,fra-5");
    expect(cluster.control(1).groupsOfKeys()("fra/key")).toBe("fra");
  }),
);

slow.test.each(["iad-1", "sin-1"])(
  "global data that is added while %s is away has three votes",
  async (away) => {
    await using cluster = await start(parseTopology({ nodes: nodesIn({ fra: 1, iad: 1, sin: 1 }) }));
    cluster.kill(away);
    await cluster.sleep(3_000);
    expect(await cluster.carillon(1, ["global", "add", "flags/"])).toMatchObject({ code: 0 });
    expect(groupsOf(cluster)[1]).toBe("2 global: fra-1,iad-1,sin-1");
    await cluster.node(1).kv.put("flags/a", "1");
    cluster.kill(1);
    await cluster.open(away);
    await cluster.sleep(6_000);
    expect((await cluster.node(away).kv.get("flags/a"))?.text()).toBe("1");
    await cluster.node(away).kv.put("flags/a", "2");
  },
);

const founded = initialDocument(withMeta(plain), {});
const running = (incarnation: number) => new Map([1, 2, 3].map((node) => [node, incarnation]));
const added = addGroup("side", { acceptors: founders }, running(1))(founded);

test("only a group that provably has no data is new", () => {
  const marked = withNewGroups(founded, added);
  expect(newGroupSets(marked).flat().map(({ name }) => name)).toEqual(["side"]);
  const recovered = { ...marked, meta: { ...marked.meta, forcedEpoch: 1 } };
  expect(newGroupSets(withNewGroups(marked, recovered))).toEqual([]);
  const givenUp = giveUpGroups([2], { self: 1, now: 1, incarnations: running(2) }, (same) => same)(added);
  expect(withNewGroups(added, givenUp)).toBe(givenUp);
});

test("groups that are merged are replaced together, and only by other founders", () => {
  const groups = [{ name: "a" }, { name: "b" }, { name: "apart" }, { name: "both", spans: ["a", "b"] }]
    .map((group) => ({ ...group, acceptors: founders }));
  const marked = withNewGroups(founded, addGroups(groups, running(1))(founded));
  const [set] = newGroupSets(marked);
  expect(withReplaced(marked, set!, running(1))).toBe(marked);
  expect(withReplaced(marked, set!, running(2)).groups.map(({ id, name, spans }) => `${id} ${name} ${spans}`))
    .toEqual(["1 main ", "6 a ", "8 b ", "4 apart ", "7 both 6,8"]);
});

/** Region `iad` gets a group while iad-3 is down. That one returns with its disk, just after iad-2 has died. */
async function writeAfterExchange(cluster: Cluster): Promise<void> {
  cluster.kill("iad-3");
  await cluster.sleep(3_000);
  await cluster.node("fra-2").admin.addRegion("iad", {});
  await cluster.node("iad-1").kv.put("iad/key", "1");
  await until("the keys have moved", () => cluster.control(1).groupsOfKeys()("iad/key") === "iad");
  cluster.kill("iad-2");
  await cluster.open("iad-3");
  await cluster.sleep(5_000);
  const { voting } = cluster.running("iad-3").view().groups.find(({ group }) => group === 2)!;
  expect(voting, "iad-3 votes").toBe(true);
  await cluster.node("iad-1").kv.put("iad/key", "2");
}

const twoRegions = parseCluster({ nodes: nodesIn({ fra: 3, iad: 3 }), regions: [{ name: "fra" }] });

slow.test("a founder that was away votes on its return", async () => {
  await using cluster = await start(twoRegions);
  await writeAfterExchange(cluster);
});

slow.test("a group is not founded on a node whose incarnation is unknown", async () => {
  await using cluster = await start(twoRegions);
  cluster.kill("iad-3");
  await cluster.restart(cluster.names.filter((name) => name !== "iad-3"));
  await cluster.sleep(3_000);
  const { admin } = cluster.node("fra-2");
  expect(await failure(admin.addRegion("iad", {}))).toMatchObject({
    outcome: "none",
    facts: { because: { kind: "absent-acceptor", subject: "iad-3", next: "carillon nodes remove iad-3" } },
  });
  await cluster.open("iad-3");
  await cluster.sleep(3_000);
  await writeAfterExchange(cluster);
});

test("an away founder is one whose incarnation is known, and no node once all such are removed", () => {
  const document = initialDocument(withMeta(parseTopology({ nodes: nodesIn({ fra: 4 }) })), {});
  const foundersWith = (seen: [number, number][], from = document) => {
    const incarnations = Object.assign(new Map([[1, 7], [2, 7]]), { seen: new Map(seen) });
    return withGroup(from, { name: "fra", survive: "node", replicas: "home" }, incarnations).groups[1]!
      .founders!;
  };
  expect(foundersWith([[4, 9]])).toMatchObject({ acceptors: [1, 2, 4], lives: [7, 7, 9] });
  expect(() => foundersWith([])).toThrow("nodes remove fra-3");
  expect(foundersWith([], removeNode("fra-3,fra-4")(document)).lives).not.toContain(0);
});

test("a new group is founded again only with known incarnations", () => {
  const marked = withNewGroups(founded, added);
  const restarted = new Map([[1, 2], [2, 2]]);
  const replaced = (document: typeof marked) => withReplaced(document, newGroupSets(document)[0]!, restarted);
  expect(replaced(marked).groups[1]!.founders!.lives).toEqual([2, 2, 1]);
  const pair = withNewGroups(
    founded,
    addGroup("side", { acceptors: ["fra-1", "fra-2"] }, running(1))(founded),
  );
  const grown = setGroup("side", { acceptors: founders })(pair);
  expect(replaced(grown)).toBe(grown);
});
