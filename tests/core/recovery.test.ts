/** Most acceptors of a group are lost, and a survivor is forced to continue alone. */
import { expect, spyOn, test } from "bun:test";
import { GroupClock } from "../../core/clock.ts";
import { CatchUp } from "../../core/group/catchup.ts";
import { Forced } from "../../core/group/forced.ts";
import { History } from "../../core/group/history.ts";
import { ballot, ballotRound, type NodeId } from "../../core/ids.ts";
import { parseTopology, type Topology } from "../../core/topology.ts";
import { CoreEnv } from "../harness/core_env.ts";
import { reaching } from "../harness/marks.ts";
import { JournalState } from "../sim/journal_state.ts";
import { isolate, order, startCores, tickUntil } from "./kit.ts";

const everybody = [1, 2, 3, 4];

/** n1 alone votes in `g`; all learn it. */
function started(): CoreEnv {
  const nodes = everybody.map((id) => ({ name: `n${id}` }));
  const env = new CoreEnv({
    ...parseTopology({ nodes, groups: [{ name: "g", acceptors: ["n1"] }] }),
    changes: true,
  }, "sync");
  for (const id of everybody) env.start(id);
  env.tick(1_000);
  env.propose(1, 1, "before");
  env.tick(1_000);
  return env;
}

/** The cluster's topology after it has removed n1. */
function without1({ nodes, groups: [group], ...rest }: Topology, survivor: NodeId): Topology {
  const left = [2, 3, 4];
  const quorums = { acceptors: [survivor], q1: 1, q2: 1 };
  const founders = { acceptors: [1], q1: 1, q2: 1 };
  const roles = { members: left, learners: left, proposers: left };
  return {
    ...rest,
    nodes: nodes.slice(1),
    groups: [{ ...group!, ...quorums, ...roles, founders, epoch: { number: 2, ...quorums } }],
  };
}

test("survivors with equal logs all name the same one to continue", () => {
  const env = started();
  env.crash(1);
  env.tick(3_000);
  expect([2, 3, 4].map((id) => env.view(id, 1)!.fullest)).toEqual([2, 2, 2]);
});

test("a survivor that has fetched decided entries has more than one that lacks them", () => {
  const env = started();
  isolate(env, 2);
  isolate(env, 3);
  // A new ballot, so that the log which fetches its entries belongs to none.
  env.crash(1);
  env.start(1);
  env.tick(3_000);
  env.propose(1, 1, "late");
  env.tick(1_000);
  const { decided: above } = env.view(3, 1)!;
  const { promised, suffix } = env.view(4, 1)!;
  for (const id of [1, 3, 4]) env.crash(id);
  // n3 had fetched what was decided, and not yet the rest of that ballot's log.
  const entries = suffix.filter(({ instance }) => instance > above);
  env.nodes.get(3)!.journal.push({ kind: "decided", group: 1, upTo: above }, {
    kind: "learn",
    group: 1,
    promised,
    above,
    entries,
  });
  env.start(3);
  env.mend();
  // n3 receives the messages of n2, which cannot catch up.
  env.cut(3, 2);
  env.tick(3_000);
  const [behind, ahead] = [env.view(2, 1)!, env.view(3, 1)!];
  expect([ahead.decided > behind.decided, ahead.logBallot < behind.logBallot]).toEqual([true, true]);
  expect(ahead.fullest).toBe(3);
});

test.each([2, 4])(
  "a node with more than the survivor had gives that up, once n%d replaces its acceptors",
  (successor) => {
    // As with a survivor of 0.2.0, which does not announce its forced epoch.
    using _ = spyOn(Forced.prototype, "onHeartbeat").mockImplementation(() => {});
    const env = started();
    isolate(env, 2);
    isolate(env, 3);
    env.propose(1, 1, "only at n4");
    env.tick(1_000);
    env.crash(1);
    env.mend();
    isolate(env, 4);
    env.tick(3_000);
    env.input(2, { kind: "force", group: 1 });
    env.tick(1_000);
    env.mend();
    env.tick(3_000);
    expect(env.view(4, 1)).toMatchObject({ isDiverged: false, divergent: expect.arrayContaining([2]) });
    for (const id of [2, 3, 4]) {
      env.input(id, {
        kind: "configure",
        topology: without1(env.topology, successor),
      });
    }
    env.tick(3_000);
    expect([2, 3, 4].map((id) => env.view(id, 1)!.isDiverged)).toEqual([false, false, true]);
    env.checkpoint(2);
    env.takeOver(4, 2);
    env.tick(3_000);
    expect(env.view(4, 1)).toMatchObject({ isDiverged: false, epoch: 2, coordinator: successor });
  },
);

