/** A client sends each call to a replica of its data. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { parseTopology } from "../../../core/topology.ts";
import { connect } from "../../../edge/client.ts";
import { acceptedUrl } from "../../../edge/client/discovery.ts";
import { Nodes } from "../../../edge/client/nodes.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { startMove } from "../../../edge/cluster/changes/keys.ts";
import type { Send } from "../../../edge/requests/send.ts";
import { open } from "../../../mod.ts";
import { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { elapse, until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { high, low, recordedClient, twoShards } from "./shards.ts";

onVirtualTime();

const times = <T>(count: number, make: (at: number) => T): T[] =>
  Array.from({ length: count }, (_, at) => make(at));
const oneOf = (nodes: readonly string[]) => [expect.stringMatching(`^(${nodes.join("|")})$`)];

slow.test("calls on keys, logs and queues go to one replica of their shard, alone and in batches", async () => {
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
  // Interleaved calls fill a batch of twice the size for each of two nodes, and none is forwarded.
  const peerCalls = () => cluster.names.map((node) => [...cluster.at(node).stats().peerCalls]);
  const [before, from] = [peerCalls(), sent.length];
  await Promise.all(times(256, (at) => client.kv.put(`${at % 2 ? "c" : "x"}/${at}`, "1")));
  expect(sent.slice(from).map(({ path }) => path)).toEqual(["/v1/batch", "/v1/batch"]);
  expect(peerCalls()).toEqual(before);
  expect((await client.txn().put("a", "1").put("z", "1").commit()).ok).toBe(true);
});

slow.test("clients spread over the nodes of the first region in their list, unless they are told to stay", async () => {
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

slow.test("a hint that a move has outdated is corrected by the next response", async () => {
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

slow.test("when the chosen replica stops or dies, calls continue at another of its shard, and are applied once", async () => {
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

slow.test("a client finds the replicas that were not running when it began", async () => {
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
  slow.test(`writes to one key that are not awaited keep their order when a hint arrives (batch: ${batch})`, async () => {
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

slow.test("a write does not overtake one that has just stopped waiting for the old route", async () => {
  await using cluster = await twoShards();
  const bodies: string[] = [];
  const slow = (send: Send): Send => async (url, outgoing) => {
    if (outgoing.method === "PUT" && bodies.push(Buffer.from(outgoing.body!).toString()) === 1) {
      await cluster.sleep(100);
    }
    if (url.includes("/slow")) await cluster.sleep(300);
    return await send(url, outgoing);
  };
  await using recorded = recordedClient(cluster, cluster.names, { batch: false }, slow);
  const { client, nodesOf } = recorded;
  await client.logs();
  await client.logs();
  await cluster.sleep(100);
  const key = low.includes((await nodesOf(() => client.logs()))[0]!) ? "z" : "a";
  const first = client.kv.put(key, "1");
  // The second read finds the replica responsive, so that no write begins with a probe.
  await client.kv.get(key);
  await client.kv.get(key);
  await Promise.all([
    client.kv.put(key, "2"),
    client.kv.get("slow"),
    first.then(() => client.kv.put(key, "3")),
  ]);
  expect(bodies).toEqual(["1", "2", "3"]);
});

slow.test("a client stays with a node on its own machine", async () => {
  await using cluster = await twoShards();
  const urls = new Map(
    low.map((node, at) => [at === 0 ? "http://localhost:1" : `http://${node}.test`, node]),
  );
  const translated = (send: Send): Send => (url, outgoing) => {
    const { origin } = new URL(url);
    return send(url.replace(origin, cluster.url(urls.get(origin)!)), outgoing);
  };
  const used = await Promise.all(times(10, async () => {
    await using recorded = recordedClient(cluster, [...urls.keys()], {}, translated);
    await recorded.warm("a");
    return await recorded.nodesOf(() => recorded.client.kv.get("a"));
  }));
  expect(used).toEqual(times(10, () => ["http://localhost:1"]));
});

test("a client does not spread over standalone nodes, whose data is separate", async () => {
  await using first = await open({ durability: "memory" });
  await using second = await open({ durability: "memory" });
  await Promise.all(times(10, async (at) => {
    await using client = connect(
      ["http://first", "http://second"],
      {},
      async (url, outgoing) =>
        await (url.startsWith("http://first") ? first : second).fetch(
          new Request(url, outgoing as RequestInit),
        ),
    );
    for (let round = 0; round < 3; round++) {
      await client.kv.put(`${at}/${round}`, "");
      await elapse(100, "the client measures its nodes");
    }
  }));
  expect([(await first.kv.count()).count, (await second.kv.count()).count]).toEqual([30, 0]);
});

slow.test("a client does not spread to another cluster whose nodes and region have the same names", async () => {
  const topology = withMeta(parseTopology({ nodes: low.map((name) => ({ name, region: "fra" })) }));
  await using own = await Cluster.start(topology);
  await using other = await Cluster.start(topology);
  const urls = [0, 1].flatMap((at) => low.map((name) => `http://${name}.c${at}`));
  const used = new Set();
  // Each client picks a random node. With this many, a node stays unused in fewer than one of 10^10 runs.
  await Promise.all(times(60, async (at) => {
    await using client = connect(urls, {}, async (url, outgoing) => {
      const { hostname, pathname, search } = new URL(url);
      const [name, cluster] = hostname.split(".");
      if (pathname.startsWith("/v1/")) used.add(hostname);
      const request = new Request(`http://localhost${pathname}${search}`, outgoing as RequestInit);
      return await (cluster === "c0" ? own : other).node(name!).fetch(request);
    });
    for (let round = 0; round < 3; round++) {
      await client.kv.put(`${at}/${round}`, "");
      await elapse(100, "the client measures its nodes");
    }
  }));
  expect([...used].sort()).toEqual(low.map((name) => `${name}.c0`));
});

test("the URLs of a large region do not divide a timeout into ever smaller shares", () => {
  const sharesOf = (regions: readonly string[]): number => {
    const nodes = new Nodes(runtime, regions.map((_, at) => `http://n${at}`));
    nodes.all.forEach((node, at) =>
      nodes.identify(node, { name: `n${at}`, region: regions[at]!, isReady: true })
    );
    return nodes.shares;
  };
  expect(sharesOf(times(30, () => "fra"))).toBe(5);
  expect(sharesOf(times(9, (at) => `r${at % 3}`))).toBe(9);
  expect(sharesOf([...times(12, () => "fra"), "iad"])).toBe(6);
});

slow.test("a discovered URL is dropped when another program responds there", async () => {
  await using cluster = await twoShards();
  let isReused = false;
  const reused = (send: Send): Send => async (url, outgoing) => {
    const isOther = isReused && high.some((node) => url.startsWith(cluster.url(node)));
    const answer = await send(url, outgoing);
    return isOther ? { ...answer, header: () => null } : answer;
  };
  await using recorded = recordedClient(cluster, ["a1"], { discover: true }, reused);
  const { client, warm, nodesOf } = recorded;
  await warm("z");
  isReused = true;
  await cluster.sleep(30_000);
  await warm("a");
  cluster.kill("a1");
  expect(await nodesOf(() => failure(client.kv.get("a")))).toEqual(["a1"]);
});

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

slow.test("an advertised URL at which another node responds gets no call and no token", async () => {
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
