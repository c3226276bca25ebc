/** A cluster is upgraded while both of its regions send commands for both groups. */
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { PairLoad } from "../harness/outage/pair_load.ts";
import { Regions, restart } from "../harness/regions.ts";
import { current, reachesLevel } from "./kit.ts";

needsRelease("a419f3e2")(
  "hot transfers, appends and messages between regions continue through an upgrade",
  async () => {
    await using older = await OlderRelease.of("a419f3e2");
    const pair = ["fra", "iad"] as const;
    await using regions = await Regions.start(pair, { command: older.command, isSparse: true });
    const { nodes } = regions.cluster;
    for (const node of nodes) await reachesLevel(node, 3);
    const load = await PairLoad.start(regions, pair);
    try {
      await load.progress(4);
      // First both groups have both releases, then one has only this release while the other has mostly the older one.
      for (const index of [0, 3, 1, 2, 4, 5]) {
        await restart(nodes[index]!, current);
        await load.progress(6);
      }
      // Commands are in flight when the level rises.
      for (const node of nodes) await reachesLevel(node, currentLevel);
      await load.progress(20);
      await load.stop();
      for (const node of nodes) await load.verify(await regions.client([node]));
      await load.verifyMessages();
    } finally {
      load.abandon();
    }
  },
  240_000,
);

needsRelease("3731bca9")(
  "commands that 0.1.2 has left in flight are finished after an upgrade with all nodes stopped",
  async () => {
    await using older = await OlderRelease.of("3731bca9");
    const pair = ["fra", "iad"] as const;
    await using regions = await Regions.start(pair, { command: older.command, isSparse: true });
    const { nodes } = regions.cluster;
    for (const node of nodes) await reachesLevel(node, 2);
    const load = await PairLoad.start(regions, pair);
    try {
      await load.progress(4);
      await Promise.all(nodes.map((node) => node.kill()));
      for (const node of nodes) node.start(current);
      await Promise.all(nodes.map((node) => node.ready()));
      for (const node of nodes) await reachesLevel(node, currentLevel);
      await load.progress(6);
      await load.stop();
      for (const node of nodes) await load.verify(await regions.client([node]));
      await load.verifyMessages();
    } finally {
      load.abandon();
    }
  },
  240_000,
);
