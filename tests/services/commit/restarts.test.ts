/** A node that restarts while a transaction with a lost region blocks one of its keys. */
import { expect } from "bun:test";
import { LocalVotes } from "../../../services/commit/local_votes.ts";
import { arbiters, withArbiters } from "../../harness/arbiter.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { farMs, nodesOf, prefixOf, regionalTopology, regionOf } from "../../harness/virtual_regions.ts";

slow.test("a restarted node refuses a write to a blocked key, although it has no replica of the lost group", async () => {
  const delayMs = (a: number, b: number): number => regionOf(a) === regionOf(b) ? 0.25 : farMs;
  await using cluster = await Cluster.start(withArbiters(regionalTopology(3)), { delayMs });
  const [entry, , restarted] = nodesOf(0);
  const key = `${prefixOf(0)}n`;
  const transfer = () => cluster.at(entry!).txn().sum(key, -1).sum(`${prefixOf(1)}n`, 1).commit();
  await transfer();
  const undecided = transfer().catch((error) => error.outcome);
  await cluster.pauseAt("commit: a delegate proposes its part", nodesOf(1));
  cluster.kill(...nodesOf(1), ...arbiters);
  expect(await undecided).toBe("unknown");
  // Its timestamp shows how long the transaction has waited.
  await cluster.at(entry!).kv.put(`${prefixOf(0)}other`, "");

  await cluster.restart([restarted!]);
  await cluster.sleep(100);
  expect(await cluster.at(restarted!).kv.put(key, "0").catch((error) => error)).toMatchObject({
    code: "no-quorum",
    outcome: "none",
  });
  // Without the configuration group, reports on the other groups take longer.
  await cluster.sleep(2_000);
  const local = new LocalVotes(cluster.running(restarted!).orderer, cluster.at(restarted!).context.replicas);
  expect([1, 2, 3].filter((group) => local.isLeaderless(group))).toEqual([2]);
});
