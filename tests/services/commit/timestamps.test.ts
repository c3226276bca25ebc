/** The timestamps that entry nodes propose. */
import { expect, test } from "bun:test";
import { type Lanes, lanesOf } from "../../../core/lanes.ts";
import { parseTopology } from "../../../core/topology.ts";
import { Timestamps } from "../../../services/commit/timestamps.ts";
import { Prng } from "../../sim/prng.ts";

const clusterOf = (length: number) =>
  parseTopology({
    nodes: Array.from({ length }, (_, index) => ({ name: `n${index + 1}` })),
    groups: [{ name: "g", acceptors: ["n1"] }],
  });

/** Takes timestamps for random batches, and returns all of them. */
function taken(prng: Prng, lanesAt: (turn: number) => Lanes): number[] {
  const timestamps = new Timestamps();
  return Array.from({ length: 200 }, (_, turn) => {
    const lanes = lanesAt(turn);
    // The clock sometimes steps back.
    const clock = 1_000_000 + 100 * turn - prng.pick([0, 0, 0, 2_000]);
    const [count, earliest] = [prng.pick([1, 1, 7, lanes.width]), clock + prng.pick([-50, 300, 4_000])];
    const first = timestamps.take(lanes, count, earliest, clock);
    expect(first).toBeGreaterThanOrEqual(Math.max(earliest, clock + 1));
    return Array.from({ length: count }, (_, index) => first + index);
  }).flat();
}

test.each([2, 9, 100])("no two of %d nodes propose the same timestamp", (nodes) => {
  const [topology, prng] = [clusterOf(nodes), new Prng(nodes)];
  const all = topology.nodes.slice(-9).flatMap(({ id }) => taken(prng, () => lanesOf(topology, id)));
  expect(new Set(all).size).toBe(all.length);
});

test("a node proposes no timestamp twice while the cluster changes", () => {
  const lanes = [2, 3, 100].map((nodes) => lanesOf(clusterOf(nodes), 2));
  const all = taken(new Prng(1), (turn) => lanes[turn % 3]!);
  expect(new Set(all).size).toBe(all.length);
});
