/**
 * Acceptors change at one instance of the log. These are the simple cases; the simulator's aim
 * `voters` has the hard ones.
 */
import { expect, test } from "bun:test";
import type { JournalRecord } from "../../core/effects.ts";
import type { EpochStart } from "../../core/epoch.ts";
import { ballot, ballotRound } from "../../core/ids.ts";
import { defaultLimits, type Limits } from "../../core/limits.ts";
import { CoreNode } from "../../core/node.ts";
import { parseTopology, type Topology } from "../../core/topology.ts";
import { CoreEnv } from "../harness/core_env.ts";
import { JournalState } from "../sim/journal_state.ts";

const names = ["n1", "n2", "n3", "n4"];
const everybody = [1, 2, 3, 4];

/** Nodes of which the first few vote. */
function started(voters: number, limits: Partial<Limits> = {}): CoreEnv {
  const topology = parseTopology({
    nodes: names.map((name) => ({ name })),
    groups: [{ name: "g", acceptors: names.slice(0, voters) }],
  });
  const env = new CoreEnv({ ...topology, changes: true }, "sync", limits);
  for (const id of everybody) env.start(id);
  env.tick(1_000);
  env.propose(1, 1, "before");
  env.tick(1_000);
  return env;
}

/** Configures these acceptors on all nodes. */
function vote(env: CoreEnv, number: number, acceptors: readonly number[], until?: () => boolean): Topology {
  const majority = Math.floor(acceptors.length / 2) + 1;
  const quorums = { acceptors, q1: majority, q2: majority };
  const { topology } = env;
  const [group] = topology.groups;
  const { q1, q2 } = group!;
  const founders = { acceptors: group!.acceptors, q1, q2 };
  const changed = { ...group!, ...quorums, founders, epoch: { number, ...quorums } };
  const next = { ...topology, groups: [changed] };
  for (const id of everybody) {
    if (env.view(id, 1) !== null) env.input(id, { kind: "configure", topology: next });
  }
  env.tick(1_000, until);
  return next;
}

const epochs = (env: CoreEnv): (number | undefined)[] => everybody.map((id) => env.view(id, 1)?.epoch);
const leader = (env: CoreEnv): number => everybody.find((id) => env.view(id, 1)?.coordinates)!;

test("others vote from one entry on, and the group continues without the old ones", () => {
  const env = started(3);
  vote(env, 1, [2, 4]);
  expect(epochs(env)).toEqual([1, 1, 1, 1]);
  env.crash(1);
  env.crash(3);
  env.take();
  env.propose(4, 1, "after");
  env.tick(2_000);
  expect(env.take().filter((line) => line.includes('"after"') && line.includes("delivers"))).toHaveLength(2);
});

test("when the coordinator loses its vote, the preferred acceptor takes over without a back-off", () => {
  // A former acceptor, a new one, and a set without any former one.
  for (const [voters, acceptors] of [[3, [3, 2, 4]], [3, [4, 2, 3]], [1, [2, 3, 4]]] as const) {
    const env = started(voters);
    const began = env.now;
    vote(env, 1, acceptors, () => leader(env) > 1);
    expect([leader(env), Math.round(env.now - began)]).toEqual([acceptors[0], 0]);
  }
});

test("a coordinator that keeps its vote begins the new epoch without a rival", () => {
  const env = started(3);
  env.take();
  vote(env, 1, [2, 1, 4]);
  expect(env.take().filter((line) => /^n[^1] -> .* prepare/.test(line))).toEqual([]);
  expect(leader(env)).toBe(1);
});

test("one acceptor becomes two, although it takes both to begin", () => {
  const env = started(1);
  vote(env, 1, [1, 2]);
  expect(epochs(env)).toEqual([1, 1, 1, 1]);
  expect(leader(env)).toBe(1);
});

test("a change waits until all who are to vote are there", () => {
  const env = started(3);
  env.crash(4);
  env.tick(3_000);
  vote(env, 1, [1, 2, 4]);
  expect(epochs(env).slice(0, 3)).toEqual([0, 0, 0]);
  env.start(4);
  env.tick(3_000);
  expect(epochs(env)).toEqual([1, 1, 1, 1]);
});

test("a node that needs a checkpoint gets its vote only when it has one, however short the log is", () => {
  const env = started(3, { sparseIndexEvery: 2, retainBytes: 0, suffixBytes: 0 });
  env.crash(4);
  for (const text of ["one", "two", "three"]) {
    env.propose(1, 1, text);
    env.tick(500);
  }
  for (const id of [1, 2, 3]) env.checkpoint(id);
  env.tick(1_000);
  env.start(4);
  env.tick(1_000);
  vote(env, 1, [1, 2, 4]);
  expect(epochs(env)).toEqual([0, 0, 0, 0]);
  env.takeOver(4, 1);
  env.tick(2_000);
  expect(epochs(env)).toEqual([1, 1, 1, 1]);
});

