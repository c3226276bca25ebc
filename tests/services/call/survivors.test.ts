/** A repeat under an idempotency key tells how a multi-group command has ended, while one of its groups is lost. */
import { expect, test } from "bun:test";
import { open } from "../../../mod.ts";
import type { Carillon, Transaction } from "../../../services/api.ts";
import { partitionsOf } from "../../../services/call/partitions.ts";
import { arbiters } from "../../harness/arbiter.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { reaching } from "../../harness/marks.ts";
import { type RegionalOptions, startRegional } from "../../harness/regional_cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";

const once = { idempotencyKey: "once" };

async function start(options: RegionalOptions = {}): Promise<Cluster> {
  const cluster = await startRegional({ delayMs: () => 20, ...options });
  for (const group of ["eu", "us"]) await cluster.node("eu1").log(`${group}-sales`).create({ group });
  await cluster.sleep(500);
  return cluster;
}

async function loseUs(cluster: Cluster): Promise<() => void> {
  await cluster.sleep(500);
  const heal = cluster.isolate(["us1"]);
  await cluster.sleep(3_000);
  return heal;
}

function buy(
  node: Pick<Carillon, "txn">,
  options: object = once,
): ReturnType<ReturnType<Carillon["txn"]>["commit"]> {
  return node.txn().sum("eu/sold", 1).put("us/ticket", "mine").multicast(["us"], "sold").commit(options);
}

test(
  "a result that follows from the request is replayed, also through a node without a replica",
  reaching(["idempotency: a survivor has the outcome"], async () => {
    await using cluster = await start();
    const announce = (node: string) => cluster.node(node).multicast(["eu", "us"], "sold", once);
    const [bought, announced] = [await buy(cluster.node("us1")), await announce("us1")];
    await loseUs(cluster);
    for (const node of ["eu1", "ap1"]) {
      expect(await buy(cluster.node(node))).toEqual({ ...bought, replayed: true });
      expect(await announce(node)).toEqual({ ...announced, replayed: true });
    }
    const other = cluster.node("ap1").txn().put("eu/other", "").put("us/other", "").commit(once);
    expect(await failure(other)).toMatchObject({ code: "key-reused" });
    expect(cluster.at("eu1").context.replicas.all.every(({ parking }) => parking.isEmpty)).toBe(true);
  }),
);

slow.test("without the whole result, the error has the outcome `applied` and the position", async () => {
  await using cluster = await start();
  const client = await cluster.client("ap1");
  const charge = () => client.txn().put("eu/seat", "").sum("us/wallet", -5).commit(once);
  const append = () => client.append(["eu-sales", "us-sales"], ["sold"], once);
  const [charged, appended] = [await charge(), await append()];
  const heal = await loseUs(cluster);
  for (const [repeat, { position }] of [[charge, charged], [append, appended[0]!]] as const) {
    expect(await failure(repeat())).toMatchObject({
      code: "no-quorum",
      outcome: "applied",
      retryable: false,
      facts: { position, groups: ["us"] },
    });
  }
  heal();
  await cluster.sleep(5_000);
  expect(await charge()).toEqual({ ...charged, replayed: true });
});

slow.test("a failed check is replayed only if the lost group has no checks", async () => {
  await using cluster = await start();
  const { txn, kv } = cluster.node("ap1");
  await Promise.all([kv.put("eu/seat", "taken"), kv.put("us/seat", "taken")]);
  const one = () => txn().check("eu/seat", null).sum("us/wallet", -5).commit({ idempotencyKey: "one" });
  const both = () => txn().check("eu/seat", null).check("us/seat", null).put("eu/x", "").commit(once);
  const [first, second] = [await one(), await both()];
  await loseUs(cluster);
  expect(await one()).toEqual({ ...first, replayed: true });
  expect(await failure(both())).toMatchObject({
    code: "no-quorum",
    outcome: "none",
    message: expect.stringContaining(`a check has failed at ${second.position}`),
  });
});

