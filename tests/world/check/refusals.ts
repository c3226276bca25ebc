/** The reasons for which the manual lets a node refuse a change, and whether each holds. It shares no code with the product's checks. */
import type { GroupId } from "../../../core/ids.ts";
import type { ErrorKind } from "../../../core/reason_kinds.ts";
import type { GroupSpec, KeyRange } from "../../../core/topology.ts";
import type { ClusterDocument, ClusterNode, KeyMove } from "../../../edge/cluster/document/document.ts";
import type { LogSelection } from "../../../services/log/selection.ts";
import { policyOf } from "../../../edge/cluster/document/policy.ts";
import { because, type Facts } from "./facts.ts";

/** What an order names. One without keys or logs may affect any. */
export interface Subject extends Partial<KeyRange> {
  readonly kind?: string;
  readonly group?: string;
  readonly selection?: LogSelection;
}

interface Situation {
  /** The configuration to which the node has applied the order. */
  readonly document: ClusterDocument;
  readonly subject: Subject;
  readonly refusal: Facts;
  /** The group or node that is the refusal's subject. */
  readonly group: GroupSpec | undefined;
  readonly node: ClusterNode | undefined;
}

interface Reason {
  /** From docs/operating/cluster-changes.md. */
  readonly manual: string;
  readonly kinds: readonly ErrorKind[];
  readonly holds: (situation: Situation) => boolean | undefined;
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
    kinds: ["unknown-group"],
    holds: ({ refusal, group }) => refusal.subject !== undefined && !group,
  },
  "unknown node": {
    manual: unknown,
    kinds: ["unknown-node"],
    holds: ({ refusal, node }) => refusal.subject !== undefined && !node,
  },
  // The configuration does not list logs. work/catalog.ts checks the catalog's responses.
  "unknown log": {
    manual: unknown,
    kinds: ["unknown-log"],
    holds: ({ subject: { selection } }) => selection && "name" in selection,
  },
  "empty range": {
    manual: unknown,
    kinds: ["invalid-value"],
    holds: ({ subject, refusal }) => "isEmptyRange" in refusal.details && !overlaps(subject, subject),
  },
  "closed group": {
    manual: closing,
    kinds: ["being-removed"],
    holds: ({ document, group, refusal }) =>
      group && lacks(refusal, "region") &&
      (group.closed ?? policyOf(document, group.id)?.successor) !== undefined,
  },
  "leaving target": {
    manual: closing,
    kinds: ["leaving-target"],
    holds: ({ document, group, refusal }) =>
      group && lacks(refusal, "region", "shard") && policyOf(document, group.id)?.successor !== undefined,
  },
  "closed global data": {
    manual: closing,
    kinds: ["being-removed"],
    holds: ({ document, refusal }) =>
      refusal.subject === undefined &&
      document.regions?.some((one) =>
        one.group === groupIn(document, "global")?.id && one.successor !== undefined
      ),
  },
  "emptied shard": {
    manual: "moves into the shard are refused",
    kinds: ["leaving-target"],
    holds: ({ document, group, refusal }) =>
      group && "shard" in refusal.details && document.regions?.some(({ emptying }) => emptying === group.id),
  },
  "several shards": {
    manual: "`1`, and then `off`",
    kinds: ["several-shards"],
    holds: ({ document, group }) =>
      document.regions?.some((one) => one.group === group?.id && one.moreGroups?.length),
  },
  "group of a policy": {
    manual: "An adopted group may later be removed like any shard",
    kinds: ["placed-group"],
    holds: ({ document, group }) =>
      group && document.regions?.some(({ moreGroups }) => moreGroups?.includes(group.id)),
  },
  "taken name": {
    manual: "a new group whose name is taken",
    kinds: ["already-exists"],
    holds: ({ group, subject }) => group && group.name === subject.group,
  },
  "leaving node": {
    manual: unfit,
    kinds: ["being-removed"],
    holds: ({ node }) => node?.isLeaving,
  },
  "invited node": {
    manual: unfit,
    kinds: ["not-joined"],
    holds: ({ node }) => node && isInvited(node),
  },
  "moving keys": {
    manual: unfinished,
    kinds: ["move-in-progress"],
    holds: ({ document, subject, refusal: { details } }) =>
      [...keyMoves(document).filter(isUnderWay), ...document.moveJobs ?? []]
        .some((move) => move.target === groupIn(document, details["keysTo"])?.id && overlaps(move, subject)),
  },
  "cleanup": {
    manual: unfinished,
    kinds: ["cleanup-pending"],
    holds: ({ document, subject, group }) =>
      keyMoves(document).some((move) =>
        !isUnderWay(move) && involves(move, group) && overlaps(move, subject)
      ),
  },
  "moving logs": {
    manual: unfinished,
    kinds: ["move-in-progress"],
    holds({ document, subject: { selection = { prefix: "" } }, refusal: { details } }): boolean {
      const { logMoves = [], moveJobs = [] } = document;
      const group = groupIn(document, details["logsTo"]);
      return logMoves.some((move) =>
        move.target === group?.id && !move.isLast && overlaps(namesIn(move.selection), namesIn(selection))
      ) ||
        moveJobs.some(({ target, logs }) => target === group?.id && logs !== undefined);
    },
  },
  "late cancellation": {
    manual: "A move cannot be cancelled after its final copy",
    kinds: ["already-moved"],
    holds: ({ document, subject }) =>
      subject.kind === "cancel-keys" &&
      keyMoves(document).some((move) =>
        move.target === groupIn(document, subject.group)?.id && overlaps(move, subject) &&
        (move.stage ?? "committed") === "committed"
      ),
  },
  "spanned logs": {
    manual: "a move of logs from or to a spanned group",
    kinds: ["spanned-group"],
    holds: ({ document, group }) => group && document.groups.some(({ spans }) => spans.includes(group.id)),
  },
  "restore": {
    manual: "a move out of a group that is closed for a restore",
    kinds: ["closed-source", "closed-target"],
    holds: ({ group }) => group?.restoring !== undefined,
  },
  "busy group": { manual: busy, kinds: ["move-in-progress"], holds: isBusy },
  "group with keys": {
    manual: "The command refuses one that still has keys or logs",
    kinds: ["not-empty"],
    holds: ({ group, refusal }) => group && group.keys.length > 0 && lacks(refusal, "logs", "region"),
  },
  "only acceptor": {
    manual: needed,
    kinds: ["still-needed"],
    holds: ({ document, refusal: { details }, node }) =>
      details["role"] === "acceptor" &&
      groupIn(document, details["group"])?.acceptors.every((id) => id === node?.id),
  },
  "only learner": {
    manual: needed,
    kinds: ["still-needed"],
    holds({ document, refusal: { details }, node }): boolean | undefined {
      const group = groupIn(document, details["group"]);
      return details["role"] === "learner" && (group?.next ?? group)?.learners.every((id) => id === node?.id);
    },
  },
  "last node of a region": {
    manual: needed,
    kinds: ["still-needed"],
    holds: ({ document, refusal, node }) =>
      node && node.region === refusal.details["region"] &&
      document.nodes.every((one) =>
        one === node || one.region !== node.region || one.isLeaving || isInvited(one)
      ),
  },
};

