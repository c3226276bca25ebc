/** Nodes of 0.1.x are refused, so none is sent a command that it would skip. They are upgraded with all nodes stopped. */
import { expect } from "bun:test";
import { open } from "../../mod.ts";
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { carillon, ownCopy } from "../harness/operator.ts";
import { RealCluster, type RealNode } from "../harness/real_cluster.ts";
import { until } from "../harness/until.ts";
import { untilVotingIsRecorded } from "../harness/voting.ts";
import { current, reachesLevel, restart, statusAt, stop } from "./kit.ts";

type Three = [RealNode, RealNode, RealNode];

function refusalOf(peer: RealNode, at: RealNode): Promise<string> {
  return until(
    `${at.name} refuses ${peer.name}`,
    async () => (await statusAt(at))?.nodes.find(({ name }) => name === peer.name)?.refusal,
  );
}

async function write(node: RealNode, key: string): Promise<void> {
  const put = () => fetch(`${node.url}/v1/kv/${key}`, { method: "PUT", body: node.name });
  await until(`${node.name} accepts a write`, () => put().then(({ ok }) => ok, () => false));
}

/** With the release that follows each on the way without downtime. */
const releases = [["d04397d", "3731bca9"], ["c2bd5cb", "3731bca9"], ["3731bca9", "a419f3e2"]] as const;

for (const [release, next] of releases) {
  needsRelease(release, next)(
    `a node that is upgraded alone among ${release} names the steps, and can follow them`,
    async () => {
      await using older = await OlderRelease.of(release);
      await using between = await OlderRelease.of(next);
      await using cluster = await RealCluster.start({ command: older.command });
      const [n1, n2, n3] = cluster.nodes as Three;
      await write(n1, "before");
      await stop(n1);
      n1.start(current);
      const refusal = await refusalOf(n2, n1);
      await refusalOf(n3, n1);
      expect(refusal).toMatch(
        /^node n2 .* to 0.2.0 first.*stop all nodes and upgrade them together$/,
      );
      expect(n1.output).toContain(refusal);
      expect((await carillon(n1, "status")).stdout).toContain(refusal);
      const { findings } = JSON.parse((await carillon(n1, "doctor --json")).stdout);
      expect(findings).toContainEqual({
        level: "wrong",
        what: "release",
        text: expect.stringContaining("node n3 is refused"),
        remedy: expect.stringContaining("0.2.0"),
      });
      expect(JSON.stringify(findings)).not.toContain("carillon recover");

      // The older nodes are a quorum of their own.
      await write(n2, "meanwhile");
      expect(await ownCopy(n1, "meanwhile")).toBeNull();
      await restart([n1], between.command);
      await until("n1 has caught up", async () => await ownCopy(n1, "meanwhile") === "n2");
    },
    120_000,
  );

  needsRelease(release)(
    `a node of ${release} that misses an upgrade with all nodes stopped gets nothing until it is upgraded too`,
    async () => {
      await using older = await OlderRelease.of(release);
      await using cluster = await RealCluster.start({ command: older.command });
      const [n1, n2, n3] = cluster.nodes as Three;
      await write(n3, "before");
      await untilVotingIsRecorded(n1.directory, n2.directory);
      await Promise.all(cluster.nodes.map((node) => node.kill()));
      for (const node of [n1, n2]) node.start(current);
      await write(n1, "after");
      await using client = await open(n1.url);
      // Commands of level 2, which 0.1.0 and 0.1.1 would skip.
      await client.kv.increment("count", 1, { ttlMs: 600_000 });
      await client.log("a/jobs").create({ consumers: ["worker"] });

      n3.start(older.command);
      expect(await refusalOf(n3, n1)).toMatch(/runs 0\.1\.x.*(upgrade it too|upgrade them together)$/);
      await refusalOf(n3, n2);
      await write(n2, "meanwhile");
      expect([await ownCopy(n3, "after"), await ownCopy(n3, "meanwhile")]).toEqual([null, null]);
      expect((await statusAt(n1))!.notReady).toEqual([]);

      await restart([n3]);
      await until("n3 has caught up", async () => await ownCopy(n3, "meanwhile") === "n2");
      expect([await ownCopy(n3, "before"), await ownCopy(n3, "count")]).toEqual(["n3", "1"]);
      for (const node of cluster.nodes) await reachesLevel(node, currentLevel);
      await expect(restart([n1], older.command)).rejects.toThrow(`its format is ${currentLevel + 2}`);
    },
    120_000,
  );
}

needsRelease("3731bca9", "a419f3e2")(
  "nodes of 0.2.0 are refused until their cluster has level 3",
  async () => {
    await using older = await OlderRelease.of("3731bca9");
    await using between = await OlderRelease.of("a419f3e2");
    await using cluster = await RealCluster.start({ command: older.command });
    const [n1, n2, n3] = cluster.nodes as Three;
    for (const node of cluster.nodes) await reachesLevel(node, 2);
    await restart([n2], between.command);
    await stop(n1);
    n1.start(current);
    expect(await refusalOf(n2, n1)).toContain("until they report command level 3");
    await write(n2, "meanwhile");
    expect(await ownCopy(n1, "meanwhile")).toBeNull();

    for (const node of [n1, n3]) await restart([node], between.command);
    for (const node of cluster.nodes) await reachesLevel(node, 3);
    await restart([n1]);
    await write(n2, "after");
    await until("n1 follows", async () => await ownCopy(n1, "after") === "n2");
  },
  120_000,
);
