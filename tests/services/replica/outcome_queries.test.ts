/** Which nodes are asked for the outcome of an unvoted transaction. */
import { expect, test } from "bun:test";
import { type NodeId, origin } from "../../../core/ids.ts";
import { start } from "../../../core/position.ts";
import { parseTopology } from "../../../core/topology.ts";
import type { Decider } from "../../../services/replica/legacy/decider.ts";
import { OutcomeQueries } from "../../../services/replica/legacy/outcome_queries.ts";
import { IdleOrderer } from "../../harness/idle_orderer.ts";

test.each([
  ["a learner of both groups", ["n1", "n3"], [3]],
  ["without one, the members, which may be former replicas", ["n1"], [2, 3]],
])("a blocked replica asks %s", (_, learners, expected) => {
  const proposers = ["n1", "n2", "n3"];
  const topology = parseTopology({
    nodes: proposers.map((name) => ({ name })),
    groups: [
      { name: "a", acceptors: ["n1"], learners, proposers },
      { name: "b", acceptors: ["n3"], learners: ["n3"], proposers },
    ],
  });
  const asked: NodeId[] = [];
  const orderer = Object.assign(new IdleOrderer(1, topology, origin(1, 1)), {
    tell: (nodes: readonly NodeId[]) => void asked.push(...nodes),
  });
  const decider = { replica: () => ({ applied: start }) } as unknown as Decider;
  new OutcomeQueries(orderer, decider, () => () => {}).ask(1, { groups: [1, 2], upTo: start });
  expect(asked).toEqual(expected);
});
