/** Which group a configuration file gives which keys, and what an edit changes of that (docs/design/placement.md#edited-files). */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { withoutRange } from "../../../core/key_ranges.ts";
import type { KeyRange, Topology } from "../../../core/topology.ts";
import { Hash } from "../../../services/memory/hash.ts";
import type { RegionalTopology } from "./policy.ts";
import { allWithin } from "./ranges.ts";

export interface Owner {
  readonly id: GroupId;
  readonly name: string;
  readonly keys: readonly KeyRange[];
}

/** The groups are in the file's order, and omit those that span others. */
export interface Layout {
  /** Absent if the groups are from the cluster, and not from a file of this node. */
  readonly nodes?: readonly NodeId[];
  readonly groups: readonly (Owner & { readonly learners: readonly NodeId[]; readonly isSpanned?: true })[];
}

/** Keys that an edit takes from `source`. Without a `target`, it gives them to no group. */
export interface Reassigned extends KeyRange {
  readonly source: GroupId;
  readonly target?: GroupId;
}

export function layoutOf({ nodes, groups }: Topology): Required<Layout> {
  const spanned = new Set(groups.flatMap(({ spans }) => spans));
  return {
    nodes: nodes.map(({ id }) => id),
    groups: groups.filter(({ spans }) => spans.length === 0)
      .map(({ id, name, keys, learners }) => ({
        id,
        name,
        keys,
        learners,
        ...spanned.has(id) && { isSpanned: true as const },
      })),
  };
}

/** Omits the keys of removed groups, which cannot be asked. The file `members` judges those. */
export function reassigned(before: readonly Owner[], after: readonly Owner[]): Reassigned[] {
  return before.flatMap(({ id: source, keys }) => {
    const now = after.find(({ id }) => id === source);
    const lost = now === undefined ? [] : without(keys, now.keys);
    if (lost.length === 0) return [];
    const taken = after.flatMap(({ id: target, keys }) =>
      lost.flatMap((range) => allWithin(keys, range).map((part) => ({ ...part, source, target })))
    );
    return [...taken, ...without(lost, taken).map((range) => ({ ...range, source }))];
  });
}

/** The keys that `owners` give to another group than `accepted` does. Their source may be a group that `owners` lack. */
export function misrouted(accepted: readonly Owner[], owners: readonly Owner[]): Reassigned[] {
  const lacking = accepted.filter(({ id }) => owners.every((owner) => owner.id !== id));
  return reassigned(accepted, [...owners, ...lacking.map((owner) => ({ ...owner, keys: [] }))])
    .filter(({ target }) => target !== undefined);
}

export function digestOf(groups: readonly Owner[]): string {
  return new Hash().text(ownershipOf(groups)).digest();
}

/** Equal for files that give each key to the same group. */
export function ownershipOf(groups: readonly Owner[]): string {
  const owners = groups.filter(({ keys }) => keys.length > 0).sort((a, b) => a.id - b.id);
  return JSON.stringify(owners.map(({ id, keys }) => [id, keys.map(({ from, to }) => [from, to])]));
}

/** The first group has the catalog of logs, so it stays the first, wherever the file lists it. */
export function withFirstGroup<T extends Topology>(file: T, before: readonly Owner[]): T {
  const first = file.groups.find(({ id }) => id === before[0]?.id);
  if (first === undefined || first === file.groups.find(({ spans }) => spans.length === 0)) return file;
  return { ...file, groups: [first, ...file.groups.filter((group) => group !== first)] };
}

/**
 * What a node runs with until an edit is accepted. No group owns the `ranges`. The groups `postponed` do not exist yet, so that a
 * refused edit leaves no promises of them in the journal.
 */
export function meanwhile(
  file: RegionalTopology,
  ranges: readonly KeyRange[],
  postponed: readonly GroupId[],
): RegionalTopology {
  const held = [...ranges, ...file.groups.flatMap(({ id, keys }) => postponed.includes(id) ? keys : [])];
  return {
    ...file,
    groups: file.groups.filter(({ id }) => !postponed.includes(id))
      .map((group) => ({ ...group, keys: without(group.keys, held) })),
    ...file.regions && { regions: file.regions.filter(({ group }) => !postponed.includes(group)) },
    // The size of data files follows from it, and must be the same at every node.
    firstGroups: file.groups.length,
    edit: { ranges: held.map(({ from, to }) => ({ from, to })), isAwaited: true },
  };
}

export function without(ranges: readonly KeyRange[], others: readonly KeyRange[]): readonly KeyRange[] {
  return others.reduce((left, other) => withoutRange(left, other), ranges);
}
