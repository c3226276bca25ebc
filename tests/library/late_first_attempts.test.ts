/** The first attempt of a write is delayed until the record of its resend has been evicted. */
import { expect, test } from "bun:test";
import { sendBy } from "../../edge/requests/send.ts";
import { open } from "../../mod.ts";
import { partitionsOf } from "../../services/call/partitions.ts";
import { givenResends, withResends } from "../../services/call/idempotency/resends.ts";
import type { Cluster } from "../harness/cluster.ts";
import { failure } from "../harness/failure.ts";
import { onMark, reaching } from "../harness/marks.ts";
import { slow } from "../harness/slow.ts";
import { until } from "../harness/until.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { started } from "../services/revert/kit.ts";

onVirtualTime();

const idempotencyKeys = 2;
const small = { serviceLimits: { idempotencyKeys } };
const checkpoints = { everyMs: 200, restMs: 0, lookMs: 100 };
const checkpointing = { ...small, durability: "sync", options: () => ({ checkpoints }) } as const;
const unknown = { code: "compacted", outcome: "unknown" };
const refused = ["idempotency: a first attempt is older than an evicted resend"];
const first = { idempotencyKey: "once", timeoutMs: 60_000 };
const split = [{ name: "a", keys: [{ to: "m" }] }, { name: "z", keys: [{ from: "m" }] }];

type Write = (options: { readonly idempotencyKey: string }) => Promise<unknown>;

let others = 0;

/** Makes a marked resend. The refusal that dates its first attempt is overcome as a client would. */
async function resend(write: Write, idempotencyKey: string): Promise<void> {
  await write(withResends({ idempotencyKey }, givenResends("0"))).catch(({ facts }) =>
    write(withResends({ idempotencyKey }, givenResends(facts.checked)))
  );
}

/** Evicts all earlier ones. */
async function evictResends(write: Write): Promise<void> {
  for (let n = 0; n < 2 * idempotencyKeys; n++) await resend(write, `${others++}`);
}

function increments(cluster: Cluster, key: string, node = "n1"): Write {
  return (options) => cluster.node(node).kv.increment(key, 1, options);
}

async function text(cluster: Cluster, key: string): Promise<string | undefined> {
  return (await cluster.node("n1").kv.get(key))?.text();
}

/** The next peer call of n2 about the key waits for the returned function. */
function delayCall(cluster: Cluster, key: string): () => void {
  const { promise, resolve } = Promise.withResolvers<void>();
  const restore = cluster.interceptPeerCalls("n2", (send) =>
    async function* (...args) {
      if (Buffer.from(args[1]).includes(key)) await (restore(), promise);
      yield* send(...args);
    });
  return resolve;
}

for (const [merge, isOvertaken] of [["ts", false], ["rr", false], ["ts", true]] as const) {
  slow.test(
    `a partitioned node's write is not applied after its resend was evicted: ${merge}, overtaken: ${isOvertaken}`,
    reaching(refused, async () => {
      await using cluster = await started(3, small, { merge });
      if (isOvertaken) await resend(increments(cluster, "paid"), "once");
      await cluster.node("n3").kv.get("paid");
      const heal = cluster.partition(["n3"]);
      const late = failure(increments(cluster, "paid", "n3")(first));
      await cluster.sleep(50);
      if (!isOvertaken) await resend(increments(cluster, "paid"), "once");
      await evictResends(increments(cluster, "other"));
      heal();
      expect(await late).toMatchObject(unknown);
      expect(await text(cluster, "paid")).toBe("1");
    }),
  );
}

slow.test(
  "replicas that have restarted from checkpoints refuse it too",
  reaching(["idempotency: a first attempt is older than an evicted resend"], async () => {
    await using cluster = await started(3, checkpointing);
    const heal = cluster.partition(["n3"]);
    const late = increments(cluster, "paid", "n3")(first).catch(() => {});
    await resend(increments(cluster, "paid"), "once");
    await evictResends(increments(cluster, "other"));
    await cluster.sleep(1_000);
    await cluster.restart(["n1", "n2"]);
    heal();
    await late;
    await cluster.sleep(3_000);
    expect(cluster.at("n1").context.replicas.kv(1).replica.restoredAt.major).toBeGreaterThan(0);
    for (const name of cluster.names) expect((await cluster.node(name).kv.get("paid"))?.text()).toBe("1");
  }),
);

slow.test("a spanning group keeps the records of resends apart, and refuses what is older", async () => {
  const groups = [...split, { name: "both", spans: ["a", "z"] }];
  await using cluster = await started(3, checkpointing, { groups });
  for (const group of ["a", "z"]) await cluster.node("n1").log(group).create({ group });
  const appends = (node: string): Write => (options) => cluster.node(node).append(["a", "z"], ["x"], options);
  const heal = cluster.partition(["n3"]);
  const late = appends("n3")(first).catch(() => {});
  await resend(appends("n1"), "once");
  for (let n = 0; n < 3; n++) await appends("n1")({ idempotencyKey: `ordinary ${n}` });
  await cluster.sleep(1_000);
  await cluster.restart(["n1", "n2"]);
  await appends("n1")(first);
  expect((await cluster.node("n1").log("a").info()).next).toBe(4);
  await evictResends(appends("n1"));
  await reaching(refused, async () => {
    heal();
    await late;
    await cluster.sleep(3_000);
  })();
  for (const name of ["a", "z"]) expect((await cluster.node("n3").log(name).info()).next).toBe(8);
});