test("the survivor takes no entries of a lost acceptor that returns, even before a probe", () => {
  const env = started();
  isolate(env, 1);
  env.tick(3_000);
  env.input(2, { kind: "force", group: 1 });
  for (let turn = 0; turn < 40; turn++) {
    env.propose(1, 1, "stray");
    env.tick(50);
  }
  using probes = spyOn(History.prototype, "onProbe").mockImplementation(() => {});
  env.mend();
  env.tick(500);
  const { suffix, behind } = env.view(2, 1)!;
  expect([suffix.filter(({ kind }) => kind === "batch").length, behind?.entries]).toEqual([1, 0]);
  probes.mockRestore();
  env.tick(3_000);
  expect([1, 2].map((id) => env.view(id, 1)!.isDiverged)).toEqual([false, false]);
  expect(env.take()).toContain("n2 must stop: n1 contests its recovery of g1");
});

test(
  "commands after an election contest a recovery, although the survivor's clock is ahead",
  reaching(["recovery: the old quorum contests a forced epoch"], () => {
    const env = started();
    env.crash(1);
    isolate(env, 2);
    const { stamp } = GroupClock.prototype;
    using ahead = spyOn(GroupClock.prototype, "stamp").mockImplementation(function (this: GroupClock, count) {
      this.see(stamp.call(this, count) + 60e6);
      return stamp.call(this, count);
    });
    env.input(2, { kind: "force", group: 1 });
    ahead.mockRestore();
    env.start(1);
    order(env, 1, 1, ["since"]);
    expect(env.view(1, 1)!.suffix.at(-1)!.stamp).toBeLessThan(
      env.view(2, 1)!.suffix.find(({ kind }) => kind === "epoch")!.stamp,
    );
    env.mend();
    env.tick(3_000);
    expect(env.view(1, 1)).toMatchObject({ isDiverged: false, contested: [{ node: 2, epoch: 1 }] });
  }),
);

test("a node with later commands gives way once the recovery has removed an acceptor", () => {
  const env = started();
  isolate(env, 2);
  env.input(2, { kind: "force", group: 1 });
  env.tick(100);
  order(env, 1, 1, ["since"]);
  env.crash(1);
  env.tick(3_000);
  env.mend();
  env.tick(3_000);
  expect(env.view(4, 1)).toMatchObject({ isDiverged: false, contested: [{ node: 2 }] });
  const after = without1(env.topology, 4);
  env.input(2, {
    kind: "configure",
    topology: { ...after, groups: [{ ...after.groups[0]!, forcedEpoch: 1 }] },
  });
  tickUntil(env, () => env.view(4, 1)!.isDiverged);
});

test(
  "of two survivors that force the same epoch, one gives way",
  reaching(["recovery: an epoch is forced", "recovery: a forced epoch prevails over the old quorum"], () => {
    const env = started();
    env.crash(1);
    isolate(env, 3);
    env.tick(3_000);
    for (const id of [2, 3]) env.input(id, { kind: "force", group: 1 });
    env.tick(1_000);
    env.mend();
    env.tick(3_000);
    expect([2, 3, 4].map((id) => env.view(id, 1)!.isDiverged)).toEqual([false, true, false]);
  }),
);

test.each([false, true])("a finished recovery outlasts a second survivor (restart: %p)", (restarts) => {
  const env = started();
  env.crash(1);
  isolate(env, 3);
  env.tick(3_000);
  for (const id of [2, 3]) env.input(id, { kind: "force", group: 1 });
  env.tick(1_000);
  const after = without1(env.topology, 2);
  const topology = { ...after, groups: [{ ...after.groups[0]!, forcedEpoch: 1 }] };
  for (const id of [2, 4]) env.input(id, { kind: "configure", topology });
  env.tick(2_000);
  if (restarts) {
    env.checkpoint(2);
    env.crash(2);
    env.start(2);
    env.input(2, { kind: "configure", topology });
    env.tick(2_000);
  }
  env.mend();
  env.tick(3_000);
  for (const id of [2, 4]) expect(env.view(id, 1)).toMatchObject({ epoch: 2, isDiverged: false });
});

