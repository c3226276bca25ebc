/** Calls for a busy node wait for its response, so that batches stay large when they divide among shards. */
import { expect, test } from "bun:test";
import { CborReader } from "../../../edge/codec/cbor_reader.ts";
import { globalPlatform } from "../../../edge/requests/platform.ts";
import type { Send } from "../../../edge/requests/send.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { elapse } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { high, low, recordedClient, twoShards } from "./shards.ts";

onVirtualTime();

const times = <T>(count: number, make: (at: number) => T): T[] =>
  Array.from({ length: count }, (_, at) => make(at));

/** Virtual time may jump ahead before a real tick has ended. */
const platform = {
  ...globalPlatform,
  clock: {
    ...globalPlatform.clock,
    soon: (callback: () => void) => void elapse(0, "the tick ends").then(callback),
  },
};

/** A client of two shards. Its requests take `leastMs` longer at first, and later `state.delayMs()`. */
async function start(leastMs = 0) {
  const cluster = await twoShards();
  const state = { delayMs: () => leastMs, beforeProbe: async (_url: string) => {} };
  /** The keys of each request for data. */
  const requests: string[][] = [];
  const delayed = (send: Send): Send => async (url, outgoing) => {
    const { pathname } = new URL(url);
    if (pathname === "/readyz") await state.beforeProbe(url);
    if (!pathname.startsWith("/v1/")) return await send(url, outgoing);
    const calls = pathname === "/v1/batch" &&
      (new CborReader(outgoing.body as Uint8Array).next() as { calls: Record<string, unknown>[] }).calls;
    requests.push(
      calls ? calls.map((call) => String(call.put ?? call.get ?? "other")) : [decodeURIComponent(pathname)],
    );
    await cluster.sleep(state.delayMs());
    return await send(url, outgoing);
  };
  const recorded = recordedClient(cluster, cluster.names, {}, delayed, platform);
  const { kv } = recorded.client;
  const burst = (...prefixes: string[]) =>
    Promise.all(prefixes.flatMap((prefix) => times(10, (at) => kv.put(`${prefix}/${at}`, ""))));
  await recorded.warm("a/", "z/");
  for (let round = 0; round < 2; round++) await burst("a", "z");
  return {
    ...recorded,
    ...{ cluster, state, requests, kv, burst },
    /** Lets the client see this response time twice. */
    async slowDown(ms: number, prefixes = ["a", "z"]) {
      state.delayMs = () => ms;
      for (let round = 0; round < 2; round++) await burst(...prefixes);
    },
    /** Sends a batch to each shard, and forgets the requests so far. */
    async occupy(prefixes = ["a", "z"]) {
      const ended = Promise.allSettled(prefixes.map((prefix) => burst(prefix)));
      await cluster.sleep(5);
      requests.length = 0;
      return { ended };
    },
    async [Symbol.asyncDispose]() {
      await recorded.client.close();
      await cluster[Symbol.asyncDispose]();
    },
  };
}

slow.test("the batches of independent callers stay large at two busy shards", async () => {
  await using site = await start();
  const { state, requests, kv } = site;
  let [draws, next] = [0, 0];
  state.delayMs = () => 40 + draws++ * 7 % 20;
  requests.length = 0;
  await Promise.all(times(80, async () => {
    while (next < 2_000) await kv.put(`${next++ % 2 ? "a" : "z"}/${next}`, "");
  }));
  expect(2_000 / requests.length).toBeGreaterThan(24);
});

slow.test("calls of several ticks leave together and in order when a busy node responds", async () => {
  await using site = await start();
  const { cluster, requests, kv } = site;
  await site.slowDown(100);
  await site.occupy();
  const puts = [];
  for (const [key, value] of [["z/k", "1"], ["z/other", ""], ["z/k", "2"]] as const) {
    puts.push(kv.put(key, value));
    await cluster.sleep(20);
  }
  expect(requests).toEqual([]);
  await cluster.sleep(60);
  expect(requests).toEqual([["z/k", "z/other", "z/k"]]);
  await Promise.all(puts);
  expect((await kv.get("z/k"))!.text()).toBe("2");
});

