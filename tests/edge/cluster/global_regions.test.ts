/** Global data in a running cluster whose regions come and go, with the commands that an operator would type. */
import { expect } from "bun:test";
import { open } from "../../../mod.ts";
import { currentLevel } from "../../../services/call/levels/command_levels.ts";
import { carillon, newMachine, paste, put, succeed } from "../../harness/operator.ts";
import { RealCluster, type RealNode } from "../../harness/real_cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

slow.test("a third region makes global data survive, and another takes the place of a lost one", async () => {
  await using cluster = await RealCluster.start({ nodes: 2, regions: ["iad", "sin"] });
  const [iad] = cluster.nodes as [RealNode];
  await using client = await open(iad.url);
  const join = async (region: string): Promise<RealNode> => {
    const node = await newMachine(cluster, `${region}-1`);
    const addresses = `--link 127.0.0.1:${node.linkPort} --http ${node.url}`;
    paste((await succeed(iad, `nodes invite ${node.name} --region ${region} ${addresses}`)).trim(), node);
    await node.ready();
    return node;
  };
  const leasedBy = (...names: string[]): Promise<unknown> =>
    until(`${names} hold leases, and survive any region`, async () => {
      const { global, pending } = await client.admin.config();
      const holders = (await client.status()).groups.find(({ name }) => name === "global")?.leaseHolders;
      return pending.length === 0 && global!.survives.region && `${holders?.toSorted()}` === `${names}`;
    });

  await put(iad, "flags/dark", "on");
  await until(
    "the cluster can have read leases",
    async () => (await client.status()).commandLevel === currentLevel,
  );
  const added = await carillon(iad, "global add flags/");
  expect([added.code, added.stderr]).toEqual([0, expect.stringContaining("global data would not survive")]);
  const fra = await join("fra");
  await leasedBy("fra-1", "n1", "n2");
  expect((await client.admin.config()).global!.home).toBe("fra");

  await fra.kill();
  await until("writes continue", () => client.kv.put("flags/dark", "off").then(() => true, () => false));
  expect((await carillon(iad, "doctor")).stdout).toContain("has no read lease on fra-1");
  const gru = await join("gru");
  await succeed(iad, "nodes remove fra-1");
  await leasedBy("gru-1", "n1", "n2");
  expect(await (await fetch(`${gru.url}/v1/kv/flags/dark`)).text()).toBe("off");
  expect((await carillon(iad, "doctor")).stdout).not.toMatch(/global data|read lease/);
});
