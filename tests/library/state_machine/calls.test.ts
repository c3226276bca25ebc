/** Calls of a state machine: results, retries, exchanges, and what waits for a lost region. */
import { expect, test } from "bun:test";
import { stateMachine } from "../../../state-machine.ts";
import { failure } from "../../harness/failure.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { durable, listing, partitions, Process, startNode, startRegions, type Store } from "./kit.ts";

onVirtualTime();

for (const front of ["embedded", "client"]) {
  slow.test(`${front}: concurrent calls are applied once at every replica, in one order, and each gets its result`, async () => {
    await using cluster = await startNode();
    using process = new Process(front === "client" ? await cluster.client("n1") : cluster.node("n1"));
    const [one, two] = [listing(), listing()];
    await process.serve("a/m", one);
    await process.serve("a/m", two);
    const commands = Array.from({ length: 2_500 }, (_, at) => `c${at}`);
    const results = await Promise.all(commands.map((command) => process.machine.call("a/m", command)));
    expect(results).toEqual(commands.map((_, at) => at + 1));
    await until("both have applied all", () => one.list.length + two.list.length === 5_000);
    expect([one.list, two.list]).toEqual([commands, commands]);
  });
}

test("a call that has timed out is applied once, and its retry from another process gets the results", async () => {
  await using cluster = await startRegions();
  using process = new Process(cluster.node("na"));
  const b = listing();
  await process.serve("a/m", listing());
  await (await process.serve("b/m", listing())).replica.stop();
  const options = { idempotencyKey: "order 1", timeoutMs: 2_000 };
  expect(await failure(process.machine.call(["a/m", "b/m"], "once", options))).toMatchObject({
    code: "timeout",
    outcome: "applied",
    retryable: true,
    facts: { partitions: ["b/m"] },
    message:
      'Cannot finish the call to "a/m", "b/m": after 2000 ms, no replica of "b/m" has responded: none is running, or all ' +
      "are busy or behind; the next result is that of offset 0. The command is stored, and every replica applies it once; " +
      "repeat the call with its idempotencyKey to get the result",
  });
  await process.serve("b/m", b);
  await process.callAll("b/m", 2);
  using other = new Process(await cluster.client("nc"));
  expect(await other.machine.call(["b/m", "a/m"], "once", options)).toEqual({ "a/m": 1, "b/m": 1 });
  expect(b.list).toEqual(["once", "c0", "c1"]);
  expect(await failure(other.machine.call(["a/m", "b/m"], "twice", options))).toMatchObject({
    code: "key-reused",
  });
});

test("each partition stores only its own command, and exchanged values reach all", async () => {
  await using cluster = await startRegions();
  using process = new Process(cluster.node("na"));
  for (const name of partitions) await process.serve(name, listing());
  const all = { "a/m": "from a", "b/m": { n: 2 }, "c/m": null };
  const results = await process.machine.callEach(
    {
      "a/m": { say: "from a", secret: "of a" },
      "b/m": { say: { n: 2 } },
      "c/m": { say: null },
    } as const,
  );
  expect(results).toEqual({ "a/m": all, "b/m": all, "c/m": all });
  const { records } = await cluster.node("nb").log("b/m/commands").read();
  expect(records.filter((record) => !record.text().startsWith('{"note"')).length).toBe(3);
  expect(records.map((record) => record.text()).join()).not.toContain("of a");
});

test(
  "a partition that leaves out an exchange has no value in it, and nothing hangs",
  reaching(["state machine: a partition has left out an exchange"], async () => {
    await using cluster = await startRegions();
    using process = new Process(cluster.node("na"));
    await process.serve("a/m", listing());
    await process.serve("b/m", listing());
    const ms = await cluster.time(async () => {
      const results = await process.machine.callEach({ "a/m": { say: 1 }, "b/m": "plain" });
      expect(results).toEqual({ "a/m": { "a/m": 1 }, "b/m": 1 });
    });
    expect(ms).toBeLessThan(500);
  }),
);

