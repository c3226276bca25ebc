/** Which moves leave a region. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { leavesRegion } from "../../../services/erasure/residency.ts";

/** A node's name is its region, and `none` has no region. */
function leaves(source: { acceptors: string[]; learners: string[] }, target = source): boolean {
  const topology = parseTopology({
    nodes: [...["fra", "sin"].map((name) => ({ name, region: name })), { name: "none" }],
    groups: [{ name: "source", ...source }, { name: "target", ...target }],
  });
  return leavesRegion(topology, topology.groups[0]!.id, topology.groups[1]!.id);
}

const on = (...nodes: string[]) => ({ acceptors: nodes, learners: nodes });

test("a move leaves a region in which the source has a member and the target has none", () => {
  expect(leaves(on("fra"), on("sin"))).toBe(true);
  expect(leaves({ acceptors: ["fra", "sin"], learners: ["fra"] }, on("fra"))).toBe(true);
  expect(leaves(on("fra"))).toBe(false);
  expect(leaves(on("fra"), on("fra", "sin"))).toBe(false);
});

test("without regions, every move leaves", () => {
  expect(leaves(on("none"))).toBe(true);
});
