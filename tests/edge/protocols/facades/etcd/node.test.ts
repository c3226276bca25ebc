/** The etcd port with the rest of a node: credentials, groups, backups, imports, the stored layout and shutdown. */
import { expect, spyOn, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Readers } from "../../../../../edge/access/readers.ts";
import { checkSafety, loadConfig } from "../../../../../edge/config.ts";
import { importEtcd } from "../../../../../edge/protocols/facades/etcd/import.ts";
import { HealthRequest, HealthResponse } from "../../../../../edge/protocols/facades/etcd/messages.ts";
import { EtcdSource } from "../../../../../edge/protocols/facades/etcd/source.ts";
import { type Carillon, open } from "../../../../../mod.ts";
import { counterKey, unstamped } from "../../../../../services/machines/kv/etcd_layout.ts";
import { runProgram } from "../../../../harness/program.ts";
import { slow } from "../../../../harness/slow.ts";
import { until } from "../../../../harness/until.ts";
import { root, tokenFor } from "../../../security/credentials/callers.ts";
import { bytes, Client, eventsOf, openWithEtcd, span } from "./kit.ts";
import { elect, lock, observe, queued } from "./locks.ts";

test("tokens are passwords, and their grants apply to both branches and to open watches", async () => {
  await using node = await openWithEtcd({ token: root });
  const token = await tokenFor(node, "app", ["keys etcd/keys/app/*=write"]);
  using stranger = new Client(node.etcdUrl), app = new Client(node.etcdUrl, { token });
  using wrong = new Client(node.etcdUrl, { token: "wrong" });
  await expect(stranger.get("app/a")).rejects.toThrow("3 etcdserver: user name is empty");
  await expect(stranger.call("Cluster/MemberList")).rejects.toThrow("user name is empty");
  await expect(wrong.get("app/a")).rejects.toThrow("16 etcdserver: invalid auth token");
  await expect(stranger.call("Auth/Authenticate", { password: "wrong" })).rejects.toThrow(
    "authentication failed",
  );
  expect(await stranger.call("Auth/Authenticate", { name: "app", password: token })).toMatchObject({ token });

  const watch = app.watch().send({ create_request: span("other/") }).send({ create_request: span("app/") });
  expect(await watch.next()).toMatchObject({
    canceled: true,
    cancel_reason: expect.stringContaining("denied"),
  });
  expect(await watch.next()).toMatchObject({ created: true, canceled: false });
  const revision = await app.put("app/a", "1");
  expect(await app.list("app/", { revision })).toEqual(["app/a=1"]);
  const mixed = [{ request_put: { key: bytes("app/b") } }, { request_range: { key: bytes("other/a") } }];
  await expect(app.txn({ success: mixed })).rejects.toThrow("7 etcdserver: permission denied");
  await expect(app.txn({ failure: mixed })).rejects.toThrow("permission denied");
  await expect(app.grant(60)).rejects.toThrow("permission denied");
  await expect(app.call("KV/Compact", { revision })).rejects.toThrow("permission denied");
  expect(await app.list("app/")).toEqual(["app/a=1"]);
  await node.admin.revokeCredential("app");
  expect(await watch.status).toBe("16 etcdserver: invalid auth token");
});

test("a public etcd port needs a token or client certificates, and is off by default", () => {
  const configOf = (text: string) =>
    loadConfig({
      file: { path: "c.toml", text },
      environment: {},
      flags: new Map(),
      hostName: "n",
      readSecret: String,
    });
  const open = '[listen]\netcd = "0.0.0.0:2379"\n';
  expect(configOf("").etcd).toBeUndefined();
  expect(() => checkSafety(configOf(open), false)).toThrow("listen.etcd 0.0.0.0:2379: any client");
  expect(() => checkSafety(configOf(`${open}token = "secret"`), false)).toThrow("unencrypted");
  checkSafety(configOf(`${open}token = "secret"\nplaintext = "on"`), false);
  checkSafety(configOf(`${open}[tls]\ncert = "a"\nkey = "b"\netcdClientCa = "c"`), false);
  expect(() => configOf(`${open}[tls]\netcdClientCa = "c"`)).toThrow("needs tls.cert");
});

test("the merge rr, and keys in several groups, are refused", async () => {
  const nodes = [{ name: "n1" }];
  await expect(openWithEtcd({ topology: { nodes, merge: "rr" } })).rejects.toThrow(
    'need cluster.merge = "ts"',
  );
  const groups = [{ name: "a", keys: [{ from: "", to: "etcd/keys/m" }] }, {
    name: "b",
    keys: [{ from: "etcd/keys/m" }],
  }];
  const notices: string[] = [];
  await using node = await openWithEtcd({
    topology: { nodes, groups },
    onNotice: (text) => notices.push(text),
  });
  using etcd = new Client(node.etcdUrl);
  await expect(etcd.put("a", "1")).rejects.toThrow(/^9 Cannot serve etcd clients: .* split over a, b/);
  expect(notices.join()).toContain("split over a, b");
  await node.admin.moveKeys("a", { from: "etcd/keys/m", to: "etcd0" });
  await until("the port serves", () => etcd.put("a", "1").catch(() => null));
});

