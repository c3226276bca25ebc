/** The oracle of errors fails a run for every error that lacks a fitting cause. */
import { expect, test } from "bun:test";
import { CarillonError, type ErrorCode } from "../../core/errors.ts";
import type { Millis } from "../../core/ids.ts";
import { reworded } from "../../core/reasons.ts";
import { inProgress } from "../../services/call/idempotency/idempotency.ts";
import { tooMany } from "../../services/machines/parking/errors.ts";
import { type Expected, factsOf, type Failure } from "./check/facts.ts";
import { Client } from "./client.ts";
import { isRefusedRepetition } from "./operator.ts";
import { drawPlan } from "./plan.ts";
import { follow } from "./work/kit.ts";
import { World } from "./world.ts";

type Story = (world: World) => unknown;

/** Runs the steps at a calm node. Resolves to the code that nothing explains, or null. */
function unexplained(...steps: readonly Story[]): Promise<string | null> {
  return unexplainedIn(["single-node"], steps);
}

async function unexplainedIn(only: readonly string[], steps: readonly Story[]): Promise<string | null> {
  const world = new World(drawPlan(1, { only }));
  const { loop, errors, machines } = world;
  let isDone = false;
  const tell = async (): Promise<void> => {
    for (const machine of machines.values()) world.start(machine);
    errors.causes.begin();
    while (!machines.values().every(({ incarnation }) => incarnation!.up)) await loop.sleep(100);
    errors.causes.formed();
    for (const step of steps) await step(world);
    isDone = true;
  };
  loop.queue.after(0, () => tell().catch((error) => loop.fail(error)));
  return await loop.run(Infinity, () => isDone).then(
    () => null,
    ({ message }: Error) => /nothing explains (\S+)/.exec(message)?.[1] ?? message,
  );
}

const failure = (code: ErrorCode): Promise<never> => Promise.reject(new CarillonError(code, "Cannot do it"));
const wait = (ms: Millis): Story => ({ loop }) => loop.sleep(ms);
const stall: Story = ({ machines }) => machines.get(1)!.disk.slowMs = 20;
const heal: Story = ({ machines }) => machines.get(1)!.disk.slowMs = 0;
const loseWrites: Story = ({ losses }) =>
  losses.record({ kind: "power failure", at: 0, groups: [1], unsyncedSince: new Map() });

/** A call that fails after this time. Its client waits for 4 s. */
function call(code: ErrorCode, afterMs: Millis = 0, expects: Expected = []): Story {
  return (world) =>
    new Client(world, "a client", world.work.prng, 4_000)
      .ask(() => world.loop.sleep(afterMs).then(() => failure(code)), expects);
}

function stream(kind: "put" | "caught-up", code: ErrorCode | null): Story {
  async function* open(): AsyncGenerator<object> {
    yield { kind };
    if (code !== null) await failure(code);
  }
  return (world) =>
    follow(world, world.work.client("a reader").source()!, { who: "a reader", open }, () => true);
}

test("a timeout in a calm cluster is a violation, unless the caller has hardly waited", async () => {
  expect(await unexplained(call("timeout", 2_000))).toBe("timeout");
  expect(await unexplained(call("timeout", 5_000))).toBe("patience");
  expect(await unexplained(call("timeout", 50))).toBeNull();
});

test("a fault explains errors until shortly after its end", async () => {
  expect(await unexplained(stall, wait(100), heal, wait(1_000), call("no-quorum"))).toBeNull();
  expect(await unexplained(stall, wait(100), heal, wait(3_500), call("no-quorum"))).toBe("no-quorum");
});

test("a fault explains only the codes that fit it", async () => {
  for (const code of ["disk-full", "closed", "bad-position", "bad-request", "internal"] as const) {
    expect(await unexplained(stall, loseWrites, call(code))).toBe(code);
  }
});

