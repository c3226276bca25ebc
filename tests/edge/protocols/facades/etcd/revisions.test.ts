/** Revisions count the commands that change etcd's keys, and etcd's writes do not race with each other. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { readdir } from "node:fs/promises";
import { join } from "node:path";
import { atomicKeysMax } from "../../../../../edge/protocols/facades/etcd/leases.ts";
import type * as m from "../../../../../edge/protocols/facades/etcd/messages.ts";
import type { LocalCarillon } from "../../../../../mod.ts";
import { counterKey, revisionGap } from "../../../../../services/machines/kv/etcd_layout.ts";
import { runProgram } from "../../../../harness/program.ts";
import { slow } from "../../../../harness/slow.ts";
import { until } from "../../../../harness/until.ts";
import { anyPort, bytes, Client, openWithEtcd, span, type Stream, text } from "./kit.ts";
import { Scratch } from "./programs.ts";

const twoGroups = {
  nodes: [{ name: "n1" }],
  groups: [{ name: "a", keys: [{ from: "", to: "f" }] }, { name: "b", keys: [{ from: "f" }] }],
};

async function revisionAt(etcd: Client): Promise<number> {
  return (await etcd.range({ key: bytes("none") })).header!.revision;
}

/** `key@revision` for each event. */
async function eventsIn(watch: Stream<m.WatchRequest, m.WatchResponse>, count: number): Promise<string[]> {
  const all = () => watch.received.flatMap(({ events }) => events);
  await until(
    `${count} events`,
    () => all().length >= count || watch.received.some(({ canceled }) => canceled),
  );
  return all().map(({ kv }) => `${text(kv!.key)}@${kv!.mod_revision}`);
}

async function commandsAt(node: LocalCarillon, act: () => Promise<unknown>): Promise<number> {
  const stop = new AbortController();
  const { position } = await node.kv.read("a");
  const url = `${node.url}/v1/order?after=${position}`;
  const response = fetch(url, { signal: stop.signal });
  await act();
  await node.kv.put("end-of-count", "");
  let order = "";
  for await (const chunk of (await response).body!) {
    if ((order += text(chunk)).includes("end-of-count")) break;
  }
  stop.abort();
  return order.split("etcd-put").length - 1;
}

slow.test("every command that changes keys takes the next revision, through whichever API, and nothing else does", async () => {
  await using node = await openWithEtcd();
  using etcd = new Client(node.etcdUrl);
  const watch = etcd.watch().send({ create_request: span("k") });
  expect((await watch.next()).header!.revision).toBe(1);
  await etcd.call("Lease/LeaseKeepAlive", { ID: await etcd.grant(600) });
  await etcd.call("Lease/LeaseRevoke", { ID: await etcd.grant(600) });
  await etcd.call("KV/DeleteRange", { key: bytes("k") });
  await etcd.call("KV/DeleteRange", span("k"));
  await node.kv.put("other", "");
  await node.kv.delete("etcd/keys/k");
  expect(await etcd.put("k1", "")).toBe(2);
  await node.kv.put("etcd/keys/k2", { json: 1 });
  await node.txn().put("etcd/keys/k3", "").increment("etcd/keys/k4").commit();
  await node.kv.delete("etcd/keys/k1");
  await node.kv.put("etcd/keys/k5", "", { ttlMs: 1_000 });
  await until("the expiry", async () => await etcd.get("k5") === undefined);
  const outside = (await node.kv.get("etcd/keys/k2"))!;
  expect([outside.json(), outside.type]).toEqual([1, "application/json;etcd-rev=3"]);
  await etcd.put("k4", "");
  expect(await etcd.get("k4")).toMatchObject({ version: 2, create_revision: 4, mod_revision: 8 });
  await node.kv.deleteRange({ everything: true });
  expect(await node.kv.delete(counterKey)).toMatchObject({ existed: false });
  expect(await etcd.put("k1", "")).toBe(10);
  expect((await eventsIn(watch, 12)).join(" ")).toBe(
    "k1@2 k2@3 k3@4 k4@4 k1@5 k5@6 k5@7 k4@8 k2@9 k3@9 k4@9 k1@10",
  );
});

test("a write of the counter from outside skips revisions, and compacts the earlier ones", async () => {
  await using node = await openWithEtcd();
  using etcd = new Client(node.etcdUrl);
  await etcd.put("k", "");
  await node.kv.put(counterKey, "");
  expect(await etcd.put("k", "")).toBe(revisionGap + 3);
  await expect(etcd.list("k", { revision: 3 })).rejects.toThrow("compacted");
});

slow.test("each revision can be read, however unevenly the writes were spread", async () => {
  await using node = await openWithEtcd();
  using etcd = new Client(node.etcdUrl);
  await revisionAt(etcd);
  let revision = 1;
  for (const burst of [1, 200, 1, 1, 30, 2]) {
    await Promise.all(Array.from({ length: burst }, () => node.kv.put("etcd/keys/k", String(++revision))));
  }
  for (let at = 2; at <= revision; at++) expect(await etcd.list("k", { revision: at })).toEqual([`k=${at}`]);
});

