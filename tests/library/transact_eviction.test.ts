/** Writes are resent automatically while other writes turn the table of idempotency records over. */
import { expect, test } from "bun:test";
import { sendBy } from "../../edge/requests/send.ts";
import { type Carillon, open } from "../../mod.ts";
import { partitionsOf } from "../../services/call/partitions.ts";
import type { Cluster } from "../harness/cluster.ts";
import { failure } from "../harness/failure.ts";
import { reaching } from "../harness/marks.ts";
import { slow } from "../harness/slow.ts";
import { until } from "../harness/until.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { started } from "../services/revert/kit.ts";

onVirtualTime();

const idempotencyKeys = 4;
const small = { serviceLimits: { idempotencyKeys } };
const onDisk = { ...small, durability: "sync" } as const;
const twoGroups = { groups: [{ name: "a", keys: [{ to: "m" }] }, { name: "z", keys: [{ from: "m" }] }] };
const unknown = { code: "compacted", outcome: "unknown", retryable: false };
const refused = ["idempotency: a resend is from before the horizon"];

let others = 0;

/** Evicts all records from the groups of these keys. */
async function turnOver({ kv }: Pick<Carillon, "kv">, ...keys: readonly string[]): Promise<void> {
  for (const key of keys.length > 0 ? keys : ["other"]) {
    for (let n = 0; n <= idempotencyKeys; n++) await kv.put(key, "", { idempotencyKey: `${others++}` });
  }
}

/** A client whose first write loses its request or its response. `meanwhile` runs before it notices that. */
function losing(
  cluster: Cluster,
  lost: "request" | "response",
  meanwhile: (sendLate: () => Promise<Response>) => Promise<unknown> = async () => {},
): Promise<Carillon> {
  let isLost = false;
  const send = sendBy(async (url, outgoing) => {
    const request = (): Promise<Response> => fetch(url, outgoing as RequestInit);
    const { headers, body = "" } = outgoing;
    const isWrite = "idempotency-key" in headers || Buffer.from(body).includes("idempotencyKey");
    if (isLost || !isWrite) return await request();
    isLost = true;
    if (lost === "response") await (await request()).bytes();
    await meanwhile(request);
    throw new Error(`The ${lost} was lost`);
  });
  return open(cluster.names.map((name) => cluster.url(name)), { send, batch: true });
}

async function text(cluster: Cluster, key: string): Promise<string | undefined> {
  return (await cluster.node("n1").kv.get(key))?.text();
}

test("transact applies its writes once if its response is lost while others fill the idempotency table", async () => {
  await using cluster = await started(1, small);
  await using client = await losing(cluster, "response", () => turnOver(cluster.node("n1")));
  let runs = 0;
  expect(await failure(client.transact((tx) => (runs++, tx.increment("paid", 1))))).toMatchObject(unknown);
  expect([await text(cluster, "paid"), runs]).toEqual(["1", 1]);
});

slow.test("a lost response does not apply the calls of a batch, or a transaction of two groups, twice", async () => {
  await using cluster = await started(1, small, twoGroups);
  const evict = (): Promise<void> => turnOver(cluster.node("n1"), "b", "y");
  await using batching = await losing(cluster, "response", evict);
  const calls = ["c", "d"].map((key) => failure(batching.kv.increment(key, 1, { idempotencyKey: key })));
  expect(await Promise.all(calls)).toMatchObject([unknown, unknown]);
  await using client = await losing(cluster, "response", evict);
  const txn = client.txn().increment("e", 1).increment("x", 1);
  expect(await failure(txn.commit({ idempotencyKey: "both" }))).toMatchObject(unknown);
  expect(await Promise.all([..."cdex"].map((key) => text(cluster, key)))).toEqual([..."1111"]);
});

for (const lost of ["request", "response"] as const) {
  slow.test(
    `with full tables, a new client's first call succeeds although its node fails and its ${lost} is lost`,
    reaching(lost === "request" ? refused : [], async () => {
      await using cluster = await started(3, small, twoGroups);
      await turnOver(cluster.node("n1"), "b", "y");
      await cluster.sleep(5_000);
      await using client = await losing(cluster, lost, () => Promise.resolve(cluster.kill("n1")));
      await client.transact((tx) => (tx.increment("e", 1), tx.increment("x", 1)));
      const entries = await cluster.node("n2").kv.getMany(["e", "x"]);
      expect(entries.map((entry) => entry?.text())).toEqual(["1", "1"]);
    }),
  );
}

slow.test("after a restart of the only node, the position that the client had seen is its evidence", async () => {
  await using cluster = await started(1, onDisk);
  await turnOver(cluster.node("n1"));
  await using client = await losing(cluster, "request", () => cluster.restart(["n1"]));
  await client.kv.get("paid");
  expect(await client.kv.increment("paid", 1, { idempotencyKey: "once" })).toMatchObject({ value: 1 });
});

slow.test.each([["evicted nothing", 0], ["evicted old records", 1]])(
  "a new client's first call succeeds across a restart of a node that has %s",
  async (_, turns) => {
    const checkpoints = { everyMs: 500, restMs: 0, lookMs: 100 };
    await using cluster = await started(1, { ...onDisk, options: () => ({ checkpoints }) });
    if (turns > 0) await turnOver(cluster.node("n1"));
    await cluster.sleep(8_000);
    await cluster.node("n1").kv.put("other", "");
    await cluster.sleep(2_000);
    await using client = await losing(cluster, "request", () => cluster.restart(["n1"]));
    expect(await client.kv.increment("paid", 1, { idempotencyKey: "once" })).toMatchObject({ value: 1 });
  },
);

