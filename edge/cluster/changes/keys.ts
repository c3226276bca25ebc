/** Changes of key ownership: new groups and key moves. */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import {
  compareKeys,
  covers,
  differenceOf,
  indexFrom,
  overlapsAny,
  rangeAt,
  spanOf,
  withDifference,
  withoutRange,
  withRange,
} from "../../../core/key_ranges.ts";
import { type Arrival, type GroupSpec, type KeyRange, metaId, nextGroupOf } from "../../../core/topology.ts";
import type { Change } from "../document/change.ts";
import {
  type ClusterDocument,
  groupsNeeded,
  isActive,
  type KeyMove,
  type MoveJob,
  movesOf,
  withGroupReplaced,
} from "../document/document.ts";
import { isSame, learnersNamed, learnersOf } from "./learners.ts";
import { cancelled, follows } from "./log_moves.ts";
import { contains, isBefore, overlap } from "../document/ranges.ts";
import { checkCanVote, groupNamed, namesOf, nodeNamed, quote, quoted, refuse } from "../document/refusals.ts";

const nameRule = /^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$/;
const moveInProgress = "other keys are still moving; retry when that move is complete";
/** A move between regions takes about 2 s even without keys, so this bounds the rate of `place`. */
export const openMovesMax = 512;

export interface NewGroup {
  readonly acceptors: readonly string[];
  /** Default: every node. */
  readonly learners?: readonly string[] | undefined;
}

/** `incarnations`: the current incarnation of each reachable node. */
export function addGroup(
  name: string,
  { acceptors, learners }: NewGroup,
  incarnations: ReadonlyMap<NodeId, number>,
): Change {
  return (document) => {
    const voters = acceptors.map((one) => nodeNamed(document, one));
    const names = voters.map((node) => node.name).join(",");
    if (voters.length === 0) refuse(`group ${quote(name)} needs at least one acceptor`, "nodes ls");
    if (!nameRule.test(name)) {
      const rule = `a group's name must consist of letters, digits, "_", "." and "-", not ${quote(name)}`;
      refuse(rule, `groups add asia --acceptors ${names}`);
    }
    const everybody = document.nodes.map((node) => node.id);
    const withReplicas = (): readonly NodeId[] =>
      learners === undefined
        ? everybody
        : learnersNamed(document, learners, { name, acceptors: voters.map((node) => node.id) });
    if (document.groups.some((group) => group.name === name)) {
      const known = groupNamed(document, name);
      if (known.acceptors.join() !== voters.map((node) => node.id).join()) {
        refuse(
          `group ${name} already exists with other acceptors`,
          `groups set ${name} --acceptors ${names}`,
          { kind: "already-exists", subject: name },
        );
      }
      if (learners === undefined || isSame(learnersOf(known), withReplicas())) return document;
      refuse(
        `group ${name} already exists with other learners`,
        `groups set ${name} --learners ${namesOf(document, withReplicas()).join()}`,
        { kind: "already-exists", subject: name },
      );
    }
    for (const node of voters) {
      checkCanVote(document, node);
      if (voters.filter(({ id }) => id === node.id).length > 1) {
        refuse(`${node.name} cannot vote twice`, `groups add ${name} --acceptors ${node.name}`);
      }
      if (!incarnations.has(node.id)) {
        refuse(
          `${node.name} cannot be reached, and a new group needs all its acceptors to be up`,
          "nodes ls",
          { kind: "absent-acceptor", subject: node.name },
        );
      }
    }
    const id = nextGroupOf(document);
    if (id >= metaId) refuse("all group ids are used up", "groups ls");
    const majority = Math.floor(voters.length / 2) + 1;
    const quorums = { acceptors: voters.map((node) => node.id), q1: majority, q2: majority };
    const group: GroupSpec = {
      id,
      name,
      ...quorums,
      founders: { ...quorums, lives: voters.map((node) => incarnations.get(node.id)!) },
      learners: withReplicas(),
      proposers: everybody,
      members: everybody,
      shape: "star",
      leadMicros: 0,
      spans: [],
      keys: [],
    };
    return { ...document, groups: [...document.groups, group] };
  };
}

