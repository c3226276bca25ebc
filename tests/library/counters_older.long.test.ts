/** Counters that an earlier release has written. */
import { expect } from "bun:test";
import { open } from "../../mod.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { RealCluster } from "../harness/real_cluster.ts";
import { accepted, restart } from "../upgrade/kit.ts";

needsRelease("c2bd5cb")("the numbers of c2bd5cb are replayed as that release rounded them", async () => {
  await using older = await OlderRelease.of("c2bd5cb");
  await using cluster = await RealCluster.start({ command: older.command });
  await using client = await open(cluster.nodes[0]!.url);
  await accepted(() => client.txn().sum("n", 0.1).commit());
  const add = () => client.txn().sum("n", 0.2).commit({ idempotencyKey: "once" });
  const first = await add();
  await client.kv.put("big", "1798278752565000001");
  await client.txn().max("big", 1).commit();

  await Promise.all(cluster.nodes.map((node) => node.kill()));
  await restart(cluster.nodes);
  expect(await accepted(add)).toMatchObject({ ...first, replayed: true });
  for (const { url } of cluster.nodes) {
    await using at = await open(url);
    expect((await accepted(() => at.kv.scan())).entries.map((entry) => entry.text())).toEqual([
      "1798278752565000000",
      "0.30000000000000004",
    ]);
  }
  // New commands do not round.
  await client.kv.put("big", "1798278752565000001");
  await expect(client.txn().max("big", 1).commit()).rejects.toMatchObject({
    code: "bad-request",
    outcome: "none",
  });
}, 120_000);
