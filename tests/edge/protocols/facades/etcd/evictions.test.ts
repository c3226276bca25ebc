/** Calls during which their position leaves the history, or their key's metadata leaves the replicas' cache. */
import { expect, spyOn, test } from "bun:test";
import { CarillonError } from "../../../../../core/errors.ts";
import { start } from "../../../../../core/position.ts";
import { Revisions } from "../../../../../edge/protocols/facades/etcd/revisions.ts";
import { open } from "../../../../../mod.ts";
import { Transaction } from "../../../../../services/dispatch/txn/txn.ts";
import { mayBeEvicted } from "../../../../../services/machines/idempotency/horizon.ts";
import { Counters } from "../../../../../services/machines/txn/counters.ts";
import { EtcdOperations } from "../../../../../services/machines/txn/etcd.ts";
import { onVirtualTime } from "../../../../harness/virtual_time.ts";

onVirtualTime();

const poster = (node: { etcdUrl?: string | null }) => async (path: string, body: object) =>
  await (await fetch(`${node.etcdUrl}/v3/${path}`, { method: "POST", body: JSON.stringify(body) })).json();

test.each([
  ["kv/range", { key: btoa("k") }],
  ["lease/grant", { TTL: 60 }],
  ["lease/revoke", { ID: 7 }],
  ["kv/compaction", { revision: 1 }],
])("%s does not fail as compacted", async (path, request) => {
  await using node = await open({ etcd: { host: "127.0.0.1", port: 2_379 } });
  const post = poster(node);
  await post("lease/grant", { ID: 7, TTL: 60 });
  const { header } = await post("kv/put", { key: btoa("k") });
  using lookup = spyOn(Revisions.prototype, "at")
    .mockImplementationOnce(() =>
      Promise.reject(new CarillonError("compacted", "Cannot read at this position"))
    );
  expect(await post(path, request)).toMatchObject({ header: { revision: header.revision } });
  expect(lookup).toHaveBeenCalled();
});

test("a put keeps its key's version and lease if the replicas forget them after it was proposed", async () => {
  await using node = await open({ etcd: { host: "127.0.0.1", port: 2_379 } });
  const post = poster(node);
  const key = btoa("k");
  await post("lease/grant", { ID: 7, TTL: 60 });
  const { header } = await post("kv/put", { key, lease: 7 });
  using known = spyOn(EtcdOperations.prototype, "knows").mockReturnValue(true);
  using _evicted = spyOn(Counters.prototype, "at").mockReturnValue(null);
  await post("kv/put", { key, value: btoa("new"), ignore_lease: true });
  expect(known).toHaveBeenCalled();
  expect((await post("kv/range", { key })).kvs).toMatchObject([
    { value: btoa("new"), version: "2", lease: "7", create_revision: header.revision },
  ]);
});

test("a transaction is not run again if the resend of its commit is refused as too late", async () => {
  await using node = await open({ etcd: { host: "127.0.0.1", port: 2_379 } });
  const post = poster(node);
  const key = btoa("k");
  await post("kv/put", { key });
  const { run } = Transaction.prototype;
  {
    using _ = spyOn(Transaction.prototype, "run").mockImplementationOnce(
      async function (this: Transaction, ...args) {
        await run.apply(this, args);
        throw mayBeEvicted("once", start, 0);
      },
    );
    expect(await post("kv/txn", { success: [{ request_put: { key } }] })).toMatchObject({
      message: "etcdserver: request timed out",
    });
  }
  expect((await post("kv/range", { key })).kvs).toMatchObject([{ version: "2" }]);
});