for (const when of ["it is alone", "its nodes are distant but idle", "all calls go to one node"]) {
  slow.test(`a call does not wait if ${when}`, async () => {
    await using site = await start(when.includes("distant") ? 100 : 0);
    const prefixes = when.includes("one node") ? ["z"] : ["a", "z"];
    await site.burst("z");
    await site.cluster.sleep(1_000);
    await site.slowDown(100, prefixes);
    const { ended } = await site.occupy(when.includes("alone") ? [] : prefixes);
    const put = site.kv.put("z/k", "");
    await site.cluster.sleep(5);
    expect(site.requests).toEqual([["/v1/kv/z/k"]]);
    await Promise.all([put, ended]);
  });
}

slow.test("a call that may concern the same data does not overtake a write that waits", async () => {
  await using site = await start();
  const { cluster, client, requests, kv } = site;
  const others = [
    () => client.txn().put("a/k", "").put("z/k", "").commit(),
    () => kv.deleteRange({ start: "a/x", end: "z/x" }),
    () => client.admin.config(),
  ];
  for (const other of others) {
    await site.slowDown(100);
    const { ended } = await site.occupy();
    const put = kv.put("z/k", "");
    await cluster.sleep(10);
    expect(requests).toEqual([]);
    const later = other();
    await cluster.sleep(5);
    expect(requests[0]?.[0]).toEndWith("z/k");
    await Promise.all([put, later, ended]);
  }
});

slow.test("blocked calls delay later ones by at most twice the queueing time, and only until a response", async () => {
  await using site = await start();
  const { cluster, state, requests, kv } = site;
  await site.slowDown(100);
  state.delayMs = () => 3_000;
  const { ended } = await site.occupy();
  state.delayMs = () => 100;
  const first = site.burst("z");
  await cluster.sleep(150);
  expect(requests).toEqual([]);
  await cluster.sleep(70);
  expect(requests.map(({ length }) => length)).toEqual([10]);
  await first;
  const put = kv.put("z/k", "");
  await cluster.sleep(5);
  expect(requests.length).toBe(2);
  await Promise.all([put, ended]);
});

test("a call that waits can be cancelled, and a short timeout shortens its wait", async () => {
  await using site = await start();
  const { cluster, requests, kv } = site;
  await site.slowDown(100);
  const { ended } = await site.occupy();
  const controller = new AbortController();
  const cancelled = failure(kv.put("z/cancelled", "", { signal: controller.signal }));
  const hurried = kv.put("z/hurried", "", { timeoutMs: 320 });
  await cluster.sleep(10);
  controller.abort();
  expect(await cancelled).toMatchObject({ outcome: "none" });
  await cluster.sleep(15);
  expect(requests).toEqual([["/v1/kv/z/hurried"]]);
  await Promise.all([hurried, ended]);
});

slow.test("writes that wait for a node that dies are applied at another", async () => {
  await using site = await start();
  const { cluster, kv } = site;
  const [node] = await site.nodesOf(() => kv.get("z/"));
  await site.slowDown(100);
  const { ended } = await site.occupy();
  const counted = Promise.all(times(5, () => kv.increment("z/n", 1)));
  await cluster.sleep(10);
  expect(site.requests).toEqual([]);
  cluster.kill(node!);
  await Promise.all([counted, ended]);
  expect((await kv.get("z/n"))!.json()).toBe(5);
});

slow.test("a write that waits follows an earlier one to its key, although the client moves to another node", async () => {
  await using site = await start();
  const { cluster, client, state, kv, nodesOf } = site;
  const [current] = await nodesOf(() => client.logs());
  const [key, replicas] = low.includes(current!) ? ["a/0", low] : ["z/0", high];
  const nearer = replicas.find((node) => node !== current)!;
  const probes = Promise.withResolvers<void>();
  state.beforeProbe = async (url) => {
    if (!url.startsWith(cluster.url(nearer))) await probes.promise.then(() => cluster.sleep(20));
  };
  await cluster.sleep(30_000);
  await site.slowDown(400);
  const { ended } = await site.occupy();
  const put = kv.put(key, "last");
  probes.resolve();
  await cluster.sleep(250);
  expect(site.requests).toEqual([]);
  // This sends the write.
  await Promise.all([client.admin.config(), put, ended]);
  expect(site.sent.filter(({ path }) => path === `/v1/kv/${encodeURIComponent(key)}`)).toMatchObject([
    { node: current },
  ]);
  expect(await nodesOf(() => kv.put(key, ""))).toEqual([nearer]);
});