slow.test("a partition that has left out an exchange before its restart says so when it is asked", async () => {
  await using cluster = await startRegions();
  using process = new Process(cluster.node("na"));
  const store: Store = { cursor: null, list: [] };
  await (await process.serve("a/m", listing())).replica.stop();
  const first = await process.serve("b/m", durable(store));
  const call = process.machine.callEach({ "a/m": { say: 1 }, "b/m": "plain" });
  await until("b has committed the command", () => store.list.length === 1);
  await first.replica.stop();
  await process.serve("b/m", durable(store));
  await process.serve("a/m", listing());
  expect(await call).toEqual({ "a/m": { "a/m": 1 }, "b/m": 1 });
});

slow.test(
  "several exchanges in one command keep their rounds apart",
  reaching(["state machine: values are sent", "state machine: a record is applied"], async () => {
    await using cluster = await startRegions();
    using process = new Process(cluster.node("na"));
    for (const name of ["a/m", "b/m"]) {
      await process.serve(name, {
        ...listing(),
        apply: async (_, { exchange, partition }) =>
          (await Promise.all([1, 2].map((round) => exchange(`${partition} ${round}`)))).map(Object.values)
            .join(),
      });
    }
    const expected = "a/m 1,b/m 1,a/m 2,b/m 2";
    expect(await process.machine.call(["a/m", "b/m"], "")).toEqual({ "a/m": expected, "b/m": expected });
  }),
);

slow.test(
  "a value is found behind more commands than a replica buffers",
  reaching(["state machine: a value is searched beyond the buffer"], async () => {
    await using cluster = await startNode();
    using process = new Process(cluster.node("n1"));
    await process.serve("a/m", { ...listing(), snapshot: () => [] });
    await (await process.serve("b/m", listing())).replica.stop();
    const shared = process.machine.call(["a/m", "b/m"], { say: 1 });
    await cluster.sleep(100);
    const later = Array.from({ length: 12 }, () => process.machine.call("a/m", "x".repeat(500_000)));
    await cluster.sleep(500);
    await process.serve("b/m", listing());
    expect((await shared)["a/m"]).toEqual({ "a/m": 1, "b/m": 1 });
    expect(await Promise.all(later)).toEqual(later.map((_, at) => at + 2));
  }),
);

slow.test("without a region, the others continue, and a new replica replays their exchanges with it", async () => {
  await using cluster = await startRegions();
  using near = new Process(cluster.node("na"));
  using far = new Process(cluster.node("nc"));
  const first = await near.serve("a/m", listing());
  await near.serve("b/m", listing());
  await far.serve("c/m", listing());
  await near.machine.call(["a/m", "c/m"], { say: "hello" });
  await first.replica.stop();
  const heal = cluster.partition(["nc"]);
  await cluster.sleep(3_000);

  const replayed = listing();
  await near.serve("a/m", replayed);
  expect(await failure(near.machine.call(["a/m", "c/m"], { say: "lost" }))).toMatchObject({
    outcome: "none",
  });
  await near.machine.call(["a/m", "b/m"], { say: "still" });
  expect(replayed.list).toEqual([{ "a/m": "hello", "c/m": "hello" }, { "a/m": "still", "b/m": "still" }]);
  expect(await far.machine.call("c/m", "alone")).toBe(2);
  heal();
});

slow.test("callers and the replica are told which exchange a partition waits for", async () => {
  await using cluster = await startRegions();
  using process = new Process(cluster.node("na"));
  const { reported } = await process.serve("a/m", listing());
  await (await process.serve("b/m", listing())).replica.stop();
  const open = process.machine.call(["a/m", "b/m"], { say: 1 }, { timeoutMs: 60_000 });
  await cluster.sleep(200);
  const waits = 'The command at offset 0 of "a/m" waits for an exchange with "b/m"';
  expect((await failure(process.machine.call("a/m", "behind", { timeoutMs: 16_000 }))).message).toContain(
    waits,
  );
  expect(reported[0]).toContain(waits);
  await process.serve("b/m", listing());
  expect((await open)["a/m"]).toEqual({ "a/m": 1, "b/m": 1 });
});

