/** A read lock waits for the transactions before it, and its groups give it up after a second (docs/reference/limits.md). */
import { expect } from "bun:test";
import { failure } from "../harness/failure.ts";
import { reaching } from "../harness/marks.ts";
import { startRegional } from "../harness/regional_cluster.ts";
import { slow } from "../harness/slow.ts";

slow.test(
  "behind a long queue of transactions, a linearizable scan times out, but delays writes only for a second",
  reaching(["commit: a read lock is given up"], async () => {
    await using cluster = await startRegional({ regions: { eu: 1, us: 1 }, delayMs: () => 100 });
    const { kv, txn } = cluster.at("eu1");
    let isOver = false;
    // Each reads what another writes. On a single key, the entry node would keep the queue short.
    const writers = Array.from({ length: 14 }, async (_, own) => {
      const next = (own + 1) % 14;
      while (!isOver) {
        await txn().get(`eu/${own}`).get(`us/${own}`).put(`eu/${next}`, "").put(`us/${next}`, "").commit();
      }
    });
    await cluster.sleep(2_000);
    let error: unknown;
    void failure(kv.scan({ timeoutMs: 3_000 })).then((found) => error = found);
    while (error === undefined) {
      expect(await cluster.time(() => kv.put("eu/other", ""))).toBeLessThan(1_250);
      await cluster.sleep(100);
    }
    expect(error).toMatchObject({
      code: "timeout",
      message: expect.stringContaining('consistency "session"'),
    });
    expect((await kv.scan({ consistency: "session" })).entries).toHaveLength(2 * 14 + 1);
    isOver = true;
    await Promise.all(writers);
  }),
);
