/** While global data is unused, a region's calls cost the other regions nothing. */
import { expect, test } from "bun:test";
import { roundTripMs } from "../../../edge/cli/demo/distances.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import { Cluster } from "../../harness/cluster.ts";
import { until } from "../../harness/until.ts";
import { nodesIn } from "../cluster/regional.ts";

const regions = ["fra", "iad", "sin"];
const regionOf = (node: number): string => regions[Math.floor((node - 1) / 3)]!;
/** A whole number of each period of an idle node: heartbeats, renewals of leases and age probes. */
const windowMs = 30_000;

async function start(): Promise<Cluster> {
  const nodes = nodesIn({ fra: 3, iad: 3, sin: 3 });
  const topology = parseCluster({ nodes, regions: regions.map((name) => ({ name })), global: {} });
  const cluster = await Cluster.start(withMeta(topology), {
    delayMs: (from, to) =>
      regionOf(from) === regionOf(to) ? 0.25 : roundTripMs(regionOf(from), regionOf(to)) / 2,
  });
  await cluster.settled();
  const holdsLease = (node: number) => cluster.running(node).view().groups.some((group) => group.holdsLease);
  await until("all nodes hold leases", () => cluster.ids.every(holdsLease), 30_000);
  await cluster.sleep(5_000);
  return cluster;
}

/** The messages that nodes outside fra receive, by kind, while a node of fra makes a call at each interval. */
async function elsewhere(cluster: Cluster, everyMs: number, call: (index: number) => Promise<unknown>) {
  const counts = new Map<string, number>();
  const links = cluster.ids.map((node) => cluster.running(node).link!);
  const sends = links.map((link) => link.send);
  for (const [index, link] of links.entries()) {
    link.send = (envelope) => {
      const { to, message: { kind } } = envelope;
      counts.set(kind, (counts.get(kind) ?? 0) + to.filter((node) => regionOf(node) !== "fra").length);
      sends[index]!.call(link, envelope);
    };
  }
  const calls = Array.from(
    { length: windowMs / everyMs },
    (_, index) => cluster.sleep(index * everyMs).then(() => call(index)),
  );
  await Promise.all([...calls, cluster.sleep(windowMs)]);
  for (const [index, link] of links.entries()) link.send = sends[index]!;
  return counts;
}

test("regional writes add no message in other regions while global data is unused", async () => {
  await using cluster = await start();
  const idle = await elsewhere(cluster, windowMs, () => Promise.resolve());
  expect(idle.get("heartbeat")).toBe(6 * 8 * windowMs / 250);
  // At the two longer intervals, fra becomes idle after each write.
  for (const everyMs of [20, 330, 1_000]) {
    const put = (index: number) => cluster.node(1 + index % 3).kv.put(`fra/${index}`, "x");
    const loaded = await elsewhere(cluster, everyMs, put);
    const added = [...loaded].filter(([kind, count]) => count > (idle.get(kind) ?? 0));
    expect({ everyMs, added }).toEqual({ everyMs, added: [] });
  }
});

test("once global data is written, its coordinator and the other members beat frequently", async () => {
  await using cluster = await start();
  const loaded = await elsewhere(cluster, 200, (index) => cluster.node(1).kv.put(`global/${index}`, "x"));
  expect(loaded.get("heartbeat")).toBeGreaterThan(1.5 * 6 * 8 * windowMs / 250);
});
