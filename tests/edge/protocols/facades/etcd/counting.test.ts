/** etcd's writes and revisions in a cluster: parked commands, and more calls than a node has room for. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../../../core/topology.ts";
import { Admission, defaultAdmissionLimits } from "../../../../../edge/access/admission.ts";
import { waitingMax, WaitingRoom } from "../../../../../edge/protocols/facades/etcd/waiting_room.ts";
import { globalPlatform } from "../../../../../edge/requests/platform.ts";
import { decodeCounter } from "../../../../../services/machines/kv/etcd_layout.ts";
import { Cluster } from "../../../../harness/cluster.ts";
import { slow } from "../../../../harness/slow.ts";
import { elapse, until } from "../../../../harness/until.ts";
import { onVirtualTime } from "../../../../harness/virtual_time.ts";

onVirtualTime();

const key = btoa("k");

/** etcd's keys are at n1 and n2, and the keys from "f" on at n3. */
async function start(farMs = 1): Promise<Cluster> {
  const groups = [
    { name: "a", acceptors: ["n1", "n2"], learners: ["n1", "n2"], keys: [{ from: "", to: "f" }] },
    { name: "b", acceptors: ["n3"], learners: ["n3"], keys: [{ from: "f" }] },
  ];
  const cluster = await Cluster.start(
    parseTopology({ nodes: ["n1", "n2", "n3"].map((name) => ({ name })), groups }),
    {
      delayMs: (from, to) => from === 3 || to === 3 ? farMs : 1,
      options: (name) => ({ etcd: { host: "127.0.0.1", port: 2_370 + Number(name.slice(1)) } }),
    },
  );
  await cluster.settled();
  return cluster;
}

async function post(cluster: Cluster, node: string, path: string, request: object) {
  const options = { method: "POST", body: JSON.stringify(request) };
  return await (await fetch(`${cluster.node(node).etcdUrl}/v3/${path}`, options)).json();
}

slow.test("no write and no expiry takes its revision ahead of a parked transaction", async () => {
  await using cluster = await start(200);
  const { kv } = cluster.node("n1");
  const { revision: first } = (await post(cluster, "n1", "kv/range", { key })).header;
  const txn = () => cluster.node("n1").txn().put("etcd/keys/parked", "").put("z", "").commit();
  await txn();
  const steps = Array.from({ length: 20 }, (_, at) => at + 1);
  await Promise.all(steps.map((step) => kv.put(`etcd/keys/expiring/${step}`, "", { ttlMs: 50 * step })));
  const writes: Promise<unknown>[] = [txn()];
  for (const _ of steps) {
    await elapse(50, "the transaction is parked during some of these writes");
    writes.push(kv.put("etcd/keys/outside", ""));
  }
  await Promise.all([...writes, post(cluster, "n1", "kv/put", { key })]);
  await until("the expiry", async () => (await kv.count({ prefix: "etcd/keys/expiring/" })).count === 0);
  await kv.put("etcd/keys/last", "");

  const revisions: number[] = [];
  for await (
    const change of kv.watch({ start: "etcd/counter", end: "etcd/keys0" }, { after: "0".repeat(20) })
  ) {
    if (change.kind !== "put") continue;
    if (change.entry.key === "etcd/keys/last") break;
    if (change.entry.key === "etcd/counter") revisions.push(decodeCounter(change.entry.bytes())!.revision);
  }
  expect(revisions.map((revision) => revision - Number(first))).toEqual(revisions.map((_, at) => at));
  expect(revisions.length).toBeGreaterThan(45);
});

slow.test("a burst beyond the node's room waits, also at a node without the replica, and leaves room for others", async () => {
  await using cluster = await start();
  const count = defaultAdmissionLimits.requestsMax + 100;
  const puts = Array.from(
    { length: count },
    (_, at) => post(cluster, at % 50 === 0 ? "n3" : "n1", "kv/put", { key }),
  );
  const others = Array.from(
    { length: 20 },
    () => fetch(`${cluster.url("n1")}/v1/kv/a`).then(({ status }) => status),
  );
  expect((await Promise.all(puts)).filter(({ header }) => header === undefined)).toEqual([]);
  expect(await Promise.all(others)).toEqual(Array(20).fill(404));
  expect((await post(cluster, "n2", "kv/range", { key })).kvs[0].version).toBe(String(count));
});

test("waiting calls are refused when they are too many or too large, and at their deadline", async () => {
  const { clock } = globalPlatform;
  const admission = new Admission(clock, { requestsMax: 1 });
  const room = new WaitingRoom({ admission, clock });
  const admitted = admission.enter(0);
  const wait = (bytes: number, timeoutMs: number): Promise<string> =>
    room.wait((hold) => Promise.resolve().then(() => (hold(bytes), "served")), () => {}, timeoutMs).catch((
      { code },
    ) => code);
  expect([room.isNeeded, await wait(17 << 20, 1e6), await wait(0, 100)]).toEqual([
    true,
    "overloaded",
    "overloaded",
  ]);
  const all = Array.from({ length: waitingMax }, () => wait(1_000, 1e6));
  expect(await wait(0, 1e6)).toBe("overloaded");
  admitted.leave();
  expect(new Set(await Promise.all(all))).toEqual(new Set(["served"]));
});