test("all keys may move to another group, but not some of them", async () => {
  await using node = await openWithEtcd({ topology: { nodes: [{ name: "n1" }] } });
  using etcd = new Client(node.etcdUrl);
  const lease = await etcd.grant(600);
  const first = await etcd.put("a", "0", { lease });
  await etcd.put("a", "1", { lease });
  await node.admin.addGroup("second", { acceptors: ["n1"] });
  await expect(node.admin.splitKeys("etcd/keys/m", "second")).rejects.toThrow("must stay in one group");
  const watch = etcd.watch().send({ create_request: { key: bytes("a") } });
  await watch.next();
  await node.admin.moveKeys("second", { from: "etcd/", to: "etcd0" });
  const second = await etcd.put("a", "2", { lease });
  expect(await etcd.get("a")).toMatchObject({ create_revision: first, mod_revision: second, version: 3 });
  expect(eventsOf(await watch.next())).toEqual(["+a=2"]);
  const again = etcd.watch().send({
    create_request: { key: bytes("a"), start_revision: first, prev_kv: true },
  });
  await again.next();
  const events: string[] = [];
  while (events.length < 3) events.push(...eventsOf(await again.next()));
  expect(events).toEqual(["+a=0", "+a=1 (0)", "+a=2 (1)"]);
  const range = { key: bytes("a"), range_end: bytes("b"), revision: first };
  expect(await etcd.call("KV/Range", range)).toMatchObject({ kvs: [{ mod_revision: first, version: 1 }] });
  await etcd.call("Lease/LeaseRevoke", { ID: lease });
  expect(await etcd.get("a")).toBeUndefined();
});

type Stored = readonly (readonly [key: string, type: string, value: string])[];

async function storedIn({ kv }: Carillon): Promise<Stored> {
  // Whether the leases have been extended depends on timing.
  return (await kv.scan()).entries.filter(({ key }) => key !== "etcd/leases/extended" && key !== counterKey)
    .map((
      entry,
    ) => [entry.key, unstamped(entry.type), entry.text()]);
}

test("the stored layout of version 1 is read and written, so a restored backup keeps its leases", async () => {
  const fixture: Stored = JSON.parse(
    readFileSync(join(import.meta.dir, "../../../../data/etcd_1.json"), "utf8"),
  );
  await using node = await openWithEtcd();
  using etcd = new Client(node.etcdUrl);
  expect(await storedIn(node)).toEqual([]);
  for (const [key, type, value] of fixture) await node.kv.put(key, { type, bytes: bytes(value) });
  expect(await etcd.get("leased")).toMatchObject({ create_revision: 1_234, version: 3, lease: -2n });
  expect(await etcd.call("Lease/LeaseTimeToLive", { ID: -2n })).toMatchObject({ grantedTTL: 600 });
  await expect(etcd.call("KV/Compact", { revision: 1_000 })).rejects.toThrow("compacted");
  await etcd.call("Lease/LeaseRevoke", { ID: -2n });
  await etcd.call("KV/DeleteRange", { key: bytes("new") });
  expect((await storedIn(node)).map(([key]) => key)).toEqual(["etcd/compacted"]);

  await etcd.call("Lease/LeaseGrant", { ID: -2n, TTL: 600 });
  await etcd.call("Lease/LeaseKeepAlive", { ID: -2n });
  await node.kv.put("etcd/keys/leased", {
    type: "application/x-etcd;v=1;version=2;create=1234",
    bytes: bytes(""),
  });
  await etcd.put("leased", "b", { lease: -2n });
  await etcd.put("new", "a");
  expect(await storedIn(node)).toEqual([...fixture]);
});

test("an import copies keys and leases, refuses existing data, and notices a difference", async () => {
  await using from = await openWithEtcd({ token: root });
  await using to = await openWithEtcd();
  using original = new Client(from.etcdUrl, { token: root }), copy = new Client(to.etcdUrl);
  const [lease, idle] = [await original.grant(600), await original.grant(300)];
  await original.fill("k/", 200);
  const revision = await original.put("k/7", "seven", { lease });
  const source = new EtcdSource({
    origin: from.etcdUrl!,
    tls: {},
    user: { name: "", password: root },
    timeoutMs: 45_000,
  });
  try {
    const options = { replace: false, onProgress: () => Promise.resolve() };
    expect(await importEtcd(source, to, options)).toMatchObject({ keys: 200, leases: 2 });
    expect(await copy.get("k/7")).toEqual({
      ...(await original.get("k/7"))!,
      mod_revision: expect.any(Number),
    });
    expect((await copy.get("k/7"))!.mod_revision).toBeGreaterThan((await copy.get("k/99"))!.mod_revision);
    expect(await copy.call("Lease/LeaseTimeToLive", { ID: idle })).toMatchObject({ grantedTTL: 300 });
    await expect(copy.list("k/", { revision })).rejects.toThrow("compacted");
    await copy.call("Lease/LeaseRevoke", { ID: lease });
    expect((await copy.list("k/")).length).toBe(199);
    await expect(importEtcd(source, to, options)).rejects.toThrow("add --replace");
    const onProgress = async (what: string) =>
      void (what === "200 keys copied" && await copy.put("extra", ""));
    await expect(importEtcd(source, to, { replace: true, onProgress })).rejects.toThrow(
      "Cannot verify the copy",
    );
  } finally {
    source.close();
  }
});

