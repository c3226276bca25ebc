/** A node leaves a group once the others no longer need it, and forgets nothing that it has promised there. */
import { expect, test } from "bun:test";
import type { NodeId } from "../../core/ids.ts";
import { type GroupSpec, parseTopology, type Topology } from "../../core/topology.ts";
import { CoreEnv } from "../harness/core_env.ts";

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
