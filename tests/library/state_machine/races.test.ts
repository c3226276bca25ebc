/** The parts of a state machine on scripted logs: rollbacks, rival replicas and lost responses at exact moments. */
import { describe, expect, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import type { Logs } from "../../../edge/state_machine/api.ts";
import { Call, type CallTerms } from "../../../edge/state_machine/call.ts";
import { CommandReader } from "../../../edge/state_machine/commands.ts";
import type { Context } from "../../../edge/state_machine/context.ts";
import { Exchanger } from "../../../edge/state_machine/exchange.ts";
import { toJson } from "../../../edge/state_machine/json.ts";
import { Receiver } from "../../../edge/state_machine/receiver.ts";
import { digestOf, parseRecord } from "../../../edge/state_machine/records.ts";
import { ResultRecorder } from "../../../edge/state_machine/results.ts";
import { Sender } from "../../../edge/state_machine/sender.ts";
import { readChunks, readLatest } from "../../../edge/state_machine/snapshots.ts";
import { Snapshotter } from "../../../edge/state_machine/snapshotter.ts";
import { start } from "../../../edge/state_machine/start.ts";
import { LoggedStateMachine } from "../../../edge/state_machine/state_machine.ts";
import { failure } from "../../harness/failure.ts";
import { fake, platformOn } from "../../harness/fakes.ts";
import { ManualClock } from "../../harness/manual_clock.ts";

const progress = { next: 1, bytes: 1, last: "" };
const idle = { apply() {}, snapshot: () => [1], restore() {} };
const lostResponse = new CarillonError("unreachable", "Cannot append", { outcome: "unknown" });

/** `before` runs ahead of each append, and may throw. */
class MemoryLog {
  records: string[] = [];
  first = 0;
  appends = 0;
  before: () => unknown = () => {};

  info() {
    return Promise.resolve({ next: this.records.length, position: "" });
  }

  read({ from, limit = Infinity }: { from: number | string; limit?: number }) {
    const tail = this.records.length;
    const first = Math.max(this.first, typeof from === "number" ? from : tail - 1);
    const records = this.records.slice(first, first + limit)
      .map((text, at) => ({
        offset: first + at,
        text: () => text,
        bytes: () => new TextEncoder().encode(text),
      }));
    return Promise.resolve({ records, next: first + records.length, tail, position: "" });
  }

  append(record: string | Uint8Array, options: { expect?: number }) {
    return this.appendAll([typeof record === "string" ? record : new TextDecoder().decode(record)], options);
  }

  async appendAll(texts: string[], options: { expect?: number }) {
    this.appends++;
    await this.before();
    const first = this.records.length;
    const ok = first === (options.expect ?? first);
    if (ok) this.records.push(...texts);
    return { ok, first, next: this.records.length, position: "" };
  }

  trim(first: number) {
    this.first = first;
  }
}

function scene() {
  const clock = new ManualClock();
  const platform = platformOn(clock);
  const logs = {
    commands: new MemoryLog(),
    results: new MemoryLog(),
    snapshots: new MemoryLog(),
    notices: new MemoryLog(),
  };
  const carillon = fake<Logs>({ log: (name: string) => logs[name.slice(2) as keyof typeof logs] });
  const stop = new AbortController();
  const reported: string[] = [];
  const report = ({ message }: Error) => reported.push(message);
  const context = fake<Context>({
    carillon,
    partition: "p",
    version: 0,
    logs,
    platform,
    signal: stop.signal,
    report,
  });
  const callOf = (terms: Partial<CallTerms> = {}) =>
    new Call(platform.clock, fake({ id: "c", partitions: ["p"], timeoutMs: 1_000, ...terms }));
  return { ...logs, clock, platform, carillon, stop, reported, context, callOf };
}

describe("a snapshot", () => {
  function snapshotting(replica: object = {}) {
    const parts = scene();
    const defaults = { machine: idle, snapshotEvery: 1, settle: () => progress, verify() {}, wake() {} };
    const snapshotter = new Snapshotter(parts.context, fake({ ...defaults, ...replica }), null);
    /** Returns whether the log then has a complete snapshot. */
    const take = async (afterMs = 0) => {
      await parts.clock.pass(afterMs);
      await snapshotter.take(progress, true, undefined);
      await parts.clock.pass(0);
      return (await readLatest(parts.context)).complete !== null;
    };
    return { ...parts, snapshotter, take };
  }
  const rival = '{"v":1,"writer":"rival","complete":null}\n';

  test("is not completed if the log has lost its commands meanwhile", async () => {
    const { take, reported } = snapshotting({ verify: () => Promise.reject(new Error("rolled back")) });
    expect([await take(), reported]).toEqual([false, [expect.stringContaining("rolled back")]]);
  });

  test("must be a list of items", async () => {
    const { take, reported } = snapshotting({ machine: { snapshot: () => "state" } });
    expect([await take(), reported]).toEqual([false, [expect.stringContaining("must return an iterable")]]);
  });

  test.each([[1, 30_000], [2, 60_000]])(
    "that loses append %d to a rival waits %d ms for it",
    async (append, waitMs) => {
      const { take, snapshots, reported } = snapshotting();
      snapshots.before = () => snapshots.appends === append && snapshots.records.push(rival);
      expect([await take(), await take(), await take(waitMs - 1_000), await take(1_000)]).toEqual([
        false,
        false,
        false,
        true,
      ]);
      expect(reported).toEqual([]);
    },
  );

  test("is not repeated for the same state, and is due only while none is written", async () => {
    const { take, snapshots, snapshotter } = snapshotting();
    const due: boolean[] = [];
    snapshots.before = () => snapshots.appends > 1 && due.push(snapshotter.isDue(progress, true));
    expect([await take(), await take(), due]).toEqual([true, true, [false, false]]);
  });

  test("trims nothing if a rollback has replaced it", async () => {
    const { take, snapshots } = snapshotting();
    const trimmed: number[] = [];
    const read = snapshots.read.bind(snapshots);
    snapshots.trim = (first) => void trimmed.push(first);
    snapshots.read = (options) => {
      snapshots.records = [];
      return read(options);
    };
    expect([await take(), snapshots.appends, trimmed]).toEqual([false, 3, []]);
  });

  test("that a stop interrupts is no failure, and none can be requested afterwards", async () => {
    const { snapshotter, snapshots, stop, reported } = snapshotting();
    snapshots.before = () => stop.abort(new Error("stopped"));
    await snapshotter.take(progress, true, undefined);
    await snapshotter.close(null);
    expect(reported).toEqual([]);
    await expect(Promise.race([snapshotter.request(1), null])).rejects.toThrow("stopped");
  });

  test("is not read with another writer's chunk, or in a newer format", async () => {
    const { context, snapshots } = scene();
    snapshots.records = [rival, `${rival}x`, '{"v":3}\n'];
    const chunks = readChunks(context, { writer: "own", first: 0, end: 2, bytes: 1, progress });
    await expect(Array.fromAsync(chunks)).rejects.toThrow("has 0 of 1 bytes");
    await expect(readLatest(context)).rejects.toThrow("a newer release");
  });
});

describe("a replica notices", () => {
  /** Settles when the results from `from` on are recorded. */
  function record(context: Context, from: number, next: number, ...texts: string[]) {
    const recorder = new ResultRecorder(
      context,
      from,
      fake({ next, position: "" }),
      fake({ acceptedUntil: 0 }),
    );
    for (const text of texts) recorder.add(text);
    return Promise.race([recorder.run(), recorder.settle()]);
  }

  test("that its commands end before what it has read", async () => {
    const { context, commands, stop } = scene();
    const info = commands.info();
    let polls = 0;
    commands.info = () => info.finally(() => ++polls > 1 && stop.abort());
    await expect(new CommandReader(context, 1, { generation: 0, position: "" }).run()).rejects.toThrow(
      "ends before offset 1",
    );
  });

  test("that its results end before those that it has recorded", async () => {
    const { context, results, stop } = scene();
    results.before = () => results.appends > 1 && stop.abort();
    await expect(record(context, 1, 1, "{}")).rejects.toThrow("its results end at offset 0");
  });

  test("that its results end before its cursor", async () => {
    const { context, commands } = scene();
    commands.records = ["c"];
    const cursor = { ...progress, last: digestOf("c"), generation: 0, position: "" };
    await expect(start(context, idle, { own: cursor })).rejects.toThrow(
      "its results end at offset 0, and its state at 1",
    );
  });

  test("that another command is at its cursor", async () => {
    const { context, commands } = scene();
    commands.records = ["another"];
    const cursor = { ...progress, last: digestOf("c"), generation: 0, position: "" };
    await expect(start(context, idle, { own: cursor })).rejects.toThrow(
      "does not have the command that it has applied",
    );
  });

  test("whether its own command or another replica's was lost", async () => {
    const { context, commands, results } = scene();
    results.records = commands.records = ['{"id":"other"}'];
    await expect(record(context, 0, 1, '{"id":"own"}')).rejects.toThrow("has another command at offset 0");
    commands.records = ['{"id":"own"}'];
    expect(await record(context, 0, 1, '{"id":"own"}')).toBeUndefined();
  });

  test("that another replica has sent another value, and sends no more", async () => {
    const { context, commands } = scene();
    commands.before = () => Promise.reject(new CarillonError("key-reused", "Cannot append"));
    const reader = fake<CommandReader>({ firstOf: (own: unknown) => own, history: {} });
    const exchanger = new Exchanger(context, reader, fake({ has: () => false, untilSettled() {} }), () => {});
    const open = () => ({
      id: "c",
      offset: 0,
      timeMs: 0,
      partitions: ["p", "q"],
      version: 0,
      twins: [],
      isAccepted: false,
      sent: "",
      rounds: 0,
      pending: 0,
      exchanged: null,
    });
    const command = open();
    for (const value of [1, 2]) {
      await expect(exchanger.exchange(command, value)).rejects.toThrow("another value");
    }
    expect(commands.appends).toBe(1);
    commands.before = () => Promise.reject(new CarillonError("forbidden", "Cannot append"));
    expect((await failure(exchanger.exchange(open(), 1))).code).toBe("forbidden");
  });

  test("a command of a newer release", () => {
    expect(parseRecord('{"v":3,"id":"c"}')).toEqual({ kind: "newer" });
  });
});

describe("a call", () => {
  function sending() {
    const parts = scene();
    const sender = new Sender(
      parts.carillon,
      parts.platform,
      () => fake(parts.commands),
      (call, name, offset) => call.receive(name, offset),
    );
    const send = (terms: Partial<CallTerms> = {}) => {
      const call = parts.callOf(terms);
      sender.send(call, () => ["command"]);
      return call.results;
    };
    return { ...parts, send };
  }

  test("shares an append with others, unless it has an idempotency key", async () => {
    const { send, commands } = sending();
    expect(await Promise.all([send(), send({ idempotencyKey: "k" }), send()])).toEqual([[1], [0], [2]]);
    expect(commands.appends).toBe(2);
  });

  test("is sent again after a lost response", async () => {
    const { send, commands, clock } = sending();
    commands.before = () => commands.appends === 1 && Promise.reject(lostResponse);
    expect((await Promise.all([send(), clock.pass(100)]))[0]).toEqual([0]);
  });

  test("that is refused does not block the next", async () => {
    const { send, commands, clock } = sending();
    commands.before = () =>
      commands.appends === 1 && Promise.reject(new CarillonError("forbidden", "Cannot append"));
    await failure(send());
    expect((await Promise.all([send(), clock.pass(1_000)]))[0]).toEqual([0]);
  });

  test("may be applied after an unexpected error, and is not if it was cancelled before", async () => {
    const { send, commands } = sending();
    commands.before = () => Promise.reject(new TypeError("a bug"));
    const error = await failure(send());
    expect([error.code, error.outcome]).toEqual(["internal", "unknown"]);
    expect(error.message).toEndWith("The command may be applied");
    expect((await failure(send({ signal: AbortSignal.abort() }))).message).toEndWith(
      "The command was not applied",
    );
  });

  test("does not fail with an earlier one whose history is lost", async () => {
    const { callOf, results, platform } = scene();
    results.records = ["{}", '{"id":"c","result":7}'];
    const read = (options: { from: number; after: string }) =>
      options.after === "lost"
        ? Promise.reject(new CarillonError("compacted", "Cannot read"))
        : results.read(options);
    const receiver = new Receiver("p", fake({ results: { read } }), platform.clock);
    const [lost, kept] = [callOf(), callOf()];
    receiver.await(lost, 0, "lost");
    receiver.await(kept, 1, "kept");
    expect([(await failure(lost.results)).outcome, await kept.results]).toEqual(["unknown", [7]]);
  });

  test("keeps the error of a getter in its command", () => {
    const command = Object.defineProperty({}, "a", { enumerable: true, get: () => JSON.parse("{") });
    expect(() => toJson(command, "send it")).toThrow(SyntaxError);
  });
});

test("wrong arguments are refused", async () => {
  const { carillon, platform } = scene();
  const create = (logs: object, ...partitions: string[]) =>
    new LoggedStateMachine(fake(logs), { partitions }, platform);
  expect(() => create(Promise.resolve(carillon), "p")).toThrow("await open");
  expect(() => create(carillon)).toThrow("name its partitions");
  await expect(create(carillon, "p").serve("p", idle, { snapshotEvery: 0, signal: AbortSignal.abort() }))
    .rejects.toThrow("at least 1");
});
