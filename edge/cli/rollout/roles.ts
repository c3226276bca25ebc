/**
 * Gives nodes that are invited again their roles in groups without a policy. The cluster does not remember the roles of removed
 * nodes, so the directory keeps them until they are set.
 */
import { CarillonError } from "../../../core/errors.ts";
import { reworded, statementOf } from "../../../core/reasons.ts";
import type { ClusterConfig, GroupConfig } from "../../cluster/document/config_view.ts";
import { isPlaced } from "../../cluster/regions/owner.ts";
import type { Records, Rollout } from "./rollout.ts";

export const rolesFile = "restore-roles.txt";

/** For each group, the arguments of `groups set`. */
export type Roles = readonly (readonly string[])[];

interface Exchange {
  /** The nodes that are about to be removed. */
  readonly lost: readonly string[];
  readonly joining: readonly string[];
  /** By name, the groups that have been given up, as a backup has them. */
  readonly former?: ReadonlyMap<string, GroupConfig | undefined>;
}

/** Those that an interrupted run has saved take precedence, because the cluster may have lost them since. */
export async function rolesToKeep(
  records: Records,
  config: ClusterConfig,
  { lost, joining, former }: Exchange,
): Promise<Roles> {
  const saved = await records.savedRoles?.() ?? [];
  const isKept = (name: string): boolean =>
    joining.includes(name) || !lost.includes(name) && isMember(config, name);
  const groups = config.groups.filter(({ name }) =>
    !isPlaced(config, name) && saved.every(([one]) => one !== name)
  );
  return saved.concat(groups.flatMap((now) => {
    const isAffected = [...now.acceptors, ...now.learners].some((name) => lost.includes(name));
    const before = former?.has(now.name) ? former.get(now.name) : isAffected ? now : undefined;
    const acceptors = before?.acceptors.filter(isKept) ?? [];
    if (before === undefined || acceptors.length === 0) return [];
    const learners = [...new Set([...acceptors, ...before.learners.filter(isKept)])];
    return [[
      ...[now.name, "--acceptors", acceptors.join()],
      ...isMerged(config, now) ? [] : ["--learners", learners.join()],
      ...acceptors.length === before.acceptors.length ? ["--q1", `${before.q1}`, "--q2", `${before.q2}`] : [],
    ]];
  }));
}

/** Sets the saved roles of each group whose nodes have all joined. */
export async function setSavedRoles(rollout: Rollout): Promise<void> {
  const { records } = rollout;
  const saved = await records.savedRoles?.() ?? [];
  if (saved.length === 0) return;
  const config = await rollout.command(["nodes", "ls"]) as ClusterConfig;
  let left = saved;
  for (const words of saved) {
    const what = `the roles in group ${words[0]}`;
    const absent = words.flatMap((word, at) =>
      /^--(acceptors|learners)$/.test(words[at - 1] ?? "") ? word.split(",") : []
    )
      .find((name) => !isMember(config, name));
    if (absent !== undefined) {
      rollout.say(`warning: ${rolesFile} keeps ${what} until ${absent} has joined`);
    } else if (rollout.begins(`restoring ${what}`, `restore ${what}`)) {
      await rollout.command(["groups", "set", ...words]).catch((error: unknown) => {
        throw error instanceof CarillonError
          ? reworded(error, { action: undefined, text: `${rolesFile}: ${statementOf(error)}` })
          : error;
      });
      await records.saveRoles?.(left = left.filter((other) => other !== words));
    }
  }
}

/** The learners of a group that spans or is spanned cannot be set. */
export function isMerged({ groups }: ClusterConfig, { name, spans }: GroupConfig): boolean {
  return spans.length > 0 || groups.some((other) => other.spans.includes(name));
}

function isMember({ nodes }: ClusterConfig, node: string): boolean {
  return nodes.some(({ name, state }) => name === node && (state === "member" || state === "drained"));
}