test("a node that is left alone continues with all that it holds, when it is told to", () => {
  const env = started(3);
  env.crash(1);
  env.crash(2);
  env.tick(3_000);
  expect(leader(env)).toBeUndefined();
  env.input(3, { kind: "force", group: 1 });
  env.tick(1_000);
  expect(leader(env)).toBe(3);
  env.take();
  env.propose(4, 1, "alone");
  env.tick(1_000);
  expect(env.take().filter((line) => line.includes('"alone"') && line.includes("delivers"))).toHaveLength(2);
});

test("a node that has lost its journal gets its vote back in each group separately", () => {
  const topology = parseTopology({
    nodes: names.map((name) => ({ name })),
    groups: [["n1", "n2", "n3"], ["n1", "n2", "n4"]].map((acceptors, index) => ({
      name: `g${index + 1}`,
      acceptors,
    })),
  });
  // Both groups name the same incarnation of n2.
  const groups = topology.groups.map((group) => ({ ...group, founders: { ...group, lives: [1, 1, 1] } }));
  const env = new CoreEnv({ ...topology, groups, changes: true }, "sync");
  for (const id of everybody) env.start(id);
  env.tick(1_000);
  // It may have promised something to n4, which cannot tell it.
  env.crash(4);
  env.crash(2);
  Object.assign(env.nodes.get(2)!, { journal: [], state: new JournalState() });
  for (let incarnation = 2; incarnation <= 3; incarnation++) {
    env.start(2);
    expect(env.view(2, 2)!.voting).toBe(false);
    env.tick(2_000);
    expect([1, 2].map((group) => env.view(2, group)!.voting)).toEqual([true, false]);
    env.crash(2);
  }
  env.start(2);
  expect(env.view(2, 1)!.voting).toBe(true);
});

test("a group can be recovered if one acceptor is lost while another waits for its vote", () => {
  const env = started(3);
  vote(env, 1, [2, 1, 3]);
  env.crash(1);
  env.tick(3_000);
  expect(env.view(2, 1)!.missing).toEqual([]);
  env.crash(3);
  // Its journal no longer goes back to the incarnation that the epoch names.
  const node = env.nodes.get(3)!;
  node.journal = node.journal.filter(({ kind }) => kind !== "life");
  env.start(3);
  env.tick(5_000);
  expect([2, 3].map((id) => env.view(id, 1)!.missing)).toEqual([[1], [1]]);
  env.input(2, { kind: "force", group: 1 });
  env.tick(1_000);
  vote(env, 3, [2, 3]);
  expect(env.view(3, 1)).toMatchObject({ epoch: 3, voting: true });
});

/** n4 is the only acceptor in epoch 1. Epoch 2 has these, and then n4 loses its journal. */
function wiped(acceptors: readonly number[]): CoreEnv {
  const env = started(3, { fetchBytes: 1 });
  vote(env, 1, [4]);
  env.propose(1, 1, "alone");
  env.tick(1_000);
  const topology = vote(env, 2, acceptors);
  env.crash(4);
  Object.assign(env.nodes.get(4)!, { journal: [], state: new JournalState() });
  env.start(4);
  env.input(4, { kind: "configure", topology });
  return env;
}

test("a node without its journal does not vote in a past epoch whose only acceptor it was", () => {
  const env = wiped([1, 2, 3]);
  const votes = new Set<boolean>();
  env.tick(3_000, () => {
    const { epoch, voting } = env.view(4, 1)!;
    if (epoch === 1) votes.add(voting);
    return false;
  });
  expect([...votes]).toEqual([false]);
  expect(epochs(env)).toEqual([2, 2, 2, 2]);
});

test("a sole acceptor without its journal continues once it has learned what the others have", () => {
  const env = wiped([4]);
  env.tick(3_000);
  env.take();
  env.propose(1, 1, "after");
  env.tick(2_000);
  expect(env.take().filter((line) => line.includes('"after"') && line.includes("delivers"))).toHaveLength(4);
});

test("learners that become acceptors are never reported as having lost their promises", () => {
  const env = started(1);
  const reported = new Set<number>();
  vote(env, 1, [1, 2, 3], () => {
    for (const id of everybody) for (const node of env.view(id, 1)!.recovering) reported.add(node);
    return false;
  });
  expect(epochs(env)).toEqual([1, 1, 1, 1]);
  expect([...reported]).toEqual([]);
});

