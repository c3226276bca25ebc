/** Key ranges that are edited around an upgrade from 0.4.0, which records none. */
import { expect } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { open } from "../../mod.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { runProgram } from "../harness/program.ts";
import { RealCluster, type RealNode } from "../harness/real_cluster.ts";
import { current, peerReleases, reachesLevel, restart, stop } from "./kit.ts";

const [{ commit, level }] = peerReleases;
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

needsRelease(commit)(
  "a standalone node refuses a new edit at its upgrade, but not one that 0.4.0 has run with",
  async () => {
    await using older = await OlderRelease.of(commit);
    await using cluster = await RealCluster.start({ nodes: 1, command: older.command, groups });
    const node = cluster.nodes[0]!;
    await put(node, "user/ada");
    await stop(node);
    edit(node, "x", "m");
    node.start(current);
    expect(await node.exited()).toBe(2);
    expect(node.output).toContain("carillon keys move second --from m");
    edit(node, "m", "x");
    node.start(current);
    await node.ready();
    expect(await get(node, "user/ada")).toBe("user/ada");

    await using other = await RealCluster.start({ nodes: 1, command: older.command, groups });
    const hiding = other.nodes[0]!;
    await put(hiding, "user/ada");
    edit(hiding, "x", "m");
    await restart([hiding], older.command);
    await restart([hiding]);
    expect(await get(hiding, "user/ada")).toBeUndefined();
  },
  180_000,
);

needsRelease(commit)(
  "a node refuses an edit at its upgrade if its peers still run the previous file",
  async () => {
    await using older = await OlderRelease.of(commit);
    await using cluster = await RealCluster.start({ command: older.command, groups });
    const [first, second] = cluster.nodes as [RealNode, RealNode];
    await put(second, "user/ada");
    await stop(first);
    edit(first, "x", "m");
    for (let starts = 0; starts < 2; starts++) {
      first.start(current);
      expect(await first.exited()).not.toBe(0);
      expect(first.output).toContain("carillon keys move second --from m --before x");
    }
    edit(first, "m", "x");
    first.start(current);
    await first.ready();
    expect(await get(first, "user/ada")).toBe("user/ada");
  },
  180_000,
);

needsRelease(commit)(
  "so does a node without a disk",
  async () => {
    await using older = await OlderRelease.of(commit);
    await using cluster = await RealCluster.start({ command: older.command, groups, durability: "memory" });
    const [first, second] = cluster.nodes as [RealNode, RealNode];
    await put(second, "user/ada");
    await reachesLevel(second, level);
    await stop(first);
    edit(first, "x", "m");
    first.start(current);
    expect(await first.exited()).not.toBe(0);
    expect(first.output).toContain("carillon keys move second --from m --before x");
  },
  180_000,
);

needsRelease(commit)(
  "nodes that are edited and upgraded together refuse to hide a key of their last run",
  async () => {
    await using older = await OlderRelease.of(commit);
    await using cluster = await RealCluster.start({ command: older.command, groups });
    const { nodes } = cluster;
    const [first, second] = nodes as [RealNode, RealNode];
    await put(second, "user/ada");
    await stop(...nodes);
    for (const node of nodes) edit(node, "x", "m");
    second.start(current);
    first.start(current);
    // One refusal costs the other node its quorum.
    const refusing = await Promise.any([first, second].map((node) => node.exited().then(() => node)));
    expect(refusing.output).toContain("carillon keys move second --from m");
    await Promise.all([first.kill(), second.kill()]);
    for (const node of nodes) edit(node, "m", "x");
    for (const node of nodes) node.start(current);
    await cluster.ready();
    expect(await get(first, "user/ada")).toBe("user/ada");
  },
  180_000,
);

needsRelease(commit)(
  "harmless edits work during a hold, after a rollback, and at the next upgrade",
  async () => {
    await using older = await OlderRelease.of(commit);
    await using cluster = await RealCluster.start({ command: older.command, groups });
    const { nodes } = cluster;
    const [first, second] = nodes as [RealNode, RealNode];
    expect(await runProgram(["upgrade", "hold", first.directory])).toMatchObject({ code: 0 });
    await restart([first]);
    // The second start has a record, and checks its edit beside nodes of 0.4.0.
    for (const node of nodes) edit(node, "x", "m");
    await restart([first]);
    await restart(nodes.slice(1), older.command);
    await put(first, "user/ada");
    expect(await get(second, "user/ada")).toBe("user/ada");

    // This outdates the records of the first node and of the configuration group.
    for (const node of nodes) edit(node, "m", "f");
    await restart(nodes, older.command);
    await put(first, "g");
    await restart([first]);
    await reachesLevel(first, level);
    expect([await get(first, "g"), await get(first, "user/ada")]).toEqual(["g", "user/ada"]);
  },
  180_000,
);
