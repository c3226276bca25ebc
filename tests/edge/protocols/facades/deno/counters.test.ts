/** `sum`, `min` and `max` are computed by the replicas, so they never lose a race. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { parseTopology } from "../../../../../core/topology.ts";
import { withMeta } from "../../../../../edge/cluster/document/document.ts";
import * as m from "../../../../../edge/protocols/facades/deno/messages.ts";
import { atomicWrite } from "../../../../../edge/protocols/facades/deno/write.ts";
import * as pb from "../../../../../edge/protocols/facades/protobuf.ts";
import { type Carillon, open } from "../../../../../mod.ts";
import { Cluster } from "../../../../harness/cluster.ts";
import { slow } from "../../../../harness/slow.ts";
import { onVirtualTime } from "../../../../harness/virtual_time.ts";
import { packed } from "./kit.ts";

onVirtualTime();

type Mutation = readonly [
  how: keyof typeof m.mutationTypes,
  key: string,
  value: bigint | string,
  expireAtMs?: number,
];
type Node = Pick<Carillon, "fetch" | "kv">;

const farMs = 40;
const stored = (key: string): string => `deno/app/\x02${key}\0`;

function bodyOf(mutations: readonly Mutation[], absent: readonly string[] = []): Uint8Array<ArrayBuffer> {
  return pb.encode(m.AtomicWrite, {
    checks: absent.map((key) => ({ key: packed(key) })),
    mutations: mutations.map(([how, key, value, expireAtMs = 0]) => ({
      key: packed(key),
      type: m.mutationTypes[how],
      expireAtMs,
      value: typeof value === "string"
        ? { data: new TextEncoder().encode(value), encoding: m.encodings.bytes }
        : { data: new Uint8Array(BigUint64Array.of(value).buffer), encoding: m.encodings.u64 },
    })),
  });
}

/** The versionstamp, "check failed", or the text of an error. */
async function write(
  node: Node,
  mutations: readonly Mutation[],
  absent?: readonly string[],
): Promise<string> {
  const response = await node.fetch(
    new Request("http://localhost/v1/deno/app/atomic_write", {
      method: "POST",
      body: bodyOf(mutations, absent),
    }),
  );
  if (!response.ok) return await response.text();
  const { status, versionstamp } = pb.decode(m.AtomicWriteOutput, await response.bytes());
  return status === m.success ? Buffer.from(versionstamp).toString("hex") : "check failed";
}

async function numberAt(node: Node, key: string): Promise<bigint> {
  return BigInt.asUintN(64, BigInt((await node.kv.get(stored(key)))!.text()));
}

/** The longest time that one of these writes takes; each must succeed. */
async function slowest(cluster: Cluster, node: string, count: number, mutations: (at: number) => Mutation[]) {
  const times = await Promise.all(Array.from({ length: count }, async (_, at) => {
    await cluster.sleep(5 * at);
    return await cluster.time(async () =>
      expect(await write(cluster.node(node), mutations(at))).toMatch(/^\w{20}$/)
    );
  }));
  return Math.max(...times);
}

test("the arithmetic covers all of u64, and removes a TTL", async () => {
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes: [{ name: "n1" }] })));
  await cluster.settled();
  const node = cluster.node("n1");
  const service = { kv: node.kv, txn: () => node.txn() as never };
  const apply = (...mutations: Mutation[]) =>
    atomicWrite(runtime, service, new TextEncoder().encode("deno/app/"), bodyOf(mutations), 0);
  const top = 2n ** 64n - 1n;
  const seen: unknown[] = [];
  for (
    const mutations of [
      [["max", "n", 2n ** 63n]],
      [["max", "n", 5n]],
      [["sum", "n", 2n ** 63n + 7n]],
      [["sum", "n", top], ["min", "n", top], ["max", "n", 3n]],
      [["set", "n", top, 60_000]],
      [["min", "n", 2n ** 53n + 1n]],
      [["min", "n", 1n], ["set", "n", top, 60_000]],
      [["sum", "n", 1n], ["set", "n", 4n], ["sum", "n", 1n]],
    ] satisfies Mutation[][]
  ) {
    await apply(...mutations);
    seen.push([await numberAt(node, "n"), (await node.kv.get(stored("n")))!.expiresAtMs !== undefined]);
  }
  expect(seen).toEqual(
    [2n ** 63n, 2n ** 63n, 7n, 6n, top, 2n ** 53n + 1n, top, 5n].map((n) => [n, n === top]),
  );
});

