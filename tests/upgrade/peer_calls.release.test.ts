/** Nodes of an earlier release and of this one serve each other's calls and streams, at every step of a rolling upgrade. */
import { expect } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type CarillonWithAdmin, open } from "../../mod.ts";
import { packed, sumOf } from "../edge/protocols/facades/deno/kit.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { ask, type Name, names, secrets } from "../harness/forwarding.ts";
import { RecordedCluster } from "../harness/recorded_cluster.ts";
import { until } from "../harness/until.ts";
import { protocols } from "../world/work/adapters.ts";
import { peerReleases, testMs } from "./kit.ts";

/** Each group is named after the prefix of its keys. No node has both, and n3 has neither. */
const groups = [
  { name: "a", acceptors: ["n1"], learners: ["n1"], keys: [{ from: "", to: "b" }] },
  { name: "b", acceptors: ["n2"], learners: ["n2"], keys: [{ from: "b" }] },
];
const homes = { a: "n1", b: "n2" } as const;

async function first<T>(items: AsyncIterable<T>, isWanted: (item: T) => boolean = () => true): Promise<T> {
  for await (const item of items) if (isWanted(item)) return item;
  throw new Error("The stream has ended");
}

async function useKeys({ kv }: CarillonWithAdmin, prefix: string): Promise<void> {
  const key = `${prefix}key`;
  const { position } = await kv.read(key);
  expect(await kv.insert(key, "1", { ttlMs: 60_000 })).toMatchObject({ ok: true, created: true });
  const refused = await kv.put(key, "lost", { ifVersion: null });
  expect(!refused.ok && refused.current?.text()).toBe("1");
  const once = { idempotencyKey: prefix };
  expect(await kv.update(key, "2", { ttlMs: 60_000, ...once })).toMatchObject({ ok: true });
  expect(await kv.update(key, "2", { ttlMs: 60_000, ...once })).toMatchObject({ replayed: true });
  expect(await kv.renew(key, (await kv.get(key))!.version, 90_000)).toMatchObject({ renewed: true });
  expect((await kv.increment(`${prefix}count`, 3)).value).toBe(3);
  const added = await kv.add(`${prefix}list/`, "x");
  const entries = await kv.getMany([key, added.key, `${prefix}none`]);
  expect(entries.map((entry) => entry?.text())).toEqual(["2", "x", undefined]);
  expect((await kv.scan({ prefix })).entries).toHaveLength(3);
  expect((await kv.count({ prefix })).count).toBe(3);
  expect(await first(kv.watch({ prefix }, { after: position }), ({ kind }) => kind === "put"))
    .toMatchObject({ entry: { key } });
  await (await kv.lock(`${prefix}lock`)).release();
  expect(await kv.delete(key)).toMatchObject({ existed: true });
  expect((await kv.deleteRange({ prefix })).deleted).toBe(2);
}

async function useLog(db: CarillonWithAdmin, name: string, group: string): Promise<void> {
  const log = db.log(name);
  expect(await log.create({ group })).toMatchObject({ created: true, group });
  const waiting = log.read({ from: 0, waitMs: 10_000 });
  expect(await log.appendAll(["0", "1", "2"])).toMatchObject({ first: 0, next: 3 });
  expect((await waiting).records[0]!.text()).toBe("0");
  expect((await first(log.tail({ from: 1 }))).text()).toBe("1");
  const consumer = log.consumer("worker");
  const { jobs } = await consumer.take({ limit: 2 });
  expect((await consumer.settle({ done: jobs.map(({ id }) => id) })).lost).toEqual([]);
  expect(await log.consumers()).toMatchObject([{ name: "worker", done: 2, waiting: 1 }]);
  expect((await consumer.seek(1)).next).toBe(1);
  // Forgetting the last consumer must not drop unfinished jobs.
  await consumer.settle({ done: (await consumer.take({ limit: 2 })).jobs.map(({ id }) => id) });
  expect((await consumer.forget()).existed).toBe(true);
  expect((await log.retain({ records: 100 })).retention).toEqual({ records: 100 });
  expect(await log.trim(1)).toMatchObject({ first: 1, next: 3 });
}

async function useGroups(db: CarillonWithAdmin, id: string, used: readonly string[]): Promise<void> {
  const logs = used.map((group) => `${group}-${id}`);
  const keys = used.map((group) => `${group}/${id}/${used.length}`);
  const { position } = await db.kv.scan({ limit: 1 });
  const txn = db.txn().append(logs[0]!, "in a transaction");
  for (const key of keys) txn.check(key, null).put(key, "x");
  expect(await txn.commit()).toMatchObject({ ok: true });
  await first(db.kv.watch({}, { after: position }), (one) => one.kind === "put" && one.entry.key === keys[0]);
  expect((await db.append(logs, ["to all"])).map(({ log }) => log)).toEqual(logs);
  await db.multicast(used, id);
  await first(db.deliveries(used, { after: position }), (one) => one.kind === "message" && one.text() === id);
}

