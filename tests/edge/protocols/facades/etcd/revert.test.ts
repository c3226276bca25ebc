/** What an etcd client sees of a revert. */
import { expect, test } from "bun:test";
import { lines } from "../../../../services/revert/kit.ts";
import { bytes, Client, openWithEtcd, span, text } from "./kit.ts";

test("reverted keys have their old values under one new revision, and a repeat writes nothing", async () => {
  await using node = await openWithEtcd();
  using etcd = new Client(node.etcdUrl);
  for (const key of ["r/changed", "r/deleted"]) await etcd.put(key, "old");
  const { position: to } = await node.kv.count();
  await etcd.put("r/changed", "new");
  await node.kv.delete("etcd/keys/r/deleted");
  const revision = await etcd.put("r/created", "new");

  expect(lines(await node.kv.revert({ everything: true }, to)))
    .toEqual([
      "restored etcd/keys/r/changed",
      "deleted etcd/keys/r/created",
      "recreated etcd/keys/r/deleted",
    ]);
  expect((await node.kv.revert({ everything: true }, to)).changes).toEqual([]);
  const { header, kvs } = await etcd.range(span("r/"));
  expect([header!.revision, kvs.map((one) => [text(one.key), text(one.value), one.mod_revision])])
    .toEqual([revision + 1, [["r/changed", "old", revision + 1], ["r/deleted", "old", revision + 1]]]);
});

test("versions and creation revisions are as after a put", async () => {
  await using node = await openWithEtcd();
  using etcd = new Client(node.etcdUrl);
  const first = await etcd.put("r/changed", "old");
  for (const key of ["r/deleted", "r/deleted", "r/equal"]) await etcd.put(key, "old");
  const { position: to } = await node.kv.count();
  await node.kv.delete("etcd/keys/r/deleted");
  await etcd.put("r/equal", "old");
  const last = await etcd.put("r/changed", "new");
  await node.kv.revert({ everything: true }, to);
  await etcd.put("r/changed", "newer");
  expect((await etcd.range(span("r/"))).kvs.map((one) => [text(one.key), one.version, one.create_revision]))
    .toEqual([["r/changed", 4, first], ["r/deleted", 1, last + 1], ["r/equal", 2, first + 3]]);
});

test("a key gets its old lease while that lives, and ends with it; locks stay as they are", async () => {
  await using node = await openWithEtcd();
  using etcd = new Client(node.etcdUrl);
  const [lease, ended, other] = [await etcd.grant(600), await etcd.grant(600), await etcd.grant(600)];
  // Some clients name a contender after its lease. Others create one agreed key.
  const locks = [`r/lock/${lease.toString(16)}`, "r/leader"];
  for (const key of ["r/changed", "r/detached", "r/loose", "r/taken", ...locks]) {
    await etcd.put(key, "old", { lease });
  }
  for (const key of ["r/ended", "r/outlived"]) await etcd.put(key, "old", { lease: ended });
  await etcd.put("r/attached", "old");
  const { position: to } = await node.kv.count();
  for (const key of ["r/attached", "r/changed"]) await etcd.put(key, "new", { lease });
  for (const key of ["r/detached", "r/loose", "r/outlived"]) await etcd.put(key, "new");
  for (const key of locks) await etcd.call("KV/DeleteRange", { key: bytes(key) });
  await etcd.put("r/taken", "new", { lease: other });
  await etcd.call("Lease/LeaseRevoke", { ID: ended });

  const range = { prefix: "etcd/keys/r/" };
  expect(await node.kv.revert(range, to)).toMatchObject({
    restored: 4,
    recreated: 0,
    deleted: 1,
    skipped: 4,
  });
  expect((await node.kv.revert(range, to)).transactions).toBe(0);
  expect(await etcd.list("r/")).toEqual([
    "r/attached=old",
    "r/changed=old",
    "r/detached=old",
    "r/loose=old",
    "r/taken=new",
  ]);
  await etcd.call("Lease/LeaseRevoke", { ID: lease });
  expect(await etcd.list("r/")).toEqual(["r/attached=old", "r/taken=new"]);
});
