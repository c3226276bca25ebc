/** Warnings about layouts that defeat their purpose. */
import { regionsToSurvive } from "../../cluster/document/policy.ts";
import { word } from "../failure.ts";
import type { Cluster } from "./cluster.ts";
import { usualPerRegion } from "./layout.ts";

/** More acceptors than this survive no further region. */
const acceptorsNeeded = 5;

/** `anew` is the command without the flags that describe the cluster. `namesRegions`: it had `--regions`. */
export function layoutNotes(
  cluster: Cluster,
  { directory, anew, namesRegions }: {
    readonly directory: string;
    readonly anew: string;
    readonly namesRegions: boolean;
  },
): string[] {
  const { nodes, groups, regions, file } = cluster;
  const places = [...new Set(nodes.map(({ region = "local" }) => region))];
  const countIn = (place: string): number => nodes.filter(({ region = "local" }) => region === place).length;
  const startOver = `before the first start, remove ${directory} and run: ${anew} --regions ${
    places.map(word).join()
  } --nodes-per-region ${usualPerRegion}`;
  if (regions.length > 0) {
    const small = regions.filter(({ name, survive }) =>
      survive !== "region" && countIn(name) < usualPerRegion
    );
    if (small.length === 0) return [];
    const otherwise = places.length < regionsToSurvive ? "" : ", or the policy --survive region";
    return [
      `the keys of ${
        small.map(({ name }) => name).join(", ")
      } are unavailable while one node there is down: ` +
      `surviving that takes ${usualPerRegion} nodes in the region${otherwise}`,
    ];
  }
  if (groups.length > 0 || cluster.global !== undefined || places.length < 2) return [];
  const survivesRegion = places.every((place) => 2 * countIn(place) < nodes.length);
  // That layout has a purpose, so its price is shown only to those who have just chosen it.
  if (!namesRegions && survivesRegion && nodes.length <= acceptorsNeeded) return [];
  const cost = survivesRegion
    ? "every write waits for another region"
    : "writes cross regions, and yet it would not survive the loss of every region";
  const remedy = file === null
    ? startOver
    : `see "carillon doctor", which has the commands that convert a running cluster`;
  return [
    `all ${nodes.length} nodes vote in one group, so ${cost}. For a group and a key prefix in each region, ${remedy}`,
  ];
}
