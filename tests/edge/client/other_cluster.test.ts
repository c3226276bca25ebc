/** A client stays with its cluster when one of its URLs leads to another. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { parseTopology } from "../../../core/topology.ts";
import { type ClientOptions, connect } from "../../../edge/client.ts";
import { Nodes } from "../../../edge/client/nodes.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { notSent } from "../../../edge/requests/failure.ts";
import type { Carillon } from "../../../mod.ts";
import { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

type Place = "own" | "other" | "down" | "cut";

/** Two clusters with the same names. `at` says where each host leads. At `cut`, the responses to calls are lost. */
async function twoClusters() {
  const topology = withMeta(
    parseTopology({ nodes: ["a", "b", "c"].map((name) => ({ name, region: "fra" })) }),
  );
  const own = await Cluster.start(topology, { durability: "sync" });
  const other = await Cluster.start(topology, { durability: "sync" });
  await until(
    "all nodes know their cluster's id",
    () => [own, other].every((one) => one.ids.every((node) => one.running(node).cluster.id !== undefined)),
  );
  const at: Record<string, Place> = { a: "own", b: "own", c: "own" };
  /** The calls that the other cluster has received. */
  const strays: string[] = [];
  const world = {
    own,
    other,
    at,
    strays,
    hidesId: false,
    delayMs: 0,
    async client(options: ClientOptions = {}, hosts = ["a", "b", "c"]): Promise<Carillon> {
      const urls = hosts.map((host) => `http://${host}`);
      const client = connect(urls, { nearest: false, batch: true, ...options }, async (url, outgoing) => {
        const { hostname, pathname, search } = new URL(url);
        const [place, isCall] = [at[hostname], pathname.startsWith("/v1/")];
        if (place === "down") throw notSent("no server is listening");
        if (place === "own") await own.sleep(world.delayMs);
        if (place === "other" && isCall) strays.push(pathname);
        const request = new Request(`http://localhost${pathname}${search}`, outgoing as RequestInit);
        const response = await (place === "other" ? other : own).node(hostname).fetch(request);
        if (place === "cut" && isCall) throw new Error("the connection was reset");
        if (world.hidesId) response.headers.delete("carillon-identity");
        return response;
      });
      await client.kv.get("first");
      await own.sleep(100);
      return client;
    },
    async [Symbol.asyncDispose]() {
      await other[Symbol.asyncDispose]();
      await own[Symbol.asyncDispose]();
    },
  };
  return world;
}

const refusal = {
  code: "unreachable",
  message: expect.stringMatching(/http:\/\/b: it belongs to another cluster.*open a new client/),
};

const calls: Record<string, (client: Carillon) => Promise<unknown>> = {
  read: ({ kv }) => kv.get("k"),
  write: ({ kv }) => kv.put("k", "v"),
  "keyed write": ({ kv }) => kv.put("k", "v", { idempotencyKey: "once" }),
  "batch of reads": ({ kv }) => kv.getMany(["k", "l"]),
  "batch of writes": ({ kv }) => Promise.all([kv.put("k", "v"), kv.put("l", "v")]),
  "forwarded request": async (client) => await client.fetch(new Request("http://gateway/v1/kv/k")),
};

test.each(Object.keys(calls))("a %s does not fail over to another cluster", async (name) => {
  await using world = await twoClusters();
  await using client = await world.client();
  Object.assign(world.at, { a: "down", b: "other" });
  await calls[name]!(client);
  world.at["c"] = "down";
  expect(await failure(calls[name]!(client))).toMatchObject({ ...refusal, outcome: "none" });
  world.at["b"] = "own";
  await calls[name]!(client);
  expect(world.strays).toEqual([]);
});

test("a stream does not open at another cluster", async () => {
  await using world = await twoClusters();
  await using client = await world.client();
  Object.assign(world.at, { a: "down", b: "other" });
  const change = client.kv.watch({ prefix: "k" })[Symbol.asyncIterator]().next();
  await world.own.sleep(500);
  await world.own.node("c").kv.put("k", "v");
  expect([(await change).done, world.strays]).toEqual([false, []]);
});

