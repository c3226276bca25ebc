/** Words what the repairer knows about a silent or sick member, for the list of unmet goals. */
import type { Millis, NodeId } from "../../../core/ids.ts";
import { type GroupSpec, metaId } from "../../../core/topology.ts";
import { span } from "../../util/units.ts";
import type { ClusterDocument } from "../document/document.ts";
import { namesOf } from "../document/refusals.ts";
import { type Symptom, symptoms } from "../document/sickness.ts";
import type { UnmetReason } from "../document/unmet.ts";

export interface Trouble {
  readonly node: NodeId;
  readonly symptom: Symptom | "silent";
  readonly ms: Millis;
  /** Until it should be replaced. Negative if that is overdue, and Infinity if it never is. */
  readonly leftMs: Millis;
}

/** Each says why no node takes over, and what would end that. */
const obstacles = {
  "no-node": ["its region has no other node that is up and fit", "a node is added"],
  "no-domain": [
    "any other node would put too many votes on one host or in one zone",
    "a node is added apart from the other voters",
  ],
  "no-room": ["no suitable node has room for the replica", "a node has room"],
  "no-spare": ["only a spare takes over from a slow member", "a node is added"],
  "other-voter": ["another voter is down, and cannot be replaced either", "that voter is back"],
  "unknown-host": ["a node that would vote has not told its host", "that node responds"],
  "no-gain": ["no other set of voters would survive more", "a node is added on another host"],
  "no-configuration": ["the configuration group has no quorum", "that group has a quorum"],
  "overload": ["several hosts are affected, so a copy would only add load", "the others have recovered"],
} as const;
export type Obstacle = keyof typeof obstacles;

/** What a repair would do if it were due. */
export type Prospect = Obstacle | { readonly by: readonly NodeId[]; readonly awaitsTurn: boolean };

export function reportOf(
  document: ClusterDocument,
  group: GroupSpec,
  { node: id, symptom, ms, leftMs }: Trouble,
  prospect: Prospect,
): UnmetReason {
  const node = namesOf(document, [id])[0]!;
  const state = symptom === "silent" ? "does not respond" : symptoms[symptom];
  const common = {
    kind: symptom === "silent" ? "replica-missing" : "replica-sick",
    subject: group.name,
    node,
    text: `${node}, a member of group ${group.name}, ${state}`,
    ageMs: ms,
  } as const;
  if (typeof prospect === "string") {
    const [why, until] = obstacles[prospect];
    const outlook = `it cannot be replaced, because ${why}; that lasts until it recovers, or ${until}`;
    // The configuration group usually has votes to spare.
    const isBlocked = leftMs <= 0 && (group.id !== metaId || prospect !== "no-gain");
    return { ...common, outlook, ...isBlocked && { kind: "repair-blocked", needsOperator: true } };
  }
  const when = leftMs > 0
    ? `in ${span(leftMs)}`
    : prospect.awaitsTurn
    ? "after the copy of another shard"
    : "now";
  const by = namesOf(document, prospect.by).join(" or ");
  return { ...common, outlook: by === "" ? `it loses its role ${when}` : `${by} replaces it ${when}` };
}
