/** A backup that runs out of time tells an election from a lost quorum. */
import { expect, test } from "bun:test";
import { startRegional } from "../harness/regional_cluster.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();

test.each([[1, "timeout"], [2, "no-quorum"]])(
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
