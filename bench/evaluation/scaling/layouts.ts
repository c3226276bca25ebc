/** The clusters of the horizontal-scaling experiment. */
import type { TopologyInput } from "../../../core/topology.ts";
import { roundTripMs } from "../../../edge/cli/demo/distances.ts";
import { pairsOf } from "../../../tests/harness/regions.ts";

export type Merge = "ts" | "rr";

export const merges: readonly Merge[] = ["ts", "rr"];
export const mergeTitles: Readonly<Record<Merge, string>> = { ts: "our merge", rr: "global ring" };

type Group = NonNullable<TopologyInput["groups"]>[number];

export interface Layout {
  /** The region of each node. Nodes are named n1, n2 and so on. */
  readonly regions: readonly string[];
  readonly cluster: Pick<TopologyInput, "merge" | "skipRate" | "skipIntervalMs">;
  readonly groups: readonly Group[];
  /** For each group that clients write to: its name, and the index of the node that they call, its coordinator. */
  readonly writers: readonly { readonly group: string; readonly node: number }[];
}

/** The paper's four regions, in the order in which they are added. That is also the shortest ring. */
export const regionNames: readonly string[] = ["dub", "iad", "sfo", "pdx"];

/** One way, as `RealCluster` takes them. */
export function delaysOf(regions: readonly string[]): Map<string, number> {
  return new Map(pairsOf([...new Set(regions)]).map(([a, b]) => [`${a}-${b}`, roundTripMs(a, b) / 2]));
}

export const nodeName = (index: number): string => `n${index + 1}`;
const threeFrom = (first: number): number[] => [first, first + 1, first + 2];

/** A group on each set of nodes, coordinated by the first of the set. */
function layoutOf(regions: readonly string[], sets: readonly (readonly number[])[]): Layout {
  const groups = sets.map((nodes, at) => ({
    name: `g${at + 1}`,
    acceptors: nodes.map(nodeName),
    learners: nodes.map(nodeName),
    keys: [{ from: `g${at + 1}/`, to: `g${at + 1}0` }],
  }));
  return {
    regions,
    cluster: {},
    groups,
    writers: groups.map(({ name }, at) => ({ group: name, node: sets[at]![0]! })),
  };
}

/** Three nodes and a group in each region. With `rr`, all nodes also form the paper's global ring. */
export function regionalLayout(count: number, merge: Merge): Layout {
  const names = regionNames.slice(0, count);
  const layout = layoutOf(
    names.flatMap((name) => [name, name, name]),
    names.map((_, at) => threeFrom(3 * at)),
  );
  if (merge === "ts") return layout;
  const firsts = names.map((_, at) => 3 * at);
  const ring: Group = {
    name: "global",
    shape: "ring",
    // Not the regions' coordinators, which are the busiest nodes.
    acceptors: firsts.map((node) => nodeName(node + 1)),
    ring: firsts.flatMap((node) => [node + 1, node + 2, node]).map(nodeName),
    spans: layout.groups.map(({ name }) => name),
  };
  // The paper's λ and Δ between regions.
  return {
    ...layout,
    cluster: { merge, skipRate: 2_000, skipIntervalMs: 20 },
    groups: [...layout.groups, ring],
  };
}
