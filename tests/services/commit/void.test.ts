/** An attempt that some group has missed leaves no trace. */
import { expect } from "bun:test";
import { slow } from "../../harness/slow.ts";
import { startThreeRegions } from "../../harness/three_regions.ts";

slow.test("the idempotency key of a void attempt does not remember that a check has failed", async () => {
  await using cluster = await startThreeRegions("c");
  const commitAt = (node: string) =>
    cluster.node(node).txn().check("a/0", null).put("a/k", "1").put("b/k", "1").commit({
      idempotencyKey: "once",
    });
  // Only a gets its part, and no second attempt follows.
  cluster.cut(["c"], ["b"]);
  commitAt("c").catch(() => {});
  await cluster.sleep(100);
  cluster.kill("c");
  const parked = () => cluster.at("a").replicas.flatMap(({ parking }) => [...parking.all]).length;
  expect(parked()).toBe(1);
  await cluster.sleep(3_000);
  expect(parked()).toBe(0);

  await cluster.node("a").kv.delete("a/0");
  const result = await commitAt("a");
  expect([result.ok, result.replayed]).toEqual([true, undefined]);
});
