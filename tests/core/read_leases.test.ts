/** The rules of read leases (R21 to R24), each in the story that needs it. No holder may lack an entry that is decided anywhere. */
import { expect, test } from "bun:test";
import type { Millis, NodeId } from "../../core/ids.ts";
import type { Limits } from "../../core/limits.ts";
import { lapsesMs } from "../../core/roster.ts";
import { type GroupSpec, parseTopology } from "../../core/topology.ts";
import { CoreEnv } from "../harness/core_env.ts";
import { reaching } from "../harness/marks.ts";

const all = [1, 2, 3, 4];

/** n1 coordinates n1, n2 and n3. n4 has no vote, and holds the only lease. */
function start(limits: Partial<Limits> = {}, acceptors = ["n1", "n2", "n3"]): CoreEnv {
  const topology = parseTopology({
    nodes: all.map((id) => ({ name: `n${id}` })),
    groups: [{ name: "g1", acceptors }],
  });
  const groups = [{ ...topology.groups[0]!, leaseHolders: [4] }];
  const env = new CoreEnv({ ...topology, groups, changes: true }, "sync", limits);
  for (const id of all) env.start(id);
  env.tick(1_500);
  expect(env.marked(4)).toEqual([]);
  return env;
}

function configure(env: CoreEnv, change: Partial<GroupSpec>, nodes: readonly NodeId[] = all): void {
  env.topology = { ...env.topology, groups: [{ ...env.topology.groups[0]!, ...change }] };
  for (const id of nodes) env.input(id, { kind: "configure", topology: env.topology });
}

function cut(env: CoreEnv, node: NodeId, others: readonly NodeId[] = all): void {
  for (const other of others) {
    env.cut(node, other);
    env.cut(other, node);
  }
}

function expectNoStaleLease(env: CoreEnv): void {
  const holder = env.view(4, 1);
  if (holder === null || env.marked(4) === null) return;
  for (const { suffix, decided } of all.flatMap((id) => env.view(id, 1) ?? [])) {
    const newest = suffix.find(({ instance }) => instance === decided);
    if (newest === undefined || decided <= holder.decided) continue;
    expect(env.marked(4)).toContainEqual(newest);
  }
}

/** Lets time pass, and checks the lease after every step. */
function run(env: CoreEnv, ms: Millis): void {
  env.tick(ms, () => (expectNoStaleLease(env), false));
  expectNoStaleLease(env);
}

const delivers = (env: CoreEnv, text: string): boolean =>
  env.take().some((line) => line.includes(`delivers g1 "${text}"`));

/** Writes while n4 is unreachable. The write has to complete, but only after the lease. */
function expectWriteAfterLease(env: CoreEnv, at: NodeId = 1): void {
  env.propose(at, 1, "write");
  run(env, 3_000);
  expect(delivers(env, "write")).toBe(true);
}

test("no node decides an entry before a holder that is cut off has lost its lease", () => {
  const env = start();
  cut(env, 4);
  expectWriteAfterLease(env);
});

test("that holds if the holder's clock is slow and the acceptors' are fast, as far as allowed", () => {
  const env = start();
  for (const id of all) env.drift(id, id === 4 ? 0.9 : 1.1);
  run(env, 1_000);
  cut(env, 4);
  expectWriteAfterLease(env);
});

test("a holder whose monotonic clock stood still notices by its wall clock", () => {
  const env = start();
  cut(env, 4);
  env.propose(1, 1, "write");
  env.suspend(4, 2_500);
  expect([delivers(env, "write"), env.marked(4)]).toEqual([true, null]);
});

test("a lease counts from its request, however late the grants arrive", () => {
  const env = start();
  env.showsRenewals = true;
  const renewal = () => env.flight.some(({ message }) => message.kind === "renew");
  for (env.now += 375; !renewal(); env.now += 1) env.input(4, { kind: "wake" });
  env.deliver(({ message }) => message.kind === "renew");
  const grants = env.flight.filter(({ message }) => message.kind === "grant");
  cut(env, 4);
  env.propose(1, 1, "write");
  run(env, 1_000);
  for (const { from, message } of grants) env.input(4, { kind: "receive", from, message });
  run(env, 2_000);
  expect([grants.length, delivers(env, "write")]).toEqual([3, true]);
});

test("one acceptor that has missed the removal cannot keep a lease alive", () => {
  const env = start();
  for (const id of [3, 4]) cut(env, id, [1, 2]);
  expectWriteAfterLease(env);
});

test("one acceptor that the holder has not reached for a while cannot end its lease", () => {
  const env = start();
  env.cut(4, 3);
  run(env, 2_000);
  cut(env, 4);
  expectWriteAfterLease(env);
});

test("acceptors grant nothing once they have the removal, so a holder that gets no entries loses its lease", () => {
  const env = start();
  env.propose(1, 1, "write");
  // Neither entries nor fetches reach n4, but its renewals succeed as long as they can.
  for (let step = 0; step < 300; step++) {
    env.drop(({ to, message }) => to === 4 && message.kind !== "grant");
    env.tick(10, () => {
      env.drop(({ to, message }) => to === 4 && message.kind !== "grant");
      expectNoStaleLease(env);
      return false;
    });
  }
  expect(delivers(env, "write")).toBe(true);
});