slow.test("the import command fails if etcd has changed during the copy", async () => {
  await using from = await openWithEtcd();
  await using to = await openWithEtcd({ http: { host: "127.0.0.1", port: 0 } });
  using original = new Client(from.etcdUrl);
  const run = () => runProgram(["etcd", "import", from.etcdUrl!, "--url", to.url!, "--replace"]);
  let isWriting = true;
  const failed = run().finally(() => isWriting = false);
  while (isWriting) await Promise.all(["a", "b", "c"].map((key) => original.put(key, "v")));
  expect(await failed).toMatchObject({ code: 4, stderr: expect.stringContaining("lacks those changes") });
  expect(await run()).toMatchObject({ code: 0 });
});

test("a node that stops ends its streams, and frees its port", async () => {
  const node = await openWithEtcd();
  using etcd = new Client(node.etcdUrl);
  const watch = etcd.watch().send({ create_request: span("a") });
  await watch.next();
  const taken = { host: "127.0.0.1", port: Number(new URL(node.etcdUrl!).port) };
  await expect(open({ etcd: taken })).rejects.toThrow("the port is in use");
  await node.close();
  expect(await watch.status).toBe("14 etcdserver: server stopped");
});

test("node.watches refuses further watches and their streams, but no keep-alive", async () => {
  await using node = await openWithEtcd({ watches: 2 });
  using etcd = new Client(node.etcdUrl);
  const create_request = span("a");
  const [first, second] = [etcd.watch().send({ create_request }), etcd.watch().send({ create_request })];
  expect([(await first.next()).canceled, (await second.next()).canceled]).toEqual([false, false]);
  expect((await first.send({ create_request }).next()).cancel_reason).toContain(
    "limit of 2 watches (node.watches)",
  );
  expect(await etcd.watch().send({ create_request }).status).toMatch(/^14 .* limit of 2 streams for watches/);
  expect(await etcd.call("Lease/LeaseKeepAlive", { ID: await etcd.grant(60) })).toMatchObject({ TTL: 60 });
  await etcd.put("a", "1");
  expect(eventsOf(await first.next())).toEqual(["+a=1"]);
});

test("locks need the rights of their keys, and health checks need no token but have a limit", async () => {
  await using node = await openWithEtcd({ token: root });
  const token = await tokenFor(node, "app", ["keys etcd/keys/app/*=write", "keys etcd/leases/*=write"]);
  using stranger = new Client(node.etcdUrl), app = new Client(node.etcdUrl, { token });
  const [first, second] = [await app.grant(60), await app.grant(60)];
  expect(await lock(stranger, "app", first).status).toContain("user name is empty");
  expect(await lock(app, "other", first).status).toContain("permission denied");
  expect(await observe(app, "other").status).toContain("permission denied");
  expect(await lock(app, "app", first).status).toBe("0");
  const waiting = lock(app, "app", second);
  using admin = new Client(node.etcdUrl, { token: root });
  await queued(admin, "app", first, second);
  await node.admin.revokeCredential("app");
  expect(await waiting.status).toContain("invalid auth token");
  await queued(admin, "app", first);

  expect(await stranger.call<unknown>("grpc.health.v1.Health/Check")).toEqual({ status: 1 });
  const watch = () => stranger.open("grpc.health.v1.Health/Watch", [HealthRequest, HealthResponse]).send({});
  const watches = Array.from({ length: 256 }, watch);
  for (const one of watches) expect(await one.next()).toEqual({ status: 1 });
  expect(await watch().status).toStartWith("12 ");
  await node.close();
  expect(await watches[0]!.status).toBe("14 etcdserver: server stopped");
});

test("observers and candidates keep no room for the large values that they have seen", async () => {
  await using node = await openWithEtcd();
  using etcd = new Client(node.etcdUrl);
  const [first, second] = [await etcd.grant(60), await etcd.grant(60)];
  const { leader } = await elect<{ leader: object }>(etcd, "Campaign", { name: bytes("e"), lease: first });
  lock(etcd, "e", second);
  await queued(etcd, "e", first, second);
  const observer = observe(etcd, "e");
  await observer.next();
  const add = spyOn(Readers.prototype, "add");
  try {
    await elect(etcd, "Proclaim", { leader, value: new Uint8Array(20_000) });
    await observer.next();
    const readers = add.mock.contexts[0] as Readers;
    await until(() => `${readers.bytes} bytes are released`, () => readers.bytes === 0, 3_000);
  } finally {
    add.mockRestore();
  }
});
