/** Whatever one client holds, another keeps its locks, leases and open streams. */
import { expect, test } from "bun:test";
import { parseTopology, type TopologyInput } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Admission } from "../../../edge/access/admission.ts";
import type { NodeOptions } from "../../../mod.ts";
import { runtime } from "#runtime";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { root, tokenFor } from "../security/credentials/callers.ts";

onVirtualTime();

const alone: TopologyInput = { nodes: [{ name: "n1" }] };
/** n1 has no replica. */
const remote: TopologyInput = {
  nodes: [{ name: "n1" }, { name: "n2" }],
  groups: [{ name: "main", acceptors: ["n2"], learners: ["n2"], keys: [{ from: "" }] }],
};

async function start(input: TopologyInput, options: NodeOptions = {}): Promise<Cluster> {
  const etcd = { host: "127.0.0.1", port: 0 };
  const cluster = await Cluster.start(withMeta(parseTopology(input)), {
    options: () => ({ etcd, ...options }),
  });
  await cluster.settled();
  return cluster;
}

function admissionOf(cluster: Cluster, node: string): Admission {
  return cluster.node(node).components.access().admission!;
}

/** Takes every stream, watch, request and byte that a node admits, until the returned function is called. */
function fill(admission: Admission, { renewals = false } = {}): () => void {
  const releases: (() => void)[] = [];
  const exhaust = (take: () => void): void =>
    expect(() => {
      for (;;) take();
    }).toThrow("Cannot accept this request now");
  const enter = (bytes: number, isRenewal = false) => {
    const admitted = admission.enter(bytes, Infinity, isRenewal);
    releases.push(() => admitted.leave());
    return admitted;
  };
  exhaust(() => enter(0).linger("stream"));
  exhaust(() => enter(0).linger("watch"));
  exhaust(() => enter(1 << 20));
  exhaust(() => enter(0));
  if (renewals) exhaust(() => enter(0, true));
  return () => releases.forEach((release) => release());
}

/** Through the JSON gateway. Returns the first document of the response. */
async function etcd(cluster: Cluster, path: string, request: object, headers = {}) {
  const init = { method: "POST", body: JSON.stringify(request), headers };
  const response = await fetch(`${cluster.node("n1").etcdUrl}/v3/${path}`, init);
  return JSON.parse((await response.text()).split("\n")[0]!);
}

/** Holds a lock, a job and an etcd lease at n1 for three times their TTL, while `crowd` is in force. */
async function expectToKeep(cluster: Cluster, crowd: () => void, token?: string): Promise<void> {
  const client = await cluster.client("n1", token);
  const headers = token === undefined ? {} : { authorization: token };
  await client.log("jobs").create();
  await client.log("jobs").append("one");
  const consumer = client.log("jobs").consumer("worker");
  const extend = (await consumer.take({ leaseMs: 2_000 })).jobs.map(({ id }) => id);
  // Its release is an ordinary deletion, which may be refused.
  await using lock = await client.kv.lock("door", { ttlMs: 2_000, onError: () => {} });
  const { ID } = await etcd(cluster, "lease/grant", { TTL: 2 }, headers);
  // Lets the client see that the node accepts batches.
  await Promise.all([client.kv.get("a"), client.kv.get("b")]);
  crowd();
  for (let round = 0; round < 8; round++) {
    const [, settled, kept] = await Promise.all([
      // It shares a batch with the renewal.
      client.kv.put("other", "x", { timeoutMs: 100 }).catch(() => {}),
      consumer.settle({ extend, leaseMs: 2_000, timeoutMs: 500 }),
      etcd(cluster, "lease/keepalive", { ID }, headers),
      cluster.sleep(750),
    ]);
    expect([settled.lost, kept.result?.TTL, lock.signal.aborted]).toEqual([[], "2", false]);
  }
}

for (const [where, input] of Object.entries({ "its node": alone, "a node without the replica": remote })) {
  slow.test(`renewals at ${where} have room when nothing else has`, async () => {
    await using cluster = await start(input, { watches: 10 });
    await expectToKeep(cluster, () => cluster.names.forEach((name) => fill(admissionOf(cluster, name))));
    expect((await fetch(`${cluster.url("n1")}/v1/kv/a`)).status).toBe(429);
  });
}

test("renewals are ordered while other writes wait for the disk", async () => {
  await using cluster = await start(alone);
  await expectToKeep(cluster, () => cluster.running("n1").orderer.isBacklogged = () => true);
  await expect(cluster.node("n1").kv.put("a", "1")).rejects.toMatchObject({ code: "overloaded" });
  await expect(cluster.node("n1").txn().put("a", "1").commit()).rejects.toMatchObject({ code: "overloaded" });
});