test("a write that may have been applied stays unknown, and is not resent to another cluster", async () => {
  await using world = await twoClusters();
  await using client = await world.client();
  Object.assign(world.at, { a: "cut", b: "other", c: "down" });
  expect(await failure(calls["keyed write"]!(client))).toMatchObject({ ...refusal, outcome: "unknown" });
  expect(world.strays).toEqual([]);
});

test("a node that has served before is probed again before a fail-over", async () => {
  await using world = await twoClusters();
  await using client = await world.client();
  world.at["a"] = "down";
  await calls["batch of reads"]!(client);
  Object.assign(world.at, { a: "own", b: "down", c: "down" });
  await calls["batch of reads"]!(client);
  Object.assign(world.at, { a: "down", b: "other" });
  expect(await failure(calls["batch of reads"]!(client))).toMatchObject(refusal);
  expect(world.strays).toEqual([]);
});

test("a client does not move to another cluster that is nearer", async () => {
  await using world = await twoClusters();
  [world.at["b"], world.delayMs] = ["other", 50];
  await using client = await world.client({ nearest: true });
  for (let round = 0; round < 8; round++) {
    await client.kv.put("k", "v");
    await world.own.sleep(5_000);
  }
  expect(world.strays).toEqual([]);
});

test("a node that has been unused is probed again, although it has not failed", async () => {
  await using world = await twoClusters();
  await using client = await world.client({ nearest: true });
  await client.status();
  await world.own.sleep(2_000);
  const used = (await client.fetch(new Request("http://gateway/v1/kv/k"))).headers.get("carillon-served-by")!;
  Object.assign(world.at, { a: "other", b: "other", c: "other", [used]: "down" });
  expect(await failure(client.status())).toMatchObject({ code: "unreachable", outcome: "none" });
  expect(world.strays).toEqual([]);
});

test("a client that was idle notices that its node's URL has been reused", async () => {
  await using world = await twoClusters();
  await using client = await world.client();
  await world.own.sleep(61_000);
  world.at["a"] = "other";
  await client.kv.put("k", "v");
  expect(world.strays).toEqual([]);
});

test("a client continues in a restored cluster once all its URLs lead there", async () => {
  await using world = await twoClusters();
  await using client = await world.client();
  Object.assign(world.at, { a: "down", b: "other", c: "other" });
  expect(await failure(client.kv.put("k", "v"))).toMatchObject({ code: "unreachable", outcome: "none" });
  world.at["a"] = "other";
  await client.kv.put("k", "restored");
  expect((await world.other.node("a").kv.get("k"))!.text()).toBe("restored");
  // An old machine returns.
  Object.assign(world.at, { a: "down", b: "own", c: "down" });
  await world.own.sleep(2_000);
  expect(await failure(client.kv.put("k", "v"))).toMatchObject(refusal);
});

test("a client with one URL follows it, and a node that reports no id is accepted", async () => {
  await using world = await twoClusters();
  await using single = await world.client({}, ["b"]);
  await using several = await world.client();
  Object.assign(world.at, { a: "down", b: "other" });
  await single.kv.put("k", "v");
  world.hidesId = true;
  await several.kv.put("l", "v");
  expect(world.strays).toEqual(["/v1/kv/k", "/v1/kv/l"]);
});

test("a discovered node that is gone does not keep a client from the restored cluster", () => {
  const nodes = new Nodes(runtime, ["http://a", "http://b"]);
  nodes.found(nodes.current, "old", true);
  nodes.addDiscovered("http://c", { name: "c", region: "fra" });
  for (const node of nodes.all.slice(0, 2)) nodes.found(node, "restored");
  expect(nodes.isForeign({ cluster: "restored" })).toBe(false);
});
