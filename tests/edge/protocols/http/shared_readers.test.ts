/** Streams at the same place share a reader, and each still gets what it would get alone. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../../core/topology.ts";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import type { LocalNode } from "../../../../edge/node/node.ts";
import { dataGrants } from "../../../../edge/security/credentials/record.ts";
import { Cluster, type ClusterOptions } from "../../../harness/cluster.ts";
import { reaching } from "../../../harness/marks.ts";
import { slow } from "../../../harness/slow.ts";
import { until } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { StreamClient } from "./stream_client.ts";

onVirtualTime();

interface Kind {
  readonly path: string;
  write(node: LocalNode, value: string): Promise<unknown>;
}

const kinds = {
  tails: { path: "/v1/logs/l/records?follow", write: (node, value) => node.log("l").append(value) },
  watches: { path: "/v1/watch?prefix=k/&stalls", write: (node, value) => node.kv.put("k/a", value) },
  deliveries: { path: "/v1/deliveries?groups=main", write: (node, value) => node.multicast(["main"], value) },
} satisfies Record<string, Kind>;

/** A stream's queue and its backlog each take 64 KiB. */
const overflow = 20;

class Scene implements AsyncDisposable {
  readonly cluster: Cluster;
  readonly written: string[] = [];
  readonly #entry: string;
  readonly #ownSources: number;

  /** `entry`: the node that serves the streams. n2 has no replica. */
  static async start(entry = "n1", options: ClusterOptions = {}): Promise<Scene> {
    const topology = parseTopology({
      nodes: [{ name: "n1" }, { name: "n2" }],
      groups: [
        { name: "main", acceptors: ["n1"], learners: ["n1"], keys: [{ from: "" }] },
        { name: "side", acceptors: ["n2"], learners: ["n2"] },
      ],
    });
    const cluster = await Cluster.start(withMeta(topology), { delayMs: () => 1, ...options });
    await cluster.settled();
    await cluster.node("n1").log("l").create({ group: "main" });
    return new Scene(cluster, entry);
  }

  constructor(cluster: Cluster, entry: string) {
    this.cluster = cluster;
    this.#entry = entry;
    this.#ownSources = cluster.at(entry).stats().streams;
  }

  get node(): LocalNode {
    return this.cluster.node("n1");
  }

