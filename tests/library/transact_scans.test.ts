/** A scan of `transact` with a limit needs only the groups up to its last key. Every page here has one entry. */
import { expect, test } from "bun:test";
import { transact } from "../../edge/library/transact.ts";
import { globalPlatform } from "../../edge/requests/platform.ts";
import type { Entry } from "../../services/api.ts";
import type { Cluster } from "../harness/cluster.ts";
import { failure } from "../harness/failure.ts";
import { started } from "../services/revert/kit.ts";

/** The keys before "b" and from "y" on are in a group that is down. */
async function start(): Promise<Cluster> {
  const cluster = await started(3, { serviceLimits: { scanBytes: 1 } }, {
    groups: [
      { name: "up", acceptors: ["n1"], learners: ["n1"], keys: [{ from: "b", to: "y" }] },
      { name: "down", acceptors: ["n2"], learners: ["n2"], keys: [{ to: "b" }, { from: "y" }] },
    ],
  });
  for (const key of "cdefghij") await cluster.node(1).kv.put(key, "old");
  await cluster.sleep(1_000);
  cluster.isolate([2]);
  await failure(cluster.node(1).kv.get("a"));
  return cluster;
}

const keysOf = (entries: readonly Entry[]): string => entries.map(({ key }) => key).join("");

test.each([[{ start: "b" }, "cde"], [{ end: "y", reverse: true }, "jih"]])(
  "a scan of %j and its repetition on a snapshot do not wait for a group beyond the limit",
  async (range, keys) => {
    await using cluster = await start();
    const node = cluster.node(1);
    const seen: string[] = [];
    const tookMs = await cluster.time(() =>
      node.transact(async (tx) => {
        seen.push(keysOf(await tx.scan({ ...range, limit: 3 })));
        await tx.get("x");
        await node.kv.put(keys[0]!, "new");
      })
    );
    expect([seen, tookMs < 500]).toEqual([[keys, keys], true]);
  },
);

test("a scan reaches its limit although a key is deleted after it was listed", async () => {
  await using cluster = await start();
  const { kv, txn, snapshot } = cluster.at(1);
  const late: typeof snapshot = (...args) => kv.delete("d").then(() => snapshot(...args));
  const store = { kv, txn, snapshot: late };
  expect(keysOf(await transact(store, globalPlatform, (tx) => tx.scan({ start: "b", limit: 3 }), {}))).toBe(
    "cef",
  );
});
