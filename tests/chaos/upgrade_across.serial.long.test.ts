/** Two regions of an earlier release are upgraded, with commands for both of their groups in flight all the time. */
import { expect } from "bun:test";
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { builtCommand, type RealNode } from "../harness/real_cluster.ts";
import { Regions, restart } from "../harness/regions.ts";
import { rideOut, startPairs } from "../harness/outage/outage.ts";
import { describeIncident } from "../harness/outage/timings.ts";
import { peerReleases, reachesLevel, statusAt } from "../upgrade/kit.ts";

type Upgrade = (nodes: readonly RealNode[], progress: () => Promise<unknown>) => Promise<void>;

const nodeByNode = (level: number): Upgrade => async (nodes, progress) => {
  for (const node of nodes) await reachesLevel(node, level);
  for (const [index, node] of nodes.entries()) {
    await progress();
    for (const upgraded of nodes.slice(0, index)) {
      expect((await statusAt(upgraded))!.commandLevel).toBeLessThanOrEqual(level);
    }
    await restart(node, builtCommand());
  }
};

/** The journals end with commands that only some of their groups have ordered. Before 0.1.2, no replica votes on them. */
const allAtOnce: Upgrade = async (nodes, progress) => {
  await progress();
  await Promise.all(nodes.map((node) => node.kill()));
  for (const node of nodes) node.start(builtCommand());
  await Promise.all(nodes.map((node) => node.ready()));
};

const upgrades = [
  ...peerReleases.map(({ commit, level }) => [commit, nodeByNode(level)] as const),
  ["c2bd5cb", allAtOnce],
] as const;

for (const [commit, upgrade] of upgrades) {
  needsRelease(commit)(
    `commands for two groups stay atomic through an upgrade from ${commit}, and then an outage stays local`,
    async () => {
      // Before the load starts, because building takes a while.
      builtCommand();
      await using older = await OlderRelease.of(commit);
      await using regions = await Regions.start(["fra", "iad"], { command: older.command });
      const pairs = await startPairs(regions);
      using _ = { [Symbol.dispose]: () => pairs.forEach((load) => load.abandon()) };
      const order = [0, 1, 2].flatMap((place) =>
        regions.names.map((region) => regions.nodesOf(region)[place]!)
      );
      await upgrade(order, () => pairs[0]!.progress(2));
      for (const node of order) await reachesLevel(node, currentLevel);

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
}
