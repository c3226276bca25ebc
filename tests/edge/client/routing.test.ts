/** A client sends each call to a replica of its data. */
import { expect, test } from "bun:test";
import { connect } from "../../../edge/client.ts";
import { acceptedUrl } from "../../../edge/client/discovery.ts";
import { startMove } from "../../../edge/cluster/keys.ts";
import type { Send } from "../../../edge/requests/send.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { high, low, recordedClient, twoShards } from "./shards.ts";

onVirtualTime();

const times = <T>(count: number, make: (at: number) => T): T[] =>
  Array.from({ length: count }, (_, at) => make(at));
const oneOf = (nodes: readonly string[]) => [expect.stringMatching(`^(${nodes.join("|")})$`)];

test("calls on keys, logs and queues go to one replica of their shard, alone and in batches", async () => {
  await using cluster = await twoShards();
  await using recorded = recordedClient(cluster, cluster.names);
  const { client, nodesOf, warm, sent } = recorded;
  await warm("a", "z");
  for (const [prefix, group, nodes] of [["c/", "low", low], ["x/", "high", high]] as const) {
    const log = client.log(`jobs-${group}`);
    await log.create({ group });
    await cluster.sleep(100);
    await log.append("learn");
    const used = await nodesOf(async () => {
      await client.kv.put(`${prefix}1`, "1");
      await Promise.all(times(10, (at) => client.kv.put(prefix + at, "1")));
      await client.kv.getMany(times(10, (at) => prefix + at));
      await client.kv.add(prefix, "1");
      await client.kv.scan({ prefix });
      await client.txn().put(`${prefix}1`, "2").delete(`${prefix}2`).commit();
      await log.append("1");
      const { jobs } = await log.consumer("worker").take({ waitMs: 1_000 });
      await log.consumer("worker").settle({ done: jobs.map(({ id }) => id) });
    });
    expect(used).toEqual(oneOf(nodes));
  }
  // Interleaved calls still fill their batches, and none is forwarded.
  const peerCalls = () => cluster.names.map((node) => [...cluster.at(node).stats().peerCalls]);
  const [before, from] = [peerCalls(), sent.length];
  await Promise.all(times(128, (at) => client.kv.put(`${at % 2 ? "c" : "x"}/${at}`, "1")));
  expect(sent.slice(from).map(({ path }) => path)).toEqual(["/v1/batch", "/v1/batch"]);
  expect(peerCalls()).toEqual(before);
  expect((await client.txn().put("a", "1").put("z", "1").commit()).ok).toBe(true);
});

test("clients spread over the nodes of the first region in their list, unless they are told to stay", async () => {
  const names = [...low, ...high];
  await using cluster = await twoShards({
    nodes: names.map((name) => ({ name, region: low.includes(name) ? "fra" : "ams" })),
  });
  const usedBy = async (nearest: boolean): Promise<string[]> => {
    await using recorded = recordedClient(cluster, names, { nearest });
    await recorded.warm("a", "z");
    return await recorded.nodesOf(() =>
      Promise.all([recorded.client.kv.get("a"), recorded.client.kv.get("z")])
    );
  };
  const used = await Promise.all(times(30, () => usedBy(true)));
  for (const nodes of used) expect(nodes).toEqual(oneOf(low));
  expect([...new Set(used.flat())].sort()).toEqual(low);
  expect(await usedBy(false)).toEqual(["a1"]);
});

test("a hint that a move has outdated is corrected by the next response", async () => {
  await using cluster = await twoShards();
  await using recorded = recordedClient(cluster, cluster.names);
  const { client, nodesOf, warm } = recorded;
  await warm("a", "z");
  for (const [from, to, group] of [["x", "y", "low"], ["c", "d", "high"]] as const) {
    await cluster.control("a1").change(startMove(from, to, group), false);
    await until(
      "the move has ended",
      () => cluster.names.every((node) => !cluster.control(node).config().moves!.length),
    );
  }
  await Promise.all([client.kv.put("x1", ""), client.kv.put("c1", "")]);
  for (const [key, nodes] of [["x2", low], ["y", high], ["w", high], ["c2", high], ["d", low]] as const) {
    expect([key, await nodesOf(() => client.kv.put(key, ""))]).toEqual([key, oneOf(nodes)]);
  }
});

