/** What the loss of its delegate costs a command. */
import { expect } from "bun:test";
import { Cluster } from "../../harness/cluster.ts";
import { onMark } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { farMs, prefixOf, regionalTopology, regionOf } from "../../harness/virtual_regions.ts";

slow.test("a command whose delegate has restarted loses only one attempt", async () => {
  await using cluster = await Cluster.start(regionalTopology(2), {
    durability: "sync",
    hasPageCache: true,
    delayMs: (from, to) => regionOf(from) === regionOf(to) ? 0.25 : farMs,
    options: () => ({ links: { driver: "udp" } }),
  });
  await cluster.settled();
  const commit = () => cluster.at(4).txn().sum(prefixOf(0), 1).sum(prefixOf(1), 1).commit();
  const attempts: number[] = [];
  await commit();
  // At several moments between two probes.
  for (const waitMs of [2_500, 2_560, 2_620, 2_680]) {
    await cluster.sleep(waitMs);
    const delegate = (await cluster.node(3).status()).groups[0]!.coordinator!;
    await cluster.stop(delegate);
    await cluster.open(delegate);
    let count = 0;
    const stop = onMark((name) => void (name === "commit: a delegated attempt begins" && count++));
    await commit().finally(stop);
    attempts.push(count);
  }
  expect(Math.max(...attempts)).toBe(2);
});
