/** A node leaves a group once the others no longer need it, and forgets nothing that it has promised there. */
import { expect, test } from "bun:test";
import type { NodeId } from "../../core/ids.ts";
import { type GroupSpec, parseTopology, type Topology } from "../../core/topology.ts";
import { CoreEnv } from "../harness/core_env.ts";
import { isolate, order, tickUntil } from "./kit.ts";

const names = ["n1", "n2", "n3", "n4"];
const first: Topology = {
  ...parseTopology({
    nodes: names.map((name) => ({ name })),
    groups: [{ name: "g1", acceptors: ["n1", "n2"], learners: ["n2", "n3"] }],
  }),
  changes: true,
};

function withAcceptors(number: number, acceptors: readonly NodeId[]): Topology {
  const quorums = { acceptors, q1: 2, q2: 2 };
  const [group] = first.groups as [GroupSpec];
  const founders = { acceptors: group.acceptors, q1: 2, q2: 2 };
  return { ...first, groups: [{ ...group, ...quorums, founders, epoch: { number, ...quorums } }] };
}

function started(): CoreEnv {
  const env = new CoreEnv(first, "sync");
  for (const id of env.nodes.keys()) env.start(id);
  env.tick(1_000);
  env.propose(4, 1, "from outside");
  env.tick(500);
  return env;
}

function configure(env: CoreEnv, topology: Topology): void {
  env.topology = topology;
  for (const id of env.nodes.keys()) env.input(id, { kind: "configure", topology });
}

test("a proposer gets its commands ordered, and has no record of the group", () => {
  const env = started();
  expect(env.take()).toContain('n3 delivers g1 "from outside"');
  expect(env.nodes.get(4)!.journal.filter((record) => "group" in record)).toEqual([]);
});

test("a former replica holds its log for a peer only until that has the checkpoint", () => {
  const env = started();
  env.input(3, {
    kind: "hold",
    holder: 1,
    peer: 2,
    groups: [{ group: 1, instance: env.view(3, 1)!.decided }],
  });
  configure(env, { ...first, groups: [{ ...first.groups[0]!, learners: [2] }] });
  env.input(3, { kind: "unsubscribe", subscription: 1 });
  env.tick(2_000);
  expect(env.view(3, 1)).not.toBeNull();
  env.checkpoint(2);
  env.tick(2_000);
  expect(env.view(3, 1)).toBeNull();
});

test("a node that hears no one does not count as a host, since it would never learn that it must leave", () => {
  // The root of the tree seeks no parent, so some nodes know of it only from reports.
  const nodes = Array.from({ length: 9 }, (_, at) => ({ name: `n${at + 1}`, region: `r${at % 3}` }));
  const withLearners = (...learners: string[]): Topology => ({
    ...parseTopology({ nodes, groups: [{ name: "g1", acceptors: ["n2", "n3"], learners }] }),
    changes: true,
  });
  const env = new CoreEnv(withLearners("n1", "n2"), "sync");
  for (const id of env.nodes.keys()) env.start(id);
  env.tick(2_000);
  const others = [...env.nodes.keys()].filter((id) => id !== 1);
  const counting = (): NodeId[] =>
    others.filter((id) => env.nodes.get(id)!.core!.view().hosts!.get(1)!.has(1));
  expect(counting()).toEqual(others);
  for (const id of others) env.cut(id, 1);
  for (const id of others) env.input(id, { kind: "configure", topology: withLearners("n2") });
  env.tick(6_000);
  expect(counting()).toEqual([]);
});

test("a former acceptor votes until its epoch ends, also after a restart, and then keeps only a base", () => {
  const env = started();
  env.crash(3);
  env.tick(1_000);
  configure(env, withAcceptors(1, [2, 3]));
  env.crash(1);
  env.start(1);
  env.tick(3_000);
  env.propose(2, 1, "needs n1");
  env.tick(500);
  expect(env.take()).toContain('n2 delivers g1 "needs n1"');

  const { promised } = env.view(1, 1)!;
  env.start(3);
  env.tick(3_000);
  expect([env.view(2, 1)!.epoch, env.view(1, 1)]).toEqual([1, null]);
  const { state, journal } = env.nodes.get(1)!;
  expect([state.group(1).entries, journal.findLast((record) => "group" in record)?.kind]).toEqual([
    [],
    "base",
  ]);

  // It founded the group. Without the base, it would vote in the first epoch again, free of its promises.
  env.crash(1);
  env.start(1);
  env.tick(500);
  expect(env.view(1, 1)).toBeNull();
  env.input(1, { kind: "configure", topology: withAcceptors(2, [1, 2]) });
  expect(env.view(1, 1)).toMatchObject({ epoch: 1, voting: false });
  expect(env.view(1, 1)!.promised).toBeGreaterThanOrEqual(promised);
});

