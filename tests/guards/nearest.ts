/** Which tests and seeds are near a file of the product. */
import { basename, dirname } from "node:path";
import { isIn, suites } from "../../tools/suites.ts";
import type { Target } from "../search/target.ts";
import type { Copy } from "./copy.ts";

/** The features of `world` that run the files of a pattern. The first match applies. */
export const aims: readonly (readonly [RegExp, string])[] = [
  [/^edge\/mirror\//, "groups,sinks,crash,cut"],
  [/^edge\/state_machine\//, "groups,bank,crash,cut"],
  [/^services\/move\/logs\/|^edge\/cluster\/.*log_/, "groups,logs,log-moves,cancels,crash"],
  [/^edge\/cluster\/.*(balancer?\/|targets)/, "hosts,registers,shards,balancing,crash"],
  [
    /^edge\/cluster\/.*\/(shard|repair|roles|spread|domains)/,
    "hosts,registers,shards,shard-counts,repairs",
  ],
  [/^edge\/cluster\/.*(regions\/|keeper|policy|automatic)/, "regions,registers,policies,crash"],
  [/^edge\/cluster\/(recovery\/|status\/pending)/, "regions,registers,region-loss"],
  [/^edge\/cluster\/.*\/restor/, "regions,closed-restore"],
  [/^edge\/cluster\/.*\/prefix/, "regions,placements,crash"],
  [
    /^services\/move\/|^edge\/cluster\/(.*\/(move_|keys|range)|check)/,
    "groups,registers,key-moves,cancels,crash",
  ],
  [/^edge\/cluster\//, "groups,registers,replicas,votes,group-removal,crash"],
];

/** A file without an aim gets the ordinary mixture. */
export function targetFor(path: string): Target {
  const aim = aims.find(([pattern]) => pattern.test(path));
  return { simulator: "world", ...aim && { only: aim[1].split(",") } };
}

/** Such as `core` or `edge/cluster`. */
export function componentOf(path: string): string {
  return dirname(path).split("/").slice(0, 2).join("/");
}

/** The files of `npm test` that have the component's name in their path, or import from it. */
export function testsNear(copy: Copy, component: string): string[] {
  return copy.paths.filter((path) =>
    isIn(suites["short"]!, path, "") && !/^tests\/(guards|planted|tidy)\//.test(path) &&
    (path.includes(basename(component)) || copy.read(path).includes(`../${component}/`))
  );
}
