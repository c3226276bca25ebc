/** Three hosts have two nodes each: n1 and n4, n2 and n5, n3 and n6. */
import { expect, test } from "bun:test";
import { initialDocument } from "../../../edge/cluster/document/document.ts";
import { drawPlan } from "../plan.ts";
import { checkHosts } from "./hosts.ts";
import type { Snapshot } from "./shards.ts";

const { topology, sharding } = drawPlan(1, { only: ["deployed-hosts", "shards"] });
const votingAt = (...acceptors: number[]): Snapshot => ({
  ...initialDocument(topology, {}),
  nodes: topology.nodes.map((node) => ({ ...node, keys: [], ...sharding!.domains[node.id] })),
  groups: [{ ...topology.groups[0]!, acceptors, q1: 2, q2: 2 }],
});
const [spread, crowded] = [votingAt(1, 2, 3), votingAt(1, 2, 4)];
const step = (before: Snapshot, after: Snapshot, ...failed: number[]) => (): void =>
  checkHosts(sharding!.domains, before, after, new Set(failed));

test("no failure excuses a quorum on one host, and the message tells whether there was a choice", () => {
  expect(step(spread, crowded, 3, 6)).toThrow(/host h0 stop g1.*to replace a failed voter, with 0 healthy/);
  expect(step(spread, crowded, 3)).toThrow("to replace a failed voter, with 1 healthy");
  expect(step(spread, crowded)).toThrow("although no voter has failed");
});

test("the hosts count even before the nodes have announced them", () => {
  const { nodes } = initialDocument(topology, {});
  expect(step({ ...spread, nodes }, { ...crowded, nodes })).toThrow("before n1 has announced its host");
});

test("a change passes if it keeps the votes apart, finds them together, or is an operator's", () => {
  expect(step(spread, votingAt(1, 2, 6))).not.toThrow();
  expect(step(crowded, votingAt(1, 3, 4))).not.toThrow();
  const nodes = crowded.nodes.map((node) => node.id === 3 ? { ...node, isLeaving: true as const } : node);
  expect(step(spread, { ...crowded, nodes })).not.toThrow();
  const unknown = nodes.map(({ host: _, ...node }) => node);
  expect(step(spread, { ...crowded, nodes: unknown })).toThrow("before n1 has announced its host");
});
