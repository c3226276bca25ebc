/** The entries of leases and compaction: who reaches them, and what invalid ones do. */
import { expect } from "bun:test";
import { hopHeader } from "../../../../../edge/requests/next_hop.ts";
import { atomicKeyBytesMax } from "../../../../../edge/protocols/facades/etcd/leases.ts";
import { open } from "../../../../../mod.ts";
import { slow } from "../../../../harness/slow.ts";
import { until } from "../../../../harness/until.ts";
import { root, sender, statusOf, tokenFor } from "../../../security/credentials/callers.ts";
import { anyPort, bytes, Client, openWithEtcd } from "./kit.ts";

const documented = ["keys etcd/keys/app/*=write", "keys etcd/leases/*=write", "keys etcd/compacted=write"];
const record = "etcd/leases/granted/0000000000000007";

slow.test("grants on leases and compaction hold on the etcd port, and on no route of the HTTP port", async () => {
  await using node = await openWithEtcd({ token: root, http: anyPort });
  const token = await tokenFor(node, "app", documented);
  using etcd = new Client(node.etcdUrl, { token });
  await using app = await open(node.url!, { token });
  await etcd.call("Lease/LeaseGrant", { ID: 7n, TTL: 600 });
  await etcd.call("KV/Compact", { revision: await etcd.put("app/a", "1", { lease: 7n }) });
  const prefix = "etcd/leases/";
  const calls: (() => Promise<unknown>)[] = [
    () => app.kv.put(record, "x"),
    () => app.kv.put("etcd/compacted", "x"),
    () => app.kv.get(record),
    () => app.kv.delete(record),
    () => app.kv.add(prefix, "x"),
    () => app.kv.scan({ prefix }),
    () => app.kv.deleteRange({ prefix }),
    () => app.kv.watch({ prefix })[Symbol.asyncIterator]().next(),
    () => app.kv.lock(record),
    () => app.txn().put(record, "x").commit(),
  ];
  const codeOf = (call: () => Promise<unknown>): Promise<string> =>
    call().then(() => "served", ({ code }) => code);
  for (const call of calls) expect(await codeOf(call)).toBe("forbidden");
  // Concurrent calls are batched.
  expect(await Promise.all(calls.map(codeOf))).toEqual(calls.map(() => "forbidden"));
  const send = sender(node, token);
  expect(await statusOf(send(`PUT /v1/kv/${record}`, "x", { [hopHeader]: "n2" }))).toBe(403);
  const line = JSON.stringify({ key: record, text: "x" });
  expect(await statusOf(send("POST /v1/kv", line, { "content-type": "application/x-ndjson" }))).toBe(403);
  expect((await app.kv.get("etcd/keys/app/a"))!.text()).toBe("1");
  await etcd.call("Lease/LeaseRevoke", { ID: 7n });
  expect(await etcd.get("app/a")).toBeUndefined();

  // A right on all of etcd's keys extends to these entries, so that exports and imports stay whole.
  const reader = sender(node, await tokenFor(node, "reader", [...documented, "keys *=read"]));
  expect(await (await reader("GET /v1/kv?prefix=")).text()).toContain("etcd/compacted");
  expect(await statusOf(reader("DELETE /v1/kv/etcd/compacted"))).toBe(403);
  const owner = sender(node, await tokenFor(node, "owner", ["keys etcd/*=write"]));
  expect(await statusOf(owner("DELETE /v1/kv/etcd/compacted"))).toBe(204);
});

slow.test("a lease with another client's key is not revoked, not even in steps, and the key is not named", async () => {
  await using node = await openWithEtcd({ token: root });
  using admin = new Client(node.etcdUrl, { token: root });
  using app = new Client(node.etcdUrl, { token: await tokenFor(node, "app", documented) });
  const ID = await admin.grant(600);
  await admin.put("other", "1", { lease: ID });
  const refusal = /permission denied .* some of its keys are outside the caller's grants$/;
  await expect(app.call("Lease/LeaseRevoke", { ID })).rejects.toThrow(refusal);
  await expect(app.call("Lease/LeaseTimeToLive", { ID, keys: true })).rejects.toThrow(refusal);
  await app.fill("app/".padEnd(1_024, "x"), atomicKeyBytesMax / 1_024 + 1, ID);
  await expect(app.call("Lease/LeaseRevoke", { ID })).rejects.toThrow(refusal);
  expect(await admin.call("Lease/LeaseTimeToLive", { ID })).toMatchObject({ grantedTTL: 600 });
  await admin.put("other", "2");
  await app.call("Lease/LeaseRevoke", { ID });
  expect([await app.list("app/"), await admin.list("other")]).toEqual([[], ["other=2"]]);
});

slow.test("invalid entries are reported once, and stop neither expiry nor calls", async () => {
  const notices: string[] = [];
  await using node = await openWithEtcd({ onNotice: (text) => notices.push(text) });
  using etcd = new Client(node.etcdUrl);
  await etcd.call("Lease/LeaseGrant", { ID: 7n, TTL: 600 });
  await etcd.put("k/kept", "1", { lease: 7n });
  const invalid = {
    [record]: '{"ttl":-1}',
    "etcd/leases/granted/0000000000000008": "null",
    "etcd/leases/granted/0000000000000009": "hello",
    "etcd/leases/granted/x/y": '{"ttl":5}',
    "etcd/compacted": "hello",
  };
  for (const [key, value] of Object.entries(invalid)) await node.kv.put(key, value);
  await node.kv.put("etcd/keys/k/odd", {
    type: `application/x-etcd;v=1;version=${"9".repeat(40)}`,
    bytes: bytes("1"),
  });
  expect(await etcd.get("k/odd")).toMatchObject({ version: 1 });
  const revision = await etcd.put("k/brief", "1", { lease: await etcd.grant(2) });
  await until("the lease expires", async () => await etcd.get("k/brief") === undefined);
  expect(await etcd.list("k/")).toEqual(["k/kept=1", "k/odd=1"]);
  expect(await etcd.call("Lease/LeaseLeases")).toMatchObject({ leases: [] });
  await etcd.call("Maintenance/Status");
  await etcd.call("KV/Compact", { revision });
  expect(notices.flatMap((text) => /the entry "(.*)"/.exec(text)?.[1] ?? []).sort()).toEqual(
    Object.keys(invalid).sort(),
  );
  await etcd.call("Lease/LeaseRevoke", { ID: 7n });
  expect(await etcd.get("k/kept")).toBeUndefined();
});
