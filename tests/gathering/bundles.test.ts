/** Calls that a node forwards at the same time share a request, and keep their own fates. In virtual time. */
import { afterEach, expect, test } from "bun:test";
import { CarillonError } from "../../core/errors.ts";
import { parseTopology, replaceTopology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { proximity } from "../../edge/network/forwarding/proximity.ts";
import type { WriteResult } from "../../services/api.ts";
import { PeerCodec } from "../../services/call/peers/codec.ts";
import { withTrail } from "../../services/call/peers/trail.ts";
import { bundleBytesMax } from "../../services/call/peers/transport.ts";
import { Cluster } from "../harness/cluster.ts";
import { failure } from "../harness/failure.ts";
import { reaching } from "../harness/marks.ts";
import { PeerNetwork } from "../harness/peer_network.ts";
import { settled } from "../harness/sequencer.ts";
import { closedAfterEach } from "../harness/services_cluster.ts";

const start = closedAfterEach(afterEach);
const codec = new PeerCodec([]);

/** Records the messages, and admits up to `room` calls at each node. */
class Network extends PeerNetwork {
  readonly sent: Uint8Array[] = [];
  readonly replies: Uint8Array[] = [];
  room = Infinity;
  admitted = new Map<number, number>();

  override of(self: number) {
    const transport = super.of(self);
    const { sent, replies, admitted } = this;
    const count = (by: number) => void admitted.set(self, (admitted.get(self) ?? 0) + by);
    return {
      ...transport,
      async *send(...args: Parameters<typeof transport.send>) {
        sent.push(args[1]);
        for await (const reply of transport.send(...args)) {
          replies.push(reply);
          yield reply;
        }
      },
      admit: () => {
        if ((admitted.get(self) ?? 0) >= this.room) throw new CarillonError("overloaded", "full");
        count(1);
        return () => count(-1);
      },
      checkToken(token: string) {
        if (token !== "root") throw new CarillonError("unauthenticated", "no root token");
      },
    };
  }
}

/** n1 and n2 have eu, n3 and n4 have us, and n5 has nothing. */
function cluster() {
  const peers = new Network();
  const groups = [
    { name: "eu", acceptors: ["n1"], learners: ["n1", "n2"], keys: [{ to: "m" }] },
    { name: "us", acceptors: ["n3"], learners: ["n3", "n4"], keys: [{ from: "m" }] },
  ];
  const made = start({ nodes: 5, topology: { groups }, peers });
  return { ...made, peers, bare: made.services[4]! };
}

function versionOf(result: WriteResult): string {
  if (!result.ok) throw new Error("The put was refused");
  return result.version;
}

function times<T>(count: number, call: (index: number) => Promise<T>): Promise<T[]> {
  return Promise.all(Array.from({ length: count }, (_, index) => call(index)));
}

test("concurrent calls take one request and one reply for each node, and run in their order", async () => {
  const { peers, bare } = cluster();
  const trails = Array.from({ length: 40 }, () => ({}));
  const results = await times(40, (at) => bare.kv.put("az"[at % 2]!, `${at}`, withTrail({}, trails[at])));
  expect([peers.bundles, peers.sent.length, peers.replies.length]).toEqual([["5>1 20", "5>3 20"], 2, 2]);
  const versions = results.filter((_, at) => at % 2 === 0).map(versionOf);
  expect(versions).toEqual(versions.toSorted());
  expect(trails.slice(-2)).toEqual([
    { servedBy: 1, position: expect.any(String) },
    { servedBy: 3, position: expect.any(String) },
  ]);
  expect((await bare.kv.getMany(["a", "z"])).map((entry) => entry!.text())).toEqual(["38", "39"]);
  expect([...peers.admitted.values(), peers.open]).toEqual([0, 0, 0]);
});

test("a call that travels alone does not overtake earlier ones", async () => {
  const { peers, bare } = cluster();
  const { signal } = new AbortController();
  const results = await times(5, (at) => bare.kv.put("a", `${at}`, at === 2 ? { signal } : {}));
  expect(peers.bundles).toEqual(["5>1 2", "5>1 2"]);
  const versions = results.map(versionOf);
  expect(versions).toEqual(versions.toSorted());
});

test("a bundled write keeps the bytes that it was called with", async () => {
  const { bare } = cluster();
  const [key, value] = [Uint8Array.of(97), Uint8Array.of(1)];
  const writes = [bare.kv.put(key, value), bare.txn().put("b", value).commit()];
  [key[0], value[0]] = [99, 2];
  await Promise.all(writes);
  const entries = await bare.kv.getMany(["a", "b", "c"]);
  expect(entries.map((entry) => entry?.bytes()[0])).toEqual([1, 1, undefined]);
});

test("pages, long polls and renewals travel alone", async () => {
  const { peers, bare } = cluster();
  await bare.log("l").create({ group: "eu" });
  const version = versionOf(await bare.kv.put("a", "1", { ttlMs: 60_000 }));
  await times(2, () => bare.kv.renew("a", version, 60_000));
  await times(2, () => bare.log("l").read());
  await times(2, () => bare.log("l").consumer("c").take());
  await times(2, () => bare.txn().list("a").commit());
  expect(peers.bundles).toEqual([]);
  await times(2, () => bare.log("l").append("x"));
  await times(2, () => bare.txn().sum("b", 1).commit());
  expect(peers.bundles).toEqual(["5>1 2", "5>1 2"]);
});

test("requests and replies stay small, and a large value travels alone", async () => {
  const { peers, bare } = cluster();
  const values = [20, 20, 20, 20, 200, 20].map((kib, at) => `${at}`.repeat(kib << 10));
  await times(6, (at) => bare.kv.put(`a${at}`, values[at]!));
  const entries = await times(6, (at) => bare.kv.get(`a${at}`));
  expect(entries.map((entry) => entry!.text())).toEqual(values);
  expect(peers.bundles).toEqual(["5>1 3", "5>1 6"]);
  for (const messages of [peers.sent, peers.replies]) {
    const large = messages.filter(({ byteLength }) => byteLength > bundleBytesMax);
    expect(large.map(({ byteLength }) => byteLength >> 10)).toEqual([200]);
  }
});

test("each call is checked and admitted on its own, and only a refused one goes to the next replica", async () => {
  const { peers, bare } = cluster();
  peers.room = 2;
  const stranger = failure(bare.kv.put("a", "x", withTrail({}, { uncheckedToken: "guess" })));
  await times(3, () => bare.kv.increment("a"));
  expect(await stranger).toMatchObject({ code: "unauthenticated", outcome: "none" });
  expect([peers.bundles, peers.requests.slice(4)]).toEqual([["5>1 4"], ["5>2 method"]]);
  expect((await bare.kv.get("a"))!.text()).toBe("3");
});

test("a slow call delays no other, and has its own timeout", async () => {
  const { peers, orderers, timers, bare } = cluster();
  await bare.kv.put("a", "1");
  orderers[0]!.pause();
  const [short, long] = [failure(bare.kv.put("b", "1", { timeoutMs: 100 })), bare.kv.put("c", "1")];
  expect((await bare.kv.get("a", { consistency: "local" }))!.text()).toBe("1");
  await timers.advance(200);
  expect(await short).toMatchObject({ code: "timeout", outcome: "unknown" });
  orderers[0]!.resume();
  expect([await long, peers.bundles]).toMatchObject([{ ok: true }, ["5>1 3"]]);
});

test(
  "when a bundle breaks, answered calls stand, and only those that are safe to repeat go to the next replica",
  reaching(["bundle: broken after some of its replies"], async () => {
    const { peers, orderers, bare } = cluster();
    orderers[0]!.pause();
    const plain = failure(bare.kv.increment("a"));
    const keyed = bare.kv.increment("b", 1, { idempotencyKey: "once" });
    expect(await bare.kv.get("c", { consistency: "local" })).toBeNull();
    peers.fail(1, "down");
    expect(await plain).toMatchObject({ code: "unreachable", outcome: "unknown" });
    expect(await keyed).toMatchObject({ value: 1, replayed: true });
    expect([peers.bundles, peers.requests.slice(3)]).toEqual([["5>1 3"], ["5>2 method"]]);
    expect((await bare.kv.get("a"))!.text()).toBe("1");
    // The serving node has cancelled them, although its replica is still paused.
    expect(peers.admitted.get(1)).toBe(0);
  }),
);

test("a bundle that was never sent goes to the next replica in its order", async () => {
  const { peers, bare } = cluster();
  peers.fail(1, "down");
  const results = await times(5, () => bare.kv.increment("a"));
  expect([results.map(({ value }) => value), peers.bundles]).toEqual([[1, 2, 3, 4, 5], ["5>1 5", "5>2 5"]]);
});

test(
  "reads leave a silent replica, while a write of the same bundle waits for its timeout",
  reaching(["bundle: some calls leave a silent node"], async () => {
    const { peers, timers, bare } = cluster();
    peers.fail(1, "silent");
    const [write, read] = [failure(bare.kv.put("a", "1", { timeoutMs: 5_000 })), bare.kv.get("a")];
    await timers.advance(3_000);
    expect(await read).toBeNull();
    expect(peers.requests.slice(2)).toEqual(["5>2 method"]);
    await timers.advance(3_000);
    expect(await write).toMatchObject({ code: "timeout", outcome: "unknown" });
    expect(peers.open).toBe(0);
  }),
);

test("only the calls whose keys have moved are redirected", async () => {
  const { peers, sequencer: { topology }, services, bare } = cluster();
  const puts = times(2, (at) => bare.kv.put("al"[at]!, "1"));
  const groups = topology.groups.map((group, at) => ({
    ...group,
    keys: [at === 0 ? { from: "", to: "k" } : { from: "k", to: null }],
  }));
  replaceTopology(topology, { ...topology, groups });
  for (const each of services) each.remap();
  expect(await puts).toMatchObject([{ ok: true }, { ok: true }]);
  expect([peers.bundles, peers.requests.slice(2)]).toEqual([["5>1 2"], ["5>3 method"]]);
});

test("a bundle and its reply keep their bytes", async () => {
  const { peers, bare } = cluster();
  await settled();
  const get = (key: string) => bare.kv.get(key, { consistency: "local" });
  await Promise.all([bare.kv.put("a", "v", { timeoutMs: 500 }), get("b"), get("c")]);
  const head = (timeout: string, deadline = "") =>
    `"head":{"name":"method","groups":[0,1],${timeout}"load":"working"${deadline}}`;
  const args = (method: string, args: string) => `{"subject":"kv","method":"${method}","args":[0,${args}]}`;
  const put = args("put", `"a",{"type":"text/plain;charset=utf-8","bytes":[1,1]},{}`);
  const gets = ["b", "c"].map((key) => args("get", `"${key}",{"consistency":"local"}`));
  const message = (json: string, strings = "") =>
    `01${Buffer.from(Uint32Array.of(json.length).buffer).toString("hex")} ${json}${strings}`;
  const shown = (bytes: Uint8Array) =>
    `${Buffer.from(bytes).toString("hex", 0, 5)} ${Buffer.from(bytes).subarray(5)}`;
  const position = `"000000000003e8000100"`;
  expect([...peers.sent, ...peers.replies].map(shown)).toEqual([
    message(
      `{"kind":"calls","runs":[0,{${head(`"timeoutMs":500,`, `,"deadline":1000000`)},"args":[0,${put}]},{${
        head("")
      },"args":[0,${gets}]}]}`,
      "v",
    ),
    message(
      `{"value":[0,{"index":1,"value":null},{"index":2,"value":null},` +
        `{"index":0,"value":{"ok":true,"version":${position},"created":true}}],"position":${position}}`,
    ),
  ]);
});

test(
  "concurrent calls of a client travel in one bundle",
  async () => {
    const groups = [{ name: "eu", acceptors: ["n1"], learners: ["n1"], keys: [{ from: "" }] }];
    const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }], groups }));
    await using cluster = await Cluster.start(topology);
    const client = await cluster.client("n2");
    await times(2, () => client.kv.put("a", "1"));
    await cluster.sleep(2_000);
    const sent: string[] = [];
    cluster.interceptPeerCalls("n2", (send) => (node, request, ...rest) => {
      sent.push((codec.decode(request) as { kind: string }).kind);
      return send(node, request, ...rest);
    });
    const results = await times(2, () => client.kv.increment("n"));
    expect([results.map(({ value }) => value), sent]).toEqual([[1, 2], ["calls"]]);
  },
);

test("the callers of each region spread evenly over a group's replicas, and keep theirs when members change", () => {
  const regions = ["eu", "eu", "eu", "us", "eu", "ap", "us", "eu", "ap", "us", "eu", "ap"];
  const topology = parseTopology({ nodes: regions.map((region, at) => ({ name: `n${at + 1}`, region })) });
  let now = 0;
  const callers = [5, 8, 11, 7, 10].map((self) =>
    proximity({ topology, self, now: () => now, roundTrips: () => [], survey: () => {} })
  );
  const orders = () => callers.map((nearestFirst) => nearestFirst([1, 2, 3, 4]).join(""));
  const expected = ["1234", "2314", "3124", "4123", "4123"];
  expect(orders()).toEqual(expected);
  replaceTopology(topology, { ...topology, nodes: topology.nodes.filter(({ id }) => id !== 6) });
  now += 60_000;
  expect(orders()).toEqual(expected);
});
