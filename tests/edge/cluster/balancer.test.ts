/** The balancer in whole nodes on virtual time. balance_planner.test.ts has its rules. */
import { expect, test } from "bun:test";
import type { Grant } from "../../../edge/admin/api.ts";
import type { Carillon } from "../../../services/api.ts";
import { onMark, reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { Balanced, tenant } from "./balanced.ts";

const fast = { balance: { pollMs: 250, quickPollMs: 250, windowMs: 500, retryMs: 4_000 } };

function expectEven(shares: Record<string, number>, shards: number, within: number): void {
  const counts = Object.values(shares);
  const even = counts.reduce((a, b) => a + b) / shards;
  expect(counts.map((count) => Math.abs(count / even - 1) <= within ? "even" : shares))
    .toEqual(Array(shards).fill("even"));
}

/** Calls each key in turn, by default through HTTP, and charges `cores` in all. */
async function load(
  region: Balanced,
  keyAt: (at: number) => string,
  cores: number,
  forMs: number,
  caller?: Pick<Carillon, "kv">,
): Promise<void> {
  const client = caller ?? await region.cluster.client("fra-2");
  for (let round = 0; round < forMs / 250; round++) {
    const keys = Array.from({ length: 20 }, (_, at) => keyAt(20 * round + at));
    for (const key of keys) region.charge(key, cores / 4 / keys.length);
    await Promise.all([region.cluster.sleep(250), ...keys.map((key) => client.kv.get(key))]);
  }
}

slow.test(
  "a new shard gets half of the keys within seconds, cut between tenants, and their logs follow",
  reaching(["balance: fills a shard", "balance: logs follow their keys"], async () => {
    await using region = await Balanced.start({ fra: 6 });
    const { node, cluster } = region;
    const keys = await region.write(200, 10);
    const logs = [3, 190].flatMap((at) => [`${tenant(at)}jobs`, `${tenant(at)}jobs-failed`]);
    for (const name of [...logs, "plain"]) {
      await node.log(name).create();
      await node.log(name).append(name);
    }
    const tookMs = await cluster.time(async () => {
      await region.set({ shards: "auto" });
      await region.filled(2);
    });
    expect(tookMs).toBeLessThan(10_000);
    expectEven(region.shares(keys), 2, 0.1);
    expect(region.topology.groups.find(({ name }) => name === "fra.2")!.keys)
      .toEqual([{ from: expect.stringMatching(/^fra\/t0\d+$/), to: null }]);
    const homes = async () => Object.fromEntries((await node.logs()).map(({ name, group }) => [name, group]));
    const expected = {
      ...Object.fromEntries(logs.map((name) => [name, region.ownerOf(name)])),
      plain: "fra",
    };
    await region.until("the logs have followed", async () => Bun.deepEquals(await homes(), expected));
    expect(new Set(Object.values(expected))).toEqual(new Set(["fra", "fra.2"]));
    expect((await node.kv.count({ prefix: "fra/" })).count).toBe(keys.length);
    await region.until("it rests", async () => (await region.report("fra-6")).state === "balanced");
    expect(await (await cluster.client("fra-5")).admin.balance()).toEqual([{
      region: "fra",
      state: "balanced",
      description: "No shard's pressure is above 0.5, so no keys need to move",
      shards: ["fra", "fra.2"].map((group) => ({ group, pressure: 0, cpu: 0, index: 0, disk: 0 })),
    }]);
    expect(cluster.notices).toEqual([]);
  }),
);

slow.test("a new shard is filled while an upgrade is held", async () => {
  await using region = await Balanced.start({ fra: 6 }, fast, 6);
  await region.write(100, 2);
  await region.set({ shards: "auto" });
  await region.filled(2);
  expect(await region.node.status()).toMatchObject({ commandLevel: 6, heldLevel: 6 });
});

slow.test.each([[[3]], [[2, 3]]])("shards that are added in the steps %j end up even", async (steps) => {
  await using region = await Balanced.start({ fra: 9 }, fast);
  const keys = await region.write(100, 5);
  for (const shards of steps) {
    await region.set({ shards });
    await region.filled(shards);
  }
  expectEven(region.shares(keys), 3, 0.1);
});

slow.test("a fill follows the latest calls of clients", async () => {
  await using region = await Balanced.start({ fra: 6 }, fast);
  await region.write(100, 2);
  const hot = Array.from({ length: 20 }, (_, at) => `${tenant(at)}0`);
  const client = await region.cluster.client("fra-2");
  for (let round = 0; round < 8; round++) {
    await Promise.all(Array.from({ length: 500 }, (_, at) => client.kv.put(hot[at % 20]!, "")));
  }
  await region.set({ shards: 2 });
  await region.filled(2);
  expectEven(region.shares(hot), 2, 0.45);
});

slow.test("the next coordinator lets the logs follow the keys that its predecessor has moved", async () => {
  await using region = await Balanced.start({ fra: 6 }, fast);
  const { cluster } = region;
  await region.write(20, 2);
  const name = `${tenant(19)}events`;
  await region.node.log(name).create();
  const planned = cluster.pauseAt("balance: logs follow their keys");
  await region.set({ shards: 2 });
  const { node } = await planned;
  cluster.kill(node);
  await cluster.open(node);
  await region.until("the log has followed", async () => (await region.node.logs())[0]!.group === "fra.2");
  expect(region.moves).toBe(1);
});

slow.test("a new shard is filled while the first one's only voter at home has a full disk", async () => {
  await using region = await Balanced.start({ fra: 6, iad: 1, sin: 1 }, { ...fast, durability: "sync" });
  const { cluster } = region;
  await region.write(20, 2);
  await region.set({ survive: "region" });
  await cluster.sleep(4_000);
  const { id, acceptors: [home] } = region.topology.groups.find(({ name }) => name === "fra")!;
  cluster.machine(home!).disk.full = true;
  cluster.running(home!).orderer.handover(id, 0);
  await cluster.node("iad-1").admin.setRegion("fra", { shards: 2 });
  await region.filled(2);
  expect(cluster.at(home!).context.orderer.coordinatorOf(id)).not.toBe(home!);
  expect((await region.report("iad-1")).shards).toHaveLength(2);
});

test("the report needs the right to observe", async () => {
  await using region = await Balanced.start({ fra: 3 }, {
    options: () => ({ token: "a-root-token-of-some-length" }),
  });
  await region.set({ shards: "auto" });
  const reportFor = async (name: string, grants: Grant[]) => {
    const { token } = await region.node.admin.createToken(name, { grants });
    return await (await region.cluster.client("fra-1", token!)).admin.balance();
  };
  expect(await reportFor("observer", [{ kind: "cluster", rights: ["observe"] }]))
    .toMatchObject([{
      state: "balanced",
      description: "The region has one shard",
      shards: [{ group: "fra" }],
    }]);
  await expect(reportFor("tenant", [{ kind: "keys", prefix: "fra/", rights: ["read"] }])).rejects
    .toMatchObject({ code: "forbidden" });
});

slow.test("a region without data is cut once it has some, but never inside a tenant", async () => {
  await using region = await Balanced.start({ fra: 6 }, fast);
  const says = (description: string) =>
    region.until(description, async () => (await region.report()).description === description);
  await region.set({ shards: 2, together: ["fra/*/"] });
  await says("Shard fra.2 is filled once the region has data");
  await region.write(1, 50);
  await says("Shard fra.2 is empty, but all data of the other shards must stay together, or is pinned");
  const keys = await region.write(2, 50);
  await region.filled(2);
  expect(region.shares(keys)).toEqual({ fra: 50, "fra.2": 50 });
});

slow.test("a shard that was filled when the region was small is filled again", async () => {
  await using region = await Balanced.start({ fra: 6 }, { balance: { ...fast.balance, refillKeysMin: 100 } });
  await Promise.all(["fra/a", "fra/b"].map((key) => region.node.kv.put(key, "")));
  await region.set({ shards: 2 });
  await region.filled(2);
  const keys = await region.write(100, 4);
  await region.until("both have tenants", () => Object.keys(region.shares(keys)).length === 2);
  expectEven(region.shares(keys), 2, 0.1);
});

slow.test("keys that ascend and expire are not passed on for ever", async () => {
  await using region = await Balanced.start({ fra: 6 }, { balance: { ...fast.balance, refillKeysMin: 50 } });
  const { kv } = region.node;
  const write = (round: number) =>
    Promise.all(Array.from({ length: 100 }, (_, at) => kv.put(`fra/${round}/${100 + at}`, "")));
  await write(0);
  await region.set({ shards: 2 });
  await region.filled(2);
  for (const round of [1, 2]) {
    await Promise.all([kv.deleteRange({ prefix: `fra/${round - 1}/` }), write(round)]);
    await region.cluster.sleep(2_000);
  }
  expect(region.moves).toBe(1);
});

slow.test("a pause in the load does not undo a relief", async () => {
  await using region = await Balanced.start({ fra: 6 }, { balance: { ...fast.balance, refillKeysMin: 50 } });
  const keys = await region.write(100, 2);
  await region.set({ shards: 2 });
  await region.filled(2);
  await load(region, (at) => `${tenant(at % 10)}0`, 0.8, 6_000);
  const relieved = [region.moves, region.shares(keys)];
  expect(Math.min(...Object.values(region.shares(keys)))).toBeLessThan(20);
  await region.cluster.sleep(3_000);
  expect([region.moves, region.shares(keys)]).toEqual(relieved);
});

slow.test("the calls of a program that embeds a node count too", async () => {
  await using region = await Balanced.start({ fra: 6 }, fast);
  await region.write(100, 2);
  await region.set({ shards: 2 });
  await region.filled(2);
  const hot = (at: number) => `${tenant(at % 20)}0`;
  await load(region, hot, 0.8, 6_000, region.cluster.node("fra-2"));
  expectEven(region.shares(Array.from({ length: 20 }, (_, at) => hot(at))), 2, 0.2);
});

slow.test(
  "logs that need several batches follow with one listing of the catalog",
  reaching(["balance: lists the logs to move"], async () => {
    await using region = await Balanced.start({ fra: 6 }, { balance: { quickPollMs: 250 } });
    const { node } = region;
    await region.write(2, 100);
    // No prefix covers two of them.
    await Promise.all(Array.from({ length: 34 }, (_, at) => node.log(`g${at}/log`).create()));
    const marks: string[] = [];
    const stop = onMark((name) =>
      /^balance: (fills|lists|logs)/.test(name) && marks.push(name.split(" ")[1]!)
    );
    await region.set({ shards: 2 });
    await region.until(
      "the logs have followed",
      async () => (await node.logs()).every(({ group }) => group === "fra.2"),
    ).finally(stop);
    expect(marks).toEqual(["lists", "fills", "lists", "logs", "logs"]);
  }),
);

slow.test(
  "a busy shard is relieved after six windows, and then moves end",
  reaching(["balance: relieves a busy shard"], async () => {
    await using region = await Balanced.start({ fra: 6 }, fast);
    await region.write(100, 2);
    await region.set({ shards: 2 });
    await region.filled(2);
    const hot = (at: number) => `${tenant(at % 20)}0`;
    const before = region.moves;
    await load(region, hot, 0.8, 2_000);
    expect([region.moves, await region.report()]).toMatchObject([before, {
      state: "waiting",
      description: expect.stringMatching(/^Shard fra is busy; keys move if it stays so/),
    }]);
    await load(region, hot, 0.8, 8_000);
    expect(region.moves).toBe(before + 1);
    expectEven(region.shares(Array.from({ length: 20 }, (_, at) => hot(at))), 2, 0.2);
  }),
);

slow.test("one hot key moves nothing, and an observer learns why without its name", async () => {
  await using region = await Balanced.start({ fra: 6 }, fast);
  await region.write(100, 2);
  await region.set({ shards: 2 });
  await region.filled(2);
  const before = region.moves;
  await load(region, () => `${tenant(7)}0`, 0.9, 5_000);
  const report = await region.report();
  expect([region.moves, report]).toMatchObject([before, {
    state: "stuck",
    description: expect.stringMatching(/^Shard fra is busy, but most of its load is one key/),
  }]);
  expect(JSON.stringify(report)).not.toContain("fra/");
});

slow.test("appends count as load of their log's name", async () => {
  await using region = await Balanced.start({ fra: 6 }, fast);
  const { node, cluster } = region;
  await region.write(100, 2);
  await region.set({ shards: 2 });
  await region.filled(2);
  const names = [1, 2].map((at) => `${tenant(at)}events`);
  for (const name of names) await node.log(name).create();
  const client = await cluster.client("fra-2");
  for (let round = 0; round < 32; round++) {
    for (const name of names) region.charge(name, 0.1);
    await Promise.all([cluster.sleep(250), ...names.map((name) => client.log(name).append("x"))]);
  }
  expect((await node.logs()).map(({ group }) => group).sort()).toEqual(["fra", "fra.2"]);
});

slow.test("nothing moves while balancing is off, or a node is drained or silent", async () => {
  await using region = await Balanced.start({ fra: 7 }, fast);
  const { node: { admin }, cluster } = region;
  const rests = async (state: string, description: string) => {
    await cluster.sleep(2_500);
    expect([region.moves, await region.report()]).toMatchObject([0, { state, description }]);
  };
  await region.write(20, 2);
  await region.set({ shards: 2, balance: false });
  await region.until("the shard exists", async () => (await region.report()).shards.length === 2);
  await rests("off", "Balancing is off; turn it on with: carillon regions set fra --balance on");
  const { regions, groups } = await admin.config();
  const spare = regions![0]!.spareNodes![0]!;
  await admin.drainNode(spare);
  await region.set({ balance: true });
  await rests("waiting", `No keys move until node ${spare} is no longer drained`);
  const silent = groups.find(({ name }) => name === "fra.2")!.acceptors.at(-1)!;
  const heal = cluster.isolate([silent]);
  await admin.undrainNode(spare);
  await rests("waiting", `No keys move until node ${silent} responds or is replaced`);
  heal();
  await region.filled(2);
});

slow.test(
  "a cancelled fill is repeated only after a pause",
  reaching(["balance: pauses after a cancelled move"], async () => {
    await using region = await Balanced.start({ fra: 6 }, fast);
    const { node: { admin }, cluster } = region;
    await region.write(20, 2);
    // The fill cannot copy, so it stays cancellable.
    const releases = cluster.names.map((name) => holdMoves(region, name));
    await region.set({ shards: 2 });
    await region.until("the fill has begun", () => region.moves === 1);
    await admin.cancelMoves("fra", {});
    for (const release of releases) release();
    await cluster.sleep(3_000);
    expect([region.moves, await region.report()]).toMatchObject([1, {
      state: "waiting",
      description: expect.stringMatching(/^The last move was cancelled/),
    }]);
    await region.filled(2);
  }),
);

slow.test("a tenant that arrives during a fill does not make it look cancelled", async () => {
  await using region = await Balanced.start({ fra: 6, iad: 1 }, fast);
  const { node, cluster } = region;
  await region.write(20, 2);
  await node.place(tenant(15), "iad");
  const releases = cluster.names.map((name) => holdMoves(region, name));
  const before = region.moves;
  await region.set({ shards: 2 });
  await region.until("the fill has begun", () => region.moves > before);
  const [placed, filling] = [node.place(tenant(15), "fra"), region.moves];
  await region.until("the tenant is moving", () => region.moves > filling);
  for (const release of releases) release();
  await Promise.all([placed, region.filled(2)]);
  await cluster.sleep(500);
  expect([region.ownerOf(tenant(15)), (await region.report()).state]).toEqual(["fra", "balanced"]);
});

function holdMoves({ cluster }: Balanced, name: string): () => void {
  const { promise, resolve } = Promise.withResolvers<void>();
  cluster.at(name).context.movePacer.admit = () => promise;
  return resolve;
}

slow.test(
  "a plan is dropped if the policy has changed since it was made",
  reaching(["balance: drops a stale plan"], async () => {
    await using region = await Balanced.start({ fra: 6 }, fast);
    const { cluster } = region;
    await region.write(20, 2);
    const planned = cluster.pauseAt("balance: fills a shard");
    await region.set({ shards: 2 });
    const { node, resume } = await planned;
    const other = cluster.node(cluster.ids.find((id) => id !== node)!);
    await other.admin.setRegion("fra", { together: ["fra/"] });
    resume();
    await cluster.sleep(5_000);
    expect([region.moves, (await region.report()).state, cluster.notices]).toEqual([0, "stuck", []]);
    await region.set({ together: [] });
    await region.filled(2);
  }),
);

slow.test("usage stays in the region, and a region with one shard asks for none", async () => {
  await using region = await Balanced.start({ fra: 6, iad: 3 }, fast);
  const { cluster } = region;
  const asked = () =>
    cluster.names.filter((name) => cluster.at(name).stats().peerCalls.has("balance.usage"))
      .map((name) => name.slice(0, 3));
  await region.write(20, 2);
  await region.set({ shards: 1 });
  await cluster.sleep(2_000);
  expect(asked()).toEqual([]);
  await region.set({ shards: 2 });
  await region.filled(2);
  expect((await region.report("iad-2")).shards.map(({ group }) => group)).toEqual(["fra", "fra.2"]);
  expect(asked()).toEqual(Array(5).fill("fra"));
  const heal = cluster.partition(["iad-1", "iad-2", "iad-3"]);
  expect(await region.report("iad-2")).toMatchObject({ region: "fra", state: "unknown", shards: [] });
  heal();
});
