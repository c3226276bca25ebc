/** While a node runs an earlier release, no command is ordered that it would skip. */
import { expect, test } from "bun:test";
import { open } from "../../mod.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { newMachine, succeed } from "../harness/operator.ts";
import { RealCluster, type RealNode, sourceCommand } from "../harness/real_cluster.ts";
import { testedBinary } from "../harness/tested_binary.ts";
import { until } from "../harness/until.ts";

const current = testedBinary ?? sourceCommand;

const levelAt = async (node: RealNode) => (await (await fetch(`${node.url}/v1/cluster`)).json()).commandLevel;
const reachesLevel3 = (node: RealNode) =>
  until(`${node.name} has level 3`, async () => await levelAt(node) === 3);

async function restart(node: RealNode, command = current) {
  node.signal("SIGTERM");
  await node.exited();
  node.start(command);
  await node.ready();
}

needsRelease("d04397d")(
  "two new nodes and one of d04397d bootstrap a cluster, whose replicas agree after the upgrade",
  async () => {
    await using older = await OlderRelease.of("d04397d");
    await using cluster = await RealCluster.start({ commands: [current, current, older!.command] });
    const [n1, , n3] = cluster.nodes as [RealNode, RealNode, RealNode];
    await using client = await open(n1.url);
    await client.log("audit").create();
    const refused = async (path: string, init: RequestInit) => {
      const response = await fetch(n1.url + path, init);
      expect([response.status, await response.json()]).toMatchObject([503, {
        code: "joining",
        outcome: "none",
        detail: expect.stringContaining("n3 cannot be reached, or must be upgraded first"),
      }]);
    };
    await Promise.all([
      refused("/v1/logs/audit?first=1000", { method: "PUT" }),
      refused("/v1/logs/audit/retention?max-records=1", { method: "PUT" }),
      refused("/v1/logs/kept?max-records=1", { method: "PUT" }),
    ]);
    // The refusal reported that nothing was applied.
    expect((await client.logs()).map(({ name }) => name)).toEqual(["audit"]);

    await restart(n3);
    for (const [offset, { url }] of cluster.nodes.entries()) {
      await using at = await open(url);
      expect(await at.log("audit").append("x")).toMatchObject({ first: offset });
    }
    const response = await fetch(`${n1.url}/v1/logs/audit/retention?max-records=9`, { method: "PUT" });
    expect(response.status).toBe(200);
  },
  120_000,
);

for (const [release, level] of [["c2bd5cb", 1], ["3731bca9", 2]] as const) {
  needsRelease(release)(
    `the level rises when the last node of ${release} is upgraded, and then that release is kept out`,
    async () => {
      await using older = await OlderRelease.of(release);
      await using cluster = await RealCluster.start({ commands: [current, current, older!.command] });
      const [n1, n2, n3] = cluster.nodes as [RealNode, RealNode, RealNode];
      await using client = await open(n1.url);
      // What that release knows works meanwhile.
      await client.kv.put("a", "b", { ttlMs: 60_000 });
      await client.txn().sum("hits", 1).commit();
      await client.log("jobs").create({ retention: { records: 5 } });
      await until("the common level is recorded", async () => await levelAt(n1) === level);
      // So does a rollback.
      await restart(n2, older!.command);
      await restart(n3);
      expect(Math.max(await levelAt(n1), await levelAt(n3))).toBeLessThanOrEqual(level);
      await restart(n2);
      for (const node of cluster.nodes) await reachesLevel3(node);

      // From now on that release neither joins nor starts on a node's directory.
      const n4 = await newMachine(cluster, "n4", { command: older!.command });
      const printed = await succeed(n1, `nodes invite n4 --link 127.0.0.1:${n4.linkPort}`);
      n4.args = ["--node.data", n4.directory, "--join", printed.match(/ci1_[\w-]+/)![0]];
      n4.start();
      expect([await n4.exited() === 0, n4.output]).toEqual([false, expect.stringContaining("Cannot join")]);
      await expect(restart(n3, older!.command)).rejects.toThrow("its format is 5");
    },
    120_000,
  );
}

test("a cluster records its level without being asked, and keeps it while a node is down", async () => {
  await using cluster = await RealCluster.start();
  const [n1, , n3] = cluster.nodes as [RealNode, RealNode, RealNode];
  await reachesLevel3(n1);
  await n3.kill();
  await restart(n1);
  await using client = await open(n1.url);
  expect(await client.kv.put("a", "b", { ttlMs: 60_000 })).toMatchObject({ ok: true });
  await reachesLevel3(n1);
}, 120_000);