test("an acceptor promises only to candidates of its own epoch", () => {
  const env = started(3);
  vote(env, 1, [1, 2, 4]);
  const { promised, suffix } = env.view(2, 1)!;
  const began = suffix.find(({ kind }) => kind === "epoch")!;
  const higher = ballot(ballotRound(promised) + 1, 4);
  const promisedAfter = (more: { epoch?: EpochStart }): number => {
    const prepare = {
      kind: "prepare",
      group: 1,
      ballot: higher,
      preVote: false,
      released: promised,
    } as const;
    env.input(2, { kind: "receive", from: 4, message: { ...prepare, ...more } });
    return env.view(2, 1)!.promised;
  };
  expect(promisedAfter({})).toBe(promised);
  expect(promisedAfter({ epoch: { instance: began.instance + 10, ballot: promised } })).toBe(promised);
  expect(promisedAfter({ epoch: { instance: began.instance, ballot: began.ballot } })).toBe(higher);
});

test("a read that only the old acceptors have answered waits for the writes of the new ones", () => {
  const env = started(1);
  const separate = (...sides: number[][]): void => {
    env.mend();
    for (const a of everybody) {
      for (const b of everybody) {
        if (sides.some((side) => side.includes(a) !== side.includes(b))) env.cut(a, b);
      }
    }
  };
  separate([4]);
  vote(env, 1, [1, 2, 3]);
  expect(epochs(env)).toEqual([1, 1, 1, 0]);
  separate([1], [4]);
  env.propose(2, 1, "after");
  env.tick(5_000);
  expect(env.take()).toContain('n2 delivers g1 "after"');
  separate([1, 4]);
  env.confirm(4, [1]);
  env.tick(3_000, () => env.view(4, 1)!.epoch === 1);
  expect(epochs(env)).toEqual([1, 1, 1, 1]);
  env.mend();
  env.tick(3_000);
  expect(env.take().filter((line) => /^n4 (delivers|confirms)/.test(line))).toEqual([
    'n4 delivers g1 "after"',
    "n4 confirms read 1",
  ]);
});

test("peers hear of an incarnation only when it is durable, because an epoch may name it", () => {
  const env = started(3);
  const isHeard = (): boolean =>
    !env.nodes.get(1)!.core!.view().peers.find(({ node }) => node === 3)!.suspected;
  env.crash(3);
  env.tick(5_000, () => !isHeard());
  env.holdDisk(3);
  env.start(3);
  env.tick(1_000, isHeard);
  expect(isHeard()).toBe(false);
  env.persist(3);
  env.tick(1_000, isHeard);
  expect(isHeard()).toBe(true);
});

test("a new acceptor votes although it restarted a hundred times before it learned of its epoch", () => {
  const env = started(1);
  for (const id of [1, 3, 4]) env.cut(id, 2);
  vote(env, 1, [1, 2]);
  expect(epochs(env)).toEqual([1, 0, 1, 1]);
  const node = env.nodes.get(2)!;
  for (let restart = 0; restart < 100; restart++) {
    const bases = node.core!.bases();
    env.crash(2);
    node.journal = bases;
    env.start(2);
  }
  env.mend();
  env.tick(5_000);
  expect(env.view(2, 1)).toMatchObject({ epoch: 1, voting: true });
  expect(leader(env)).toBe(1);
});

test("an acceptor keeps its vote if its journal is rebased before the first tick of an incarnation", () => {
  const env = started(3);
  vote(env, 1, [2, 1, 3]);
  env.crash(3);
  const node = env.nodes.get(3)!;
  // Without n1, it could not get the vote back by rejoining.
  env.crash(1);
  const core = new CoreNode({
    id: 3,
    topology: env.topology,
    limits: defaultLimits,
    durability: "sync",
    seed: 1,
    incarnation: ++node.incarnation,
  });
  for (const record of node.journal) core.restore(record);
  const isIncarnation = ({ kind }: JournalRecord): boolean => kind === "life";
  node.journal = [
    ...node.journal.filter((one) => !isIncarnation(one)),
    ...core.bases().filter(isIncarnation),
  ];
  env.start(3);
  env.tick(5_000);
  expect(env.view(3, 1)).toMatchObject({ epoch: 1, voting: true });
  expect(leader(env)).toBe(2);
});

test("a late accept does not revive a ballot whose epoch has ended", () => {
  const env = started(3);
  env.propose(1, 1, "repeated");
  const { from, message } = env.flight.find(({ to, message }) => to === 3 && message.kind === "accept")!;
  let logBallot: number | null = null;
  vote(env, 1, [1, 3, 4], () => {
    if (env.view(3, 1)!.epoch === 0) return false;
    // No higher promise protects n3 yet.
    env.input(3, { kind: "receive", from, message });
    logBallot = env.view(3, 1)!.logBallot;
    return true;
  });
  expect<number | null>(logBallot).toBe(0);
});
