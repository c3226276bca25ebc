/** An erase takes no room in the history of other tenants, and its own watchers learn of it. */
import { expect, spyOn } from "bun:test";
import type { Carillon } from "../../../../mod.ts";
import { failure } from "../../../harness/failure.ts";
import { slow } from "../../../harness/slow.ts";
import { until } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { amounts, fill, prefix, start } from "./kit.ts";

onVirtualTime();

const serviceLimits = { historyBytes: 100_000, historyIndexBytes: 100_000 };

/** Makes a neighbour's mistake, and returns the version before it. */
async function mistake({ kv }: Carillon): Promise<string> {
  const { version } = await kv.put("tenant/5/price", "10") as { version: string };
  await kv.put("tenant/5/price", "0");
  return version;
}

slow.test.each([["large values", 50, 20_000], ["many small keys", 12_000, 1]])(
  "a neighbour can revert after an erase of %s, also after a restart",
  async (_, keys, bytes) => {
    await using cluster = await start({ fra: 1 }, { serviceLimits, durability: "async" });
    await fill(cluster.node(1), prefix, keys, "x".repeat(bytes));
    const good = await mistake(cluster.node(1));
    const erased = await cluster.node(1).erase(prefix);
    expect([erased.keys, erased.warnings, await amounts(cluster.node(1))]).toEqual([keys, undefined, [0, 0]]);
    await cluster.sleep(30_000);
    await cluster.node(1).components.checkpoints.makeAll();
    await cluster.restart([1]);
    const { kv } = cluster.node(1);
    expect((await failure(kv.get(`${prefix}k0`, { at: good }))).code).toBe("compacted");
    await kv.revert({ prefix: "tenant/5/" }, good);
    expect((await kv.get("tenant/5/price"))?.text()).toBe("10");
  },
);

slow.test("open watches get every deletion, at any node, and one that resumes from before must load again", async () => {
  await using cluster = await start({ fra: 3, sin: 1 });
  const db = cluster.node(1);
  await fill(db, prefix, 5_100);
  const after = await mistake(db);
  const stop = new AbortController();
  const deletions = [[2, prefix], [4, "tenant/"], [3, `${prefix}k509`], [3, "tenant/5/"]].map(
    ([node, under]) => {
      const keys: string[] = [];
      void (async () => {
        const range = { prefix: under as string };
        for await (const change of cluster.node(node!).kv.watch(range, { after, signal: stop.signal })) {
          if (change.kind === "delete") keys.push(change.key);
        }
      })().catch((error) => expect(error.code).toBe("cancelled"));
      return keys;
    },
  );
  await cluster.sleep(1_000);
  await db.erase(prefix);
  await db.kv.delete("tenant/5/price");
  await until("the neighbour's deletion", () => deletions[1]!.at(-1) === "tenant/5/price");
  await cluster.sleep(1_000);
  stop.abort();
  expect(deletions.map((keys) => new Set(keys).size)).toEqual([5_100, 5_101, 11, 1]);
  expect(deletions.map((keys) => keys.length)).toEqual([5_100, 5_101, 11, 1]);
  const resumed = db.kv.watch({ prefix }, { after })[Symbol.asyncIterator]();
  expect((await failure(resumed.next())).code).toBe("compacted");
});

slow.test("a late command spares the keys and the history of the next tenant", async () => {
  await using cluster = await start({ fra: 3 });
  const [db, { peers }] = [cluster.node(1), cluster.at(3).context];
  await fill(db, prefix, 200);
  const [reached, released] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const call = peers.call.bind(peers) as (...args: unknown[]) => Promise<unknown>;
  spyOn(peers, "call").mockImplementation(
    (async (...args: [{ name: string }]) => {
      if (args[0].name === "purge.entries") await (reached.resolve(), released.promise);
      return call(...args);
    }) as never,
  );
  const late = cluster.node(3).erase(prefix);
  await reached.promise;
  const result = await db.erase(prefix);
  await fill(db, prefix, 200, "new");
  const at = (await db.kv.get(`${prefix}k0`))!.version;
  await db.kv.put(`${prefix}k0`, "newer");
  released.resolve();
  expect([await late, await amounts(db)]).toEqual([result, [200, 1]]);
  expect((await db.kv.get(`${prefix}k0`, { at }))?.text()).toBe("new");
});
