/** A member is *sick* if it responds, but cannot do its work in a group. controllers/member_health.ts finds such members. */
import type { GroupId, Millis, NodeId } from "../../../core/ids.ts";
import type { GroupSpec } from "../../../core/topology.ts";
import type { NodeView } from "../../../core/view.ts";
import { silentIn } from "./placement.ts";

/** Each text follows the name of a node. */
export const symptoms = {
  "disk-full": "has a full disk",
  "intermittent": "keeps falling silent",
  "deaf": "sends messages, but receives none",
  "not-voting": "has not regained its vote",
  "stalled": "has stopped following the log",
  "slow": "cannot keep up with the log",
} as const;
export type Symptom = keyof typeof symptoms;

export interface Sickness {
  readonly node: NodeId;
  /** Absent if it concerns all groups, including those that the node might get. */
  readonly group?: GroupId;
  readonly symptom: Symptom;
  /** How long it has lasted, without the time in which the node was catching up. */
  readonly ms: Millis;
}

export interface HealthView extends NodeView {
  readonly sick?: readonly Sickness[];
}

export function sicknessOf({ sick }: HealthView, group: GroupId, node: NodeId): Sickness | undefined {
  return sick?.find((one) => one.node === node && (one.group ?? group) === group);
}

/** The nodes on which the group cannot count: the silent and the sick. */
export function unavailableIn(view: HealthView, group: GroupId): readonly NodeId[] {
  const sick = view.sick?.filter((one) => (one.group ?? group) === group) ?? [];
  return [...silentIn(view), ...sick.map(({ node }) => node)];
}

/** The nodes that get no new role in the group, because they are sick in any. Only a repair takes the vote of one. */
export function unfitFor({ sick = [] }: HealthView, { acceptors }: Pick<GroupSpec, "acceptors">): NodeId[] {
  return sick.map(({ node }) => node).filter((node) => !acceptors.includes(node));
}
