/** What the reachable nodes report about a loss, and the facts that follow from it directly. */
import type { ClusterConfig, Emptied, GroupConfig, QuorumLoss } from "../document/config_view.ts";
import { type Uncopied, uncopiedGroups } from "./recovery.ts";

/** What one running node sees. It is derived from its status, so every release can give one. */
export interface NodeReport {
  readonly node: string;
  /** Includes the node itself. */
  readonly reaches: readonly string[];
  /** It may reach more of the missing nodes, but has not tried for long enough. */
  readonly isTentative?: boolean;
  readonly groups: readonly { readonly id: number; readonly coordinator: string | null }[];
  /** It knows a decided entry of some group. */
  readonly hasLog: boolean;
  /** It has no data, and does not know yet whether it has lost any. */
  readonly isEmpty: boolean;
  /** A peer has told it that it is no longer a member. */
  readonly isRemoved: boolean;
  /** Empty if it has none. */
  readonly clusterId: string;
  /** The peers that it refuses. */
  readonly ofOtherCluster: readonly string[];
  readonly ofOtherRelease: readonly string[];
  /** The nodes that it lists, and whether its directory is from before 0.5.0. Only over a link, and not from 0.5.0. */
  readonly file?: { readonly nodes: readonly string[]; readonly isUnrecorded: boolean };
}

/** What a recovery at one node would act on. */
export interface Missing {
  readonly losses: readonly QuorumLoss[];
  readonly silent: readonly string[];
  readonly emptied?: Emptied | undefined;
  readonly forced?: readonly string[] | undefined;
  /** The survivors of unfinished recoveries, without which this node's side has continued. */
  readonly contested?: readonly string[] | undefined;
}

export interface Evidence {
  readonly config: ClusterConfig;
  /** The first is from the node that was asked. */
  readonly reports: readonly NodeReport[];
  /** According to that node. */
  readonly missing: Missing;
}

export const nothingMissing: Missing = { losses: [], silent: [] };

/** A node of another cluster has neither data nor votes of this one, whatever it serves. */
export function ofOneCluster(reports: readonly NodeReport[]): readonly NodeReport[] {
  const own = reports.find(({ clusterId }) => clusterId !== "")?.clusterId;
  return reports.filter(({ clusterId }) => clusterId === "" || clusterId === own);
}

/** The nodes that neither report, nor are reached by one that does. */
export function downNodes({ config, reports }: Pick<Evidence, "config" | "reports">): readonly string[] {
  const running = new Set(ofOneCluster(reports).flatMap(({ reaches }) => reaches));
  return config.nodes.map(({ name }) => name).filter((name) => !running.has(name));
}

/** A group must be able to elect a coordinator, as well as to write. */
export function quorumOf({ q1, q2 }: GroupConfig): number {
  return Math.max(q1, q2);
}

export function lacksQuorum(group: GroupConfig, without: readonly string[]): boolean {
  return group.acceptors.filter((name) => !without.includes(name)).length < quorumOf(group);
}

export function groupsOf({ groups, configurationGroup }: ClusterConfig): readonly GroupConfig[] {
  return groups.concat(configurationGroup ?? []);
}

export function lossIn({ config, missing }: Evidence, { name }: GroupConfig): QuorumLoss | undefined {
  return missing.losses.find(({ group }) => (group || config.configurationGroup?.name) === name);
}

/** Undefined if the node does not know the group. */
export function coordinatorAt({ groups }: NodeReport, group: GroupConfig): string | null | undefined {
  return groups.find(({ id }) => id === group.id)?.coordinator;
}

export interface RecoveryPlan {
  /** The nodes whose votes or copies are missing. */
  readonly needed: readonly string[];
  /** The values of `--lose` and `--give-up`. */
  readonly lose: readonly string[];
  readonly giveUp: readonly string[];
  readonly uncopied: readonly Uncopied[];
}

/** Null if no group would be forced or given up. */
export function planOf({ config, missing }: Pick<Evidence, "config" | "missing">): RecoveryPlan | null {
  const { losses, silent, emptied } = missing;
  const uncopied = uncopiedGroups(config, [...silent, ...emptied?.nodes ?? []], emptied);
  if (losses.length + uncopied.length === 0) return null;
  const needed = [
    ...new Set([...losses.flatMap((loss) => loss.missing), ...uncopied.flatMap(({ holders }) => holders)]),
  ];
  const giveUp = [...new Set(uncopied.map(({ label }) => label))];
  return { needed, lose: [...new Set([...needed, ...silent])], giveUp, uncopied };
}
