/** Functions of `transact` that only read, while their keys keep changing. n1, n2 and n3 have the keys from a, b and c on. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../core/errors.ts";
import { parseTopology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { transact } from "../../edge/library/transact.ts";
import { globalPlatform } from "../../edge/requests/platform.ts";
import type { Entry, Transaction } from "../../mod.ts";
import { root } from "../edge/security/credentials/callers.ts";
import { Cluster, type ClusterOptions } from "../harness/cluster.ts";
import { failure } from "../harness/failure.ts";

async function start(roundTripMs: number, options: ClusterOptions = {}): Promise<Cluster> {
  const topology = withMeta(parseTopology({
    nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }],
    groups: [
      { name: "a", keys: [{ to: "b" }], acceptors: ["n1"], learners: ["n1"] },
      { name: "b", keys: [{ from: "b", to: "c" }], acceptors: ["n2"], learners: ["n2"] },
      { name: "c", keys: [{ from: "c" }], acceptors: ["n3"], learners: ["n3"] },
    ],
  }));
  const cluster = await Cluster.start(topology, {
    delayMs: () => roundTripMs / 2,
    simulation: { stepMs: 5 },
    ...options,
  });
  await cluster.settled();
  await cluster.node(1).txn().put("a", "0").put("a2", "0").put("b", "0").commit();
  return cluster;
}

function repeat(cluster: Cluster, pauseMs: number, write: (count: number) => Promise<unknown>) {
  let isOver = false;
  const done = (async () => {
    for (let count = 1; !isOver; count++) await write(count).then(() => cluster.sleep(pauseMs));
  })();
  return { [Symbol.asyncDispose]: () => (isOver = true, done) };
}

/** The keys are written through different nodes, so `first` is always level with `second`, or one ahead. */
function writeInTurn(cluster: Cluster, first: "a" | "b", second: "a" | "b") {
  return repeat(cluster, 10, async (count) => {
    for (const key of [first, second]) await cluster.node(key === "a" ? 1 : 2).kv.put(key, `${count}`);
  });
}

function setAhead(cluster: Cluster, node: number, ms: number): void {
  const { multiGroup } = cluster.running(node).orderer;
  multiGroup.observe(multiGroup.clock().stamp + ms * 1_000);
}

const numberOf = (entry: Entry | null | undefined): number => Number(entry!.text());
const read = async (tx: Transaction, key: string): Promise<number> => numberOf(await tx.get(key));

test.each(["embedded", "HTTP"])("a distant function finishes in its second run, %s", async (kind) => {
  await using cluster = await start(160);
  const session = (kind === "HTTP" ? await cluster.client(2) : cluster.node(2)).session();
  let written = 0;
  await using _ = repeat(cluster, 100, async (count) => {
    await cluster.node(1).txn().put("a", `${count}`).put("a2", `${count}`).commit();
    written = count;
  });
  await cluster.sleep(500);
  let [runs, before] = [0, written];
  const [a, a2] = await session.transact(async (tx) => {
    runs++;
    return [await tx.get("a"), (await tx.scan({ prefix: "a2" }))[0]];
  });
  expect([runs, numberOf(a2)]).toEqual([2, numberOf(a)]);
  expect(numberOf(a)).toBeGreaterThanOrEqual(before);
  expect(session.sessionToken() >= a!.version, "the session has seen the snapshot").toBeTrue();

  [runs, before] = [0, written];
  const thrown = await session.transact(async (tx) => {
    runs++;
    throw [await read(tx, "a"), await read(tx, "a2")];
  }).catch((values: number[]) => values);
  expect([runs, thrown[1], thrown[0]! >= before]).toEqual([2, thrown[0], true]);
});

test("keys that depend on the data are read from one snapshot, while another group is down", async () => {
  await using cluster = await start(160);
  const client = await cluster.client(2);
  await using _ = repeat(cluster, 100, (count) => {
    // They have no common prefix, so the guess is the whole key space.
    const item = `${count * 7 % 10}-${count}`;
    return cluster.node(1).txn().put(item, `${count}`).put("a", item).put("a2", `${count}`).commit();
  });
  cluster.kill(3);
  let runs = 0;
  const [item, count] = await client.transact(async (tx) => {
    runs++;
    return [await read(tx, (await tx.get("a"))!.text()), await read(tx, "a2")];
  });
  expect(item).toBe(count);
  expect(runs).toBeOneOf([3, 4]);
});