test(
  "a first acceptor that began the group again on an empty disk gives way to its successors",
  reaching([
    "rejoin: a peer knows of a lost vote",
    "rejoin: an acceptor has lost its state",
    "recovery: a log has diverged from the quorum",
    "recovery: a diverged log is rolled back",
  ], () => {
    const env = started();
    const quorums = { acceptors: [1, 2, 3], q1: 2, q2: 2 };
    const founders = { acceptors: [1], q1: 1, q2: 1 };
    const group = { ...env.topology.groups[0]!, ...quorums, founders, epoch: { number: 1, ...quorums } };
    const topology = { ...env.topology, groups: [group] };
    for (const id of everybody) env.input(id, { kind: "configure", topology });
    env.tick(1_000);
    env.crash(1);
    isolate(env, 1);
    Object.assign(env.nodes.get(1)!, { journal: [], state: new JournalState() });
    env.start(1);
    for (let turn = 0; turn < 8; turn++) {
      env.tick(500);
      env.propose(1, 1, "forked");
    }
    env.mend();
    env.tick(3_000);
    env.input(1, { kind: "configure", topology });
    env.tick(3_000);
    expect(everybody.map((id) => env.nodes.get(id)!.core!.trustIn(1) === "invalid")).toEqual([
      true,
      false,
      false,
      false,
    ]);
    expect(env.view(1, 1)).toMatchObject({ isDiverged: true, voting: false, coordinates: 0, recovering: [] });
    env.checkpoint(2);
    env.takeOver(1, 2);
    env.tick(3_000);
    expect(env.view(1, 1)).toMatchObject({ isDiverged: false, epoch: 1, voting: true });
  }),
);

test("a learner that knows a higher ballot of the lost acceptors follows the survivor", () => {
  const env = started();
  const higher = ballot(ballotRound(env.view(4, 1)!.promised) + 2 ** 24, 1);
  env.crash(1);
  env.crash(4);
  env.nodes.get(4)!.journal.push({ kind: "promise", group: 1, ballot: higher });
  env.tick(3_000);
  env.input(2, { kind: "force", group: 1 });
  env.tick(3_000);
  env.start(4);
  env.tick(5_000);
  expect([2, 3, 4].map((id) => env.view(id, 1)!.coordinator)).toEqual([2, 2, 2]);
});

test("a command for two groups of which one has lost it does not hold up the other", () => {
  const groups = [{ name: "intact", acceptors: ["n1"] }, { name: "lost", acceptors: ["n2"] }];
  const env = new CoreEnv({
    ...parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }], groups }),
    changes: true,
  }, "sync");
  for (const id of [1, 2]) env.start(id);
  env.tick(2_000);
  const node = env.nodes.get(1)!;
  const { length } = node.journal;
  env.propose(1, [1, 2], "both");
  env.tick(3_000);
  for (const id of [1, 2]) env.crash(id);
  // n1 had only been told that the other group kept the timestamp.
  node.journal = node.journal.filter((record, at) =>
    at < length || !("group" in record) || record.group === 1
  );
  node.state = new JournalState();
  for (const record of node.journal) node.state.apply(record);
  env.start(1);
  for (const group of [2, 1]) {
    env.input(1, {
      kind: "subscribe",
      subscription: 10 + group,
      groups: [group],
      after: null,
      demand: Infinity,
      usesBarrier: true,
    });
  }
  env.tick(3_000);
  env.propose(1, 1, "after");
  env.tick(1_000);
  env.take();
  env.input(1, { kind: "force", group: 2 });
  const isFree = (): boolean =>
    node.core!.view().subscriptions.find(({ subscription }) => subscription === 11)!.lag === 0;
  env.tick(3_000, isFree);
  // It has not waited for the copy that is brought to the other group, which could come behind further such commands.
  expect([isFree(), env.view(1, 2)!.suffix.some(({ kind }) => kind === "batch")]).toEqual([true, false]);
  env.tick(3_000);
  expect(env.view(1, 2)!.suffix.some(({ kind }) => kind === "batch")).toBe(true);
  expect(env.take().filter((line) => line.includes("delivers g2"))).toEqual([]);
});