/** Starts moving the range [`from`, `to`), which must belong to one group. */
export function startMove(from: string, to: string | null, targetName: string): Change {
  return (document) => {
    const target = checkMovable(document, { from, to }, targetName);
    const source = document.groups.find(({ keys }) => covers(keys, { from, to }));
    if (source === undefined) {
      const text = "these keys belong to several groups; move the range of each group separately";
      refuse(text, "keys ls", { kind: "several-groups" });
    }
    const moves = movesOf(document);
    const wanted = { from, to, source: source.id, target: target.id };
    const isRepeated = moves.some((move) =>
      isActive(move) && move.from === from && move.to === to && move.target === target.id
    );
    if (isRepeated) return document;
    const overlapping = moves.filter((move) => overlap(move, wanted));
    const active = overlapping.find(isActive);
    if (active !== undefined) refuseMoving(document, active);
    if (source.id === target.id) return document;
    // A group finishes all steps of one move before it starts another move of the same keys.
    const busy = overlapping.flatMap(groupsLeft).find((group) => group === source.id || group === target.id);
    if (busy !== undefined) {
      const subject = nameOf(document, busy);
      const text =
        `group ${subject} has yet to clean up after an earlier move of these keys; retry when it has`;
      refuse(text, "keys ls", { kind: "cleanup-pending", subject });
    }
    return withNewMove(document, wanted);
  };
}

/** Returns the target, unless no keys could move there. */
export function checkMovable(
  document: ClusterDocument,
  { from, to }: KeyRange,
  targetName: string,
): GroupSpec {
  if (document.order.merge !== "ts") {
    refuse(
      'keys can move only with cluster.merge = "ts", whose versions keep increasing across groups',
      "keys ls",
    );
  }
  return checkTarget(document, { from, to }, targetName);
}

/**
 * Gives a group a range that the cluster was founded without. Nothing has to move. Null if some of the
 * keys have an owner, or lack one only during a move.
 */
export function withUnowned(
  document: ClusterDocument,
  range: KeyRange,
  targetName: string,
): ClusterDocument | null {
  const isOwned = document.groups.some(({ keys }) => overlapsAny(keys, range));
  if (isOwned || movesOf(document).some((move) => overlap(move, range))) return null;
  const target = checkOwner(document, range, targetName);
  return withGroupReplaced(document, { ...target, keys: withRange(target.keys, range) });
}

/** Returns a group that is to own keys without a move. */
export function checkOwner(document: ClusterDocument, range: KeyRange, targetName: string): GroupSpec {
  const target = checkTarget(document, range, targetName);
  if (target.isNew || target.closed !== undefined) {
    refuse(`group ${targetName} ${target.isNew ? "has yet to begin" : "is being removed"}`, "groups ls");
  }
  return target;
}

function checkTarget(document: ClusterDocument, { from, to }: KeyRange, targetName: string): GroupSpec {
  checkRange(from, to);
  const target = groupNamed(document, targetName);
  if (target.spans.length > 0) refuse(`group ${targetName} spans others, and cannot own keys`, "groups ls");
  return target;
}

export function refuseMoving(document: ClusterDocument, move: KeyMove): never {
  const target = nameOf(document, move.target);
  refuse(
    `${rangeText(move)} are still moving to group ${target}`,
    move.stage === "copying" ? keysCommand("cancel", target, move) : "keys ls",
    { kind: "move-in-progress", facts: { keysTo: target } },
  );
}

export function withNewMove(document: ClusterDocument, wanted: Omit<KeyMove, "number">): ClusterDocument {
  const number = (document.moves ?? 0) + 1;
  const move: KeyMove = { number, ...wanted, stage: "copying" };
  return { ...document, moves: number, openMoves: [...document.openMoves ?? [], move] };
}

/**
 * Cancels the moves and jobs to this group that overlap the range, if there are any, and the logs that would follow them.
 * What a job has finished copying stays there.
 */