test("a token for two prefixes can follow an index that keeps growing", async () => {
  await using cluster = await start(160, { options: () => ({ token: root }) });
  const grants = ["a/index/", "a/item/"].map((
    prefix,
  ) => ({ kind: "keys", prefix, rights: ["read"] } as const));
  const client = await cluster.client(2, (await cluster.node(1).admin.createToken("app", { grants })).token!);
  await using _ = repeat(cluster, 100, (count) => {
    const id = (count * 2654435761 % 2 ** 32).toString(16);
    return cluster.node(1).txn().put(`a/index/${1e6 + count}`, id).put(`a/item/${id}`, `${count}`).commit();
  });
  const counts = await client.transact(async (tx) => {
    const index = await tx.scan({ prefix: "a/index/", reverse: true, limit: 3 });
    return (await tx.getMany(index.map((one) => `a/item/${one.text()}`))).map(numberOf);
  });
  expect(counts).toEqual([0, 1, 2].map((age) => counts[0]! - age));
});

test("a snapshot shows no write without an earlier one, whichever clock is ahead", async () => {
  await using cluster = await start(200);
  await using _ = writeInTurn(cluster, "b", "a");
  const { kv, txn, snapshot } = cluster.at(3);
  for (const ahead of [2, 1]) {
    // The check of the first run has brought the clocks of both groups together.
    const skewed: typeof snapshot = (...args) => (setAhead(cluster, ahead, 2_000), snapshot(...args));
    let runs = 0;
    const lead = await transact({ kv, txn, snapshot: skewed }, globalPlatform, async (tx) => {
      runs++;
      const [a, b] = await tx.getMany(["a", "b"]);
      return numberOf(b) - numberOf(a);
    }, {});
    expect(lead).toBeOneOf([0, 1]);
    expect(runs).toBe(2);
  }
});

test("a key outside the snapshot is not read at its position", async () => {
  await using cluster = await start(40);
  await using _ = writeInTurn(cluster, "a", "b");
  let runs = 0;
  const lead = await cluster.node(3).transact(async (tx) => {
    const a = await read(tx, "a");
    if (runs++ > 0) return a - await read(tx, "b");
    setAhead(cluster, 1, 400);
    return await read(tx, "a2");
  });
  expect(lead).toBeOneOf([0, 1]);
  expect(runs).toBe(3);
});

test("all pages of a scan are one linearizable read", async () => {
  await using cluster = await start(200, { serviceLimits: { scanBytes: 1 } });
  await using _ = writeInTurn(cluster, "b", "a");
  setAhead(cluster, 2, 2_000);
  const [a, , b] = await cluster.node(3).transact((tx) => tx.scan({ end: "c" }));
  expect(numberOf(b) - numberOf(a)).toBeOneOf([0, 1]);
});

test.each(
  [["a node without snapshots serves the current state", "not-found"], [
    "a snapshot that the history has lost is not used",
    "compacted",
  ]] as const,
)("%s", async (_, code) => {
  await using cluster = await start(10);
  const { kv, txn, snapshot } = cluster.at(1);
  const refuse = () => Promise.reject(new CarillonError(code, "Cannot read"));
  const store = {
    txn,
    snapshot: code === "not-found" ? refuse : snapshot,
    kv: { read: (key, options) => options?.at ? refuse() : kv.read(key, options) } as typeof kv,
  };
  const seen: number[][] = [];
  await transact(store, globalPlatform, async (tx) => {
    const a = await read(tx, "a");
    if (seen.length < 2) await txn().sum("a").sum("b").commit();
    seen.push([a, await read(tx, "b")]);
  }, {});
  expect(seen).toEqual([[0, 1], [1, 2], [2, 2]]);
});

test("POST /v1/snapshot includes optional ranges only in the groups of the others", async () => {
  await using cluster = await start(10);
  const post = async (body: object) =>
    await (await fetch(`${cluster.url(3)}/v1/snapshot`, { method: "POST", body: JSON.stringify(body) }))
      .json();
  const { position, included } = await post({
    ranges: [{ prefix: "b" }],
    optional: [{}, { prefix64: "Yv8" }],
  });
  expect(included).toEqual([{ start: "b", end: "c" }, { start64: "Yv8", end: "c" }]);
  expect(numberOf(await cluster.node(1).kv.get("b", { at: position }))).toBe(0);
  const bodies = [{}, { ranges: [{ key: "a" }] }, { ranges: Array(1_001).fill({}) }];
  expect((await Promise.all(bodies.map(post))).map(({ code }) => code))
    .toEqual(["bad-request", "bad-request", "too-large"]);
  cluster.kill(1);
  const strict = { strict: true, timeoutMs: 500 };
  await failure(cluster.at(3).snapshot({ ranges: [{ from: "c", to: null }], optional: [] }, strict));
});