test("an acceptor that has restarted assumes that it has just granted a lease", () => {
  const env = start();
  cut(env, 4);
  for (const id of [1, 2, 3]) env.crash(id);
  for (const id of [1, 2, 3]) env.start(id);
  expectWriteAfterLease(env);
});

test("a holder stops serving when it receives its removal, before that is decided", () => {
  const env = start();
  configure(env, { leaseHolders: [] }, [1]);
  env.deliver(({ from, to }) => from === 1 && to === 4 || from === 4);
  cut(env, 4);
  env.propose(1, 1, "write");
  run(env, 10);
  expect(delivers(env, "write")).toBe(true);
});

test("an acknowledgement does not count for another ballot's entry at the same instance", () => {
  const env = start();
  // Only n4 gets these entries. n2 gets its acknowledgement, as the proposer.
  for (const text of ["a", "b", "c"]) {
    env.propose(2, 1, text);
    env.deliver(({ to, message }) => to === 4 || message.kind === "propose" || message.kind === "marked");
    env.now += 5;
  }
  env.drop(() => true);
  env.crash(1);
  env.input(2, { kind: "unreachable", node: 1 });
  env.input(3, { kind: "unreachable", node: 1 });
  cut(env, 4);
  expectWriteAfterLease(env, 2);
});

test("a holder that has restarted is another holder, because it may have lost entries that it has acknowledged", () => {
  const env = start();
  env.holdDisk(4);
  env.propose(1, 1, "write");
  env.deliver();
  expect(delivers(env, "write")).toBe(true);
  env.crash(4);
  env.showsRenewals = true;
  env.start(4);
  env.deliver();
  expect(env.marked(4)).toBeNull();
});

test("an entry stays marked until it is delivered", () => {
  const env = start();
  env.input(4, { kind: "subscribe", subscription: 2, groups: [1], after: "now", demand: 0 });
  env.propose(1, 1, "write");
  env.deliver();
  expect(env.marked(4, 2)?.at(-1)?.kind).toBe("batch");
  env.input(4, { kind: "demand", subscription: 2, commands: 1 });
  expect(env.marked(4, 2)).toEqual([]);
});

test("a node that installs a checkpoint knows the holders", () => {
  const env = start({ sparseIndexEvery: 2, retainBytes: 0, retainEntries: 0 });
  cut(env, 3);
  for (const text of ["a", "b", "c", "d"]) {
    env.propose(1, 1, text);
    env.deliver();
  }
  env.checkpoint(1);
  env.takeOver(3, 1);
  expect(env.view(3, 1)).toMatchObject({ suffix: [], leaseHolders: [4] });
});

test("a holder is removed although the window is full of entries that wait for it", () => {
  const env = start({ windowEntries: 1 });
  cut(env, 4);
  expectWriteAfterLease(env);
});

test("acceptors change although a holder has just failed, and a holder gets a new lease from the new ones", () => {
  const env = start();
  const founders = { acceptors: [1, 2, 3], q1: 2, q2: 2 };
  const quorums = { acceptors: [2], q1: 1, q2: 1 };
  cut(env, 4);
  configure(env, { ...quorums, founders, epoch: { number: 1, ...quorums } });
  expectWriteAfterLease(env, 2);
  env.mend();
  run(env, 2_000);
  expect([env.view(4, 1)!.epoch, env.marked(4)]).toEqual([1, []]);
});

test(
  "a forced epoch waits for the leases that its survivor has granted",
  reaching(["read lease: a forced epoch has outwaited the holders"], () => {
    const env = start({}, ["n1", "n2"]);
    env.crash(2);
    run(env, 3_000);
    expect(env.marked(4)).not.toBeNull();
    cut(env, 4);
    env.input(1, { kind: "force", group: 1 });
    run(env, lapsesMs + 100);
    expect(env.view(1, 1)).toMatchObject({ epoch: 1, acceptors: [1] });
    expectWriteAfterLease(env);
  }),
);

test("a holder with a full disk gives up its lease, and takes a new one when it has space", () => {
  const env = start();
  env.input(4, { kind: "space", full: true });
  env.deliver();
  env.propose(1, 1, "write");
  env.deliver();
  expect([delivers(env, "write"), env.marked(4)]).toEqual([true, null]);
  env.input(4, { kind: "space", full: false });
  run(env, 1_500);
  expect(env.marked(4)).toEqual([]);
});

test("a node that has restarted does not become a holder while it lacks entries, so no write waits for its fetch", () => {
  const env = start();
  env.input(4, { kind: "stopping" });
  env.deliver();
  env.crash(4);
  env.propose(1, 1, "missed");
  run(env, 100);
  env.start(4);
  env.tick(600, () => (env.drop(({ message }) => message.kind === "fetch"), false));
  env.propose(1, 1, "write");
  env.deliver(({ message }) => message.kind !== "fetch");
  expect(delivers(env, "write")).toBe(true);
  run(env, 2_000);
  expect(env.marked(4)).toEqual([]);
});

