/** The relay tree reaches every node with few edges each, and has a stand-in for any parent. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../core/topology.ts";
import { Tree } from "../../core/tree.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";

for (const [regions, each, most] of [[100, 3, 3], [100, 1, 3], [1, 200, 4], [7, 20, 5]] as const) {
  test(`${regions} regions of ${each} nodes`, () => {
    const nodes = Array.from(
      { length: regions * each },
      (_, at) => ({ name: `n${at}`, region: `r${at % regions}` }),
    );
    const topology = withMeta(parseTopology({ nodes }));
    const tree = new Tree(topology);
    const reached = new Set(topology.meta!.acceptors);
    for (const node of reached) {
      const children = tree.childrenOf(node);
      expect(children.length).toBeLessThanOrEqual(most);
      for (const child of children) {
        expect(tree.candidatesOf(child)[0]).toBe(node);
        reached.add(child);
      }
    }
    expect(reached.size).toBe(nodes.length);
    // Of any two nodes, exactly one may attach to the other.
    const counts = topology.nodes.map(({ id }) => tree.candidatesOf(id).length).sort((a, b) => a - b);
    expect(counts).toEqual(nodes.map((_, at) => at));
  });
}
