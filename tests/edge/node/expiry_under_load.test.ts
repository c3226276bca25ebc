/** Each decided transaction makes the expiry timer plan again, because it may have released a key with a TTL. */
import { expect } from "bun:test";
import { Regions } from "../../harness/regions.ts";
import { slow } from "../../harness/slow.ts";
import { elapse } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

slow.test("a key expires on time beside a steady stream of transactions across regions", async () => {
  await using regions = await Regions.start(["fra", "iad"], { nodesEach: 1, isSparse: true });
  const client = await regions.client(regions.nodesOf("fra"));
  const commits: Promise<unknown>[] = [];
  const transactFor = async (ms: number): Promise<void> => {
    for (const end = performance.now() + ms; performance.now() < end;) {
      commits.push(client.txn().put(`fra/${commits.length}`, "").put(`iad/${commits.length}`, "").commit());
      await elapse(10, "load pacing");
    }
  };
  await transactFor(500);
  await client.kv.put("fra/session", "", { ttlMs: 300 });

  let isDeleted = false;
  const watched = (async () => {
    for await (const { kind } of client.kv.watch({ prefix: "fra/session" })) {
      if (kind === "delete") break;
    }
    isDeleted = true;
  })();
  await transactFor(800);
  const wasOnTime = isDeleted;
  await Promise.all([...commits, watched]);
  expect(wasOnTime).toBe(true);
});
