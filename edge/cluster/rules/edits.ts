/** The rule for an edited configuration file, and the advice that ends with the keys moved (docs/design/placement.md#edited-files). */
import type { CarillonError } from "../../../core/errors.ts";
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { overlapsAny, withRange } from "../../../core/key_ranges.ts";
import { errorFrom, type Parts } from "../../../core/reasons.ts";
import { groupById, groupName, type KeyRange, type Topology } from "../../../core/topology.ts";
import { etcdKeys } from "../../../services/machines/kv/etcd_layout.ts";
import { keysCommand, rangeText } from "../changes/keys.ts";
import type { ClusterDocument } from "../document/document.ts";
import { type Owner, type Reassigned, without } from "../document/layout.ts";
import type { RegionalTopology } from "../document/policy.ts";
import { postpone } from "./rule.ts";

export interface HarmfulEdit {
  readonly file: RegionalTopology;
  /** What the file had before. Its nodes are unknown if only the configuration group has recorded it. */
  readonly before: { readonly groups: readonly Owner[]; readonly nodes?: readonly NodeId[] };
  readonly ranges: readonly Reassigned[];
  /** Those of `ranges` that have keys, and `etcdKeys` if they are in use and would be split. Not empty. */
  readonly hidden: readonly Reassigned[];
}

/** The first change stores the file, which would make its edit permanent. */
export function checkEditAccepted({ edit }: ClusterDocument): void {
  if (edit !== undefined) postponeUnaccepted();
}

export function postponeUnaccepted(): never {
  postpone({
    kind: "edited-file",
    text: "this node's configuration file gives keys to other groups, and that edit has yet to be accepted",
    remark: ". Nothing was changed. Start all nodes with the same file, or this one with its previous file",
    next: "carillon doctor",
  });
}

/** The group that owns all of etcd's keys before the edit, if several groups own them after it. */
export function splitsEtcd(before: readonly Owner[], after: readonly Owner[]): GroupId | undefined {
  const [was, is] = [before, after].map((groups) => groups.filter(({ keys }) => overlapsAny(keys, etcdKeys)));
  return was!.length === 1 && is!.length > 1 ? was![0]!.id : undefined;
}

export function hidesKeys(edit: HarmfulEdit): CarillonError {
  return errorFrom("config", { ...adviceOn(edit), action: "use this configuration" });
}

export function adviceOn(edit: HarmfulEdit): Parts & { readonly remark: string } {
  const { file, hidden } = edit;
  const first = hidden[0]!;
  const subject = groupName(file, first.source);
  const owner = first.target === undefined ? "no group" : `group "${groupName(file, first.target)}"`;
  const others = hidden.length > 1 ? `, like those of ${hidden.length - 1} more of its ranges` : "";
  const text = isEtcd(first)
    ? `it splits ${rangeText(etcdKeys)}, which etcd clients use and group "${subject}" stores`
    : `it gives ${
      rangeText(first)
    } to ${owner}, but group "${subject}" stores some, which would be hidden${others}`;
  // Without an edit in its own record, the node may have missed one, and undoing that at its peers would stop them too.
  const restore = edit.before.nodes === undefined && file.nodes.length > 1
    ? "If this node's file is outdated, copy the groups and key ranges from the file of a running node, " +
      "and only restart this one. Otherwise restore"
    : "Restore";
  const undo =
    `. Nothing was deleted: an edit moves no data. ${restore} the previous groups and key ranges ` +
    "in the file of every node, and restart the nodes that had the edit";
  const about = { kind: "edited-file", subject, text } as const;
  if (file.order.merge !== "ts") {
    return {
      ...about,
      remark: `${undo}. With cluster.merge = "rr", keys cannot move, so delete them before such an edit`,
    };
  }
  const unowned = hidden.some((range) => range.target === undefined && !isEtcd(range))
    ? ". Keys that no group is to own must be deleted before such an edit"
    : "";
  const commands = commandsFor(edit);
  if (commands.length === 0) return { ...about, remark: undo + unowned };
  return {
    ...about,
    remark: `${undo}${unowned}. Then ${prerequisitesOf(edit)}move the keys`,
    next: commands.map((command) => `carillon ${command}`).join(" && "),
  };
}

/** They give every reassigned range to its new owner, including the empty ones. */
function commandsFor(edit: HarmfulEdit): string[] {
  const { file, hidden, ranges } = edit;
  const moves = new Map<GroupId, readonly KeyRange[]>();
  const keepsEtcd = hidden.some(isEtcd);
  const etcdTarget = ranges.find((range) => range.target !== undefined && overlapsAny([etcdKeys], range))
    ?.target;
  for (const { from, to, target } of ranges) {
    if (target === undefined) continue;
    const parts = without([{ from, to }], keepsEtcd ? [etcdKeys] : []);
    const all = [...parts, ...keepsEtcd && target === etcdTarget ? [etcdKeys] : []];
    moves.set(target, all.reduce((sum, part) => withRange(sum, part), moves.get(target) ?? []));
  }
  const names = (ids: readonly NodeId[]): string => namesIn(file, ids).join();
  return [
    ...newTargets(edit).map((id) => {
      const { name, acceptors, learners } = groupById(file, id);
      return `groups add ${name} --acceptors ${names(acceptors)} --learners ${names(learners)}`;
    }),
    ...[...moves].flatMap(([id, keys]) =>
      keys.map((range) => keysCommand("move", groupName(file, id), range))
    ),
  ];
}

function prerequisitesOf(edit: HarmfulEdit): string {
  const { file, before: { nodes } } = edit;
  const needed = newTargets(edit).map((id) => groupById(file, id)).flatMap((
    { acceptors, learners },
  ) => [...acceptors, ...learners]);
  const missing = [...new Set(needed)].filter((id) => nodes !== undefined && !nodes.includes(id));
  return missing.length === 0
    ? ""
    : `add ${namesIn(file, missing).join(", ")} with "carillon nodes invite", and `;
}

function newTargets({ before, ranges }: HarmfulEdit): GroupId[] {
  const targets = new Set(ranges.flatMap(({ target }) => target ?? []));
  return [...targets].filter((target) => before.groups.every(({ id }) => id !== target));
}

function isEtcd({ from, to, target }: Reassigned): boolean {
  return target === undefined && from === etcdKeys.from && to === etcdKeys.to;
}

function namesIn({ nodes }: Topology, ids: readonly NodeId[]): string[] {
  return ids.map((id) => nodes.find((node) => node.id === id)!.name);
}
