/** Nodes are killed under load. crash.long.test.ts kills real processes of the binary, and also bounds the gaps in service. */
import { RealCluster } from "../harness/real_cluster.ts";
import { slow } from "../harness/slow.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { checkNotes } from "./check.ts";
import { killAll, killAndRestart, startLoad } from "./scenarios.ts";

onVirtualTime({ stepMs: 2 });

slow.test("kill -9 of the coordinator, and then of all nodes, loses no acknowledged write", async () => {
  await using cluster = await RealCluster.start();
  const load = await startLoad(cluster, 20);
  try {
    await killAndRestart(cluster, load, await cluster.coordinator());
    await killAll(cluster, load);
  } finally {
    await load.stop();
  }
  await checkNotes(cluster.nodes, load.notes);
}, 120_000);
