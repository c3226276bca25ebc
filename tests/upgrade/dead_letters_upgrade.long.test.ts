/** Nodes of 0.5.0 and of this release replay each other's dead letters. */
import { expect } from "bun:test";
import { open } from "../../mod.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { RealCluster } from "../harness/real_cluster.ts";
import { until } from "../harness/until.ts";
import { allLinked, peerReleases, reachesLevel, restart, testMs } from "./kit.ts";

const [{ commit, level }] = peerReleases;

needsRelease(commit)(
  "a queue and its dead-letter log may be at nodes of different releases",
  async () => {
    await using older = await OlderRelease.of(commit);
    await using cluster = await RealCluster.start({
      nodes: 2,
      command: older.command,
      groups: [
        '[groups.a]\nacceptors = ["n1"]\nlearners = ["n1"]\nkeys = { to = "m" }',
        '[groups.b]\nacceptors = ["n2"]\nlearners = ["n2"]\nkeys = { from = "m" }',
      ],
    });
    await reachesLevel(cluster.nodes[0]!, level);
    await using carillon = await open(cluster.nodes[0]!.url, { nearest: false, discover: false });
    for (const [name, group, other] of [["new", "a", "b"], ["old", "b", "a"]] as const) {
      await carillon.log(name).create({ group, consumers: ["w"] });
      await carillon.log(`${name}-failed`).create({ group });
      await carillon.admin.moveLogs(other, { name: `${name}-failed` });
      await until("the move has ended", async () => (await carillon.admin.config()).pending.length === 0);
    }
    await restart([cluster.nodes[0]!]);
    await allLinked(cluster.nodes);
    for (const log of [carillon.log("new"), carillon.log("old")]) {
      const consumer = log.consumer("w");
      const take = async () => (await consumer.take({ limit: 10 })).jobs;
      await log.appendAll(["a", "b"]);
      await consumer.settle({ fail: (await take()).map(({ id }) => id) });
      await log.trim(1);
      expect([await log.replay("w", { limit: 1 }), await log.replay("w"), await consumer.info()])
        .toMatchObject([{ count: 1, skipped: 0 }, { count: 1, skipped: 0 }, { deadLetters: 0 }]);
      expect((await take()).map((job) => job.text())).toEqual(["a", "b"]);
    }
  },
  testMs,
);