slow.test("a restart does not make a replica forget that it has evicted records", async () => {
  await using cluster = await started(1, onDisk);
  await using client = await losing(cluster, "response", async () => {
    await turnOver(cluster.node("n1"));
    await cluster.restart(["n1"]);
  });
  expect(await failure(client.kv.increment("paid", 1, { idempotencyKey: "once" }))).toMatchObject(unknown);
  expect(await text(cluster, "paid")).toBe("1");
});

slow.test(
  "a lock queues again if the resend of its entry is refused",
  reaching(refused, async () => {
    await using cluster = await started(1, small);
    await using client = await losing(cluster, "response", () => turnOver(cluster.node("n1")));
    await using lock = await client.kv.lock("l", { ttlMs: 2_000 });
    expect(lock.signal.aborted).toBe(false);
  }),
);

slow.test("a resend follows a move, and its first attempt was evicted", () => resendAfterMove("evicted"));

slow.test("a resend follows a move, and its first attempt was lost", () => resendAfterMove("lost"));

async function resendAfterMove(first: "evicted" | "lost"): Promise<void> {
  await using cluster = await started(1, small, twoGroups);
  const node = cluster.node("n1");
  await turnOver(node, "b");
  await cluster.sleep(5_000);
  await using client = await losing(cluster, first === "evicted" ? "response" : "request", async () => {
    if (first === "evicted") await turnOver(node, "b");
    await node.admin.moveKeys("z", { prefix: "c" });
    await until(
      "the keys have moved",
      () => partitionsOf(cluster.at("n1").context.orderer.topology).groupOf("c") === 2,
    );
    await node.kv.get("c");
  });
  const ended = await client.kv.increment("c", 1, { idempotencyKey: "once" }).catch((error) => error);
  expect(ended).toMatchObject(first === "evicted" ? unknown : { value: 1 });
  expect(await text(cluster, "c")).toBe("1");
}

test("a first attempt that arrives after its resend's record has left the table is not applied", async () => {
  await using cluster = await started(1, small);
  let sendLate!: () => Promise<Response>;
  await using client = await losing(cluster, "request", (late) => Promise.resolve(sendLate = late));
  await client.kv.increment("paid", 1, { idempotencyKey: "once" });
  await turnOver(cluster.node("n1"));
  expect((await sendLate()).headers.get("idempotent-replayed")).toBe("true");
  expect(await text(cluster, "paid")).toBe("1");
});

slow.test.each(["request", "response"])(
  "a node fails over to another replica after a lost %s",
  async (lost) => {
    const groups = [{ name: "main", acceptors: ["n1"], learners: ["n1", "n2"], keys: [{ from: "" }] }];
    await using cluster = await started(3, small, { groups });
    await turnOver(cluster.node("n1"));
    await cluster.sleep(5_000);
    const restore = cluster.interceptPeerCalls("n3", (send) =>
      async function* (...args) {
        if (!Buffer.from(args[1]).includes("paid")) return yield* send(...args);
        restore();
        if (lost === "response") {
          await Array.fromAsync(send(...args));
          await turnOver(cluster.node("n1"));
        }
        throw new Error(`The ${lost} was lost`);
      });
    const ended = await cluster.node("n3").kv.increment("paid", 1, { idempotencyKey: "once" })
      .catch((error) => error);
    expect(ended).toMatchObject(lost === "response" ? unknown : { value: 1 });
    expect(await text(cluster, "paid")).toBe("1");
  },
);

slow.test.each(["ts", "rr"])("an HTTP caller marks its resends, under the merge %s", async (merge) => {
  await using cluster = await started(1, small, { merge });
  const append = (key: string, resend?: string): Promise<Response> =>
    fetch(`${cluster.url("n1")}/v1/logs/audit/records`, {
      method: "POST",
      body: key,
      headers: { "idempotency-key": key, ...resend && { "carillon-resend": resend } },
    });
  await cluster.node("n1").log("audit").create();
  // Nothing has been evicted yet.
  expect(await (await append("old", "0")).json()).toMatchObject({ first: 0 });
  expect(await (await append("evicted")).json()).toMatchObject({ first: 1 });
  await turnOver(cluster.node("n1"));
  await cluster.sleep(3_000);
  const response = await append("new", "0");
  const { checked, rememberedMs, ...problem } = await response.json();
  expect([response.status, problem]).toMatchObject([410, unknown]);
  expect(rememberedMs).toBeLessThan(3_500);
  // The proof is about one idempotency key.
  expect((await append("evicted", checked)).status).toBe(410);
  expect(await (await append("new", checked)).json()).toMatchObject({ first: 2 });
  const batch = await fetch(`${cluster.url("n1")}/v1/batch`, {
    method: "POST",
    headers: { "content-type": "application/json", "carillon-resend": "0" },
    body: JSON.stringify({ calls: [{ put: "a", text: "1", idempotencyKey: "in a batch" }] }),
  });
  expect(await batch.json()).toMatchObject({ error: unknown });
  expect((await append("new", "yes")).status).toBe(400);
  const unkeyed = { method: "POST", body: "unkeyed", headers: { "carillon-resend": "0" } };
  expect((await fetch(`${cluster.url("n1")}/v1/logs/audit/records`, unkeyed)).status).toBe(400);
  // Without the header, it is a first attempt.
  expect(await (await append("evicted")).json()).toMatchObject({ first: 3 });
});
