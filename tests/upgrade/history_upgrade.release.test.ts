/** Until all nodes are upgraded, checkpoints and data files stay readable for 0.2.0, with their history. */
import { expect } from "bun:test";
import { open } from "../../mod.ts";
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { ownCopy } from "../harness/operator.ts";
import { RealCluster, type RealNode } from "../harness/real_cluster.ts";
import { until } from "../harness/until.ts";
import { reachesLevel, restart, stop } from "./kit.ts";

const megabyte = "x".repeat(1_000_000);

needsRelease("a419f3e2")(
  "0.2.0 installs a checkpoint of today, and starts from one; afterwards history survives a restart",
  async () => {
    await using older = await OlderRelease.of("a419f3e2");
    await using cluster = await RealCluster.start({ command: older.command, durability: "async" });
    const [n1, n2, n3] = cluster.nodes as [RealNode, RealNode, RealNode];
    for (const node of cluster.nodes) await reachesLevel(node, 3);
    for (const node of [n1, n2]) await restart([node]);
    await stop(n3);
    await using client = await open(n2.url);
    /** Fills several data files, mostly with replaced values, so that checkpoints are written and the log is trimmed. */
    const overwrite = async (text: string): Promise<void> => {
      for (let n = 0; n < 100; n++) await client.kv.put(`large/${n % 5}`, megabyte);
      await client.kv.put("round", text);
    };
    await client.kv.put("first", "kept");
    await overwrite("mixed");

    n3.start(older.command);
    await restart([n1], older.command);
    await until(
      "n3 has installed a checkpoint",
      () => n3.output.includes("resumes from a checkpoint of another node"),
    );
    for (const node of [n1, n3]) {
      await until(`${node.name} has caught up`, async () => await ownCopy(node, "round") === "mixed");
      expect([await ownCopy(node, "first"), await ownCopy(node, "large/4") === megabyte]).toEqual([
        "kept",
        true,
      ]);
    }
    expect(n1.output).not.toMatch(/Cannot restore|damaged/);

    for (const node of [n1, n3]) await restart([node]);
    for (const node of cluster.nodes) await reachesLevel(node, currentLevel);
    const { position } = await client.kv.scan({ limit: 1 });
    await client.kv.put("first", "replaced");
    for (let n = 0; n < 40; n++) await client.kv.put(`large/${n % 5}`, megabyte);
    await restart(cluster.nodes);
    for (const { url } of cluster.nodes) {
      await using at = await open(url);
      expect((await at.kv.get("first", { at: position }))!.text()).toBe("kept");
    }
  },
  120_000,
);
