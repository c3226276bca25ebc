/** The configuration changes that close groups for a restore, and open them. */
import type { GroupSpec } from "../../core/topology.ts";
import { awaitedBackup } from "../../services/call/restoring.ts";
import type { Change } from "./changes.ts";
import { type ClusterDocument, withGroupReplaced } from "./document.ts";
import { groupNamed, refuse } from "./refusals.ts";

/** Nodes of earlier releases would serve the data all the same. */
export function checkCanClose(commandLevel: number): void {
  if (commandLevel >= 4) return;
  refuse(
    "data can be closed for a restore only once the upgrade to 0.3.0 is finished, so stop the applications instead",
    "doctor",
  );
}

/** Closes the named groups or regions. Default: the whole cluster. */
export function close(backup: string, names?: readonly string[]): Change {
  return (document) => {
    if (names === undefined) {
      if (document.restoring === backup) return document;
      // The operator has chosen another backup for a new cluster.
      const isNew = document.restoring !== undefined && document.restoring === document.restoredFrom;
      return { ...document, restoring: backup, ...isNew && { restoredFrom: backup } };
    }
    return groupsNamed(document, names).filter(({ restoring }) => restoring !== backup)
      .reduce((next, group) => withGroupReplaced(next, { ...group, restoring: backup }), document);
  };
}

/** Closes the groups that a give-up adds. A group that was closed when it was lost stays so. */
export function closing(giveUp: Change, backup: string | undefined): Change {
  return (document, down) => {
    const next = giveUp(document, down);
    if (next === document) return document;
    const groups = next.groups.map((group) => {
      const before = document.groups.find(({ name }) => name === group.name)!;
      const restoring = backup ?? before.restoring;
      return before.id === group.id || restoring === undefined ? group : { ...group, restoring };
    });
    return { ...next, groups };
  };
}

/** Opens the named groups or regions, and records that their losses are dealt with. Default: all. */
export function open(names?: readonly string[]): Change {
  return (document) => {
    const named = groupsNamed(document, names);
    const closed = named.filter((group) => awaitedBackup(document, group) !== undefined);
    const lost =
      document.lostGroups?.filter(({ name, isRestored }) =>
        !isRestored && (names === undefined || named.some((group) => group.name === name))
      ) ?? [];
    if (closed.length + lost.length === 0) return document;
    const { restoring: _, lostGroups, ...rest } = document;
    return {
      ...rest,
      groups: document.groups.map((group) => {
        const { restoring: _, ...opened } = group;
        return closed.includes(group) ? opened : group;
      }),
      ...lostGroups &&
        { lostGroups: lostGroups.map((one) => lost.includes(one) ? { ...one, isRestored: true } : one) },
    };
  };
}

function groupsNamed(document: ClusterDocument, names: readonly string[] | undefined): readonly GroupSpec[] {
  if (names !== undefined && document.restoring !== undefined) {
    refuse("the whole cluster is closed for a restore, and opens only as a whole", "backup open --help");
  }
  return names?.map((name) => groupNamed(document, name)) ?? document.groups;
}