export function cancelMoves(from: string, to: string | null, targetName: string): Change {
  return (document) => {
    checkRange(from, to);
    const target = groupNamed(document, targetName);
    const moves = movesOf(document).filter((move) =>
      move.target === target.id && overlap(move, { from, to })
    );
    const cancellable = moves.filter((move) => move.stage === "copying");
    const isMeant = ({ id, source, next, ...job }: MoveJob): boolean => {
      if (job.target !== target.id || !overlap(job, { from, to })) return false;
      // A job with one range is cancelled like its move.
      if (next === undefined) return job.ranges > 1 && cancellable.some((move) => move.job === id);
      return source === undefined || moves.some((move) => move.job === id) ||
        document.groups.some((group) => group.id === source && overlapsAny(group.keys, { from, to }));
    };
    const jobs = (document.moveJobs ?? []).filter(isMeant).map(({ id }) => id);
    if (jobs.length > 0) return withCancelled(document, cancellable, jobs);
    const late = moves.find((move) => isActive(move) && move.stage !== "copying");
    if (late !== undefined) {
      const why = late.stage === undefined
        ? "was begun by a release before 0.1.2, so nothing records whether that group already accepts writes to them"
        : "has finished copying, so that group may already have accepted writes to them";
      refuse(
        `the move of ${
          rangeText(late)
        } to group ${targetName} ${why}. It completes when both groups have a quorum`,
        cancellable.length === 0 ? "doctor" : keysCommand("cancel", targetName, cancellable[0]!),
        { kind: "already-moved" },
      );
    }
    const moved = moves.find(({ isOver }) => isOver);
    if (moved !== undefined && cancellable.length === 0) {
      refuse(`${rangeText(moved)} have already moved to group ${targetName}`, "keys ls", {
        kind: "already-moved",
      });
    }
    return withCancelled(document, cancellable);
  };
}

/** Cancels moves that are still copying, their jobs and the further `jobs`, and the logs that would follow them. */
export function withCancelled(
  document: ClusterDocument,
  moves: readonly KeyMove[],
  jobs: readonly number[] = [],
): ClusterDocument {
  const ended = new Set<number | undefined>([...jobs, ...moves.flatMap(({ job }) => job ?? [])]);
  const all = movesOf(document).filter((move) =>
    moves.includes(move) || move.stage === "copying" && ended.has(move.job)
  );
  const rest = cancelled(
    ended.size === 0
      ? document
      : { ...document, moveJobs: document.moveJobs!.filter(({ id }) => !ended.has(id)) },
    (logs) => ended.has(logs.job) || all.some((move) => follows(logs, move)),
  );
  return all.reduce((next, move) => withMove(next, { ...move, stage: "cancelled" }), rest);
}

/** Advances the move to `stage` if it is still in the preceding one. */
export function advanceMove({ number }: KeyMove, stage: "committed" | "reclaimed"): Change {
  return (document) => {
    const move = moveIn(document, number);
    const before = stage === "committed" ? "copying" : "cancelled";
    return move?.stage === before ? withMove(document, { ...move, stage }) : document;
  };
}

/** The groups in which the move has steps left. */
export function groupsLeft(move: KeyMove): readonly GroupId[] {
  return move.stage === "cancelled" ? [move.source, move.target] : groupsNeeded(move);
}

export function moveIn(document: ClusterDocument, number: number): KeyMove | undefined {
  return movesOf(document).find((move) => move.number === number);
}

function withMove(document: ClusterDocument, move: KeyMove): ClusterDocument {
  if (move.stage === undefined) return { ...document, move };
  return {
    ...document,
    openMoves: document.openMoves!.map((one) => one.number === move.number ? move : one),
  };
}

function nameOf({ groups }: ClusterDocument, id: GroupId): string {
  return groups.find((group) => group.id === id)!.name;
}

function checkRange(from: string, to: string | null): void {
  if (to !== null && isBefore(to, from, true)) {
    const about = { kind: "invalid-value", facts: { isEmptyRange: true } } as const;
    refuse(`the range from ${quote(from)} to ${quote(to)} is empty`, "keys ls", about);
  }
}

/** Returns the command line, without the leading `carillon`. */
export function keysCommand(verb: "move" | "cancel", group: string, { from, to }: KeyRange): string {
  return [
    `keys ${verb} ${group}`,
    ...(from === "" ? [] : [`--from ${quoted(from)}`]),
    ...(to === null ? [] : [`--before ${quoted(to)}`]),
  ].join(" ");
}

/** Describes the range as the subject of a sentence. */
export function rangeText({ from, to }: KeyRange): string {
  const parts = [from === "" ? "" : `from ${quote(from)}`, to === null ? "" : `before ${quote(to)}`];
  return ["all keys", ...parts.filter((part) => part !== "")].join(" ");
}