  get sources(): number {
    return this.cluster.at(this.#entry).stats().streams - this.#ownSources;
  }

  async open(path: string, count: number, headers?: Record<string, string>): Promise<StreamClient[]> {
    const node = this.cluster.node(this.#entry);
    const clients = await Promise.all(
      Array.from({ length: count }, () => StreamClient.open(node, path, headers)),
    );
    await this.cluster.sleep(30);
    return clients;
  }

  async write({ write }: Kind, count = 1, bytes = 10_000): Promise<void> {
    for (let index = 0; index < count; index++) {
      this.written.push(`v${this.written.length}`);
      await write(this.node, this.written.at(-1)!.padEnd(bytes));
    }
    await this.cluster.sleep(30);
  }

  expectAll(clients: readonly StreamClient[], ...end: string[]): void {
    expect(clients.map(({ values }) => values)).toEqual(clients.map(() => [...this.written, ...end]));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.cluster[Symbol.asyncDispose]();
  }
}

for (const [name, kind] of Object.entries(kinds)) {
  for (const entry of ["n1", "n2"]) {
    (entry === "n1" && name === "tails" ? test : slow.test)(
      `${name} share a reader, and one that falls behind misses nothing and rejoins, at ${entry}`,
      reaching([
        "streams: two readers merge",
        "streams: a piece waits for a full queue",
        "streams: a member falls behind",
      ], async () => {
        await using scene = await Scene.start(entry);
        const clients = await scene.open(kind.path, 4);
        await scene.write(kind);
        expect(scene.sources).toBe(1);
        // The source was opened for the first one.
        await clients.shift()!.close();
        clients[0]!.stop();
        await scene.write(kind, overflow);
        scene.expectAll(clients.slice(1));
        clients[0]!.resume();
        await scene.cluster.sleep(100);
        await scene.write(kind, 2, 40_000);
        scene.expectAll(clients);
        expect(scene.sources).toBe(1);
        const caughtUp = clients[0]!.items.filter(({ kind }) => kind === "caught-up");
        if (name === "deliveries") expect(caughtUp.length).toBe(1);
        for (const client of clients) await client.close();
        await until("nothing is left", () => {
          const { readers } = scene.cluster.node(entry).components.access().admission!;
          return scene.sources === 0 && readers.bytes === 0;
        });
      }),
    );
  }

  slow.test(`${name} that are cut off resume after the last item that they got`, async () => {
    await using scene = await Scene.start();
    const [stopped, other] = await scene.open(kind.path, 2);
    await scene.write(kind);
    stopped!.stop();
    await scene.write(kind, overflow);
    await scene.cluster.sleep(31_000);
    stopped!.resume();
    await until("it has ended", () => stopped!.hasEnded);
    const { code, resume } = stopped!.items.pop()!;
    expect(code).toBe("slow-reader");
    const [rest] = await scene.open(
      `${kind.path}&${new URLSearchParams(resume as Record<string, string>)}`,
      1,
    );
    expect([...stopped!.values, ...rest!.values]).toEqual(scene.written);
    scene.expectAll([other!]);
  });

  slow.test(`${name} keep their own limit, and their own token`, async () => {
    const token = "root-token-of-this-test-0123456789";
    await using scene = await Scene.start("n1", { options: () => ({ token }) });
    const created = await scene.node.admin.createToken("app", { grants: [...dataGrants] });
    const [revoked] = await scene.open(kind.path, 1, { authorization: `Bearer ${created.token}` });
    const root = { authorization: `Bearer ${token}` };
    const [limited] = await scene.open(`${kind.path}&limit=3`, 1, root);
    const others = await scene.open(kind.path, 2, root);
    await scene.write(kind, 2);
    expect(scene.sources).toBe(2);
    await scene.node.admin.revokeCredential("app");
    await scene.write(kind, 2);
    expect([revoked!.values, limited!.values]).toEqual([["v0", "v1", "unauthenticated"], ["v0", "v1", "v2"]]);
    scene.expectAll(others);
  });
}

slow.test("the library's streams share readers", async () => {
  await using scene = await Scene.start();
  const streams: Promise<number>[] = [];
  const count = async (events: AsyncIterable<object>): Promise<number> => {
    let bytes = 0;
    for await (const event of events) {
      const value = "entry" in event ? event.entry as object : event;
      if ("bytes" in value && (bytes += (value.bytes as () => Uint8Array)().length) >= 2_000) break;
    }
    return bytes;
  };
  for (let index = 0; index < 3; index++) {
    const client = await scene.cluster.client("n1");
    const watch = client.kv.watch({ prefix: "k/" }, { renewals: true, onStalled() {} });
    streams.push(...[client.log("l").tail(), watch, client.deliveries(["main"])].map(count));
  }
  await scene.cluster.sleep(100);
  for (const kind of Object.values(kinds)) await scene.write(kind, 1, 1_000);
  expect(scene.sources).toBe(3);
  for (const kind of Object.values(kinds)) await scene.write(kind, 1, 1_000);
  expect(await Promise.all(streams)).toEqual(Array(9).fill(2_000));
});

slow.test("streams with another filter, format or purpose do not share", async () => {
  await using scene = await Scene.start();
  const { path } = kinds.watches;
  const [wide] = await scene.open(path, 1);
  const [narrow] = await scene.open("/v1/watch?key=k/a&stalls", 1);
  await scene.open(path, 1, { "carillon-restore": "1" });
  await scene.open(path, 1, { authorization: "Bearer for-another-node" });
  const headers = { accept: "text/event-stream" };
  void (await scene.node.fetch(new Request(`http://localhost${path}`, { headers }))).text().catch(() => {});
  await scene.write(kinds.watches);
  await scene.node.txn().put("k/a", "a").put("k/b", "b").commit();
  await scene.cluster.sleep(30);
  expect([wide!.values, narrow!.values, scene.sources]).toEqual([["v0", "a", "b"], ["v0", "a"], 5]);
});

slow.test("a stream that only claims to belong to a restore gets no closed data", async () => {
  const token = "root-token-of-this-test-0123456789";
  await using scene = await Scene.start("n1", { options: () => ({ token }) });
  const { admin } = scene.node;
  const app = await admin.createToken("app", { grants: [...dataGrants] });
  const open = (bearer: string): Promise<StreamClient[]> =>
    scene.open(kinds.watches.path, 1, { authorization: `Bearer ${bearer}`, "carillon-restore": "1" });
  await admin.beginRestore("monday", { groups: ["side"] });
  const [[restore], [other]] = [await open(token), await open(app.token!)];
  await scene.node.kv.put("k/a", "a");
  await scene.node.kv.delete("k/a");
  await admin.beginRestore("monday", { groups: ["main"] });
  await scene.cluster.sleep(100);
  expect([restore!.values, other!.values]).toEqual([["a"], ["a", "joining"]]);
});

slow.test.each(["n1", "n2"])("a restore ends no watch because it has fallen behind, at %s", async (entry) => {
  await using scene = await Scene.start(entry);
  const clients = await scene.open(kinds.watches.path, 2);
  await scene.write(kinds.watches);
  clients[0]!.stop();
  await scene.write(kinds.watches, overflow);
  await scene.node.admin.announceRestore({ replaces: true });
  clients[0]!.resume();
  await scene.cluster.sleep(100);
  await scene.write(kinds.watches);
  scene.expectAll(clients);
});

slow.test("a stream that is behind does not take the place of the others", async () => {
  await using scene = await Scene.start();
  const early = await scene.open(kinds.watches.path, 2);
  await scene.write(kinds.watches, overflow);
  const position = early[0]!.items.find(({ kind }) => kind === "caught-up")!["position"];
  const resumed = await scene.open(`${kinds.watches.path}&after=${position}`, 2);
  resumed[0]!.stop();
  await scene.write(kinds.watches, overflow);
  resumed[0]!.resume();
  await scene.write(kinds.watches);
  scene.expectAll([...early, ...resumed]);
  // A restore ends only the watches that have resumed.
  expect(scene.sources).toBe(2);
});

slow.test("a watch does not fall behind inside a transaction", async () => {
  await using scene = await Scene.start();
  const clients = await scene.open(kinds.watches.path, 2);
  await scene.write(kinds.watches);
  clients[0]!.stop();
  const txn = scene.node.txn();
  for (let index = 10; index < 10 + overflow; index++) {
    txn.put(`k/${index}`, `t${index}`.padEnd(10_000));
    scene.written.push(`t${index}`);
  }
  await txn.commit();
  await scene.write(kinds.watches);
  clients[0]!.resume();
  await scene.write(kinds.watches);
  scene.expectAll(clients);
});

slow.test("a watch that does not read leaves its reader, even if no piece ends with a transaction", async () => {
  await using scene = await Scene.start();
  const [stopped, other] = await scene.open(kinds.watches.path, 2);
  await scene.write(kinds.watches);
  for (const client of [stopped!, other!]) client.stop();
  // The reader stops once both queues are full, and then finds all the rest ready.
  await scene.write(kinds.watches, 8);
  await scene.write(kinds.watches, 1, 5_000);
  for (let index = 0; index < 50; index++) {
    await scene.node.txn().put("k/a", "a".padEnd(5_000)).put("k/b", "b".padEnd(5_000)).commit();
    scene.written.push("a", "b");
  }
  other!.resume();
  await scene.cluster.sleep(500);
  expect(scene.node.components.access().admission!.readers.bytes).toBeLessThan(200_000);
  stopped!.resume();
  await scene.cluster.sleep(100);
  scene.expectAll([stopped!, other!]);
});

slow.test("watches of renewals share a reader, and each gets every renewal", async () => {
  await using scene = await Scene.start();
  const clients = await scene.open(`${kinds.watches.path}&renewals`, 3);
  await scene.node.kv.put("k/a", "a", { ttlMs: 60_000 });
  await scene.cluster.sleep(30);
  expect(scene.sources).toBe(1);
  await scene.node.kv.renew("k/a", (await scene.node.kv.get("k/a"))!.version, 90_000);
  await scene.cluster.sleep(30);
  for (const { items } of clients) {
    expect(items.map(({ kind }) => kind)).toEqual(["caught-up", "put", "renew"]);
  }
});

slow.test("a watch that has yet to send a renewal does not merge with one that has sent it", async () => {
  await using scene = await Scene.start();
  const { kv } = scene.node;
  await kv.put("k/t", "t", { ttlMs: 60_000 });
  const path = `${kinds.watches.path}&renewals`;
  const [late] = await scene.open(path, 1);
  late!.stop();
  await scene.write(kinds.watches, 2, 300_000);
  const [prompt] = await scene.open(path, 1);
  await scene.write(kinds.watches, 1, 20_000);
  await kv.put("other", "x");
  // It looks for renewals as it begins with v1, and not again until it has sent v2.
  while (!late!.values.includes("v0")) {
    late!.resume();
    late!.stop();
    await scene.cluster.sleep(5);
  }
  await kv.renew("k/t", (await kv.get("k/t"))!.version, 90_000);
  await scene.cluster.sleep(30);
  late!.resume();
  await scene.cluster.sleep(30);
  expect([late!, prompt!].map(({ items }) => items.at(-1)!.kind)).toEqual(["renew", "renew"]);
});

slow.test("a trim ends only the tail that is behind it, and a deletion ends all", async () => {
  await using scene = await Scene.start();
  const [stopped, ...others] = await scene.open(kinds.tails.path, 3);
  await scene.write(kinds.tails);
  stopped!.stop();
  await scene.write(kinds.tails, overflow);
  await scene.node.log("l").trim(overflow);
  stopped!.resume();
  await scene.write(kinds.tails);
  const { values } = stopped!;
  expect(values).toEqual([...scene.written.slice(0, values.length - 1), "trimmed"]);
  await scene.node.log("l").delete();
  await until("they have ended", () => others.every(({ hasEnded }) => hasEnded));
  scene.expectAll(others, "not-found");
});

slow.test.each(["tails", "watches"] as const)(
  "shared %s follow a move, as does one that is behind",
  async (name) => {
    await using scene = await Scene.start();
    const kind = kinds[name];
    const clients = await scene.open(kind.path, 3);
    await scene.write(kind);
    clients[0]!.stop();
    await scene.write(kind, overflow);
    const { admin } = scene.node;
    await (name === "tails"
      ? admin.moveLogs("side", { name: "l" })
      : admin.moveKeys("side", { prefix: "k/" }));
    await until("it has moved", async () => {
      const { moves = [], logMoves = [] } = await admin.config();
      return moves.length + logMoves.length === 0;
    });
    await scene.write(kind, 2);
    clients[0]!.resume();
    await until(
      "all have everything",
      () => clients.every(({ values }) => values.length >= scene.written.length),
    );
    await scene.write(kind);
    scene.expectAll(clients);
  },
);

slow.test("after a rollback, no tail continues at an offset that is used again", async () => {
  const topology = parseTopology({
    nodes: ["n1", "n2", "n3"].map((name) => ({ name })),
    groups: [
      { name: "far", acceptors: ["n3"], learners: ["n3", "n2"], keys: [{ to: "m" }] },
      { name: "near", acceptors: ["n1", "n2"], learners: ["n1", "n2"], keys: [{ from: "m" }] },
    ],
  });
  const cluster = await Cluster.start(withMeta(topology), { durability: "sync", delayMs: () => 1 });
  await using scene = new Scene(cluster, "n1");
  await cluster.settled();
  await scene.node.log("l").create({ group: "far" });
  await cluster.sleep(500);
  await cluster.stop("n2");
  await cluster.sleep(3_000);
  const clients = await scene.open(kinds.tails.path, 3);
  await scene.write(kinds.tails);
  clients[0]!.stop();
  await scene.write(kinds.tails, overflow);
  cluster.kill("n3");
  await cluster.open("n2");
  await cluster.sleep(5_000);
  expect(await cluster.carillon("n1", ["recover", "--lose", "n3"])).toMatchObject({ code: 0 });
  await scene.node.log("l").appendAll(Array.from({ length: 2 * overflow }, () => "other"));
  clients[0]!.resume();
  await until(
    "all have ended",
    () => clients.every(({ hasEnded, values }) => hasEnded || values.includes("other")),
  );
  scene.expectAll(clients.slice(1), "compacted");
  const { values } = clients[0]!;
  expect(values).toEqual([...scene.written.slice(0, values.length - 1), "compacted"]);
});
