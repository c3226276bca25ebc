/** Nodes without a role in a group follow its log in c2bd5cb, and leave it after the upgrade. */
import { expect } from "bun:test";
import { open } from "../../mod.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { RealCluster, type RealNode } from "../harness/real_cluster.ts";
import { until } from "../harness/until.ts";
import { accepted, restart, statusAt, testMs } from "./kit.ts";

/** How far the node has the log of each group. */
async function decidedAt(node: RealNode): Promise<number[]> {
  return (await statusAt(node))!.groups.map(({ decided }) => decided);
}

needsRelease("c2bd5cb")(
  "a ring passes through proposers until the upgrade, and restarts need no configuration group",
  async () => {
    await using older = await OlderRelease.of("c2bd5cb");
    await using cluster = await RealCluster.start({
      nodes: 4,
      command: older.command,
      groups: [
        '[groups.a]\nacceptors = ["n1", "n2"]\nlearners = ["n1", "n2"]\nring = ["n1", "n4", "n2"]\nshape = "ring"\nkeys = { to = "m" }',
        '[groups.b]\nacceptors = ["n3"]\nlearners = ["n3", "n4"]\nkeys = { from = "m" }',
      ],
    });
    const [n1, n2, n3, n4] = cluster.nodes as [RealNode, RealNode, RealNode, RealNode];
    const writeAt = async (node: RealNode, keys: readonly string[], connect = open): Promise<void> => {
      await using client = await connect(node.url);
      for (const key of keys) {
        await accepted(() => client.kv.put(key, node.name));
        expect((await client.kv.get(key))?.text()).toBe(node.name);
      }
    };
    for (const node of cluster.nodes) await writeAt(node, ["a", "z"], (await older.library()).open);
    for (const node of cluster.nodes) {
      await until(
        `${node.name} has both logs`,
        async () => (await decidedAt(node)).every((decided) => decided > 4),
      );
    }

    await restart(cluster.nodes);
    for (const [node, group] of [[n1, 1], [n2, 1], [n3, 0], [n4, 0]] as const) {
      await until(`${node.name} has left the other group`, async () => (await decidedAt(node))[group] === 0);
    }
    for (const node of cluster.nodes) await writeAt(node, ["a", "z"]);

    // The configuration group loses two of its three acceptors.
    await Promise.all([n1, n2, n4].map((node) => node.kill()));
    n4.start();
    await n4.ready();
    await writeAt(n4, ["z"]);
    expect((await decidedAt(n4))[0]).toBe(0);
  },
  testMs,
);
