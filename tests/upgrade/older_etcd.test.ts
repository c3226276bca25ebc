/**
 * etcd's keys and leases of 3731bca9 open whole. tests/data/etcd_3731bca9.json has the directory of a standalone node,
 * with writes before and after its checkpoint, and what it last returned. Files are stored as in older_directories.test.ts.
 */
import { expect, test } from "bun:test";
import written from "../data/etcd_3731bca9.json";
import { bytes, Client, eventsOf, openWithEtcd, span, text } from "../edge/protocols/facades/etcd/kit.ts";
import { Scratch } from "../edge/protocols/facades/etcd/programs.ts";
import { slow } from "../harness/slow.ts";
import { unpack } from "./unpack.ts";

test("an emptied store does not start over", async () => {
  using scratch = new Scratch();
  await unpack(written.files, scratch.path);
  await using node = await openWithEtcd({ data: scratch.path });
  await node.kv.deleteRange({ everything: true });
  using etcd = new Client(node.etcdUrl);
  expect(await etcd.put("k", "")).toBeGreaterThan(written.revision);
});

slow.test("keys keep their revisions and leases, and counting continues above them", async () => {
  using scratch = new Scratch();
  await unpack(written.files, scratch.path);
  await using node = await openWithEtcd({ data: scratch.path });
  using etcd = new Client(node.etcdUrl);
  const { kvs, header } = await etcd.range(span("k/"));
  expect(kvs.map((kv) => ({ ...kv, key: text(kv.key), value: text(kv.value), lease: Number(kv.lease) })))
    .toEqual(written.kvs);
  expect(header!.revision).toBeGreaterThanOrEqual(written.revision);
  await expect(etcd.list("k/", { revision: written.compacted - 1 })).rejects.toThrow("compacted");

  const watch = etcd.watch().send({
    create_request: { ...span("k/"), start_revision: written.revision + 1 },
  });
  const [key, plain] = [bytes("k/plain"), written.kvs.find(({ key }) => key === "k/plain")!];
  const compare = [{ key, target: 2, mod_revision: plain.mod_revision }];
  expect(await etcd.txn({ compare, success: [{ request_put: { key, value: bytes("new") } }] }))
    .toMatchObject({ succeeded: true, header: { revision: header!.revision + 1 } });
  expect(await etcd.get("k/plain")).toMatchObject({ version: 3, create_revision: plain.create_revision });
  expect((await etcd.call("Lease/LeaseRevoke", { ID: 7n })).header.revision).toBe(header!.revision + 2);
  expect([await watch.next(), await watch.next(), await watch.next()].map(eventsOf))
    .toEqual([[], ["+k/plain=new"], ["-k/late", "-k/leased"]]);
  expect(await etcd.list("k/p", { revision: written.revision })).toEqual(["k/plain=2"]);
});
