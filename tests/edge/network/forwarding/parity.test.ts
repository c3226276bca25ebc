/** Under the same fault, a put ends alike over HTTP, in a batch, embedded, and through the etcd and Deno KV adapters. */
import { expect, test } from "bun:test";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import { parseCluster } from "../../../../edge/cluster/regions/input.ts";
import { Cluster, type ClusterOptions } from "../../../harness/cluster.ts";
import { settled } from "../../../harness/regional_cluster.ts";
import { slow } from "../../../harness/slow.ts";
import { until } from "../../../harness/until.ts";
import { protocols } from "../../../world/work/adapters.ts";

/** It has no replica of the group `home`, which owns all keys that are written here. */
const entry = "far1";
const replicas = ["home1", "home2", "home3"];

async function start(options: ClusterOptions = {}): Promise<Cluster> {
  const nodes = [...replicas, entry].map((name) => ({ name, region: name.slice(0, -1) }));
  const founding = withMeta(parseCluster({ nodes, regions: [{ name: "home" }, { name: "far" }] }));
  const cluster = await Cluster.start(founding, {
    ...options,
    options: () => ({ etcd: { host: "127.0.0.1", port: 0 } }),
  });
  await Promise.all(cluster.names.map((name) => settled(cluster, name)));
  expect(await puts(cluster)).toEqual(succeeded);
  return cluster;
}

/** "ok", or the error: its code and outcome, or what the adapter has made of them. */
interface Endings {
  readonly http: string;
  readonly batch: string;
  readonly embedded: string;
  readonly etcd: string;
  readonly deno: string;
}

function endings(own: string, etcd: string, deno: string): Endings {
  return { http: own, batch: own, embedded: own, etcd, deno };
}

const succeeded = endings("ok", "ok", "ok");
const noQuorum = endings("no-quorum none", "etcdserver: no leader", "503");
const diskFull = endings("disk-full none", "etcdserver: mvcc: database space exceeded", "503");

/** One put through each protocol, all at the same moment. */
async function puts(cluster: Cluster, at: string = entry, idempotencyKey?: string): Promise<Endings> {
  const node = cluster.node(at);
  const url = cluster.url(at);
  const ending = (error?: { code: string; outcome: string }): string =>
    error === undefined ? "ok" : `${error.code} ${error.outcome}`;
  const post = (url: string, { path, body }: { path: string; body: unknown }): Promise<Response> =>
    fetch(url + path, {
      method: "POST",
      body: body as BodyInit,
      headers: { "content-type": "application/json" },
    });
  const keyed = (front: string): { idempotencyKey?: string } =>
    idempotencyKey === undefined ? {} : { idempotencyKey: `${idempotencyKey}-${front}` };
  const calls = [{ put: "batch", text: "x", ...keyed("batch") }];
  const headers = idempotencyKey === undefined ? {} : { "idempotency-key": idempotencyKey };
  const [http, batch, embedded, etcd, deno] = await Promise.all([
    fetch(`${url}/v1/kv/http`, { method: "PUT", body: "x", headers })
      .then(async (response) => ending(response.ok ? undefined : await response.json())),
    post(url, { path: "/v1/batch", body: JSON.stringify({ calls }) })
      .then(async (response) => ending((await response.json()).error)),
    node.kv.put("embedded", "x", keyed("embedded")).then(() => "ok", ending),
    post(node.etcdUrl!, protocols.etcd.write("x", null))
      .then(async (response) => response.ok ? "ok" : (await response.json()).message),
    post(url, protocols.deno.write("x", null)).then(({ ok, status }) => ok ? "ok" : String(status)),
  ]);
  return { http, batch, embedded, etcd, deno };
}

/** The replica that the entry node tries first. */
async function nearest(cluster: Cluster): Promise<string> {
  return (await fetch(`${cluster.url(entry)}/v1/kv/http`)).headers.get("carillon-served-by")!;
}

slow.test("a frozen replica leaves a put's outcome unknown, and later puts avoid it", async () => {
  await using cluster = await start();
  cluster.pause(await nearest(cluster));
  // Both adapters add an idempotency key, so they can go on to the next replica.
  expect(await puts(cluster)).toEqual(endings("timeout unknown", "ok", "ok"));
  expect(await puts(cluster)).toEqual(succeeded);
});

