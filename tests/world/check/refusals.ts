/** The reasons for which the manual lets a node refuse a change, and whether each holds. It shares no code with the product's checks. */
import type { GroupId } from "../../../core/ids.ts";
import type { GroupSpec, KeyRange } from "../../../core/topology.ts";
import type { ClusterDocument, ClusterNode, KeyMove } from "../../../edge/cluster/document/document.ts";
import type { LogSelection } from "../../../services/log/selection.ts";
import { policyOf } from "../../../edge/cluster/document/policy.ts";

/** What an order names. One without keys or logs may affect any. */
export interface Subject extends Partial<KeyRange> {
  readonly kind?: string;
  readonly group?: string;
  readonly selection?: LogSelection;
}

interface Facts {
  /** The configuration to which the node has applied the order. */
  readonly document: ClusterDocument;
  readonly subject: Subject;
  /** Those that the message names. */
  readonly group: GroupSpec | undefined;
  readonly node: ClusterNode | undefined;
}

interface Reason {
  /** From docs/operating/cluster-changes.md. */
  readonly manual: string;
  readonly message: RegExp;
  readonly holds: (facts: Facts) => boolean | undefined;
}

const unknown = "a command that names an unknown node, group or log, or an empty range";
const unfinished = "a move of keys or logs whose earlier move is unfinished";
const busy = "the removal of a group while keys or logs are moving from or to it";
const closing = "a command that names a group that is being removed";
const unfit = "a role for a node that is leaving, or has not joined yet";
const needed =
  "the removal of a group's only acceptor or learner, or of the last node of a region that has a group";

export const reasons: Readonly<Record<string, Reason>> = {
  "unknown group": {
    manual: unknown,
    message: /there is no group "(?<group>.+?)"/,
    holds: ({ group }) => !group,
  },
  "unknown node": { manual: unknown, message: /there is no node "(?<node>.+?)"/, holds: ({ node }) => !node },
  // The configuration does not list logs. work/catalog.ts checks the catalog's responses.
  "unknown log": {
    manual: unknown,
    message: /there is no log/,
    holds: ({ subject: { selection } }) => selection && "name" in selection,
  },
  "empty range": {
    manual: unknown,
    message: /the range from .* is empty/,
    holds: ({ subject }) => !overlaps(subject, subject),
  },
  "closed group": {
    manual: closing,
    message: /group "(?<group>.+?)" is being removed/,
    holds: ({ document, group }) =>
      group && (group.closed ?? policyOf(document, group.id)?.successor) !== undefined,
  },
  "closed global data": {
    manual: closing,
    message: /the group for (?<group>global) data is being removed/,
    holds: ({ document, group }) =>
      document.regions?.some((one) => one.group === group?.id && one.successor !== undefined),
  },
  "emptied shard": {
    manual: "moves into the shard are refused",
    message: /shard "(?<group>.+?)" is being emptied/,
    holds: ({ document, group }) => group && document.regions?.some(({ emptying }) => emptying === group.id),
  },
  "several shards": {
    manual: "`1`, and then `off`",
    message: /region "(?<group>.+?)" can turn shards off only/,
    holds: ({ document, group }) =>
      document.regions?.some((one) => one.group === group?.id && one.moreGroups?.length),
  },
  "group of a policy": {
    manual: "An adopted group may later be removed like any shard",
    message: /group "(?<group>.+?)" belongs to region/,
    holds: ({ document, group }) =>
      group && document.regions?.some(({ moreGroups }) => moreGroups?.includes(group.id)),
  },
  "taken name": {
    manual: "a new group whose name is taken",
    message: /group (?<group>\S+) already exists/,
    holds: ({ group }) => group !== undefined,
  },
  "leaving node": {
    manual: unfit,
    message: /(?<node>\S+) is leaving the cluster/,
    holds: ({ node }) => node?.isLeaving,
  },
  "invited node": {
    manual: unfit,
    message: /(?<node>\S+) has not joined yet/,
    holds: ({ node }) => node && isInvited(node),
  },
  "moving keys": {
    manual: unfinished,
    message: /(all|these) keys .*are still moving to group (?<group>\S+)\. /,
    holds: ({ document, subject, group }) =>
      [...keyMoves(document).filter(isUnderWay), ...document.moveJobs ?? []]
        .some((move) => move.target === group?.id && overlaps(move, subject)),
  },
  "cleanup": {
    manual: unfinished,
    message: /group (?<group>\S+) has yet to clean up/,
    holds: ({ document, subject, group }) =>
      keyMoves(document).some((move) =>
        !isUnderWay(move) && involves(move, group) && overlaps(move, subject)
      ),
  },
  "moving logs": {
    manual: unfinished,
    message: / logs? .*are still moving to group (?<group>\S+)[.;] /,
    holds: ({ document: { logMoves = [], moveJobs = [] }, subject: { selection = { prefix: "" } }, group }) =>
      logMoves.some((move) =>
        move.target === group?.id && !move.isLast && overlaps(namesIn(move.selection), namesIn(selection))
      ) ||
      moveJobs.some(({ target, logs }) => target === group?.id && logs !== undefined),
  },
  "late cancellation": {
    manual: "A move cannot be cancelled after its final copy",
    message: /has finished copying|have already moved/,
    holds: ({ document, subject }) =>
      subject.kind === "cancel-keys" &&
      keyMoves(document).some((move) =>
        move.target === groupIn(document, subject.group)?.id && overlaps(move, subject) &&
        (move.stage ?? "committed") === "committed"
      ),
  },
  "spanned logs": {
    manual: "a move of logs from or to a spanned group",
    message: /another group spans group (?<group>\S+), so logs/,
    holds: ({ document, group }) => group && document.groups.some(({ spans }) => spans.includes(group.id)),
  },
  "restore": {
    manual: "a move out of a group that is closed for a restore",
    message: /group "(?<group>.+?)" is closed for a restore/,
    holds: ({ group }) => group?.restoring !== undefined,
  },
  "busy group": { manual: busy, message: /are moving from or to group "(?<group>.+?)"/, holds: isBusy },
  "busy global data": {
    manual: busy,
    message: /(?<group>global) keys or logs are still moving/,
    holds: isBusy,
  },
  "group with keys": {
    manual: "The command refuses one that still has keys or logs",
    message: /group "(?<group>.+?)" has keys/,
    holds: ({ group }) => group && group.keys.length > 0,
  },
  "only acceptor": {
    manual: needed,
    message: /(?<node>\S+) is the only acceptor of group "(?<group>.+?)"/,
    holds: ({ group, node }) => group?.acceptors.every((id) => id === node?.id),
  },
  "only learner": {
    manual: needed,
    message: /(?<node>\S+) is the only learner of group "(?<group>.+?)"/,
    holds: ({ group, node }) => (group?.next ?? group)?.learners.every((id) => id === node?.id),
  },
  "last node of a region": {
    manual: needed,
    message: /(?<node>\S+) is the last node of region/,
    holds: ({ document, node }) =>
      node &&
      document.nodes.every((one) =>
        one === node || one.region !== node.region || one.isLeaving || isInvited(one)
      ),
  },
};

