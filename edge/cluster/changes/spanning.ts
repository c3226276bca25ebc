/**
 * Adds spanning groups at runtime. The logs of a spanned group have a replica of their own, which merges the spanning groups
 * from their first instance. So a group can be spanned only by those that are added in the same change.
 */
import type { NodeId } from "../../../core/ids.ts";
import type { Change } from "../document/change.ts";
import { addGroup, type NewGroup } from "./keys.ts";
import { groupNamed, quote, refuse } from "../document/refusals.ts";

export interface NamedGroup extends NewGroup {
  readonly name: string;
  readonly spans?: readonly string[] | undefined;
  readonly leadMs?: number | undefined;
}

export function addGroups(
  added: readonly NamedGroup[],
  incarnations: ReadonlyMap<NodeId, number>,
): Change {
  return (document) => {
    if (document.order.merge !== "ts") {
      refuse('groups can be added together only with cluster.merge = "ts"', "groups ls");
    }
    if (new Set(added.map(({ name }) => name)).size < added.length) {
      refuse("two groups have the same name", "groups ls");
    }
    const next = added.reduce((before, group) => addGroup(group.name, group, incarnations)(before), document);
    const groups = next.groups.map((group) => {
      const wanted = added.find(({ name }) => name === group.name);
      if (wanted === undefined) return group;
      const spanned = Array.from(new Set(wanted.spans), (name) => groupNamed(next, name));
      const spans = spanned.map(({ id }) => id);
      if (document.groups.includes(group)) {
        if (spans.join() === group.spans.join()) return group;
        refuse(`group ${quote(group.name)} already exists, and what it spans cannot change`, "groups ls");
      }
      for (const one of spanned) {
        const spanning = added.filter(({ spans }) => spans?.includes(one.name)).map(({ name }) =>
          groupNamed(next, name)
        );
        const why = document.groups.includes(one)
          ? "it already exists"
          : added.some(({ name, spans }) => name === one.name && spans?.length)
          ? "it spans others"
          : one.learners.some((node) => spanning.every(({ learners }) => learners.includes(node)))
          ? null
          : "none of its learners replicates all groups that span it";
        if (why !== null) refuse(`group ${quote(one.name)} cannot be spanned, because ${why}`, "groups ls");
      }
      return { ...group, spans, leadMicros: Math.round((wanted.leadMs ?? 0) * 1_000) };
    });
    return next === document ? document : { ...next, groups };
  };
}