test("a sum on another kind of value writes nothing, and a failed check takes precedence", async () => {
  await using node = await open();
  for (const value of ["12", "x".repeat(10_000)]) {
    await write(node, [["set", "s", value]]);
    const mutations: Mutation[] = [["sum", "other", 1n], ["max", "s", 1n]];
    expect(await write(node, mutations)).toContain("Failed to perform 'max' mutation on a non-U64 value");
    expect(await write(node, mutations, ["s"])).toBe("check failed");
    expect(await write(node, [...mutations, ["set", "s", 1n]])).toContain(
      "'max' mutation on a non-U64 value",
    );
  }
  expect(await node.kv.get(stored("other"))).toBeNull();
});

test("empty commits get increasing versionstamps, and write nothing", async () => {
  await using node = await open();
  const stamps = [await write(node, [["set", "a", "1"]]), await write(node, []), await write(node, [])];
  expect([...new Set(stamps)].sort()).toEqual(stamps);
  expect((await node.kv.scan()).entries.length).toBe(1);
});

slow.test("a far follower needs one round trip, while others set, sum and increment the key", async () => {
  const topology = parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] });
  await using cluster = await Cluster.start(withMeta(topology), {
    delayMs: (a, b) => a === b ? 0 : a === 3 || b === 3 ? farMs : 0.25,
  });
  await cluster.settled();
  const near = cluster.node("n1");
  // The replicas do not know a number that a plain put has written.
  await near.kv.put(stored("sum"), { json: 1_000 });
  await cluster.sleep(500);
  const [farthest] = await Promise.all([
    slowest(cluster, "n3", 20, (at) => [
      ["max", "max", BigInt(at)],
      ["sum", "sum", 1n],
      ["min", "set", 0n],
      ...at % 2 === 0 ? [] : [["set", "set", 5n] satisfies Mutation],
    ]),
    slowest(cluster, "n1", 60, (at) => [["max", "max", BigInt(at)], ["sum", "sum", 1n], ["set", "set", 9n]]),
    (async () => {
      for (let left = 60; left > 0; left--) {
        await Promise.all([near.kv.increment(stored("sum")), cluster.sleep(5)]);
      }
    })(),
  ]);
  expect(farthest).toBeLessThan(3 * farMs);
  expect([await numberAt(near, "max"), await numberAt(near, "sum")]).toEqual([59n, 1_140n]);
});

slow.test("writes from two regions to busy keys of both overlap, and none is lost", async () => {
  const groupOf = (name: string, from: string, to: string | null) => (
    { name: `g${name}`, acceptors: [name], learners: [name], keys: [{ from, to }] }
  );
  const topology = parseTopology({
    nodes: [{ name: "n1" }, { name: "n2" }],
    groups: [groupOf("n1", "", "deno/app/\x02m"), groupOf("n2", "deno/app/\x02m", null)],
  });
  await using cluster = await Cluster.start(withMeta(topology), { delayMs: (a, b) => a === b ? 0 : farMs });
  await cluster.settled();
  await cluster.sleep(4_000);
  const mutations = (
    at: number,
  ): Mutation[] => [["sum", "a", 2n ** 60n], ["max", "z", 2n ** 63n + BigInt(at)]];
  await write(cluster.node("n1"), mutations(0));
  const times = await Promise.all(["n1", "n2"].map((node) => slowest(cluster, node, 40, mutations)));
  // In turn, they would take 80 times the distance.
  expect(Math.max(...times)).toBeLessThan(10 * farMs);
  const node = cluster.node("n1");
  expect([await numberAt(node, "a"), await numberAt(node, "z")]).toEqual([2n ** 60n, 2n ** 63n + 39n]);
});
