/** What other APIs, and callers with few rights, can do to etcd's entries. */
import { expect, test } from "bun:test";
import { counterKey, encodeCounter, revisionGap } from "../../../../../services/machines/kv/etcd_layout.ts";
import { KvMachine } from "../../../../../services/machines/kv/machine.ts";
import { keyClaim } from "../../../../../services/machines/parking/claims.ts";
import { slow } from "../../../../harness/slow.ts";
import { root, tokenFor } from "../../../security/credentials/callers.ts";
import { anyPort, Client, eventsOf, openWithEtcd, span } from "./kit.ts";

const at = (major: number) => ({ major, group: 1, minor: 0 });

function counterAt(revision: number, writtenAt = 0): Uint8Array {
  return encodeCounter({ revision, writtenAt, first: 1, origin: 1, beganAt: 0 });
}

slow.test.each([["before", false], ["after", true]])(
  "no value that is written to the counter %s the first call stops the counting",
  async (_, hasCounted) => {
    for (const revision of [2 ** 50 - 1, Number.MAX_SAFE_INTEGER]) {
      await using node = await openWithEtcd();
      using etcd = new Client(node.etcdUrl);
      if (hasCounted) await etcd.put("k", "");
      await node.kv.put(counterKey, counterAt(revision));
      const first = await etcd.put("k", "");
      expect(first).toBeGreaterThan(2 ** 50);
      await node.kv.put(counterKey, counterAt(revision));
      const second = await etcd.put("k", "");
      expect([second > first, (await etcd.get("k"))!.mod_revision]).toEqual([true, second]);
    }
  },
);

test("any write of the counter before the first call skips revisions", async () => {
  await using node = await openWithEtcd();
  using etcd = new Client(node.etcdUrl);
  await node.kv.put(counterKey, "");
  expect(await etcd.put("k", "")).toBe(revisionGap + 1);
});

test("a jump of the counter cancels open watches, also one that waits for a skipped revision", async () => {
  await using node = await openWithEtcd();
  using etcd = new Client(node.etcdUrl);
  const watch = etcd.watch().send({ create_request: span("k") })
    .send({ create_request: { ...span("k"), start_revision: 50 } });
  await watch.next();
  await watch.next();
  await node.kv.put(counterKey, "");
  const cancelled = { canceled: true, compact_revision: revisionGap + 2 };
  expect([await watch.next(), await watch.next()]).toMatchObject([cancelled, cancelled]);
  await etcd.put("k", "v");
  watch.send({ create_request: { ...span("k"), start_revision: cancelled.compact_revision } });
  expect([await watch.next(), await watch.next()].map(eventsOf)).toEqual([[], ["+k=v"]]);
});

test("a group that once had the counter does not take a restored copy for it", () => {
  const kv = new KvMachine();
  // The move is cancelled, and leaves no entry.
  kv.revisions.adopt(at(20), counterKey, at(10), counterAt(5, 10));
  kv.write(at(40), counterKey, "", counterAt(1_000, 30));
  expect(kv.revisions.counter).toBeNull();
});

test("a counter that arrives in a parked step leaves the claims of other parked commands as they were", () => {
  const { revisions } = new KvMachine();
  const claims = [keyClaim("etcd/keys/k", true)];
  revisions.releasedAt = () => 40;
  revisions.adopt(at(20), counterKey, at(10), counterAt(5, 10));
  expect([30, 50].map((major) => revisions.claims(at(major), claims).length)).toEqual([1, 2]);
});

slow.test("HTTP shows a value with a revision like any other, and sums continue", async () => {
  await using node = await openWithEtcd({ http: anyPort });
  using etcd = new Client(node.etcdUrl);
  await etcd.put("began", "");
  const shownAt = async (prefix: string): Promise<string> => {
    await node.kv.put(`${prefix}json`, { json: { a: 1 } });
    await node.kv.put(`${prefix}cbor`, { bytes: Uint8Array.of(1), type: "application/cbor" });
    await node.kv.put(`${prefix}text`, "text");
    await node.kv.put(`${prefix}sum`, { json: 1 });
    for (const _ of [1, 2]) await node.txn().increment(`${prefix}sum`).commit();
    const { entries } = await (await fetch(`${node.url}/v1/kv?prefix=${prefix}`)).json();
    const values = entries.map(({ key: _, version: __, ...value }: Record<string, unknown>) => value);
    return JSON.stringify(values).replaceAll(/;etcd-rev=\d+/g, "");
  };
  expect(await shownAt("etcd/keys/x/")).toBe(await shownAt("x/"));
  await node.kv.put("etcd/keys/long", { bytes: new Uint8Array(), type: `a/${"b".repeat(253)}` });
  expect((await etcd.get("long"))!.mod_revision).toBe(9);
});

test("a check of a value ignores the revision in its type", async () => {
  await using node = await openWithEtcd();
  using etcd = new Client(node.etcdUrl);
  await etcd.put("began", "");
  const key = "etcd/keys/k";
  for (const value of ["text", { json: 1 }, Uint8Array.of(1)]) {
    await node.kv.put(key, value);
    expect(await node.txn().checkValue(key, value).delete(key).commit()).toMatchObject({ ok: true });
  }
  await node.kv.put(key, "1");
  expect(await node.txn().checkValue(key, { json: 1 }).delete(key).commit()).toMatchObject({ ok: false });
});

test("a caller that may only read leases cannot attach a key, which would keep the owner from revoking", async () => {
  await using node = await openWithEtcd({ token: root });
  const clientWith = async (name: string, right: string): Promise<Client> => {
    const token = await tokenFor(node, name, [
      `keys etcd/keys/${name}/*=write`,
      `keys etcd/leases/*=${right}`,
    ]);
    return new Client(node.etcdUrl, { token });
  };
  using owner = await clientWith("owner", "write"), other = await clientWith("other", "read");
  const lease = await owner.grant(600);
  await owner.put("owner/k", "", { lease });
  await expect(other.put("other/k", "", { lease })).rejects.toThrow("permission denied");
  await owner.call("Lease/LeaseRevoke", { ID: lease });
});