/** The name of the reason that the message gives, if the manual has it and it holds. */
export function validReason(
  message: string,
  document: ClusterDocument,
  subject: Subject,
): string | undefined {
  return Object.entries(reasons).find(([, reason]) => {
    const match = reason.message.exec(message);
    const node = document.nodes.find(({ name }) => name === match?.groups?.node);
    return match !== null &&
      reason.holds({ document, subject, node, group: groupIn(document, match.groups?.group) });
  })?.[0];
}

export function isInvited({ keys }: ClusterNode): boolean {
  return keys.some((key) => key.startsWith("cj1_"));
}

function groupIn({ groups }: ClusterDocument, name: string | undefined): GroupSpec | undefined {
  return groups.find((group) => group.name === name);
}

function keyMoves({ move, openMoves = [] }: ClusterDocument): KeyMove[] {
  return [...move ? [move] : [], ...openMoves];
}

function isUnderWay({ isOver, stage = "copying" }: KeyMove): boolean {
  return !isOver && (stage === "copying" || stage === "committed");
}

function isBusy({ document, group }: Facts): boolean {
  return [...keyMoves(document), ...document.logMoves ?? [], ...document.moveJobs ?? []].some((move) =>
    involves(move, group)
  );
}

function involves(
  move: { readonly source?: GroupId; readonly target: GroupId },
  group: GroupSpec | undefined,
): boolean {
  return group !== undefined && (move.source === group.id || move.target === group.id);
}

function overlaps(a: Partial<KeyRange>, b: Partial<KeyRange>): boolean {
  return (a.from ?? "") < (b.to ?? "\uffff") && (b.from ?? "") < (a.to ?? "\uffff");
}

function namesIn(selection: LogSelection): KeyRange {
  return "name" in selection
    ? { from: selection.name, to: `${selection.name}\0` }
    : { from: selection.prefix, to: `${selection.prefix}\uffff` };
}
