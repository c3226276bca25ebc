/** The rules for the acceptors, replicas and leases of groups. */
import { replicates } from "../../../core/topology.ts";
import { everyGroup } from "../../../core/view.ts";
import type { ClusterDocument } from "../document/document.ts";
import { policyOf } from "../document/policy.ts";
import { namesOf, quote, refuse } from "../document/refusals.ts";
import { type Facts, postpone } from "./rule.ts";

/** A recovery chooses the acceptors itself, and any change would give a forced group its lost ones again. */
export function checkNoRecovery(
  _before: ClusterDocument,
  _after: ClusterDocument,
  { forced: [group] }: Facts,
): void {
  if (group === undefined) return;
  postpone({
    kind: "unfinished-recovery",
    subject: group.name,
    text: `the recovery of group ${quote(group.name)} is not finished`,
    next: "carillon doctor",
  });
}

/** A new replica can be withdrawn immediately, unless it is the last copy of a group without a quorum. */
export function checkLastCopy(before: ClusterDocument, after: ClusterDocument, { view, down }: Facts): void {
  for (const { id, name, learners, next } of before.groups) {
    const seen = next && everyGroup(view).find(({ group }) => group === id);
    if (!seen?.missing.length) continue;
    const { fullest, emptied } = seen;
    const changed = after.groups.find((group) => group.id === id);
    if (changed === undefined || !next!.learners.includes(fullest) || replicates(changed, fullest)) continue;
    if (learners.some((node) => !down.includes(node) && !emptied?.includes(node))) continue;
    const [survivor] = namesOf(before, [fullest]);
    refuse(`group ${quote(name)} has no quorum, and may need its copy on ${survivor}`, "recover", {
      kind: "last-copy",
      subject: name,
    });
  }
}

/** Refuses local reads where there can be no leases. */
export function checkLocalReads(before: ClusterDocument, after: ClusterDocument): void {
  const known = unleasable(before);
  const subject = unleasable(after).find((name) => !known.includes(name));
  if (subject === undefined) return;
  const about = { kind: "local-reads", subject } as const;
  if (after.order.merge !== "ts") refuse('local reads need cluster.merge = "ts"', "regions ls", about);
  refuse(
    `group ${quote(subject)} cannot both be a ring and have local reads`,
    `groups set ${subject} --shape star`,
    about,
  );
}

function unleasable(document: ClusterDocument): readonly string[] {
  return document.groups.filter(({ id, shape }) =>
    (shape === "ring" || document.order.merge !== "ts") && policyOf(document, id)?.localReads !== undefined
  ).map(({ name }) => name);
}