/** What the node would write into every new journal segment. */
function keptEntries(env: CoreEnv, id: NodeId): number {
  return env.nodes.get(id)!.core!.bases().flatMap((record) => record.kind === "base" ? record.entries : [])
    .length;
}

test("a former learner keeps no undecided entry", () => {
  const env = started();
  env.holdDisk(1);
  env.propose(2, 1, "undecided");
  env.tick(50);
  expect(keptEntries(env, 3)).toBe(1);

  env.input(3, { kind: "unsubscribe", subscription: 1 });
  configure(env, { ...first, groups: [{ ...first.groups[0]!, learners: [2] }] });
  env.tick(50);
  expect([env.view(3, 1), keptEntries(env, 3)]).toEqual([null, 0]);
  expect(env.nodes.get(3)!.core!.takeDepartures()).toEqual([{ group: 1, last: 2, hadEntries: true }]);

  // A restart leaves the group again, at the same instance.
  env.crash(3);
  env.start(3);
  env.tick(50);
  expect([env.view(3, 1), keptEntries(env, 3)]).toEqual([null, 0]);
  expect(env.nodes.get(3)!.core!.takeDepartures()).toEqual([{ group: 1, last: 2, hadEntries: false }]);
});

test("a former learner leaves although the load never lets its disk catch up", () => {
  const env = started();
  env.holdDisk(3);
  env.propose(2, 1, "not yet written");
  env.tick(50);
  env.input(3, { kind: "unsubscribe", subscription: 1 });
  configure(env, { ...first, groups: [{ ...first.groups[0]!, learners: [2] }] });
  env.tick(50);
  expect(env.view(3, 1)).toBeNull();
});

test("an acceptor that was replaced while it was away keeps its votes until it has learned their outcome", () => {
  const three: Topology = {
    ...parseTopology({
      nodes: [...names, "n5"].map((name) => ({ name })),
      groups: [{ name: "g1", acceptors: ["n2", "n3", "n1"], learners: ["n2", "n3", "n4"] }],
    }),
    changes: true,
  };
  const env = new CoreEnv(three, "sync");
  for (const id of env.nodes.keys()) env.start(id);
  env.tick(1_000);
  env.propose(2, 1, "voted for");
  env.tick(50, () => keptEntries(env, 1) === 1 && env.nodes.get(1)!.state.group(1).entries.length === 2);
  env.crash(1);
  env.tick(1_000);
  const [group] = three.groups as [GroupSpec];
  const quorums = { acceptors: [2, 3, 4], q1: 2, q2: 2 };
  const founders = { acceptors: group.acceptors, q1: 2, q2: 2 };
  configure(env, {
    ...three,
    groups: [{ ...group, ...quorums, founders, epoch: { number: 1, ...quorums } }],
  });
  env.tick(3_000);
  expect(env.view(2, 1)!.epoch).toBe(1);

  // Reports tell it of the new epoch, but no member can give it the entries.
  for (const member of [2, 3, 4]) env.cut(member, 1);
  env.start(1);
  env.tick(8_000);
  expect([env.view(1, 1)?.epoch, keptEntries(env, 1) > 0]).toEqual([0, true]);

  env.mend();
  env.tick(3_000);
  expect([env.view(1, 1), keptEntries(env, 1)]).toEqual([null, 0]);
});

test("a leaving member whose log has diverged can show that it has rolled back", () => {
  const topology: Topology = {
    ...parseTopology({
      nodes: names.map((name) => ({ name })),
      groups: [{ name: "g1", acceptors: ["n1"], learners: ["n1", "n2", "n3"] }],
    }),
    changes: true,
  };
  const env = new CoreEnv(topology, "sync");
  for (const id of env.nodes.keys()) env.start(id);
  env.tick(1_000);
  isolate(env, 2);
  order(env, 1, 1, ["only at n3"]);
  env.crash(1);
  env.tick(3_000);
  env.input(2, { kind: "force", group: 1 });
  env.tick(1_000);
  env.mend();
  tickUntil(env, () => env.view(2, 1)!.divergent.includes(3));

  // n3 stays, since it has yet to learn that it has lost its role.
  const quorums = { acceptors: [2], q1: 1, q2: 1 };
  const epochs = {
    founders: { ...quorums, acceptors: [1] },
    epoch: { number: 2, ...quorums },
    forcedEpoch: 1,
  };
  const groups = [{ ...topology.groups[0]!, ...quorums, ...epochs, learners: [2] }];
  for (const id of [2, 4]) env.input(id, { kind: "configure", topology: { ...topology, groups } });
  env.tick(100);
  env.checkpoint(2);
  env.takeOver(3, 2);
  env.tick(3_000);
  env.propose(3, 1, "through n3");
  env.tick(1_000);
  expect(env.view(2, 1)!.divergent).toEqual([]);
  expect(env.take()).toContain('n2 delivers g1 "through n3"');
});
