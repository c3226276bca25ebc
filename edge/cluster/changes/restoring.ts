/** The configuration changes that close groups for a restore, and open them. */
import type { GroupId } from "../../../core/ids.ts";
import { allGroups, type GroupSpec } from "../../../core/topology.ts";
import { awaitedBackup } from "../../../services/call/restore/restoring.ts";
import type { Change } from "../document/change.ts";
import {
  type ClusterDocument,
  type MoveJob,
  type MoveProgress,
  movesOf,
  withGroupReplaced,
} from "../document/document.ts";
import { groupNamed, quote, refuse } from "../document/refusals.ts";
import { shardsOf } from "../document/policy.ts";
import { withCancelled } from "./keys.ts";
import { cancelled } from "./log_moves.ts";
import { sourcesLeft } from "./move_jobs.ts";

/** Closes the named groups or regions. Default: the whole cluster. */
export function close(backup: string, names?: readonly string[]): Change {
  return (document) => {
    if (names === undefined) {
      if (document.restoring === backup) return document;
      // The operator has chosen another backup for a new cluster.
      return { ...document, restoring: backup, ...awaitsFirstRestore(document) && { restoredFrom: backup } };
    }
    return groupsNamed(document, names).filter(({ restoring }) => restoring !== backup)
      .reduce(
        (next, group) => withGroupReplaced(withoutMoves(next, group), { ...group, restoring: backup }),
        document,
      );
  };
}

/**
 * Cancels what would be refused once the group is closed. Moves that have finished copying complete.
 *
 * The cancelled moves and jobs cannot wait for the restore instead, because the restore would wait for them.
 */
function withoutMoves(document: ClusterDocument, group: GroupSpec): ClusterDocument {
  const involves = ({ source, target }: MoveJob | MoveProgress): boolean =>
    source === group.id || target === group.id;
  const moves = movesOf(document).filter((move) => move.stage === "copying" && involves(move));
  const jobs = (document.moveJobs ?? []).filter((job) =>
    involves(job) || sourcesLeft(document, job).includes(group)
  );
  return cancelled(withCancelled(document, moves, jobs.map(({ id }) => id)), involves);
}

/** Closes the groups that a give-up adds. A group that was closed when it was lost stays so. */
export function closing(giveUp: Change, backup: string | undefined): Change {
  return (document, down) => {
    const next = giveUp(document, down);
    if (next === document) return document;
    const groups = next.groups.map((group) => {
      const before = document.groups.find(({ name }) => name === group.name)!;
      const restoring = before.restoring ?? backup;
      return before.id === group.id || restoring === undefined ? group : { ...group, restoring };
    });
    return { ...next, groups };
  };
}

export function awaitsFirstRestore({ restoredFrom, meta }: ClusterDocument): boolean {
  return restoredFrom !== undefined && meta.restoredAt === undefined;
}

/** Those of the named groups or regions that are closed. Default: of all, including the configuration group. */
export function closedGroups(document: ClusterDocument, names?: readonly string[]): readonly GroupSpec[] {
  return groupsNamed(document, names).filter((group) => awaitedBackup(document, group) !== undefined);
}

/** Opens `closedGroups`, and records that the losses of all named groups are dealt with. `ends`: see `restoredAt`. */
export function open(names: readonly string[] | undefined, ends: ReadonlyMap<GroupId, string>): Change {
  return (document) => {
    const [named, closed] = [groupsNamed(document, names), closedGroups(document, names)];
    const lost =
      document.lostGroups?.filter(({ name, isRestored }) =>
        !isRestored && (names === undefined || named.some((group) => group.name === name))
      ) ?? [];
    if (closed.length + lost.length === 0) return document;
    const opened = (group: GroupSpec): GroupSpec => {
      if (!closed.includes(group)) return group;
      const { restoring: _, ...rest } = group;
      if (group.spans.length > 0) return rest;
      const restoredAt = ends.get(group.id) ??
        refuse(`group ${quote(group.name)} has only just been closed`, "doctor");
      return { ...rest, restoredAt };
    };
    const { restoring: _, lostGroups, ...rest } = document;
    return {
      ...rest,
      groups: document.groups.map(opened),
      meta: opened(document.meta),
      ...lostGroups &&
        { lostGroups: lostGroups.map((one) => lost.includes(one) ? { ...one, isRestored: true } : one) },
    };
  };
}

function groupsNamed(document: ClusterDocument, names: readonly string[] | undefined): readonly GroupSpec[] {
  if (names !== undefined && document.restoring !== undefined) {
    refuse("the whole cluster is closed for a restore, and opens only as a whole", "backup open --help");
  }
  if (names === undefined) return allGroups(document);
  return [...new Set(names.flatMap((name) => shardsNamed(document, name) ?? groupNamed(document, name)))];
}

/** The name of a region stands for all its shards, unless a group has it too. */
function shardsNamed({ groups, regions }: ClusterDocument, name: string): readonly GroupSpec[] | undefined {
  const policy = regions?.find((one) => one.name === name);
  if (policy === undefined || groups.some((group) => group.name === name)) return undefined;
  return groups.filter(({ id, closed }) => shardsOf(policy).includes(id) && closed === undefined);
}
