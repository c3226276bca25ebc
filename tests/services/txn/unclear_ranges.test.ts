/** A replica of 0.5.0 would delete the neighbours of an unclear prefix, so the node that forwards must refuse it. */
import { expect, test } from "bun:test";
import { fra, iad, twoSites } from "../../edge/cluster/two_sites.ts";
import { failure } from "../../harness/failure.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

test("a node without a replica refuses an unclear prefix, unless the transaction was applied", async () => {
  await using cluster = await twoSites();
  const node = cluster.node(iad);
  const [unclear, options] = [{ prefix: "tenant/4" }, { idempotencyKey: "once" }];
  const refusal = { outcome: "none", facts: { because: { kind: "covers-neighbour" } } };
  await node.kv.put("tenant/42/name", "Acme");
  expect(await failure(node.txn().deleteRange(unclear).commit(options))).toMatchObject(refusal);
  const first = await node.txn().deleteRange({ start: "tenant/4", end: "tenant/5" }).commit(options);
  expect(await node.txn().deleteRange(unclear).commit(options)).toEqual({ ...first, replayed: true });
  await cluster.stop(fra);
  expect(await failure(node.txn().deleteRange(unclear).commit())).toMatchObject(refusal);
});