test("when the chosen replica stops or dies, calls continue at another of its shard, and are applied once", async () => {
  await using cluster = await twoShards();
  await using recorded = recordedClient(cluster, cluster.names);
  const { client, nodesOf, warm } = recorded;
  await warm("a", "z");
  for (const [key, nodes, end] of [["z", high, "kill"], ["a", low, "stop"]] as const) {
    const [chosen] = await nodesOf(() => client.kv.put(key, ""));
    const ending = cluster[end](chosen!);
    await Promise.all(
      times(5, (at) => client.kv.increment(`${key}/n`, 1, { idempotencyKey: `${key}${at}` })),
    );
    await ending;
    await client.kv.get(key);
    const others = nodes.filter((node) => node !== chosen);
    expect(await nodesOf(() => client.kv.put(key, ""))).toEqual(oneOf(others));
    expect((await client.kv.get(`${key}/n`))!.json()).toBe(5);
  }
});

test("a client finds the replicas that were not running when it began", async () => {
  await using cluster = await twoShards({}, { durability: "sync", hasPageCache: true });
  cluster.kill(...high.slice(1));
  await using recorded = recordedClient(cluster, ["a1", "b2", "b3"]);
  const { client, nodesOf, warm } = recorded;
  await warm("a");
  await cluster.open("b2", "b3");
  await cluster.ready();
  await cluster.sleep(3_000);
  await warm("z");
  expect(await nodesOf(() => client.kv.get("z"))).toEqual(oneOf(["b2", "b3"]));
});

for (const batch of [true, false]) {
  test(`writes to one key that are not awaited keep their order when a hint arrives (batch: ${batch})`, async () => {
    await using cluster = await twoShards();
    let isFirst = true;
    const slow = (send: Send): Send => async (url, outgoing) => {
      if (outgoing.method === "PUT" && isFirst) {
        isFirst = false;
        await cluster.sleep(100);
      }
      return await send(url, outgoing);
    };
    await using recorded = recordedClient(cluster, cluster.names, { batch }, slow);
    const { client, nodesOf } = recorded;
    // These have no key, so they bring no hint.
    await client.logs();
    await client.logs();
    await cluster.sleep(100);
    const [current] = await nodesOf(() => client.logs());
    const [key, replicas] = low.includes(current!) ? ["z", high] : ["a", low];
    const first = client.kv.put(key, "first");
    await cluster.sleep(10);
    await client.kv.get(key);
    const others = () => Promise.all([client.kv.put(key, "second"), client.kv.put(`${key}2`, ""), first]);
    expect(await nodesOf(others)).toEqual(oneOf(replicas));
    expect((await client.kv.get(key))!.text()).toBe("second");
  });
}

test("only a client with `discover` uses URLs that it was not given", async () => {
  await using cluster = await twoShards();
  await using plain = recordedClient(cluster, ["a1", "a2"]);
  await plain.warm("z");
  expect([...new Set(plain.sent.map(({ node }) => node))].sort()).toEqual(["a1", "a2"]);

  await using discovering = recordedClient(cluster, ["a1"], { discover: true });
  await discovering.warm("z");
  expect(await discovering.nodesOf(() => discovering.client.kv.put("z", ""))).toEqual(oneOf(high));
  expect(() => connect(cluster.url("a1"), { discover: true, nearest: false })).toThrow(
    "leave one of them out",
  );
});

test("an advertised URL at which another node responds gets no call and no token", async () => {
  await using cluster = await twoShards();
  const translated = (send: Send): Send => (url, outgoing) =>
    send(high.reduce((url, node) => url.replace(cluster.url(node), cluster.url("a2")), url), outgoing);
  await using recorded = recordedClient(cluster, ["a1"], { discover: true, token: "secret" }, translated);
  await recorded.warm("z");
  const elsewhere = recorded.sent.filter(({ node }) => node !== "a1");
  expect(elsewhere.map(({ path, headers }) => [path, headers])).toEqual(times(9, () => ["/readyz", {}]));
});

test("discovery never weakens the connection, and does not take the client's machine for a node", () => {
  const accepted = (advertised: string, ...given: string[]) =>
    acceptedUrl(advertised, given.map((url) => new URL(url)));
  expect(accepted("http://fra-2:4100/", "http://fra-1:4100")).toBe("http://fra-2:4100");
  expect(accepted("https://user:secret@fra-2/db?x", "http://fra-1:4100")).toBe("https://fra-2/db");
  expect(accepted("http://127.0.0.1:4101", "http://localhost:4100")).toBe("http://127.0.0.1:4101");
  expect(accepted("http://fra-2:4100", "http://fra-1:4100", "https://iad-1:4100")).toBeNull();
  for (
    const url of ["", "fra-2:4100", "file:///a", "http://localhost:1", "http://0.0.0.0:1", "http://[::1]:1"]
  ) {
    expect(accepted(url, "http://fra-1:4100")).toBeNull();
  }
});