slow.test("transact recognises its commit, also after a conflict, and if it cannot read the lost group", async () => {
  await using cluster = await start();
  const client = await cluster.client("ap1");
  const rival = cluster.sleep(500).then(() => cluster.node("eu1").kv.put("eu/seat", "changed"));
  let runs = 0;
  const bodies: Record<string, (tx: Transaction) => Promise<void>> = {
    async writes(tx) {
      await tx.get("eu/seat");
      if (runs++ === 0) await rival;
      tx.append("us-sales", "sold");
    },
    async reads(tx) {
      await tx.get("eu/seat");
      tx.put("us/wallet", `${(await tx.get("us/wallet"))?.text()}, charged`);
    },
  };
  const call = (idempotencyKey: string) => client.transact(bodies[idempotencyKey]!, { idempotencyKey });
  await call("writes");
  expect(runs).toBe(2);
  await call("reads");
  await loseUs(cluster);
  await call("writes");
  expect(await failure(call("reads"))).toMatchObject({ code: "key-reused", outcome: "applied" });
  for (const body of Object.values(bodies)) {
    expect(await failure(client.transact(body, { idempotencyKey: "fresh" }))).toMatchObject({
      outcome: "none",
    });
  }
});

slow.test("a first call fails quickly, and its idempotency key is still usable afterwards", async () => {
  await using cluster = await start();
  const client = await cluster.client("ap1");
  await buy(client, {});
  const heal = await loseUs(cluster);
  const refused = async (node: Pick<Carillon, "txn">, idempotencyKey: string): Promise<void> =>
    expect(await failure(buy(node, { idempotencyKey }))).toMatchObject({
      code: "no-quorum",
      outcome: "none",
    });
  expect(await cluster.time(() => refused(client, "remote"))).toBeLessThan(500);
  await refused(cluster.node("ap1"), "embedded");
  heal();
  await cluster.sleep(5_000);
  expect(await buy(client, { idempotencyKey: "remote" })).toMatchObject({ results: [{ value: 2 }, {}, {}] });
  expect(await buy(cluster.node("ap1"), { idempotencyKey: "embedded" })).toMatchObject({
    results: [{ value: 3 }, {}, {}],
  });
});

slow.test("a repeat does not rule out an attempt that waits in a frozen node, and gets its result later", async () => {
  await using cluster = await start();
  await buy(cluster.node("us1"), {});
  await cluster.sleep(500);
  const resume = cluster.pause("us1");
  const send = (node: string, headers: Record<string, string> = { "idempotency-key": "once" }) =>
    fetch(`${cluster.url(node)}/v1/multicast?groups=eu,us`, { method: "POST", headers, body: "sold" })
      .then((response) => response.json());
  const delayed = send("us1");
  await cluster.sleep(3_000);
  const plain = await send("ap1", {});
  expect(await send("ap1")).toEqual({
    ...plain,
    detail: expect.stringContaining("no request with this idempotency key has been applied so far"),
    appliedSoFar: false,
    wording: expect.anything(),
  });
  resume();
  const { position } = await delayed;
  await cluster.sleep(5_000);
  expect(await send("ap1")).toEqual({ position });
});

slow.test("the library's retries stay unknown without a record", async () => {
  await using cluster = await start();
  const options = { timeoutMs: 5_000 };
  const calls = [
    (client: Carillon) => buy(client, { ...once, ...options }),
    (client: Carillon) => client.transact((tx) => void (tx.put("eu/a", ""), tx.put("us/a", "")), options),
  ];
  await using client = await open([cluster.url("us1"), cluster.url("ap1")]);
  await buy(client, {});
  cluster.pause("us1");
  const errors = Promise.all(calls.map((call) => failure(call(client))));
  await cluster.sleep(100);
  cluster.kill("us1");
  expect((await errors).map(({ outcome }) => outcome)).toEqual(["unknown", "unknown"]);
  expect(await failure(buy(client))).toMatchObject({ outcome: "none", facts: { appliedSoFar: false } });
});

slow.test("a repeat whose record is evicted tells how far back the group remembers", async () => {
  await using cluster = await start({ serviceLimits: { idempotencyKeys: 4 } });
  const node = cluster.node("ap1");
  const beganMs = Date.now();
  await buy(node);
  for (let count = 0; count < 8; count++) await node.kv.put("eu/a", "", { idempotencyKey: `other ${count}` });
  await loseUs(cluster);
  const { code, outcome, facts } = await failure(buy(node));
  expect({ code, outcome }).toEqual({ code: "no-quorum", outcome: "none" });
  expect(facts["rememberedMs"]).toBeWithin(0, Date.now() - beganMs);
});