test("a first attempt is not refused for the resends that its node has seen", async () => {
  await using cluster = await started(1, small);
  await resend(increments(cluster, "other"), "evicted");
  await evictResends(increments(cluster, "other"));
  const marks: string[] = [];
  const stop = onMark((name) => marks.push(name));
  await increments(cluster, "paid")(first).finally(stop);
  expect(marks).not.toContain(refused[0]);
});

// Only n1 has replicas.
const atOne = split.map((group) => ({ ...group, acceptors: ["n1"], learners: ["n1"] }));

slow.test.each(["stays", "moves first", "moves last"])(
  "a forwarded write has the bound of its first node, and its key %s",
  async (key) => {
    await using cluster = await started(2, small, { groups: atOne });
    const move = async (): Promise<void> => {
      await cluster.node("n1").admin.moveKeys("a", { prefix: "paid" });
      const { orderer } = cluster.at("n1").context;
      await until("the key has moved", () => partitionsOf(orderer.topology).groupOf("paid") === 1);
      await text(cluster, "paid");
    };
    const send = delayCall(cluster, "paid");
    const late = failure(increments(cluster, "paid", "n2")(first));
    await cluster.sleep(50);
    if (key === "moves first") await move();
    await resend(increments(cluster, "paid"), "once");
    await evictResends(increments(cluster, "paid too"));
    if (key === "moves last") await move();
    send();
    expect(await late).toMatchObject(unknown);
    expect(await text(cluster, "paid")).toBe("1");
  },
);

slow.test(
  "a node that has seen nothing for long continues its refused write as a resend",
  reaching(["idempotency: a first attempt continues as a resend"], async () => {
    await using cluster = await started(2, small, { groups: atOne });
    await resend(increments(cluster, "paid too"), "evicted");
    await evictResends(increments(cluster, "paid too"));
    await cluster.sleep(3_000);
    expect(await increments(cluster, "paid", "n2")(first)).toMatchObject({ value: 1 });
  }),
);

slow.test.each(["ts", "rr"])(
  "a forwarded write that its resend has overtaken is not applied: %s",
  async (merge) => {
    await using cluster = await started(2, small, { groups: atOne, merge });
    await resend(increments(cluster, "paid"), "once");
    await cluster.node("n2").kv.get("paid");
    const send = delayCall(cluster, "paid");
    const late = failure(increments(cluster, "paid", "n2")(first));
    await cluster.sleep(500);
    await evictResends(increments(cluster, "paid too"));
    send();
    expect(await late).toMatchObject(unknown);
    expect(await text(cluster, "paid")).toBe("1");
  },
);

slow.test("under rr, a node without a replica is refused only once", async () => {
  await using cluster = await started(2, small, { groups: atOne, merge: "rr" });
  await resend(increments(cluster, "paid too"), "evicted");
  await evictResends(increments(cluster, "paid too"));
  await cluster.sleep(3_000);
  let refusals = 0;
  const stop = onMark((name) => refusals += Number(name === refused[0]));
  try {
    for (const idempotencyKey of ["a", "b"]) await increments(cluster, "paid", "n2")({ idempotencyKey });
  } finally {
    stop();
  }
  expect([await text(cluster, "paid"), refusals]).toEqual(["2", 1]);
});

slow.test("the resend of another request with the same idempotency key does not block a write", async () => {
  await using cluster = await started(1, small);
  await resend(increments(cluster, "other"), "evicted");
  await evictResends(increments(cluster, "other"));
  await resend(increments(cluster, "other"), "once");
  for (const idempotencyKey of ["a", "b"]) await increments(cluster, "other")({ idempotencyKey });
  expect(await increments(cluster, "paid")(first)).toMatchObject({ value: 1 });
});

for (const keys of [["paid"], ["paid", "sent"]]) {
  slow.test(`requests that reach their first node after the eviction are not applied: ${keys}`, async () => {
    await using cluster = await started(1, small);
    let sendLate: (() => Promise<Response>) | undefined;
    const send = sendBy((url, outgoing) => {
      const request = (): Promise<Response> => fetch(url, { ...outgoing as RequestInit, signal: null });
      if (sendLate !== undefined || !("carillon-resend" in outgoing.headers)) return request();
      sendLate = request;
      return Promise.reject(new Error("The request is delayed"));
    });
    await using client = await open(cluster.url("n1"), { send, batch: true });
    await Promise.all(keys.map((key) => client.kv.put(key, "0")));
    await Promise.all(keys.map((key) => client.kv.increment(key, 1, { idempotencyKey: key })));
    await evictResends(increments(cluster, "other"));
    expect(await (await sendLate!()).text()).toContain("delayed write");
    for (const key of keys) expect(await text(cluster, key)).toBe("1");
  });

  slow.test(
    `a client whose position is older than an evicted resend can write: ${keys}`,
    reaching(refused, async () => {
      await using cluster = await started(1, small);
      await using client = await open(cluster.url("n1"), { batch: true });
      await Promise.all(keys.map((key) => client.kv.put(key, "0")));
      await resend(increments(cluster, "other"), "evicted");
      await evictResends(increments(cluster, "other"));
      await cluster.sleep(3_000);
      await Promise.all(keys.map((key) => client.kv.increment(key, 1, { idempotencyKey: key })));
      for (const key of keys) expect(await text(cluster, key)).toBe("1");
    }),
  );
}