/** Splits the range that contains `key`: the keys from there to its end move to another group. */
export function splitKeys(key: string, targetName: string): Change {
  return (document) => {
    const range = document.groups.flatMap(({ keys }) => rangeAt(keys, key) ?? [])[0];
    if (range === undefined) refuse(`no group owns the key ${quote(key)}`, "keys ls");
    return startMove(key, range.to, targetName)(document);
  };
}

/** Undoes a split: the range that begins at `key` moves to the group that has the keys before it. */
export function mergeKeys(key: string): Change {
  return (document) => {
    const { groups } = document;
    const range = groups.flatMap(({ keys }) => rangeAt(keys, key) ?? []).find(({ from }) => from === key);
    if (range === undefined) {
      // A boundary that a move in progress will create is not listed yet.
      if (movesOf(document).some((move) => isActive(move) && (move.from === key || move.to === key))) {
        refuse(moveInProgress, "keys ls");
      }
      return document;
    }
    const before = groups.find(({ keys }) => keys[indexFrom(keys, key) - 1]?.to === key);
    if (before === undefined) refuse(`no group owns the keys just before ${quote(key)}`, "keys ls");
    return startMove(key, range.to, before.name)(document);
  };
}

/** Transfers ownership to the targets, so that requests are routed there. It copies each group's ranges only once. */
export function switchKeys(...wanted: readonly KeyMove[]): Change {
  return (document) => {
    const moves: KeyMove[] = [];
    let next = document;
    for (const one of wanted) {
      const move = moveIn(next, one.number);
      if (move === undefined || move.isOver || (move.stage ?? "committed") !== "committed") continue;
      moves.push(one);
      next = withMove(next, { ...move, isOver: true });
    }
    if (moves.length === 0) return document;
    return {
      ...next,
      groups: document.groups.map((group) =>
        switched(group, moves.filter(({ source, target }) => source === group.id || target === group.id))
      ),
    };
  };
}

/** The group after moves of which it is the source or the target. */
function switched(group: GroupSpec, moves: readonly KeyMove[]): GroupSpec {
  if (moves.length === 0) return group;
  const near = touching(group.keys, moves);
  let [keys, arrivals] = [near, group.arrivals ?? []];
  for (const { number, from, to, source } of moves) {
    const isSource = source === group.id;
    keys = (isSource ? withoutRange : withRange)(keys, { from, to });
    arrivals = arrivals.filter((arrival) => !contains({ from, to }, arrival));
    if (isSource) continue;
    arrivals = limited([...arrivals, { from, to, move: number }].sort((a, b) => a.move - b.move));
  }
  return { ...group, keys: withDifference(group.keys, differenceOf(near, keys)), arrivals };
}

/** The ranges that an edit of `edited` can change: those that overlap one, and their neighbours. */
function touching(ranges: readonly KeyRange[], edited: readonly KeyRange[]): readonly KeyRange[] {
  const near = edited.flatMap((range) => {
    const [start, end] = spanOf(ranges, range);
    return ranges.slice(Math.max(0, start - 1), end + 1);
  });
  return [...new Set(near)].sort((a, b) => compareKeys(a.from, b.from));
}

/** A group tracks this many of its latest incoming moves individually. */
const arrivalsMax = 16;

/** Merges the two oldest arrivals if there are too many. Replicas may then wait for keys that they already have. */
function limited(arrivals: readonly Arrival[]): readonly Arrival[] {
  if (arrivals.length <= arrivalsMax) return arrivals;
  const [a, b, ...rest] = arrivals as [Arrival, Arrival];
  const from = isBefore(a.from, b.from) ? a.from : b.from;
  const to = a.to === null || b.to === null ? null : isBefore(a.to, b.to) ? b.to : a.to;
  return [{ from, to, move: b.move }, ...rest];
}

/** Deletes the record of a move whose cleanup is complete. */
export function endMove({ number }: KeyMove): Change {
  return (document) => {
    const move = moveIn(document, number);
    if (move === undefined) return document;
    if (move !== document.move) {
      return {
        ...document,
        openMoves: document.openMoves!.filter((one) => one !== move),
      };
    }
    const { move: _, ...rest } = document;
    return rest;
  };
}