test("a returning node does not become a holder while it catches up in another group", () => {
  const topology = parseTopology({
    nodes: all.map((id) => ({ name: `n${id}` })),
    groups: ["g1", "g2"].map((name) => ({ name, acceptors: ["n1", "n2", "n3"] })),
  });
  const groups = [{ ...topology.groups[0]!, leaseHolders: [4] }, topology.groups[1]!];
  const env = new CoreEnv({ ...topology, groups, changes: true }, "sync", {});
  for (const id of all) env.start(id);
  env.tick(1_500);
  env.crash(4);
  env.propose(1, 2, "missed");
  env.tick(6_000);
  env.start(4);
  env.tick(3_000, () => (env.drop(({ message }) => message.kind === "fetch" && message.group === 2), false));
  expect(env.view(4, 1)!.decided).toBe(env.view(1, 1)!.decided);
  expect(env.view(1, 1)!.leaseHolders).toBeUndefined();
  env.tick(3_000);
  expect(env.view(1, 1)!.leaseHolders).toEqual([4]);
});

test("a node that was paused does not ask for a lease on the strength of an old heartbeat", () => {
  const env = start();
  env.cut(4, 1);
  run(env, 4_000);
  expect(env.view(4, 1)!.leaseHolders).toBeUndefined();
  cut(env, 4);
  env.propose(1, 1, "missed");
  env.tick(5_000, undefined, (node) => node !== 4);
  env.mend();
  env.propose(1, 1, "write");
  env.deliver(({ message }) => message.kind === "accept");
  expect(env.flight.filter(({ message }) => message.kind === "enrol")).toEqual([]);
  run(env, 3_000);
  expect(env.marked(4)).toEqual([]);
});

test("a holder acknowledges a new ballot without a fetch, although it has missed the last decision of the old one", () => {
  const env = start();
  env.propose(2, 1, "write");
  env.deliver(({ to, message }) => to !== 4 || message.kind === "accept");
  env.drop(() => true);
  env.input(1, { kind: "handover", group: 1, to: 2 });
  env.deliver();
  const { start: fence, decided, coordinates } = env.view(2, 1)!;
  expect([coordinates > 0, decided]).toEqual([true, fence]);
});

test(
  "a successor fetches no entries that it has, although its predecessor has decided more since the transfer",
  reaching(["read lease: a candidate learns decisions from a promise"], () => {
    const env = start();
    env.propose(1, 1, "write");
    env.deliver(({ from }) => from === 1);
    env.input(1, { kind: "handover", group: 1, to: 2 });
    env.deliver(({ to }) => to === 1);
    expect(env.view(1, 1)!.decided).toBeGreaterThan(env.view(2, 1)!.decided);
    env.deliver(({ message }) => message.kind !== "fetch");
    expect(env.view(2, 1)!.coordinates).not.toBe(0);
  }),
);

test("a promise does not decide another ballot's entry at the same instance", () => {
  const env = start();
  env.propose(1, 1, "lost");
  env.deliver(({ to }) => to === 2);
  const { last, decided, logBallot } = env.view(2, 1)!;
  const ballot = logBallot + 1;
  const log = { logBallot: logBallot + 2, last, decided: last, clock: 0 };
  const promise = {
    kind: "promise",
    group: 1,
    ballot,
    promised: ballot,
    preVote: false,
    granted: true,
  } as const;
  env.input(2, { kind: "receive", from: 3, message: { ...promise, ...log } });
  expect(env.view(2, 1)!.decided).toBe(decided);
});

test("an announcement does not decide another entry at the same instance", () => {
  const env = start();
  env.propose(1, 1, "lost");
  env.deliver(({ to }) => to === 4);
  const { last: upTo, decided, logBallot } = env.view(4, 1)!;
  const ballot = logBallot + 1;
  const message = { kind: "decided", group: 1, ballot, upTo, entryBallot: ballot } as const;
  env.input(4, { kind: "receive", from: 2, message });
  expect(env.view(4, 1)!.decided).toBe(decided);
});

test("a candidate that lacks the last entry wins, although a response to its catch-up overtakes its own fetch", () => {
  const env = start();
  env.propose(1, 1, "write");
  env.deliver(({ to }) => to === 3);
  env.drop(() => true);
  env.crash(1);
  const { last, logBallot, promised } = env.view(3, 1)!;
  env.input(2, { kind: "receive", from: 1, message: { kind: "release", group: 1, ballot: logBallot } });
  env.input(3, { kind: "receive", from: 2, message: { kind: "fetch", group: 1, from: last, bytesMax: 1 } });
  const overtaking = env.flight.at(-1)!.message;
  env.drop(({ message }) => message === overtaking);
  env.deliver(({ message }) => message.kind === "prepare" || message.kind === "promise");
  expect(env.view(2, 1)!.promised).toBeGreaterThan(promised);
  env.input(2, { kind: "receive", from: 3, message: overtaking });
  env.deliver();
  expect(env.view(2, 1)!.coordinates).not.toBe(0);
});