/** `id` keeps this run's keys and logs apart from those of the others. */
async function useEverything(db: CarillonWithAdmin, id: string): Promise<void> {
  for (const group of ["a", "b"]) {
    await useKeys(db, `${group}/${id}/`);
    await useLog(db, `${group}-${id}`, group);
    await useGroups(db, id, [group]);
  }
  await useGroups(db, id, ["a", "b"]);
  // The etcd adapter keeps its revision counter above this range.
  const range = { end: "c" };
  expect((await db.kv.scan(range)).entries).toHaveLength(4);
  expect((await db.kv.count(range)).count).toBe(4);
  expect((await db.logs()).map(({ name }) => name)).toEqual([`a-${id}`, `b-${id}`]);
  const backup = Buffer.concat(await Array.fromAsync(db.admin.backup()));
  expect(["a", "b"].filter((group) => !backup.includes(`${group}/${id}/2`))).toEqual([]);
  expect((await db.kv.deleteRange(range)).deleted).toBe(4);
  for (const group of ["a", "b"]) expect((await db.log(`${group}-${id}`).delete()).existed).toBe(true);
}

/** What only HTTP has: the headers about the path, `?node=`, and the stream of commands. */
async function useHttp(cluster: RecordedCluster, at: Name): Promise<void> {
  for (const [group, home] of Object.entries(homes)) {
    const key = `/v1/kv/${group}/http`;
    const { headers } = await ask(cluster, at, key, { method: "PUT", body: at });
    expect([headers.get("carillon-served-by"), headers.get("carillon-via")])
      .toEqual([home, at === home ? null : at]);
    for (const named of names) {
      expect(await (await ask(cluster, at, `${key}?node=${named}`)).text()).toBe(at);
      const watch = await ask(cluster, at, `/v1/watch?key=${group}/http&limit=1&node=${named}`);
      expect(await watch.text()).toContain(`"${at}"`);
      expect((await (await ask(cluster, at, `/v1/cluster?node=${named}`)).json()).node).toBe(named);
    }
    const order = await ask(cluster, at, `/v1/order?groups=${group}&limit=1`);
    const deletions = setInterval(() => void ask(cluster, at, key, { method: "DELETE" }), 200);
    expect(await order.text().finally(() => clearInterval(deletions))).toContain("position");
    await ask(cluster, at, key, { method: "DELETE" });
  }
}

/** The keys of both adapters are in group b. */
async function useAdapters(cluster: RecordedCluster, at: Name): Promise<void> {
  const node = cluster.nodes.get(at)!;
  for (const protocol of Object.values(protocols)) {
    const send = async ({ path, body }: typeof protocol.read): Promise<Uint8Array> => {
      const url = protocol.port === "etcd" ? node.etcdUrl! : cluster.url(at);
      const headers = { authorization: `Bearer ${secrets.token}` };
      return await (await fetch(url + path, { method: "POST", headers, body: body as BodyInit })).bytes();
    };
    const before = protocol.found(await send(protocol.read));
    expect(protocol.isWritten(await send(protocol.write(at, before)))).toBe(true);
    expect(protocol.found(await send(protocol.read)).value).toBe(at);
  }
  for (const by of [2, 3]) {
    await ask(cluster, at, "/v1/deno/app/atomic_write", { method: "POST", body: sumOf(packed("n"), by) });
  }
  expect((await node.kv.get("deno/app/\x02n\0"))?.text()).toBe("5");
  await node.kv.deleteRange({ start: "c" });
}

for (const { version, commit, level } of peerReleases) {
  needsRelease(commit)(`every kind of call works at every node beside ${version}`, async () => {
    await using older = await OlderRelease.of(commit);
    const { open: openOlder } = await older.library();
    const root = mkdtempSync(join(tmpdir(), "carillon-peers-"));
    using _ = { [Symbol.dispose]: () => rmSync(root, { recursive: true, force: true }) };
    await using cluster = await RecordedCluster.start({
      groups,
      releases: { n1: openOlder, n2: openOlder, n3: openOlder },
      options: (name) => ({
        data: join(root, name),
        durability: "async",
        etcd: { host: "127.0.0.1", port: 0 },
      }),
    });
    const hasLevel = (): Promise<boolean> =>
      Promise.all([...cluster.nodes.values()].map((node) => node.status()))
        .then((all) => all.every(({ commandLevel }) => commandLevel === level));
    await until(`the cluster has level ${level}`, hasLevel);

    // First the older n3 gathers from both releases, then the current one does.
    for (const upgraded of ["n2", "n3"] as const) {
      await cluster.nodes.get(upgraded)!.close();
      await cluster.open(upgraded);
      await cluster.connected();
      for (const name of names) {
        await using client = await open(cluster.url(name), { token: secrets.token });
        await useEverything(cluster.nodes.get(name)!, `${upgraded}-${name}-embedded`);
        await useEverything(client, `${upgraded}-${name}-client`);
        await useHttp(cluster, name);
        await useAdapters(cluster, name);
      }
      const { admin } = cluster.nodes.get("n3")!;
      const { kv } = cluster.nodes.get("n1")!;
      await kv.put("a-moved/key", "moved");
      await cluster.nodes.get("n1")!.log("moved").create({ group: "a" });
      for (const group of ["b", "a"]) {
        await admin.moveKeys(group, { prefix: "a-moved/" });
        await admin.moveLogs(group, { name: "moved" });
        await until("the moves have ended", async () => (await admin.config()).pending.length === 0);
        for (const node of cluster.nodes.values()) {
          expect((await node.kv.get("a-moved/key"))?.text()).toBe("moved");
          expect((await node.log("moved").info()).group).toBe(group);
        }
      }
      await kv.delete("a-moved/key");
      await cluster.nodes.get("n1")!.log("moved").delete();
      expect(await hasLevel()).toBe(true);
    }
  }, testMs);
}
