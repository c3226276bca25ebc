/** The configuration group survives the loss of any of three or more regions, whatever their sizes. */
import { expect } from "bun:test";
import { metaId, parseTopology } from "../../../core/topology.ts";
import { announce, invite, removeNode, setMetaVoters } from "../../../edge/cluster/changes/membership.ts";
import { type ClusterDocument, initialDocument, withMeta } from "../../../edge/cluster/document/document.ts";
import { betterVoters, firstVoters, repairedVoters } from "../../../edge/cluster/document/placement.ts";
import { survivalOf } from "../../../edge/cluster/document/survival.ts";
import { clusterKv } from "../../../services/dispatch/objects.ts";
import { losses, oneWayMs, topologyOf } from "../../core/region_loss.ts";
import { Cluster } from "../../harness/cluster.ts";
import { sample } from "../../harness/exhaustive.ts";
import { Simulation } from "../../harness/simulation/simulation.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";

/** One letter for each node, which is its region: three to five regions, of up to four nodes in the first three. */
const layouts = Array.from(
  { length: 4 ** 3 * 3 },
  (_, at) =>
    [..."abc"].map((region, index) => region.repeat(1 + (at >> 2 * index & 3))).join("") +
    ["", "d", "dde"][at >> 6],
);

function fromFile(regions: string, acceptors?: readonly string[]): ClusterDocument {
  const nodes = [...regions].map((region, at) => ({ name: `n${at + 1}`, region }));
  const groups = [{ name: "main", acceptors: acceptors ?? nodes.map(({ name }) => name) }];
  const keys = Object.fromEntries(nodes.map(({ name }) => [name, "ck1_x"]));
  return initialDocument(withMeta(parseTopology({ nodes, groups })), keys);
}

/** It survives a region if there are three, and two nodes if five acceptors fit with at most two in each region. */
function expectBest(document: ClusterDocument, what: string): void {
  const staying = document.nodes.filter(({ isLeaving }) => !isLeaving);
  const sizes = [...Map.groupBy(staying, ({ region }) => region).values()].map(({ length }) => length);
  if (sizes.length < 3) return;
  const room = sizes.reduce((sum, size) => sum + Math.min(size, 2), 0);
  const { regions, nodes } = survivalOf(document, document.meta);
  expect([what, regions > 0, nodes]).toEqual([what, true, room >= 5 ? 2 : 1]);
}

slow.test("it does so from the first stored configuration on, and after every change of nodes", () => {
  for (const regions of layouts) {
    const file = fromFile(regions);
    const founded = setMetaVoters(file, firstVoters(file, []));
    expectBest(founded, regions);
    for (const { name } of founded.nodes) expectBest(removeNode(name)(founded), `${regions} without ${name}`);
    for (const region of "acf") {
      const invited = invite({ name: "new", region, listing: "cj1_x" })(founded);
      expectBest(announce(founded.nextNode, { keys: ["ck1_y"] })(invited), `${regions} with ${region}`);
    }
    const atHome = fromFile(regions, ["n1"]);
    expectBest(setMetaVoters(atHome, firstVoters(atHome, [])), `${regions}, all data in a`);
  }
});

slow.test("no repair and no improvement gives that up while a node or a region is down", () => {
  for (const regions of layouts) {
    const file = fromFile(regions);
    const founded = setMetaVoters(file, firstVoters(file, []));
    const { nodes, meta: { acceptors } } = founded;
    const outages = [...nodes.map((node) => [node]), ...Map.groupBy(nodes, ({ region }) => region).values()];
    for (const down of outages.map((some) => some.map(({ id }) => id))) {
      for (const plan of [betterVoters, repairedVoters]) {
        const after = setMetaVoters(founded, plan(founded, down, acceptors) ?? acceptors);
        expect([regions, down, survivalOf(after, after.meta).regions > 0]).toEqual([regions, down, true]);
      }
    }
  }
});

slow.test("the first epoch has the acceptors that 0.5.0 derives from the same file", () => {
  expect(fromFile("aaabc").meta.acceptors).toEqual([1, 4, 5, 2, 3]);
  expect(fromFile("aabc").meta.acceptors).toEqual([1, 3, 4, 2]);
});

const regionOf = (node: number): number => Math.max(0, node - 3);
const delayMs = (from: number, to: number): number => regionOf(from) === regionOf(to) ? 0.25 : oneWayMs;

slow.test("a new cluster of 3, 1 and 1 nodes stores acceptors in three regions with its first configuration", async () => {
  await using cluster = await Cluster.start(topologyOf({ sizes: [3, 1, 1], replicas: "home" }), { delayMs });
  const topology = cluster.at(4).context.orderer.topology as ClusterDocument;
  await until("the configuration is stored", () => (topology.version ?? 0) > 0);
  expect(topology.meta!.acceptors).toEqual([1, 4, 5]);
});

for (const loss of sample(3, losses)) {
  slow.test(`whole nodes apply a command within 2.4 s of the loss of the largest region: ${loss}`, async () => {
    await using cluster = await Cluster.start(topologyOf({ sizes: [3, 1, 1], replicas: "home" }), {
      delayMs,
    });
    await cluster.settled();
    await cluster.sleep(5_000);
    const meta = () => cluster.running(4).wholeView().groups.find(({ group }) => group === metaId)!;
    expect(meta()).toMatchObject({ acceptors: [1, 4, 5], coordinator: 1 });
    const { network } = Simulation.current!;
    for (const node of [1, 2, 3]) {
      if (loss === "kill") cluster.kill(node);
      else if (loss === "freeze") cluster.pause(node);
      else {
        for (const other of [4, 5]) {
          const [lost, survivor] = [cluster.machine(node).id, cluster.machine(other).id];
          if (loss !== "deaf") network.cut(lost, survivor);
          if (loss !== "mute") network.cut(survivor, lost);
        }
      }
    }
    await cluster.sleep(900);
    const write = (node: number) => clusterKv(cluster.at(node).context)!.put(`probe/${node}`, "");
    expect(await cluster.time(() => Promise.all([4, 5].map(write)))).toBeLessThan(1_500);
    // Links close after 10 s of silence, and are dialled again.
    const { promised } = meta();
    await cluster.sleep(15_000);
    expect(meta().promised).toBe(promised);
  });
}