test("a node that diverged before it learned of the recovery gives way, although the others have trimmed their logs", () => {
  const env = started();
  for (const id of [2, 3]) isolate(env, id);
  order(env, 1, 1, ["only at n4"]);
  env.crash(1);
  // As with a survivor of 0.2.0, which does not announce its forced epoch.
  using _ = spyOn(Forced.prototype, "onHeartbeat").mockImplementation(() => {});
  env.input(2, { kind: "force", group: 1 });
  env.mend();
  isolate(env, 4);
  tickUntil(env, () => env.view(3, 1)!.epoch === 1);
  // After so many ballots, probes no longer name the `start` at which the histories part.
  for (let count = 0; count < 8; count++) {
    env.crash(2);
    env.start(2);
    order(env, 2, 1, ["later"]);
  }
  tickUntil(env, () => env.view(3, 1)!.decided === env.view(2, 1)!.decided);
  env.mend();
  tickUntil(env, () => env.view(4, 1)!.divergent.includes(2));
  const topology = without1(env.topology, 2);
  for (const id of [2, 3]) {
    env.input(id, { kind: "purge" });
    env.checkpoint(id);
    env.input(id, { kind: "configure", topology });
  }
  tickUntil(env, () => [2, 3].every((id) => env.view(id, 1)!.trimmed > env.view(4, 1)!.decided));
  expect(env.view(4, 1)!.isDiverged).toBe(false);
  env.input(4, { kind: "configure", topology });
  tickUntil(env, () => env.view(4, 1)!.isDiverged);
});

test.each([1, 2, 3])(
  "a node with %d more entries than the survivor gives way, although it fetches before a probe arrives",
  (count) => {
    const env = startCores(3, { groups: [{ name: "g", acceptors: ["n1"] }] });
    isolate(env, 2);
    order(env, 1, 1, Array(count).fill("lost"));
    env.crash(1);
    env.tick(100);
    env.input(2, { kind: "force", group: 1, commands: [Uint8Array.of(0)] });
    order(env, 2, 1, ["kept"]);
    using probes = spyOn(History.prototype, "onProbe").mockImplementation(() => {});
    env.mend();
    using chunks = spyOn(CatchUp.prototype, "onEntries");
    tickUntil(env, () => chunks.mock.calls.length > 0);
    probes.mockRestore();
    tickUntil(env, () => env.view(3, 1)!.isDiverged);
  },
);

test("a survivor without a replica is chosen only while a replica can follow its log", () => {
  for (const isTrimmed of [false, true]) {
    const group = { name: "g", acceptors: ["n1", "n2", "n3"], learners: ["n1", "n2", "n4"] };
    const env = startCores(4, { groups: [group] }, { suffixBytes: 0, retainBytes: 0, sparseIndexEvery: 2 });
    isolate(env, 4);
    order(env, 1, 1, [..."abcdefgh"]);
    if (isTrimmed) {
      for (const id of [1, 2]) env.checkpoint(id);
      tickUntil(env, () => env.view(3, 1)!.trimmed > env.view(4, 1)!.decided);
    }
    for (const id of [1, 2]) env.crash(id);
    env.mend();
    env.tick(3_000);
    expect([3, 4].map((id) => env.view(id, 1)!.fullest)).toEqual(isTrimmed ? [4, 4] : [3, 3]);
  }
});

test("a ring passes over a member that has yet to roll back", () => {
  const nodes = everybody.map((id) => ({ name: `n${id}` }));
  const topology = parseTopology({ nodes, groups: [{ name: "g", shape: "ring", acceptors: ["n1"] }] });
  const env = new CoreEnv({ ...topology, changes: true }, "sync");
  for (const id of everybody) env.start(id);
  env.tick(1_000);
  isolate(env, 4);
  env.tick(3_000);
  order(env, 1, 1, ["not at n4"]);
  env.crash(1);
  env.tick(3_000);
  env.input(4, { kind: "force", group: 1 });
  env.tick(1_000);
  env.mend();
  tickUntil(env, () => env.view(4, 1)!.divergent.includes(3));
  for (const id of [2, 4]) env.input(id, { kind: "configure", topology: without1(env.topology, 4) });
  env.tick(100);
  env.checkpoint(4);
  env.takeOver(2, 4);
  env.tick(3_000);
  env.propose(2, 1, "past n3");
  env.tick(100);
  expect(env.take()).toContain('n2 delivers g1 "past n3"');
});
