/** Two regions of an earlier release are upgraded node by node, with commands for both of their groups in flight all the time. */
import { expect } from "bun:test";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { builtCommand, type RealNode } from "../harness/real_cluster.ts";
import { Regions, restart } from "../harness/regions.ts";
import { rideOut, startPairs } from "../harness/outage/outage.ts";
import { describeIncident } from "../harness/outage/timings.ts";
import { until } from "../harness/until.ts";

const commit = "c2bd5cb";

async function levelAt({ url }: RealNode): Promise<number | undefined> {
  return (await (await fetch(`${url}/v1/cluster`)).json() as { commandLevel?: number }).commandLevel;
}

needsRelease(commit)(
  `commands for two groups stay atomic through an upgrade from ${commit}, and then an outage stays local`,
  async () => {
    const command = builtCommand();
    await using older = await OlderRelease.of(commit);
    await using regions = await Regions.start(["fra", "iad"], { command: older.command });
    const pairs = await startPairs(regions);
    using _ = { [Symbol.dispose]: () => pairs.forEach((load) => load.abandon()) };
    const order = [0, 1, 2].flatMap((place) =>
      regions.names.map((region) => regions.nodesOf(region)[place]!)
    );
    for (const [index, node] of order.entries()) {
      await pairs[0]!.progress(2);
      for (const upgraded of order.slice(0, index)) expect(await levelAt(upgraded)).toBeLessThan(2);
      await restart(node, command);
    }
    for (const node of order) await until(`${node.name} has level 3`, async () => await levelAt(node) === 3);

    // This also checks every command since the start.
    const { served, refused, trimmedMessages } = await rideOut(regions, pairs, {
      mode: "killed",
      lost: "iad",
      forMs: 0,
      bytes: 0,
      restarted: regions.nodesOf("fra").slice(0, 1),
    });
    expect([...served.failures, ...refused.failures].map(describeIncident)).toEqual([]);
    expect([...served.durations.keys()]).toContainValues(["put", "get", "append", "expiry"]);
    expect(trimmedMessages).toBe(0);
  },
  180_000,
);
