/** Nodes older than 3731bca9 are refused, so none is sent a command that it would skip. They are upgraded with all nodes stopped. */
import { expect } from "bun:test";
import { open } from "../../mod.ts";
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

for (const release of ["d04397d", "c2bd5cb"]) {
  needsRelease(release, "3731bca9")(
    `a node that is upgraded alone among ${release} names the steps, and can follow them`,
    async () => {
      await using older = await OlderRelease.of(release);
      await using between = await OlderRelease.of("3731bca9");
      await using cluster = await RealCluster.start({ command: older.command });
      const [n1, n2, n3] = cluster.nodes as Three;
      await write(n1, "before");
      await stop(n1);
      n1.start(current);
      const refusal = await refusalOf(n2, n1);
      await refusalOf(n3, n1);
      expect(refusal).toMatch(
        /^node n2 .* to 0.1.0 \(3731bca9\) first.*stop all nodes and upgrade them together$/,
      );
      expect(n1.output).toContain(refusal);
      expect((await carillon(n1, "status")).stdout).toContain(refusal);
      const { findings } = JSON.parse((await carillon(n1, "doctor --json")).stdout);
      expect(findings).toContainEqual({
        level: "wrong",
        what: "release",
        text: expect.stringContaining("node n3 is refused"),
        remedy: expect.stringContaining("3731bca9"),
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
      // Commands of level 2, which that release would skip.
      await client.kv.increment("count", 1, { ttlMs: 600_000 });
      await client.log("a/jobs").create({ consumers: ["worker"] });

      n3.start(older.command);
      expect(await refusalOf(n3, n1)).toEndWith(
        "The cluster has been upgraded without it, so upgrade it too",
      );
      await refusalOf(n3, n2);
      await write(n2, "meanwhile");
      expect([await ownCopy(n3, "after"), await ownCopy(n3, "meanwhile")]).toEqual([null, null]);
      expect((await statusAt(n1))!.notReady).toEqual([]);

      await restart([n3]);
      await until("n3 has caught up", async () => await ownCopy(n3, "meanwhile") === "n2");
      expect([await ownCopy(n3, "before"), await ownCopy(n3, "count")]).toEqual(["n3", "1"]);
      for (const node of cluster.nodes) await reachesLevel(node, 4);
      await expect(restart([n1], older.command)).rejects.toThrow("its format is 6");
    },
    120_000,
  );
}

needsRelease("c2bd5cb", "3731bca9")(
  "a node of 3731bca9 is refused while it could pass commands on to an older one",
  async () => {
    await using older = await OlderRelease.of("c2bd5cb");
    await using between = await OlderRelease.of("3731bca9");
    await using cluster = await RealCluster.start({ command: older.command });
    const [n1, n2, n3] = cluster.nodes as Three;
    await write(n3, "before");
    await stop(n1, n2, n3);
    n1.start(current);
    n2.start(between.command);
    expect(await refusalOf(n2, n1)).toContain("Start n3 with 0.1.2 or later, or upgrade n2");

    n3.start(between.command);
    await cluster.ready();
    await using client = await open(n1.url);
    await client.kv.increment("count", 1, { ttlMs: 600_000 });
    for (const node of [n2, n3]) {
      await until(`${node.name} has applied it`, async () => await ownCopy(node, "count") === "1");
      await reachesLevel(node, 2);
    }
  },
  120_000,
);
