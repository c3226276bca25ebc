/** A write that has timed out cannot replace what its caller writes later. */
import { expect, spyOn, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { Queue } from "../../../services/api.ts";
import { acceptDeadline, callerEndOf, deadlineAt, endOfWrite } from "../../../services/call/deadline.ts";
import { keysMoving } from "../../../services/call/peers/redirects.ts";
import { withoutConsistency } from "../../../services/log/find.ts";
import * as largeTrim from "../../../services/log/large_trim.ts";
import { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { reaching } from "../../harness/marks.ts";

const replicas = ["n1", "n2", "n3"];

/** n4 has no replica. */
async function started(): Promise<Cluster> {
  const cluster = await Cluster.start(withMeta(parseTopology({
    nodes: [...replicas, "n4"].map((name) => ({ name })),
    groups: [
      { name: "main", acceptors: replicas, learners: replicas, keys: [{ from: "", to: "x" }] },
      { name: "other", acceptors: replicas, learners: replicas, keys: [{ from: "x", to: null }] },
    ],
  })));
  await cluster.settled();
  return cluster;
}

async function text(cluster: Cluster, key: string): Promise<string | undefined> {
  return (await cluster.node("n3").kv.get(key))?.text();
}

for (const [role, name] of [["coordinator", "n1"], ["follower", "n2"]] as const) {
  test(`writes that time out at an isolated ${role} are not applied when it reconnects`, async () => {
    await using cluster = await started();
    const [node, other] = [cluster.node(name), cluster.node("n3")];
    await node.kv.put("kept", "1");
    await node.log("audit").create();
    await node.log("audit").append("first");
    await node.txn().put("order", "new").put("x", "new").commit();
    const heal = cluster.partition([name]);
    const options = { timeoutMs: 2_000 };
    const errors = await Promise.all([
      node.kv.put("order", "pending", options),
      node.kv.delete("kept", options),
      node.kv.increment("count", 1, { ...options, idempotencyKey: "once" }),
      node.txn().put("order", "pending").put("kept", "2").commit(options),
      node.txn().put("order", "pending").put("x", "pending").commit(options),
      node.log("audit").append("late", options),
      node.multicast(["main"], "late", options),
    ].map(failure));
    expect(errors.map(({ outcome }) => outcome)).toEqual(errors.map(() => "unknown"));
    await cluster.sleep(1_000);
    await other.kv.put("order", "paid");
    const { position: after } = await other.multicast(["main"], "before");
    await cluster.sleep(3_000);
    heal();
    await cluster.ready();
    await cluster.sleep(6_000);

    expect(await Promise.all(["order", "kept", "x", "count"].map((key) => text(cluster, key))))
      .toEqual(["paid", "1", "new", undefined]);
    expect(await other.log("audit").append("next")).toMatchObject({ first: 1 });
    const retry = await node.kv.increment("count", 1, { idempotencyKey: "once" });
    expect([retry.value, retry.replayed]).toEqual([1, undefined]);
    await node.multicast(["main"], "next");
    for await (const message of other.deliveries(["main"], { after })) {
      if (message.kind !== "message") continue;
      expect(message.text()).toBe("next");
      break;
    }
  });
}

test("a wall clock that is ahead does not lengthen the deadline", async () => {
  await using cluster = await started();
  cluster.machine("n2").clock.step(3_600_000);
  await cluster.sleep(1_000);
  await cluster.node("n2").kv.put("order", "new");
  // Unlike a partition, this loses nothing.
  cluster.slow(["n2"], "n1", 3_000);
  await failure(cluster.node("n2").kv.put("order", "pending", { timeoutMs: 100 }));
  cluster.slow(["n2"], "n1", -3_000);
  await cluster.node("n3").kv.put("order", "paid");
  await cluster.sleep(6_000);
  expect(await text(cluster, "order")).toBe("paid");
});

test("a forwarded write that arrives after its timeout is refused", async () => {
  await using cluster = await started();
  await cluster.node("n4").kv.put("order", "new");
  const ended = Promise.withResolvers<void>();
  cluster.interceptPeerCalls("n4", (send) =>
    async function* (node, request, signal, ...rest) {
      if (!new TextDecoder().decode(request).includes("pending")) {
        return yield* send(node, request, signal, ...rest);
      }
      await cluster.sleep(4_000);
      // The cancellation is lost.
      await Array.fromAsync(send(node, request, new AbortController().signal, ...rest));
      ended.resolve();
    });
  expect((await failure(cluster.node("n4").kv.put("order", "pending", { timeoutMs: 1_000 }))).outcome)
    .toBe("unknown");
  await cluster.node("n4").kv.put("order", "paid");
  await ended.promise;
  expect(await text(cluster, "order")).toBe("paid");
});

test("the time that a forwarded write was on its way counts towards its deadline", async () => {
  await using cluster = await started();
  await cluster.node("n4").kv.put("order", "new");
  const arrived = Promise.withResolvers<() => void>();
  cluster.interceptPeerCalls("n4", (send) =>
    async function* (node, request, signal, ...rest) {
      if (!new TextDecoder().decode(request).includes("pending")) {
        return yield* send(node, request, signal, ...rest);
      }
      await cluster.sleep(19_000);
      // n2 can neither propose the write, nor learn of the cancellation.
      const heal = cluster.cut(["n2"], ["n1", "n3"]);
      arrived.resolve(heal);
      yield* send(2, request, new AbortController().signal, ...rest);
    });
  const deadline = cluster.sleep(23_000);
  await failure(cluster.node("n4").kv.put("order", "pending", { timeoutMs: 20_000 }));
  await deadline;
  await cluster.node("n3").kv.put("order", "paid");
  (await arrived.promise)();
  await cluster.sleep(6_000);
  expect(await text(cluster, "order")).toBe("paid");
});

test(
  "a forwarded write that only a leap of the timestamps has made late is sent again",
  reaching(["deadline: a forwarded write arrives late"], async () => {
    await using cluster = await started();
    for (const [key, options] of [["a", {}], ["b", { signal: new AbortController().signal }]] as const) {
      const end = cluster.interceptPeerCalls("n4", (send) => (node, ...rest) => {
        const { multiGroup } = cluster.at(node).context.orderer;
        multiGroup.observe(multiGroup.clock().stamp + 3_600_000_000);
        end();
        return send(node, ...rest);
      });
      expect((await cluster.node("n4").kv.increment(key, 1, options)).value).toBe(1);
    }
  }),
);

test("a forwarded settlement has the same deadline", async () => {
  await using cluster = await started();
  await cluster.node("n2").log("mails").create();
  await cluster.node("n2").log("mails").append("first");
  const consumer = (node: string) => cluster.node(node).log("mails").consumer("sender");
  const ids = (await consumer("n2").take({ leaseMs: 120_000 })).jobs.map(({ id }) => id);
  await consumer("n4").info();
  const arrived = Promise.withResolvers<() => void>();
  cluster.interceptPeerCalls("n4", (send) =>
    async function* (node, request, signal, ...rest) {
      if (!new TextDecoder().decode(request).includes('"settle"')) {
        return yield* send(node, request, signal, ...rest);
      }
      await cluster.sleep(19_000);
      arrived.resolve(cluster.cut(["n2"], ["n1", "n3"]));
      yield* send(2, request, new AbortController().signal, ...rest);
    });
  await failure(consumer("n4").settle({ done: ids, timeoutMs: 20_000 }));
  await cluster.sleep(3_000);
  (await arrived.promise)();
  await cluster.sleep(6_000);
  await consumer("n3").settle({ release: ids });
  expect((await consumer("n3").take()).jobs).toHaveLength(1);
});

test("a forwarded take reports an invalid waitMs", async () => {
  await using cluster = await started();
  await cluster.node("n3").log("mails").create();
  const take = cluster.node("n4").log("mails").consumer("sender").take({ waitMs: -60_000 });
  expect((await failure(take)).code).toBe("bad-request");
});

/** Every command asks for the command level first, so this stands for any wait at the node. */
function waitBeforeCommands(cluster: Cluster, node: string, wait: Promise<unknown>): Disposable {
  return spyOn(cluster.at(node).context.upgraded, "checkBase").mockReturnValue(wait as Promise<void>);
}

for (
  const [name, options] of [["the default timeout", undefined], ["a timeout", { timeoutMs: 10_000 }]] as const
) {
  test(`${name} does not begin again after a wait`, async () => {
    await using cluster = await started();
    await cluster.node("n2").kv.put("order", "new");
    const cut = cluster.sleep(9_000).then(() => cluster.cut(["n2"], ["n1", "n3"]));
    const waiting = waitBeforeCommands(cluster, "n2", cut);
    const failed = cluster.time(() => failure(cluster.node("n2").kv.put("order", "pending", options)));
    waiting[Symbol.dispose]();
    await cluster.sleep(13_000);
    await cluster.node("n3").kv.put("order", "paid");
    (await cut)();
    await cluster.sleep(8_000);
    expect(await text(cluster, "order")).toBe("paid");
    expect(await failed).toBeLessThan(10_500);
  });
}

test("a write whose timeout has passed during its waits is not proposed", async () => {
  await using cluster = await started();
  const node = cluster.node("n2");
  await node.log("mails").create();
  await node.log("mails").append("first");
  const done = (await node.log("mails").consumer("sender").take()).jobs.map(({ id }) => id);
  using _ = waitBeforeCommands(cluster, "n2", cluster.sleep(2_100));
  const options = Object.freeze({ timeoutMs: 2_000 });
  const errors = await Promise.all([
    node.kv.put("order", "pending", options),
    node.kv.delete("order", options),
    node.kv.increment("count", 1, { ...options, idempotencyKey: "once" }),
    node.txn().put("order", "pending").put("x", "pending").commit(options),
    node.log("mails").append("late", options),
    node.log("mails").consumer("sender").settle({ done, ...options }),
    node.multicast(["main"], "late", options),
  ].map(failure));
  expect(errors.map(({ code, outcome }) => [code, outcome])).toEqual(errors.map(() => ["timeout", "none"]));
  expect(await text(cluster, "order")).toBeUndefined();
});

test("the wait for a session's position counts towards the timeout", async () => {
  await using cluster = await started();
  const { position } = await cluster.node("n2").kv.read("order");
  using _ = spyOn(cluster.at("n2").clientOrder, "followSession").mockReturnValue(cluster.sleep(600));
  const session = cluster.node("n2").session(position);
  const errors = await Promise.all([
    session.kv.put("order", "pending", { timeoutMs: 500 }),
    session.txn().put("order", "pending").commit({ timeoutMs: 500 }),
  ].map(failure));
  expect(errors.map(({ code, outcome }) => [code, outcome])).toEqual(errors.map(() => ["timeout", "none"]));
});

test("each step of a range deletion or a replay has its own timeout", async () => {
  await using cluster = await started();
  const node = cluster.node("n2");
  const { position } = await node.kv.read("order");
  await node.kv.put("order/1", "new");
  await node.log("mails").create();
  await node.log("mails").append("first");
  const consumer = node.log("mails").consumer("sender");
  await consumer.settle({ fail: (await consumer.take()).jobs.map(({ id }) => id) });
  using _ = spyOn(cluster.at("n2").clientOrder, "followSession").mockImplementation(() => cluster.sleep(600));
  const [session, options] = [node.session(position), { timeoutMs: 500 }];
  expect(await session.kv.deleteRange({ prefix: "order/" }, options)).toMatchObject({ deleted: 1 });
  using _waits = spyOn(cluster.at("n2").context.upgraded, "checkBase").mockImplementation(() =>
    cluster.sleep(600)
  );
  expect(await (session.log("mails") as Queue).replay("sender", options)).toMatchObject({ count: 1 });
});

test("a write that is redirected keeps its deadline", async () => {
  await using cluster = await started();
  await cluster.node("n4").kv.put("order", "new");
  let attempts = 0;
  cluster.interceptPeerCalls("n4", (send) =>
    async function* (node, request, signal, ...rest) {
      if (!new TextDecoder().decode(request).includes("pending")) {
        return yield* send(node, request, signal, ...rest);
      }
      await cluster.sleep(9_000);
      if (attempts++ === 0) {
        const { replicas } = cluster.at(node).context;
        spyOn(replicas, "kv").mockImplementationOnce(() => {
          throw keysMoving("write");
        });
      }
      yield* send(node, request, new AbortController().signal, ...rest);
    });
  const put = cluster.node("n4").kv.put("order", "pending").catch(() => {});
  await cluster.sleep(13_000);
  await cluster.node("n3").kv.put("order", "paid");
  await cluster.sleep(8_000);
  await put;
  expect([attempts, await text(cluster, "order")]).toEqual([2, "paid"]);
});

test("a deadline does not grow with further hops", async () => {
  await using cluster = await started();
  const { context } = cluster.at("n2");
  const applications = Object.create(context, { obeysQuotas: { value: true } });
  let options = { timeoutMs: 5_000 };
  const ends = [1, 2, 3].map(() => {
    const deadline = deadlineAt(context, endOfWrite(applications, withoutConsistency(options)!))!;
    acceptDeadline(context, options = { timeoutMs: 60_000 }, deadline);
    return callerEndOf(options);
  });
  expect(Math.max(...ends)).toBe(ends[0]!);
});

/** Calls `meanwhile` before each write with `?node=` leaves n4. */
function beforeHop(cluster: Cluster, meanwhile: () => unknown): Disposable {
  const { requests } = cluster.running("n4");
  const send = requests.send.bind(requests);
  return spyOn(requests, "send").mockImplementation(async (node, path, outgoing) => {
    await meanwhile();
    // The cancellation is lost.
    return await send(node, path, { ...outgoing, signal: new AbortController().signal });
  });
}

const namedWrites = {
  put: ["/v1/kv/order", { method: "PUT", body: "pending" }],
  batch: ["/v1/batch", {
    method: "POST",
    body: JSON.stringify({ calls: [{ put: "order", text: "pending" }] }),
  }],
} as const;

for (const [name, [path, init]] of Object.entries(namedWrites)) {
  const write = async (cluster: Cluster): Promise<string> =>
    await (await fetch(`${cluster.url("n4")}${path}?node=n2&timeout=10s`, init)).text();

  test(`the way to a named node counts towards the deadline of a ${name}`, async () => {
    await using cluster = await started();
    await cluster.node("n2").kv.put("order", "new");
    const cut = cluster.sleep(9_000).then(() => cluster.cut(["n2"], ["n1", "n3"]));
    using _ = beforeHop(cluster, () => cut);
    const written = write(cluster);
    await cluster.sleep(13_000);
    await cluster.node("n3").kv.put("order", "paid");
    (await cut)();
    await cluster.sleep(8_000);
    await written;
    expect(await text(cluster, "order")).toBe("paid");
  });

  test(`a named node refuses a ${name} that arrives after its timeout`, async () => {
    await using cluster = await started();
    using _ = beforeHop(cluster, () => cluster.sleep(14_000));
    await write(cluster);
    await cluster.sleep(20_000);
    expect(await text(cluster, "order")).toBeUndefined();
  });

  test(`a leap of the timestamps does not fail a ${name} at a named node`, async () => {
    await using cluster = await started();
    const { multiGroup } = cluster.at("n2").context.orderer;
    const leapt = multiGroup.clock().stamp + 3_600_000_000;
    using _ = beforeHop(cluster, () => multiGroup.observe(leapt));
    await write(cluster);
    expect(await text(cluster, "order")).toBe("pending");
  });

  test(`a clock that is ahead by nearly the timeout does not fail a ${name} at a named node`, async () => {
    await using cluster = await started();
    const { multiGroup } = cluster.at("n2").context.orderer;
    const leapt = multiGroup.clock().stamp + 9_900_000;
    using _ = beforeHop(cluster, () => multiGroup.observe(leapt));
    using _waits = slowCommands(cluster, 1_000);
    await write(cluster);
    expect(await text(cluster, "order")).toBe("pending");
  });
}

function slowCommands(cluster: Cluster, ms: number): Disposable {
  return spyOn(cluster.at("n2").context.upgraded, "checkBase").mockImplementation(() => cluster.sleep(ms));
}

test("moving many jobs to the dead letters may take longer than one timeout", async () => {
  await using cluster = await started();
  const log = cluster.node("n2").log("mails");
  await log.create();
  await log.appendAll(Array.from({ length: 16 }, String));
  const consumer = log.consumer("sender");
  const fail = (await consumer.take({ limit: 8 })).jobs.map(({ id }) => id);
  await consumer.take({ limit: 8, leaseMs: 1_000 });
  await cluster.sleep(2_000);
  using _ = slowCommands(cluster, 200);
  expect(await consumer.settle({ fail, timeoutMs: 1_000 })).toMatchObject({ lost: [] });
  expect(await consumer.take({ limit: 8, maxTries: 1, timeoutMs: 1_000 })).toMatchObject({ jobs: [] });
  expect(await consumer.info()).toMatchObject({ failed: 16 });
});

test("each step of a log's creation, a large trim and a deletion has its own timeout", async () => {
  await using cluster = await started();
  const log = cluster.node("n2").log("mails");
  const options = { timeoutMs: 1_000, insist: true };
  using _ = slowCommands(cluster, 600);
  await log.create({ consumers: ["a", "b"], timeoutMs: 1_000 });
  await log.appendAll(["1", "2", "3", "4"]);
  using steps = spyOn(largeTrim, "firstStep").mockReturnValueOnce(1).mockReturnValueOnce(1)
    .mockReturnValueOnce(2);
  expect(await log.trim(4, options)).toMatchObject({ first: 4 });
  expect(steps).toHaveBeenCalledTimes(4);
  expect(await log.delete(options)).toMatchObject({ existed: true });
});