slow.test("a put with an idempotency key goes on from a frozen replica to the next", async () => {
  await using cluster = await start();
  cluster.pause(await nearest(cluster));
  expect(await puts(cluster, entry, "once")).toEqual(succeeded);
});

test("a dead replica fails no put", async () => {
  await using cluster = await start();
  cluster.kill(await nearest(cluster));
  await cluster.sleep(1_000);
  expect(await puts(cluster)).toEqual(succeeded);
});

slow.test("without a quorum, a put is refused, at a replica as at a node without one", async () => {
  await using cluster = await start();
  cluster.kill("home1", "home2");
  await cluster.sleep(10_000);
  expect(await puts(cluster)).toEqual(noQuorum);
  expect(await puts(cluster, "home3")).toEqual(noQuorum);
});

slow.test("a node that is cut off from all replicas refuses puts, until the network heals", async () => {
  await using cluster = await start();
  const heal = cluster.partition([entry]);
  await cluster.sleep(15_000);
  expect(await puts(cluster)).toEqual(noQuorum);
  heal();
  await cluster.sleep(5_000);
  expect(await puts(cluster)).toEqual(succeeded);
});

slow.test("a replica with a full disk refuses puts, and other nodes do once no quorum has room", async () => {
  await using cluster = await start({ durability: "sync", segmentBytes: 64 << 10 });
  const fill = async (name: string): Promise<void> => {
    cluster.machine(name).disk.full = true;
    await until(`the disk of ${name} is full`, async () => {
      await cluster.node(entry).kv.put("filler", new Uint8Array(16_000)).catch(() => {});
      return cluster.running(name).disks.isAny && cluster.running(name).orderer.full;
    });
    await cluster.sleep(1_000);
  };
  const first = await nearest(cluster);
  await fill(first);
  expect(await puts(cluster, first)).toEqual(diskFull);
  expect(await puts(cluster)).toEqual(succeeded);
  await fill(replicas.find((name) => name !== first)!);
  expect(await puts(cluster)).toEqual(diskFull);
});

slow.test("no put or transaction fails while a policy gives a node a replica and takes it away", async () => {
  // The distance keeps transactions in progress at the moment when the replica goes.
  await using cluster = await start({
    delayMs: (from, to) => Math.max(from, to) > replicas.length ? 15 : 0.25,
  });
  const { admin } = cluster.node(entry);
  const client = await cluster.client(entry);
  let isChanging = true;
  const repeat = async (call: () => Promise<void>): Promise<void> => {
    for (; isChanging; await cluster.sleep(23)) await call();
  };
  const change = async (): Promise<void> => {
    for (const replicas of ["all", "home", "all", "home"] as const) {
      await admin.setRegion("home", { replicas });
      await until("the change is done", async () => (await admin.config()).pending.length === 0);
      const { headers } = await fetch(`${cluster.url(entry)}/v1/kv/http`);
      expect(headers.get("carillon-via")).toBe(replicas === "all" ? null : entry);
    }
  };
  await client.kv.put("far/checked", "x");
  const body = JSON.stringify({
    checks: [{ key: "far/checked", text: "x" }],
    ops: [{ sum: "far/sum", by: 1 }, { sum: "home/sum", by: 1 }, { put: "far/checked", text: "x" }],
  });
  let commits = 0;
  await Promise.all([
    change().finally(() => isChanging = false),
    repeat(async () => expect(await puts(cluster)).toEqual(succeeded)),
    // A client would repeat a refused transaction, and so hide it.
    ...Array.from({ length: 6 }, () =>
      repeat(async () => {
        const init = { method: "POST", body, headers: { "content-type": "application/json" } };
        const { code } = await (await fetch(`${cluster.url(entry)}/v1/txn`, init)).json();
        if (code === undefined) commits++;
        // Another transaction has written the checked key since this one read it.
        else expect(code).toBe("check-failed");
      })),
  ]);
  expect(commits).toBeGreaterThan(10);
  expect((await client.kv.get("home/sum"))!.json<number>()).toBe(commits);
});