test(
  "a standby responds soon after the first replica has died",
  reaching(["state machine: a standby takes over"], async () => {
    await using cluster = await startNode();
    using first = new Process(cluster.node("n1"));
    using second = new Process(cluster.node("n1"));
    await first.serve("a/m", listing());
    await first.callAll("a/m", 3);
    await second.serve("a/m", listing());
    await second.callAll("a/m", 3);
    first.kill();
    expect(await cluster.time(() => second.machine.call("a/m", "next"))).toBeWithin(100, 200);
    expect(await cluster.time(() => second.machine.call("a/m", "next"))).toBeLessThan(50);
  }),
);

test("scoped tokens suffice for callers and replicas", async () => {
  await using cluster = await startNode({ options: () => ({ token: "the-root-token-of-this-test" }) });
  const root = await cluster.client("n1", "the-root-token-of-this-test");
  const withToken = async (name: string, ...flags: string[]): Promise<Process> => {
    const env = { CARILLON_TOKEN: "the-root-token-of-this-test" };
    const { stdout, stderr, code } = await cluster.carillon("n1", ["token", "create", name, ...flags], {
      env,
    });
    expect([code, code === 0 ? "" : stderr]).toEqual([0, ""]);
    return new Process(await cluster.client("n1", stdout.trim()));
  };
  using a = await withToken("a", "--logs", "a/m/*=read,append,manage", "--logs", "b/m/commands=append");
  using b = await withToken("b", "--logs", "b/m/*=read,append,manage", "--logs", "a/m/commands=append");
  using caller = await withToken("caller", "--logs", "a/m/*=read", "--logs", "a/m/commands=append");
  const { replica } = await a.serve("a/m", listing());
  await b.serve("b/m", listing());
  expect(await caller.machine.call("a/m", "mine")).toBe(1);
  expect(await failure(caller.machine.call(["a/m", "b/m"], "x"))).toMatchObject({
    code: "forbidden",
    outcome: "none",
  });
  using both = new Process(root);
  expect((await both.machine.call(["a/m", "b/m"], { say: 1 }))["b/m"]).toEqual({ "a/m": 1, "b/m": 1 });
  await replica.snapshot();
  expect(await failure(caller.serve("c/m", listing()))).toMatchObject({ code: "forbidden" });
});

test("mistakes of a caller are named, and apply nothing", async () => {
  await using cluster = await startNode();
  const machine = stateMachine(cluster.node("n1"), { partitions });
  class Hidden {
    #count = 0;
    next() {
      return this.#count++;
    }
  }
  const cases: [() => Promise<unknown>, string, string][] = [
    [() => machine.call("a/x", 1), "bad-request", "this state machine has a/m, b/m, c/m"],
    [() => machine.call("a/m", undefined), "bad-request", "it is undefined"],
    [() => machine.callEach({ "a/m": 1, "b/m": undefined }), "bad-request", 'for "b/m": it is undefined'],
    [() => machine.call({} as never, undefined), "bad-request", "the first argument names it"],
    [
      () => machine.call("a/m", [new Hidden()]),
      "unsupported-type",
      "an instance of Hidden without public fields",
    ],
    [() => machine.serve("a/m", listing as never), "bad-request", "pass the object that it creates"],
    [() => machine.serve("a/m", Promise.resolve(listing()) as never), "bad-request", "is a promise"],
    [
      () => machine.serve("a/m", { ...listing(), cursor() {}, commit() {} } as never),
      "bad-request",
      "`cursor` is of type function",
    ],
    [() => machine.call([], 1), "bad-request", "no partition is named"],
    [() => machine.call("a/m", { at: new Date(0) }), "unsupported-type", "a value of type Date"],
    [() => machine.call("a/m", [1n]), "unsupported-type", "a bigint"],
    [() => machine.call("a/m", NaN), "unsupported-type", "NaN"],
    [() => machine.call("a/m", "é".repeat(600_000)), "too-large", "1200002 bytes"],
    [() => machine.call("a/m", 1, { signal: AbortSignal.abort() }), "cancelled", "was not applied"],
    [() => machine.call("a/m", 1), "not-found", "start one with `serve`"],
    [() => machine.call(["a/m", "b/m"], 1), "not-found", "start one with `serve`"],
    [() => machine.serve("a/m", { apply() {} } as never), "bad-request", "no function `snapshot`"],
    [
      () => machine.serve("a/m", { ...listing(), commit() {} } as never),
      "bad-request",
      "both `commit` and `cursor`",
    ],
    [
      () => machine.serve("a/m", durable({ cursor: "17", list: [] }) as never),
      "bad-cursor",
      "not one that `commit`",
    ],
  ];
  for (const [act, code, words] of cases) {
    expect(await failure(act())).toMatchObject({
      code,
      outcome: "none",
      message: expect.stringContaining(words),
    });
  }
  expect(() => stateMachine(cluster.node("n1"), { partitions: ["my bank"] })).toThrow(
    "as the name of a partition",
  );
});

