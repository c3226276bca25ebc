/** Commands for several groups, of which one is removed. */
import { expect, test } from "bun:test";
import { type GroupSpec, parseTopology } from "../../core/topology.ts";
import { CoreEnv } from "../harness/core_env.ts";

const topology = parseTopology({
  nodes: [{ name: "n1" }, { name: "n2" }],
  groups: [{ name: "g1", acceptors: ["n1"] }, { name: "g2", acceptors: ["n2"] }],
});
const [g1, g2] = topology.groups as [GroupSpec, GroupSpec];
const closing = [g1, { ...g2, closed: [] }];

function started(): CoreEnv {
  const env = new CoreEnv(topology, "sync");
  for (const id of [1, 2]) env.start(id);
  env.tick(1_000);
  env.input(1, { kind: "unsubscribe", subscription: 1 });
  env.input(1, { kind: "subscribe", subscription: 2, groups: [1], after: null, demand: Infinity });
  return env;
}

function configure(env: CoreEnv, groups: readonly GroupSpec[]): void {
  env.input(1, { kind: "configure", topology: { ...topology, groups, nextGroup: 3 } });
}

function deliveredAfterRemoval(env: CoreEnv): string[] {
  configure(env, [g1]);
  env.propose(1, 1, "later");
  env.tick(2_000);
  return env.take().filter((line) => line.startsWith("n1 delivers"));
}

test("a group can be removed before the journal records the outcome of its last multi-group commands", () => {
  const env = started();
  env.propose(1, [1, 2], "to both");
  env.tick(5);
  expect(deliveredAfterRemoval(env)).toEqual(['n1 delivers g1 "to both"', 'n1 delivers g1 "later"']);
});

test("no proposed timestamp is kept with a group that is being removed: no node might be left to tell the outcome", () => {
  const env = started();
  configure(env, closing);
  env.holdDisk(2);
  env.propose(2, [1, 2], "from a node that has not heard of it");
  env.tick(5);
  env.crash(2);
  expect(deliveredAfterRemoval(env)).toEqual(['n1 delivers g1 "later"']);
});
