/**
 * Gives new nodes the roles of the lost ones in groups without a policy. The cluster does not remember the roles of removed
 * nodes, so the directory keeps them until they are set.
 */
import type { ClusterConfig } from "../../../cluster/config_view.ts";
import { joinPath, readTextIfThere, removeTree } from "../../../runtime/system.ts";
import { type Directory, replaceText } from "../directory.ts";
import type { Verified } from "./backups.ts";
import type { RegionLoss } from "./region_loss.ts";

const rolesFile = "restore-roles.txt";

/** For each group, the arguments of `groups set`. */
export function manualRoles(
  { config, lost, joining, givenUp }: RegionLoss,
  sources: ReadonlyMap<string, Verified>,
): string[][] {
  const isKept = (name: string): boolean =>
    joining.some((node) => node.name === name) ||
    !lost.includes(name) && config.nodes.some((node) => node.name === name);
  return config.groups.filter(({ name }) => !isPlaced(config, name)).flatMap((now) => {
    const before = givenUp.includes(now.name)
      ? sources.get(now.name)?.head.layout?.groups.find(({ name }) => name === now.name)
      : [...now.acceptors, ...now.learners].some((name) => lost.includes(name))
      ? now
      : undefined;
    const acceptors = before?.acceptors.filter(isKept) ?? [];
    if (before === undefined || acceptors.length === 0) return [];
    const learners = [...new Set([...acceptors, ...before.learners.filter(isKept)])];
    const quorums = acceptors.length === before.acceptors.length
      ? ["--q1", `${before.q1}`, "--q2", `${before.q2}`]
      : [];
    return [[
      now.name,
      "--acceptors",
      acceptors.join(),
      "--learners",
      learners.join(),
      ...quorums,
    ]];
  });
}

export function isPlaced({ global, regions = [] }: ClusterConfig, group: string): boolean {
  return global?.group === group || regions.some(({ policy }) => policy?.group === group);
}

/** Those that an interrupted restore has yet to set. */
export async function savedRoles({ path }: Directory): Promise<string[][]> {
  const lines = (await readTextIfThere(joinPath(path, rolesFile)) ?? "").split("\n");
  return lines.map((line) => line.trim().split(" ")).filter(({ length }) => length > 1);
}

export function saveRoles({ path }: Directory, roles: readonly string[][]): Promise<void> {
  const file = joinPath(path, rolesFile);
  return roles.length === 0
    ? removeTree(file)
    : replaceText(file, roles.map((words) => `${words.join(" ")}\n`).join(""));
}
