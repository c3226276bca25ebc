/** Key ranges that are edited around an upgrade from 0.5.0, which runs from its files. */
import { expect } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { open } from "../../mod.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { runProgram } from "../harness/program.ts";
import { RealCluster, type RealNode } from "../harness/real_cluster.ts";
import { until } from "../harness/until.ts";
import { current, reachesLevel, restart, stop } from "./kit.ts";

const commit = "604251765";
const groups = ['[groups.main]\nkeys = { to = "x" }', '[groups.second]\nkeys = { from = "x" }'];

function edit({ config }: RealNode, from: string, to: string): void {
  writeFileSync(config, readFileSync(config, "utf8").replaceAll(`= "${from}" }`, `= "${to}" }`));
}

async function put({ url }: RealNode, key: string): Promise<void> {
  await using client = await open(url);
  await client.kv.put(key, key, { timeoutMs: 30_000 });
}

async function get({ url }: RealNode, key: string): Promise<string | undefined> {
  await using client = await open(url);
  return (await client.kv.get(key, { timeoutMs: 30_000 }))?.text();
}

async function versionAt({ url }: RealNode): Promise<number> {
  await using client = await open(url);
  return (await client.admin.config()).version;
}

needsRelease(commit)(
  "a standalone node ignores an edit at its upgrade, and applies it on request",
  async () => {
    await using older = await OlderRelease.of(commit);
    await using cluster = await RealCluster.start({ nodes: 1, command: older.command, groups });
    const node = cluster.nodes[0]!;
    await put(node, "user/ada");
    edit(node, "x", "m");
    await restart([node]);
    expect([await get(node, "user/ada"), node.output]).toEqual([
      "user/ada",
      expect.stringContaining("carillon config apply FILE"),
    ]);
    const env = { CARILLON_URL: node.url };
    expect(await runProgram(["config", "apply", node.config, "--yes"], { env })).toMatchObject({ code: 0 });
    expect(await get(node, "user/ada")).toBe("user/ada");
  },
  600_000,
);

needsRelease(commit)(
  "an upgraded node stores the edit that 0.5.0 has accepted without it, and 0.5.0 follows that",
  async () => {
    await using older = await OlderRelease.of(commit);
    await using cluster = await RealCluster.start({ command: older.command, groups });
    const [first, second, third] = cluster.nodes as [RealNode, RealNode, RealNode];
    for (const node of cluster.nodes) await reachesLevel(node, 6);
    await put(third, "a");
    await stop(third);
    for (const node of cluster.nodes) edit(node, "x", "m");
    await restart([first, second], older.command);
    await put(first, "user/ada");

    third.start(current);
    await until(
      () => `0.5.0 has the configuration: ${third.output}`,
      async () => await versionAt(first) > 0,
      60_000,
    );
    await third.ready();
    expect(await get(third, "user/ada")).toBe("user/ada");

    // Neither release takes an edit from now on, and the node can be rolled back.
    for (const node of [first, third]) {
      edit(node, "m", "z");
      await restart([node], older.command);
      expect(await get(node, "user/ada")).toBe("user/ada");
    }
  },
  600_000,
);