test("a cut that holds the report of a full disk explains `disk-full` shortly after its end", async () => {
  const full = (isFull: boolean): Story => ({ machines }) => machines.get(3)!.disk.full = isFull;
  const fill = [full(true), wait(100), full(false)];
  const cut: readonly Story[] = [({ network }) => network.cut(3, 2), wait(7_000)];
  const mend: Story = ({ network }) => network.mend(3, 2);
  const inCluster = (...steps: readonly Story[]): Promise<string | null> =>
    unexplainedIn([], [wait(3_000), ({ errors }) => errors.causes.formed(), ...steps]);

  expect(await inCluster(...fill, ...cut, mend, wait(500), call("disk-full"))).toBeNull();
  expect(await inCluster(...fill, ...cut, mend, wait(500), call("compacted"))).toBe("compacted");
  expect(await inCluster(...fill, ...cut, mend, wait(4_500), call("disk-full"))).toBe("disk-full");
  expect(await inCluster(...fill, ...cut, call("disk-full"))).toBe("disk-full");
  expect(await inCluster(...fill, wait(3_500), ...cut, mend, call("disk-full"))).toBe("disk-full");
});

test("a caller gets only the errors that it asks for, even after it has stopped waiting", async () => {
  expect(await unexplained(call("not-found", 0, ["not-found"]))).toBeNull();
  expect(await unexplained(call("trimmed", 0, ["not-found"]))).toBe("trimmed");
  expect(await unexplained(stall, call("internal", 4_500), wait(1_000))).toBe("internal");
});

test("a stream that has caught up outlasts a fault, and never just ends", async () => {
  expect(await unexplained(stall, stream("put", "unreachable"))).toBeNull();
  expect(await unexplained(stall, stream("caught-up", "unreachable"))).toBe("unreachable");
  expect(await unexplained(stall, stream("put", null))).toBe("ended");
});

test("an operator's error and an exception that a node survives are violations", async () => {
  expect(await unexplained(({ operator }) => operator.until("a step", () => failure("config")))).toBe(
    "config",
  );
  expect(
    await unexplained(({ operator }) => operator.at(1).components.node.orderer.report(new Error("A bug"))),
  )
    .toBe("internal");
});

test("a retry may find its first attempt running after the node that forwarded it has ended", async () => {
  const fail =
    (key: string, failure: Failure, caller = "a client", idempotencyKey = "w1"): Story =>
    ({ errors, loop }) =>
      errors.judge(
        { who: caller, caller, idempotencyKey, calledAt: loop.queue.now, key, expects: ["reset"] },
        failure,
      );
  const reset = fail("a", { code: "reset", message: "no response" });
  const running = inProgress("put", "w1");
  const other = new CarillonError("in-progress", "Cannot do it");

  expect(await unexplained(reset, fail("a", running))).toBeNull();
  expect(await unexplained(reset, fail("b", running))).toBe("in-progress");
  expect(await unexplained(reset, fail("a", running, "another client"))).toBe("in-progress");
  expect(await unexplained(reset, fail("a", running, "a client", "w2"))).toBe("in-progress");
  expect(await unexplained(reset, fail("a", other))).toBe("in-progress");
  expect(await unexplained(reset, wait(4_500), fail("a", running))).toBe("in-progress");
});

test("an error is judged by its reason, whatever its message says", async () => {
  const fail = (error: CarillonError): Story => ({ errors, loop }) =>
    errors.judge({ who: "a client", calledAt: loop.queue.now }, error);
  const lower: Story = ({ plan }) =>
    Object.assign(plan, { serviceLimits: { ...plan.serviceLimits, parkedCommands: 1 } });
  const parked = tooMany(1);

  expect(await unexplained(fail(parked))).toBe("overloaded");
  expect(await unexplained(lower, fail(reworded(parked, { text: "it is Friday" })))).toBeNull();
  expect(await unexplained(lower, fail(new CarillonError(parked.code, parked.message)))).toBe("overloaded");
  expect(await unexplained(lower, fail(reworded(parked, { kind: "checkpoint-due" })))).toBe("overloaded");
  expect(await unexplained(lower, call("compacted"))).toBe("compacted");
});

test("an interrupted recovery excuses only a refusal of its last step", () => {
  const refusedAfter = (after: string): boolean =>
    isRefusedRepetition(factsOf({ code: "bad-request", message: "", outcome: "unknown", facts: { after } }));
  expect(["force", "finish", "give-up"].filter(refusedAfter)).toEqual(["finish"]);
});