slow.test("a client that uses up the rate of a shared credential leaves the renewals theirs", async () => {
  await using cluster = await start(alone, { token: root });
  const grants = ["keys *=write", "keys etcd/leases/*=write", "logs jobs=append,consume,manage"];
  const token = await tokenFor(cluster.node("n1"), "app", grants, { rate: 20 });
  let [refused, isOver] = [0, false];
  const flood = async (): Promise<void> => {
    while (!isOver) {
      const response = await fetch(`${cluster.url("n1")}/v1/kv/a`, {
        headers: { authorization: `Bearer ${token}` },
      });
      await response.text();
      if (response.status === 429) refused++;
      await cluster.sleep(5);
    }
  };
  let flooded!: Promise<void>;
  await expectToKeep(cluster, () => flooded = flood(), token).finally(() => (isOver = true, flooded));
  expect(refused).toBeGreaterThan(100);
});

test("a flood of renewals stops neither a keep-alive nor the expiry of another lease", async () => {
  await using cluster = await start(alone, { watches: 10 });
  const [kept, dropped] = [
    await etcd(cluster, "lease/grant", { TTL: 2 }),
    await etcd(cluster, "lease/grant", { TTL: 2 }),
  ];
  fill(admissionOf(cluster, "n1"), { renewals: true });
  for (let round = 0; round < 6; round++) {
    expect((await etcd(cluster, "lease/keepalive", { ID: kept.ID })).result.TTL).toBe("2");
    await cluster.sleep(750);
  }
  expect((await etcd(cluster, "lease/keepalive", { ID: dropped.ID })).result.TTL).toBeUndefined();
});

slow.test("a keep-alive waits through an outage, unless its client asks for a leader", async () => {
  await using cluster = await start({ nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] });
  const { ID } = await etcd(cluster, "lease/grant", { TTL: 60 });
  const heal = cluster.isolate(cluster.names);
  const waiting = etcd(cluster, "lease/keepalive", { ID });
  await cluster.sleep(15_000);
  expect((await etcd(cluster, "lease/keepalive", { ID }, { hasleader: "true" })).error).toBe(
    "etcdserver: no leader",
  );
  heal();
  expect((await waiting).result.TTL).toBe("60");
});

test("a watch continues at a replica that has no room for new ones", async () => {
  const groups = [{
    name: "main",
    acceptors: ["n2", "n3", "n4"],
    learners: ["n2", "n3", "n4"],
    keys: [{ from: "" }],
  }];
  await using cluster = await start({ nodes: ["n1", "n2", "n3", "n4"].map((name) => ({ name })), groups }, {
    watches: 10,
  });
  const watch = (await cluster.client("n1")).kv.watch({ key: "a" })[Symbol.asyncIterator]();
  await watch.next();
  const replicas = cluster.names.slice(1);
  const serving = replicas.find((name) => admissionOf(cluster, name).stats().streams > 0)!;
  const others = replicas.filter((name) => name !== serving);
  for (const name of others) fill(admissionOf(cluster, name));
  cluster.kill(serving);
  await until("a put succeeds", () => cluster.node(others[0]!).kv.put("a", "1").catch(() => null));
  let kind: string | undefined;
  void watch.next().then(({ value }) => kind = value.kind);
  await until("the watch gets the put", () => kind === "put");
  await watch.return!();
});

test("the library's watch waits for as long as its node has no room to resume it", async () => {
  await using cluster = await start(alone, { watches: 10 });
  const changes: string[] = [];
  const client = await cluster.client("n1");
  (async () => {
    for await (const { kind } of client.kv.watch({ key: "a" })) changes.push(kind);
  })().catch(({ code }) => changes.push(code));
  await until("it has begun", () => changes.length > 0);
  await cluster.restart(["n1"]);
  const release = fill(admissionOf(cluster, "n1"));
  await cluster.sleep(40_000);
  expect(changes).toEqual(["caught-up"]);
  expect(admissionOf(cluster, "n1").stats().refused).toBeGreaterThan(20);
  release();
});

test("an etcd call runs until its deadline, and for 10 s without one", async () => {
  await using cluster = await start(remote);
  cluster.interceptPeerCalls("n1", (send) =>
    async function* (node, request, ...rest) {
      if (new TextDecoder().decode(request).includes("etcd/leases/granted/0")) await cluster.sleep(12_000);
      yield* send(node, request, ...rest);
    });
  expect((await etcd(cluster, "lease/grant", { ID: 1, TTL: 60 })).error).toBe(
    "etcdserver: request timed out",
  );
  expect((await etcd(cluster, "lease/grant", { ID: 2, TTL: 60 }, { "grpc-timeout": "1H" })).TTL).toBe("60");
});

test("streams leave half of the files, and some requests of each connection", () => {
  const admission = new Admission(runtime.clock, { connectionsMax: 2 });
  const open = (id: string) => {
    const admitted = admission.enter(0);
    admitted.arrival = { streamKind: "watch", connection: () => ({ id, streamsMax: 34 }) };
    admitted.linger();
    return admitted;
  };
  const opened = [open("a"), open("b"), open("a")];
  expect(() => open("a")).toThrow("this HTTP/2 connection has 2 streams open");
  expect(() => open("c")).toThrow("half of the files");
  opened[1]!.leave();
  open("c");
  expect(admission.stats()).toMatchObject({ streams: 3, watches: 3 });
});
