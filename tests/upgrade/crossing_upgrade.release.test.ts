/** A cluster is upgraded while both of its regions send commands for both groups. */
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { PairLoad } from "../harness/outage/pair_load.ts";
import { Regions, restart } from "../harness/regions.ts";
import { current, peerReleases, reachesLevel, testMs } from "./kit.ts";

const [{ commit, level }] = peerReleases;

needsRelease(commit)(
  "hot transfers, appends and messages between regions continue through an upgrade",
  async () => {
    await using older = await OlderRelease.of(commit);
    const pair = ["fra", "iad"] as const;
    await using regions = await Regions.start(pair, { command: older.command, isSparse: true });
    const { nodes } = regions.cluster;
    for (const node of nodes) await reachesLevel(node, level);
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
  testMs,
);
