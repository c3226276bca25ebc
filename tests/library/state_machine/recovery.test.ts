/** Snapshots, trimming, and how a replica starts: from nothing, a snapshot or its own store, and after a kill at any step. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { chunkBytes, chunksOf, itemsOf } from "../../../edge/state_machine/items.ts";
import fixture from "../../data/state_machine_1.json" with { type: "json" };
import { sample } from "../../harness/exhaustive.ts";
import { failure } from "../../harness/failure.ts";
import { reaching } from "../../harness/marks.ts";
import { testSeed } from "../../harness/seed.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { durable, type Listing, listing, Process, startNode, startRegions, type Store } from "./kit.ts";

onVirtualTime();

slow.test("items survive chunks, wherever a chunk ends", async () => {
  const item = fc.oneof(fc.jsonValue().map((value) => JSON.parse(JSON.stringify(value))), fc.uint8Array());
  const property = fc.property(fc.integer({ min: 0, max: 40 }), fc.array(item), async (room, rest) => {
    const items = [new Uint8Array(chunkBytes - room), ...rest];
    const [first, ...others] = await Array.fromAsync(itemsOf(chunksOf(items, () => {})));
    expect([(first as Uint8Array).byteLength, others]).toEqual([chunkBytes - room, rest]);
  });
  await fc.assert(property, { seed: testSeed, numRuns: 60 });
});

test(
  "the logs level off behind snapshots, and replicas that are new or were away catch up",
  reaching(
    ["state machine: a cursor is older than the log", "state machine: a snapshot is restored"],
    async () => {
      await using cluster = await startNode();
      const node = cluster.node("n1");
      using process = new Process(node);
      const store: Store = { cursor: null, list: [] };
      const first = listing();
      await process.serve("a/m", first, { snapshotEvery: 8 });
      const away = await process.serve("a/m", durable(store));
      await process.callAll("a/m", 3);
      await away.replica.stop();
      expect(store.list.length).toBe(3);
      await process.callAll("a/m", 100, "later");
      const [commands, snapshots] = await Promise.all(
        ["commands", "snapshots"].map((name) => node.log(`a/m/${name}`).info()),
      );
      expect(commands!.next - commands!.first).toBeLessThanOrEqual(25);
      expect(snapshots!.next - snapshots!.first).toBeLessThanOrEqual(6);
      const [fresh, returned] = [listing(), durable(store)];
      for (const machine of [fresh, returned]) await process.serve("a/m", machine);
      await until("both have caught up", () => fresh.list.length === 103 && store.list.length === 103);
      expect([fresh.list, store.list]).toEqual([first.list, first.list]);
    },
  ),
);

test(
  "a durable replica resumes from its cursor, without a restore or a replay",
  reaching([
    "state machine: a chunk is written",
    "state machine: a snapshot is complete",
    "state machine: the logs are trimmed",
    "state machine: the store has committed",
  ], async () => {
    await using cluster = await startNode();
    using process = new Process(cluster.node("n1"));
    const store: Store = { cursor: null, list: [] };
    const first = await process.serve("a/m", durable(store));
    await process.callAll("a/m", 5);
    await first.replica.snapshot();
    await process.callAll("a/m", 2);
    await first.replica.stop();
    const resumed = durable(store);
    expect((await process.serve("a/m", resumed)).replica.offset).toBe(7);
    expect([await process.machine.call("a/m", "next"), resumed.restores]).toEqual([8, 0]);
    expect((await failure(process.serve("b/m", durable(store)))).message).toContain('is that of "a/m"');
  }),
);

test("a store is not committed ahead of the recorded results", async () => {
  await using cluster = await startNode();
  const node = cluster.node("n1");
  const store: Store = { cursor: null, list: [] };
  using cutOff = new Process({
    txn: () => node.txn(),
    log: (name) =>
      name.endsWith("/results")
        ? Object.assign(node.log(name), { append: () => new Promise(() => {}) })
        : node.log(name),
  });
  await cutOff.serve("a/m", durable(store));
  using caller = new Process(node);
  const call = caller.machine.call("a/m", "one");
  await cluster.sleep(3_000);
  cutOff.kill();
  await caller.serve("a/m", durable(store));
  expect(await call).toBe(1);
});

slow.test(
  "a running replica that falls behind the log restores a snapshot",
  reaching(["state machine: a replica has fallen behind the log"], async () => {
    await using cluster = await startRegions();
    using near = new Process(cluster.node("na"));
    using far = new Process(cluster.node("nb"));
    const [ahead, behind] = [listing(), listing()];
    await near.serve("a/m", ahead, { snapshotEvery: 4 });
    const served = await far.serve("a/m", behind);
    const heal = cluster.partition(["nb"]);
    await near.callAll("a/m", 30);
    await cluster.sleep(20_000);
    heal();
    await until("it has caught up", () => behind.list.length === 30);
    expect([behind.list, behind.restores, served.error]).toEqual([ahead.list, 1, undefined]);
    expect(served.reported[0]).toStartWith('The replica of "a/m" waits, and keeps trying');
  }),
);

slow.test(
  "a snapshot of many chunks is streamed, and one that is replaced meanwhile is restored again",
  reaching(["state machine: a snapshot is replaced while it is read"], async () => {
    await using cluster = await startNode();
    using process = new Process(cluster.node("n1"));
    const blocks = [1, 2, 3, 4].map((byte) => new Uint8Array(1_500_000).fill(byte));
    const { replica } = await process.serve("a/m", listing([...blocks]));
    await process.callAll("a/m", 1);
    await replica.snapshot();
    const slow = listing();
    const { reported } = await process.serve("a/m", {
      ...slow,
      async restore(items) {
        slow.list.length = 0;
        for await (const item of items) {
          slow.list.push(item);
          if (slow.list.length > 1 || slow.restores++ >= 3) continue;
          await process.callAll("a/m", 1, "meanwhile");
          await replica.snapshot();
        }
      },
    });
    expect(slow.list).toEqual([...blocks, "c0", ...Array(3).fill("meanwhile0")]);
    expect(reported).toEqual([
      expect.stringContaining("has replaced the one that it was restoring, 3 times"),
    ]);
  }),
);

test("commands wait while a snapshot lists the state, unless it lets them resume", async () => {
  await using cluster = await startNode();
  using process = new Process(cluster.node("n1"));
  for (const [partition, resumes] of [["a/m", false], ["b/m", true]] as const) {
    const machine = listing();
    const { replica } = await process.serve(partition, {
      ...machine,
      async *snapshot({ resume }) {
        const copy = [...machine.list];
        if (resumes) resume();
        await cluster.sleep(1_000);
        yield* copy;
      },
    });
    await process.callAll(partition, 1);
    const taken = replica.snapshot();
    await cluster.sleep(100);
    expect(await cluster.time(() => process.callAll(partition, 1, "during")) < 500).toBe(resumes);
    await taken;
    const restored = listing();
    await process.serve(partition, restored);
    await until("it has caught up", () => restored.list.length >= 2);
    expect(restored.list).toEqual(["c0", "during0"]);
  }
});

slow.test("a snapshot that fails is reported, and nothing is trimmed", async () => {
  await using cluster = await startNode();
  using process = new Process(cluster.node("n1"));
  const snapshot = () => [new Uint8Array(3_000_000), { balances: new Map() }];
  const { reported, replica } = await process.serve("a/m", { ...listing(), snapshot }, { snapshotEvery: 4 });
  await process.callAll("a/m", 20);
  expect(reported.length).toBeWithin(2, 6);
  expect(reported[0]).toContain("it contains a value of type Map");
  expect(await failure(replica.snapshot())).toMatchObject({ code: "unsupported-type" });
  const fresh = listing();
  await process.serve("a/m", fresh);
  await until("it has replayed the log", () => fresh.list.length === 20);
  expect(fresh.restores).toBe(0);
});

test(
  "the snapshot of a replica that has died is never restored, and another replaces it",
  reaching(["state machine: an abandoned snapshot is replaced"], async () => {
    await using cluster = await startNode();
    using dying = new Process(cluster.node("n1"));
    using process = new Process(cluster.node("n1"));
    const { replica } = await dying.serve("a/m", {
      ...listing(),
      *snapshot() {
        if ((this as Listing).list.length === 0) return;
        yield new Uint8Array(2_500_000);
        dying.kill();
      },
    });
    await process.callAll("a/m", 2);
    void replica.snapshot();
    await dying.died;
    const next = listing();
    const served = await process.serve("a/m", next);
    await process.callAll("a/m", 1);
    expect(await cluster.time(() => served.replica.snapshot())).toBeWithin(29_000, 33_000);
    expect([next.restores, (await cluster.node("n1").log("a/m/snapshots").info()).bytes < 1_000]).toEqual([
      0,
      true,
    ]);
  }),
);

test("after clocks were set back, a snapshot that is being written is not taken for abandoned", async () => {
  await using cluster = await startNode();
  using process = new Process(cluster.node("n1"));
  const [hasBegun, mayEnd] = [Promise.withResolvers(), Promise.withResolvers()];
  const slow = await process.serve("a/m", {
    ...listing(),
    async *snapshot() {
      if ((this as Listing).list.length === 0) return;
      hasBegun.resolve(null);
      await mayEnd.promise;
      yield "done";
    },
  });
  let snapshots = 0;
  const other = await process.serve("a/m", { ...listing(), snapshot: () => [++snapshots] });
  snapshots = 0;
  cluster.machine("n1").clock.step(-3_600_000);
  await cluster.sleep(40_000);
  await process.callAll("a/m", 2);
  const first = slow.replica.snapshot();
  await hasBegun.promise;
  const second = other.replica.snapshot();
  await cluster.sleep(3_000);
  mayEnd.resolve(null);
  await Promise.all([first, second]);
  expect(snapshots).toBe(0);
});

slow.test("replicas that are killed at every step still apply each command once, and agree", async () => {
  await using cluster = await startNode();
  const node = cluster.node("n1");
  using process = new Process(node);
  const other = listing();
  await process.serve("b/m", other, { snapshotEvery: 3 });
  await (await process.serve("a/m", listing())).replica.stop();
  const store: Store = { cursor: null, list: [] };
  const expected: unknown[] = [];
  // A life has about 60 steps. In this order, a sample is spread over them.
  for (const step of sample(16, Array.from({ length: 71 }, (_, at) => at * 22 % 71))) {
    const exchanged = { "a/m": step, "b/m": step };
    expected.push(exchanged, `c${step}`);
    const calls = process.machine.call(["a/m", "b/m"], { say: step }, { timeoutMs: 60_000 })
      .then(async (results) => [results["a/m"], await process.machine.call("a/m", `c${step}`)]);
    using mortal = new Process(node, step);
    void mortal.serve("a/m", step % 2 === 0 ? listing() : durable(store), { snapshotEvery: 1 });
    await cluster.sleep(1_200);
    mortal.kill();
    const successor = await process.serve("a/m", step % 3 === 0 ? listing() : durable(store));
    expect(await calls).toEqual([exchanged, expected.length]);
    await successor.replica.stop();
    expect(successor.error).toBeUndefined();
    // An abandoned snapshot would keep the next replica from taking one.
    if (step % 4 === 0) await cluster.sleep(30_000);
  }
  const last = durable(store);
  await process.serve("a/m", last);
  await until("it has caught up", () => last.list.length >= expected.length);
  expect([last.list, other.list]).toEqual([expected, expected.filter((one) => typeof one !== "string")]);
});

slow.test("a partition moves to another region while it is used", async () => {
  await using cluster = await startRegions();
  using process = new Process(await cluster.client("nc"));
  const machine = listing();
  const served = await process.serve("a/m", machine, { snapshotEvery: 5 });
  await process.serve("c/m", listing());
  await process.callAll("a/m", 12);
  const moved = cluster.carillon("na", ["keys", "move", "b", "--prefix", "a/m/"]);
  for (let at = 0; at < 30; at++) await process.machine.call(["a/m", "c/m"], { say: at });
  expect(await moved).toMatchObject({ code: 0 });
  expect((await cluster.node("nb").log("a/m/snapshots").info()).group).toBe("b");
  const fresh = listing();
  await process.serve("a/m", fresh);
  await until("it has caught up", () => fresh.list.length === 42);
  expect([fresh.list, served.error]).toEqual([machine.list, undefined]);
});

test("the logs and the cursor of format 1 open", async () => {
  await using cluster = await startNode();
  const node = cluster.node("n1");
  for (const [name, records] of Object.entries(fixture.logs)) {
    await node.log(name).create();
    for (const { base64, atMs } of records) {
      await node.log(name).append(Uint8Array.from(atob(base64), (char) => char.charCodeAt(0)), {
        appendedAtMs: [atMs],
      });
    }
  }
  using process = new Process(node);
  const machines = [listing(), durable(structuredClone(fixture.store))];
  for (const machine of machines) await process.serve("a/m", machine);
  expect(await process.machine.call("a/m", "new")).toBe(fixture.list.length + 1);
  await until("both have caught up", () => machines.every(({ list }) => list.at(-1) === "new"));
  expect(machines.map(({ list, restores }) => [list, restores])).toEqual(
    [1, 0].map((n) => [[...fixture.list, "new"], n]),
  );
});

slow.test("a replica that lags does not wait for a lost region, if another has finished their command", async () => {
  await using cluster = await startRegions();
  using near = new Process(cluster.node("na"));
  using far = new Process(cluster.node("nb"));
  await far.serve("b/m", listing());
  await near.serve("a/m", listing());
  const [lagging, blocked] = [listing(), Promise.withResolvers<void>()];
  await near.serve("a/m", {
    ...lagging,
    apply: (...args) => blocked.promise.then(() => lagging.apply(...args)),
  });
  await near.machine.call(["a/m", "b/m"], { say: 1 });
  await cluster.sleep(1_000);
  cluster.kill("nb");
  far.kill();
  blocked.resolve();
  await near.callAll("a/m", 1);
  await cluster.sleep(15_000);
  expect(lagging.list).toEqual([{ "a/m": 1, "b/m": 1 }, "c0"]);
});