slow.test("a repeat finds its record in the group to which its key has moved", async () => {
  await using cluster = await start();
  const bought = await buy(cluster.node("ap1"));
  await cluster.node("ap1").admin.moveKeys("ap", { prefix: "eu/" });
  await until("the key has moved", () => {
    const partitions = partitionsOf(cluster.at("eu1").context.orderer.topology);
    return partitions.groupOf("eu/sold") === partitions.groupOf("ap/");
  });
  await loseUs(cluster);
  expect(await buy(cluster.node("eu1"))).toEqual({ ...bought, replayed: true });
});

slow.test("a call that fails in an outage logs nothing", async () => {
  await using cluster = await start();
  await loseUs(cluster);
  expect(await failure(buy(cluster.node("eu1")))).toMatchObject({ code: "no-quorum", outcome: "none" });
  const { replicas } = cluster.at("eu1").context;
  expect([...replicas.kvs.values()].filter(({ machine }) => !machine.adopted.isBlank)).toEqual([]);
});

slow.test("a call with an idempotency key fails over to a node that reaches all its groups", async () => {
  await using cluster = await start();
  await using client = await open([cluster.url("ap1"), cluster.url("eu1")]);
  await buy(client, {});
  cluster.cut(["ap1"], ["us1"]);
  await cluster.sleep(4_000);
  expect(await buy(client)).toMatchObject({ ok: true });
});

slow.test("calls of transact that cannot read a lost group do not delay the one that commits", async () => {
  await using cluster = await start();
  const client = await cluster.client("eu1");
  const call = (idempotencyKey: string) =>
    client.transact(async (tx) => {
      await tx.get("eu/seat");
      tx.put("us/wallet", `${(await tx.get("us/wallet"))?.text()}, charged`);
    }, { idempotencyKey });
  const heal = await loseUs(cluster);
  for (const key of ["rare", ...Array(20).fill("frequent")]) await failure(call(key));
  heal();
  await cluster.sleep(8_000);
  const rareMs = await cluster.time(() => call("rare"));
  expect(await cluster.time(() => call("frequent"))).toBeLessThan(2 * rareMs);
});

for (const [afterMs, outcome] of [[10, "none"], [30, "applied"]] as const) {
  slow.test(`a command whose entry node is killed after ${afterMs} ms ends as its repeat says: ${outcome}`, async () => {
    await using cluster = await start({ durability: "sync" });
    const charge = (node: string, options = {}) =>
      cluster.node(node).txn().sum("eu/sold", 1).sum("us/wallet", -5).commit(options);
    await charge("us1");
    await cluster.sleep(500);
    charge("us1", once).catch(() => {});
    await cluster.sleep(afterMs);
    cluster.kill("us1");
    await cluster.sleep(20);
    expect(cluster.at("eu1").context.replicas.all.some(({ parking }) => !parking.isEmpty)).toBe(true);
    expect(await failure(charge("ap1", once))).toMatchObject({ code: "no-quorum", outcome });
    await cluster.open("us1");
    await cluster.sleep(5_000);
    const entries = await cluster.node("ap1").kv.getMany(["eu/sold", "us/wallet"]);
    expect(entries.map((entry) => entry?.text())).toEqual(outcome === "none" ? ["1", "-5"] : ["2", "-10"]);
  });
}

slow.test("a repeat is answered where a replica of the lost group still has the first attempt parked", async () => {
  const everyone = ["ap1", "eu1", "us1"];
  await using cluster = await start({
    groups: (all) => all.map((group) => ({ ...group, learners: everyone, proposers: everyone })),
  });
  const node = cluster.node("eu1");
  const parkedOfUs = () => [...cluster.at("eu1").context.replicas.kv(3).replica.parking.all];
  await buy(node, {});
  await cluster.sleep(500);
  const first = buy(node);
  await until("it is parked", () => parkedOfUs().length > 0);
  cluster.isolate(["us1"]);
  const { position } = await first;
  await cluster.sleep(5_000);
  expect(parkedOfUs()).toHaveLength(1);
  expect(await buy(node)).toMatchObject({ ok: true, position, replayed: true });
});

slow.test("a write that was ordered behind a blocked command names it in its timeout", async () => {
  await using cluster = await start({ hasArbiters: true });
  const node = cluster.node("eu1");
  await buy(node, {});
  void buy(node, {}).catch(() => {});
  await cluster.sleep(30);
  cluster.isolate(["us1", ...arbiters]);
  await cluster.sleep(100);
  expect(await failure(node.kv.put("eu/sold", "0"))).toMatchObject({
    code: "timeout",
    message: expect.stringContaining('an earlier command on key "eu/sold" waits for group us'),
  });
});
