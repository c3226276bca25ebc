/** A new group may get the name of one that was removed, and checkpoints and state checks use that name. */
import { expect, test } from "bun:test";
import { copyFileSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { parseTopology } from "../../../../core/topology.ts";
import type { CheckpointLimits } from "../../../../edge/storage/checkpoints/limits.ts";
import { slow } from "../../../harness/slow.ts";
import { until } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { again, checkpointFiles, inDirectory, Node, topologyOf } from "./kit.ts";

onVirtualTime();

test("a group does not start from the checkpoint of a removed group of the same name", async () => {
  await inDirectory(async (directory) => {
    const topology = await topologyOf(1);
    const later = { ...topology, groups: topology.groups.map((group) => ({ ...group, id: group.id + 10 })) };
    const [from, to] = [join(directory, "old"), join(directory, "new")];
    const old = await Node.start(topology, 1, from, "sync");
    await old.services.kv.put("key", "of the old group");
    await old.checkpoints.makeAll();
    await old.stop();
    await (await Node.start(later, 1, to, "sync")).stop();
    const files = readdirSync(join(from, "n1")).filter((file) => /^(checkpoint|data)-/.test(file));
    expect(files).not.toEqual([]);
    for (const file of files) copyFileSync(join(from, "n1", file), join(to, "n1", file));

    const node = await Node.start(later, 1, to, "sync");
    const entry = await node.services.kv.get("key");
    await node.checkpoints.forgetOthers();
    await node.stop();
    expect([entry, node.checkpoints.stats().damaged]).toEqual([null, 0]);
    expect((await checkpointFiles(join(to, "n1"))).filter((file) => files.includes(file))).toEqual([]);
  });
});

/** For n1 and n2, "main" is group 2. For n3, which has missed the removal, it is still group 1. */
function withLaggingNode(
  limits: Partial<CheckpointLimits>,
  body: (nodes: Node[], directory: string) => Promise<void>,
): Promise<void> {
  return inDirectory(async (directory) => {
    const members = (await topologyOf(3)).nodes.map(({ name, link }) => ({ name, link }));
    const nodes = await Promise.all([1, 2, 3].map((self) => {
      const group = self === 3 ? { id: 1, acceptors: ["n3"] } : { id: 2, acceptors: ["n1", "n2"] };
      const groups = [{ name: "main", keys: [{}], ...group }];
      return Node.start(
        parseTopology({ cluster: "test", nodes: members, groups }),
        self,
        directory,
        "sync",
        limits,
      );
    }));
    try {
      await again(() => nodes[0]!.services.kv.put("key", "new"));
      await again(() => nodes[2]!.services.kv.put("key", "old"));
      await body(nodes, directory);
    } finally {
      await Promise.all(nodes.map((node) => node.stop()));
    }
  });
}

slow.test("states of two groups with the same name are not compared", () =>
  withLaggingNode({ stateCheckMs: 100 }, async (nodes) => {
    const states = () => nodes.map((node) => node.checkpoints.states()[0]!);
    await until("the nodes are linked", () => nodes[0]!.running.checkpointing.isReachable(3));
    const before = states()[0]!.checks;
    // A round that began before the link was up need not have asked n3.
    await until("two more checks", async () => {
      await again(() => nodes[0]!.services.kv.put("key", "new"));
      return states()[0]!.checks >= before + 2;
    });
    expect(states().map(({ mismatches, differs }) => [mismatches, differs])).toEqual(
      nodes.map(() => [0, false]),
    );
  }));

test("a peer's checkpoint of another group with the same name does not displace the node's own", () =>
  withLaggingNode({ stateCheckMs: 0, wantedMs: 3_600_000, everyBytes: 1 << 30 }, async (nodes, directory) => {
    const [n1, , n3] = nodes as [Node, Node, Node];
    for (const node of [n3, n3, n1]) {
      await again(() => node.services.kv.put("key", "later"));
      await node.checkpoints.makeAll();
    }
    const own = await checkpointFiles(join(directory, "n3"));
    expect(own).toHaveLength(2);
    n3.services.replicas[0]!.lose();
    const served = () => nodes.reduce((sum, node) => sum + node.checkpoints.stats().served, 0);
    const { bytes } = n1.checkpoints.stats().replicas[0]!;
    await until("n3 has fetched it repeatedly", () => served() >= 3 * bytes);
    expect([await checkpointFiles(join(directory, "n3")), n3.checkpoints.stats().damaged]).toEqual([own, 0]);
  }));