/** The name of the reason that the refusal gives, if the manual has it and it holds. */
export function validReason(refusal: Facts, document: ClusterDocument, subject: Subject): string | undefined {
  const node = document.nodes.find(({ name }) => name === refusal.subject);
  const situation = { document, subject, refusal, node, group: groupIn(document, refusal.subject) };
  return Object.entries(reasons).find(([, { kinds, holds }]) =>
    because(...kinds)(refusal) && holds(situation)
  )?.[0];
}

export function isInvited({ keys }: ClusterNode): boolean {
  return keys.some((key) => key.startsWith("cj1_"));
}

/** Refusals that share a kind differ in their details. A region may have the name of a group. */
function lacks({ details }: Facts, ...names: readonly string[]): boolean {
  return !names.some((name) => name in details);
}

function groupIn({ groups }: ClusterDocument, name: unknown): GroupSpec | undefined {
  return groups.find((group) => group.name === name);
}

function keyMoves({ move, openMoves = [] }: ClusterDocument): KeyMove[] {
  return [...move ? [move] : [], ...openMoves];
}

function isUnderWay({ isOver, stage = "copying" }: KeyMove): boolean {
  return !isOver && (stage === "copying" || stage === "committed");
}

function isBusy({ document, group }: Situation): boolean {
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