slow.test("concurrent writes of one key take one command each, also with compares that stay true", async () => {
  await using node = await openWithEtcd({ http: anyPort });
  using etcd = new Client(node.etcdUrl);
  const [key, lease] = [bytes("hot"), await etcd.grant(600)];
  const create_revision = await etcd.put("hot", "");
  const compare = [{ key, target: 1, create_revision }];
  const previous: number[] = [];
  const commands = await commandsAt(node, () =>
    Promise.all(
      Array.from({ length: 20 }, () => [
        etcd.put("hot", ""),
        etcd.put("hot", "", { lease }),
        etcd.txn({ compare, success: [{ request_put: { key, prev_kv: true } }] }).then((
          { header, responses },
        ) => previous.push(header!.revision - responses[0]!.response_put!.prev_kv!.mod_revision)),
      ]).flat(),
    ));
  expect([commands, previous]).toEqual([60, Array(20).fill(1)]);
  expect(await etcd.get("hot")).toMatchObject({
    version: 61,
    create_revision,
    mod_revision: create_revision + 60,
  });
});

test("of many compare-and-sets with the same revision, one succeeds", async () => {
  await using node = await openWithEtcd();
  using etcd = new Client(node.etcdUrl);
  const [key, mod_revision] = [bytes("k"), await etcd.put("k", "")];
  const request = { compare: [{ key, target: 2, mod_revision }], success: [{ request_put: { key } }] };
  const results = await Promise.all(Array.from({ length: 30 }, () => etcd.txn(request)));
  expect(results.filter(({ succeeded }) => succeeded).length).toBe(1);
});

slow.test("a revocation is atomic while its keys are being written, and after many others have had the lease", async () => {
  await using node = await openWithEtcd();
  using etcd = new Client(node.etcdUrl);
  const lease = await etcd.grant(600);
  await etcd.fill("gone/", atomicKeysMax + 100, lease);
  await etcd.call("KV/DeleteRange", span("gone/"));
  await etcd.put("gone/1", "without the lease");
  for (const key of ["a", "hot", "z"]) await etcd.put(key, "", { lease });
  let isDone = false;
  const writers = Array.from({ length: 4 }, async () => {
    while (!isDone) await etcd.put("hot", "", { ignore_lease: true }).catch(() => {});
  });
  const { revision } = (await etcd.call("Lease/LeaseRevoke", { ID: lease })).header;
  isDone = true;
  await Promise.all(writers);
  const keysAt = async (revision: number) =>
    (await etcd.range({ key: bytes("a"), range_end: bytes("~"), revision })).kvs.map(({ key }) => text(key));
  expect([await keysAt(revision - 1), await keysAt(revision)]).toEqual([["a", "gone/1", "hot", "z"], [
    "gone/1",
  ]]);
  expect((await node.kv.count({ prefix: "etcd/leases/attached/" })).count).toBe(0);
});

slow.test("counting continues after a checkpoint and a restart, and after moves there and back", async () => {
  using scratch = new Scratch();
  const options = {
    data: scratch.file("data"),
    durability: "async",
    topology: twoGroups,
    checkpoints: { everyMs: 50, restMs: 0, lookMs: 20 },
  } as const;
  {
    await using node = await openWithEtcd(options);
    using etcd = new Client(node.etcdUrl);
    expect([await etcd.put("k", ""), await etcd.put("k", "")]).toEqual([2, 3]);
    await node.kv.put("a", "in the checkpoint");
    const isWanted = (name: string): boolean =>
      /^checkpoint-a-[0-9a-f]+$/.test(name) &&
      readFileSync(join(options.data, name)).includes("in the checkpoint");
    // An older checkpoint may be deleted meanwhile.
    await until(
      "a checkpoint",
      () => readdir(options.data).then((names) => names.some(isWanted)).catch(() => false),
    );
  }
  await using node = await openWithEtcd(options);
  await node.kv.put("etcd/keys/outside", "");
  using etcd = new Client(node.etcdUrl);
  for (const group of ["b", "a"]) {
    await node.admin.moveKeys(group, { prefix: "etcd/" });
    await until("the move has ended", async () => (await node.admin.config()).pending.length === 0);
    await etcd.put("k", group);
  }
  expect(await etcd.get("k")).toMatchObject({ version: 4, create_revision: 2, mod_revision: 6 });
  expect(await etcd.list("k", { revision: 6 })).toEqual(["k=a"]);
  const watch = etcd.watch().send({ create_request: { ...span("k"), start_revision: 5 } });
  expect(await eventsIn(watch, 2)).toEqual(["k@5", "k@6"]);
});

slow.test.each([["has not", false], ["has", true]])(
  "a restore leaves the revisions of the lost cluster behind, if the new one %s counted yet",
  async (_, hasCounted) => {
    using scratch = new Scratch();
    await using lost = await openWithEtcd({ http: anyPort }),
      restored = await openWithEtcd({ http: anyPort });
    using before = new Client(lost.etcdUrl), after = new Client(restored.etcdUrl);
    for (const key of ["a", "b", "b"]) await before.put(key, key);
    const run = async (verb: string, url: string) =>
      expect(await runProgram(["backup", verb, scratch.file("backup"), "--url", url])).toMatchObject({
        code: 0,
      });
    await run("save", lost.url!);
    const held = await before.put("a", "not saved");
    if (hasCounted) await revisionAt(after);
    await run("restore", restored.url!);
    const now = await revisionAt(after), kv = (await after.get("b"))!;
    expect([now > revisionGap, now < 2 * revisionGap, kv.mod_revision <= now]).toEqual([true, true, true]);
    expect(kv).toMatchObject({ version: 2, create_revision: 3 });
    await expect(after.list("a", { revision: held })).rejects.toThrow("compacted");
    const compare = [{ key: kv.key, target: 2, mod_revision: kv.mod_revision }];
    expect(await after.txn({ compare, success: [{ request_put: { key: kv.key } }] }))
      .toMatchObject({ succeeded: true, header: { revision: now + 1 } });
  },
);
