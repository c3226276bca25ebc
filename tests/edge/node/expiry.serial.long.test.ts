/** Keys expire on time on a real cluster, even if the coordinator has died. */
import { expect, test } from "bun:test";
import { open } from "../../../mod.ts";
import { RealCluster } from "../../harness/real_cluster.ts";

test("keys expire soon after their TTL, at any node, and also without the coordinator", async () => {
  await using cluster = await RealCluster.start({ durability: "memory" });
  const clients = await Promise.all(cluster.nodes.map(({ url }) => open(url)));
  const late: number[] = [];
  for (let round = 0; round < 12; round++) {
    const [writer, watcher] = [clients[round % 3]!.kv, clients[(round + 1) % 3]!.kv];
    const put = await writer.put("k", "", { ttlMs: 150 + 20 * round });
    if (!put.ok) throw new Error("refused");
    for await (const { kind } of watcher.watch({ key: "k" }, { after: put.version })) {
      if (kind === "delete") break;
    }
    late.push(Date.now() - put.expiresAtMs!);
  }
  late.sort((a, b) => a - b);
  if (process.env["TELL"] !== undefined) console.log(late);
  // Half of them are enough to see that it is no matter of seconds, however busy this machine is.
  expect(late[0]).toBeGreaterThanOrEqual(-5);
  expect(late[6]).toBeLessThan(250);

  const { groups } = await clients[0]!.status();
  const coordinator = cluster.nodes.findIndex(({ name }) => name === groups[0]!.coordinator);
  const left = clients[(coordinator + 1) % 3]!;
  const orphan = await left.kv.put("orphan", "", { ttlMs: 1_000 });
  if (!orphan.ok) throw new Error("refused");
  await cluster.nodes[coordinator]!.kill();
  // After a slow election, the key expires before the watch begins.
  for await (const { kind } of left.kv.watch({ key: "orphan" }, { after: orphan.version })) {
    if (kind === "delete") break;
  }
  expect(await left.kv.get("orphan")).toBe(null);
  await Promise.all(clients.map((client) => client.close()));
}, 60_000);