test("a result that cannot be sent fails its call, and a foreign record is reported; the replica continues", async () => {
  await using cluster = await startNode();
  using process = new Process(await cluster.client("n1"));
  const results: Record<string, unknown> = {
    map: new Map(),
    large: "x".repeat(1_000_000),
    most: '"'.repeat(499_999),
  };
  const { reported } = await process.serve("a/m", { ...listing(), apply: (name) => results[name as string] });
  const { machine } = process;
  expect(await failure(machine.call("a/m", "map"))).toMatchObject({
    code: "unsupported-type",
    outcome: "applied",
  });
  expect(await failure(machine.call("a/m", "large"))).toMatchObject({
    code: "too-large",
    outcome: "applied",
  });
  await cluster.node("n1").log("a/m/commands").append("not a command");
  expect(await machine.call("a/m", "most")).toBe(results["most"]);
  expect(await machine.call("a/m", "nothing")).toBeUndefined();
  expect(reported).toEqual([
    expect.stringContaining('Cannot send a result of "a/m": it contains a value of type Map'),
    'Cannot apply record 2 of "a/m/commands": it is not a command. Every replica passes it',
  ]);
});

test("an exchange that is not awaited is reported once, and an awaited one never", async () => {
  await using cluster = await startNode();
  using process = new Process(cluster.node("n1"));
  const hasty = await process.serve("a/m", { ...listing(), apply: (_, { exchange }) => void exchange(1) });
  const patient = await process.serve("b/m", listing());
  for (const say of [1, 2]) await process.machine.call(["a/m", "b/m"], { say });
  await process.machine.call("b/m", { say: 3 });
  expect([hasty.reported, patient.reported]).toEqual([[expect.stringContaining("await `exchange`")], []]);
});

test.each(["embedded", "client"])(
  "%s: replicas get the same time after clocks were set back",
  async (front) => {
    await using cluster = await startNode();
    using process = new Process(front === "client" ? await cluster.client("n1") : cluster.node("n1"));
    const timesAtNewReplica = async (): Promise<unknown[]> => {
      const times: unknown[] = [];
      await process.serve("a/m", { ...listing(), apply: (_, { timeMs }) => times.push(timeMs) });
      await until("it has applied the command", () => times.length > 0);
      return times;
    };
    await process.serve("a/m", listing());
    await process.machine.call("a/m", "first");
    const appendedAt = async () =>
      (await cluster.node("n1").log("a/m/commands").read()).records[0]!.appendedAtMs!;
    const [before, at] = [await timesAtNewReplica(), await appendedAt()];
    cluster.machine("n1").clock.step(-3_600_000);
    await cluster.sleep(40_000);
    expect([await timesAtNewReplica(), at - await appendedAt() > 3_500_000]).toEqual([before, true]);
  },
);
