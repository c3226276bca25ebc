/** A backup that runs out of time tells an election from a lost quorum. */
import { expect, test } from "bun:test";
import { startRegional } from "../harness/regional_cluster.ts";
import { slow } from "../harness/slow.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();

slow.test.each([[1, "timeout"], [2, "no-quorum"]])(
  "just after %d of three nodes have failed, it is %s",
  async (failed, code) => {
    await using cluster = await startRegional({ regions: { eu: 3 }, delayMs: () => 100 });
    const coordinatorAt = async (name: string) => (await cluster.node(name).status()).groups[0]!.coordinator;
    const coordinator = (await coordinatorAt("eu1"))!;
    const [survivor, other] = cluster.names.filter((name) => name !== coordinator) as [string, string];
    for (const name of [coordinator, other].slice(0, failed)) cluster.kill(name);
    while (await coordinatorAt(survivor) === coordinator) await cluster.sleep(5);
    const timeoutMs = failed === 1 ? 20 : 1_200;
    expect(await cluster.at(survivor).backup({ timeoutMs }).catch((error) => error)).toMatchObject({ code });
  },
);

test("it outlasts a long election if its timeout allows", async () => {
  await using cluster = await startRegional({ regions: { eu: 3 }, durability: "sync" });
  const coordinator = (await cluster.node("eu1").status()).groups[0]!.coordinator!;
  const survivors = cluster.names.filter((name) => name !== coordinator);
  for (const name of survivors) cluster.machine(name).disk.slowMs = 2_500;
  // The survivors cannot confirm a read before this write is decided.
  void cluster.node(coordinator).kv.put("a", "1");
  await cluster.sleep(100);
  cluster.kill(coordinator);
  const taking = cluster.at(survivors[0]!).backup({ timeoutMs: 20_000 }).catch((error) => error);
  await cluster.sleep(4_000);
  for (const name of survivors) cluster.machine(name).disk.slowMs = 0;
  expect(await taking).not.toBeInstanceOf(Error);
});
