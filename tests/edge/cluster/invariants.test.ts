/** Changes of the configuration that only a bug could make. */
import { expect, test } from "bun:test";
import { type GroupSpec, parseTopology } from "../../../core/topology.ts";
import {
  type ClusterDocument,
  initialDocument,
  type KeyMove,
  withMeta,
} from "../../../edge/cluster/document/document.ts";
import { assertChange } from "../../../edge/cluster/rules/invariants.ts";

const topology = withMeta(parseTopology({
  nodes: ["n1", "n2", "n3"].map((name) => ({ name })),
  groups: [{ name: "a", keys: [{ to: "m" }] }, { name: "b", keys: [{ from: "m" }] }],
}));
const move: KeyMove = { number: 1, from: "c", to: "e", source: 1, target: 2, stage: "committed" };
const before: ClusterDocument = {
  ...initialDocument(topology, {}),
  nextNode: 5,
  moves: 1,
  openMoves: [move],
};
const [a, b] = before.groups as [GroupSpec, GroupSpec];

const flaws: [string, Partial<ClusterDocument>][] = [
  ["a node id would be reused", { nodes: [...before.nodes, { ...before.nodes[0]!, id: 4 }] }],
  ["a group id could be reused", { groups: [a] }],
  ["the quorums of group b would not intersect", { groups: [a, { ...b, q1: 1 }] }],
  ["group b would change its quorums without a newer epoch", { groups: [a, { ...b, q1: 3 }] }],
  ["group b would share keys with another", { groups: [a, { ...b, keys: [{ from: "l", to: null }] }] }],
  ["move 1 would return to an earlier stage", { openMoves: [{ ...move, stage: "copying" }] }],
  ["move 1 would be cancelled after its commit", { openMoves: [{ ...move, stage: "cancelled" }] }],
  ["move 1 would be over without a commit", { openMoves: [{ ...move, stage: "cancelled", isOver: true }] }],
  ["two moves would overlap", { openMoves: [move, { ...move, number: 2, from: "d" }] }],
];

for (const [why, flaw] of flaws) {
  test(`a change fails if ${why}`, () => {
    expect(() => assertChange(before, { ...before, ...flaw })).toThrow(why);
  });
}

test("a flaw in the stored document does not prevent other changes", () => {
  const flawed = { ...before, groups: [a, { ...b, q1: 1 }] };
  expect(() => assertChange(flawed, { ...flawed, openMoves: [{ ...move, isOver: true }] })).not.toThrow();
});
