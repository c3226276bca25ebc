/** Finds the key ranges about which a group and the configuration disagree. All bounds here are binary strings. */
import type { GroupId } from "../../../core/ids.ts";
import { comparePositions, type Position, start } from "../../../core/position.ts";
import type { GroupSpec } from "../../../core/topology.ts";
import {
  holdingsCall,
  type KeyHoldings,
  type KeySource,
  occupiedCall,
} from "../../../services/move/keys/holdings.ts";
import { type KeyRange, overlap } from "../../../services/machines/keys.ts";
import type { Arrival } from "../../../services/machines/kv/arrivals.ts";
import type { MovingKeys } from "../../../services/machines/kv/moves.ts";
import { textBinary } from "../../../services/memory/text.ts";
import { type KeyMove, movesOf } from "../document/document.ts";
import { recordedLosses } from "../recovery/losses.ts";
import type { Pass } from "./invariant.ts";

/** A range whose keys are all in the same state, in the configuration and in every group. */
interface Segment extends KeyRange {
  owner?: GroupSpec;
  /** The owner began empty, in the place of a group that was given up. */
  isSuccessor?: boolean;
  /** The moves that have brought it to its owner. */
  readonly arrivals: number[];
  /** The hand-overs of moves whose targets record the arrival. */
  readonly handOvers: MovingKeys[];
  readonly moves: KeyMove[];
  /** The groups that have entries, that have handed it over, and that are copying it in. */
  readonly holders: GroupId[];
  readonly away: GroupId[];
  readonly coming: GroupId[];
}

export interface Dispute extends KeyRange {
  /** Undefined in a gap between the configured ranges. */
  readonly owner: GroupId | undefined;
  /** What the owner has missed: the end of its hand-over, the end of a move to it, or all of one. */
  readonly missed: "return" | "end" | "move" | null;
  /** The other groups that hold the range. */
  readonly strays: readonly GroupId[];
  /** Those among them that may have the only or the newest copy of some key. */
  readonly sources: readonly KeySource[];
  /** The source of an open move has forgotten its hand-over, so it may have served its old entries since. */
  readonly wasServedStale: boolean;
  /** `delete`: the range moves, or some group is unchecked. `nothing`: the owner is unchecked, or there is none. */
  readonly allows: "merge" | "delete" | "nothing";
}

export interface KeySurvey {
  readonly holdings: ReadonlyMap<GroupId, KeyHoldings>;
  readonly disputes: readonly Dispute[];
}

export async function surveyKeys(pass: Pass): Promise<KeySurvey> {
  const groups = pass.document.groups.filter(({ spans }) => spans.length === 0);
  const moves = movesOf(pass.document).map(binary);
  const holdings = new Map<GroupId, KeyHoldings>();
  const answers = await Promise.all(
    groups.map((group) => pass.ask(holdingsCall, group.id, [...arrivalsOf(group), ...moves])),
  );
  answers.forEach((answer, at) => answer && holdings.set(groups[at]!.id, answer));

  const marks: (readonly [KeyRange, (segment: Segment) => unknown])[] = [];
  for (const move of moves) marks.push([move, (segment) => segment.moves.push(move)]);
  for (const group of groups) {
    const isSuccessor = recordedLosses(pass.document, group).some(({ cause }) => cause === "give-up");
    for (const range of group.keys) {
      marks.push([binary(range), (segment) => Object.assign(segment, { owner: group, isSuccessor })]);
    }
    for (const arrival of arrivalsOf(group)) {
      marks.push([arrival, (segment) => segment.owner === group && segment.arrivals.push(arrival.number)]);
    }
    const { moving = [], arrivals = [] } = holdings.get(group.id) ?? {};
    for (const range of moving) {
      marks.push([range, (segment) => segment[range.isComing ? "coming" : "away"].push(group.id)]);
      if (!range.isComing && range.source !== undefined) {
        marks.push([range, (segment) => segment.handOvers.push(range)]);
      }
    }
    for (const range of arrivals) marks.push([range, () => {}]);
  }
  const bounds = [...new Set(["", ...marks.flatMap(([{ from, to }]) => [from, to ?? ""])])].sort();
  const indices = new Map<string | null, number>(bounds.map((bound, at) => [bound, at]));
  const segments = bounds.map((from, at): Segment => (
    {
      from,
      to: bounds[at + 1] ?? null,
      arrivals: [],
      handOvers: [],
      moves: [],
      holders: [],
      away: [],
      coming: [],
    }
  ));
  for (const [{ from, to }, mark] of marks) segments.slice(indices.get(from), indices.get(to)).forEach(mark);

  const occupied = await Promise.all(groups.map(({ id }) => pass.ask(occupiedCall, id, bounds)));
  groups.forEach(({ id }, at) => {
    if (occupied[at] === null) holdings.delete(id);
    for (const index of occupied[at] ?? []) segments[index]!.holders.push(id);
  });
  const isComplete = holdings.size === groups.length;
  return {
    holdings,
    disputes: segments.flatMap((segment) => disputeOf(segment, holdings, isComplete) ?? []),
  };
}

function disputeOf(segment: Segment, holdings: KeySurvey["holdings"], isComplete: boolean): Dispute | null {
  const { from, to, moves, holders, away, coming } = segment;
  const owner = segment.owner?.id;
  const own = holdings.get(owner ?? 0);
  const busy = moves.flatMap(({ isOver, stage, source, target }) =>
    isOver ? [] : stage === "reclaimed" ? [target] : [source, target]
  );
  const isMoving = busy.includes(owner ?? 0);
  const missed = own === undefined || isMoving ? null : missedBy(owner!, own, segment);
  // The source of a completed move deletes its entries itself, provided that both groups remember the hand-over.
  const clearing = moves.filter(({ isOver, isSourceLost }) => isOver && !isSourceLost).map(({ source }) =>
    source
  );
  const strays = [...new Set([...holders, ...coming, ...clearing])].filter((group) =>
    group !== owner && holdings.has(group) && !busy.includes(group) &&
    !(clearing.includes(group) && away.includes(group) && missed === null)
  );
  if (missed === null && strays.length === 0) return null;
  const sources = strays.filter((group) => holders.includes(group)).flatMap((group) => {
    const after = own === undefined ? start : supersededUpTo(segment, group, holdings, missed);
    return after === "all" ? [] : { group, after };
  });
  const allows = own === undefined ? "nothing" : isComplete && !isMoving ? "merge" : "delete";
  const wasServedStale = strays.some((group) => clearing.includes(group) && !away.includes(group));
  return { from, to, owner, missed, strays, sources, wasServedStale, allows };
}

function missedBy(
  owner: GroupId,
  own: KeyHoldings,
  segment: Segment,
): Dispute["missed"] {
  const { arrivals, handOvers, away, coming } = segment;
  if (coming.includes(owner)) return "end";
  if (arrivals.some((number) => !own.over.includes(number))) return "move";
  // A later move marks all earlier ones as over. A group in its first epoch has never been recovered.
  const isDue = segment.owner!.epoch !== undefined &&
    handOvers.some(({ number }) => arrivals.includes(number!));
  if (isDue && !own.arrivals.some((arrival) => overlap(arrival, segment))) return "move";
  return away.includes(owner) ? "return" : null;
}

/**
 * The version up to which the owner has received the entries of another group. The configuration alone does not prove that,
 * because it may have lost a move, and so may any group on their way.
 */
function supersededUpTo(
  segment: Segment,
  stray: GroupId,
  holdings: KeySurvey["holdings"],
  missed: Dispute["missed"],
): Position | "all" {
  const owner = segment.owner!;
  const hasEntries = segment.holders.includes(owner.id);
  const hasOriginals = missed === null ? !segment.isSuccessor : missed === "return" && hasEntries;
  if (segment.coming.includes(stray) && hasOriginals) return "all";
  if (missed !== null) return start;
  const arrivalsIn = (group: GroupId): Arrival[] =>
    holdings.get(group)!.arrivals.filter((arrival) => overlap(arrival, segment));
  const heldSince = arrivalsIn(stray).at(-1)?.at ?? start;
  let arrival = arrivalsIn(owner.id).findLast(({ source }) => source !== null);
  if (arrival === undefined) {
    // Releases before 0.2.0 have not recorded arrivals. A group in its first epoch has never been recovered.
    return hasEntries && segment.arrivals.length > 0 && owner.epoch === undefined ? "all" : start;
  }
  // Follows the moves back to the stray copy.
  while (arrival !== undefined && comparePositions(arrival.at, heldSince) > 0) {
    const { source, at }: Arrival = arrival;
    if (source === null || !holdings.has(source)) break;
    // A group that has forgotten its hand-over made it before its loss of history.
    if (source === stray || source !== owner.id && !segment.away.includes(source)) return at;
    arrival = arrivalsIn(source).findLast((one) => comparePositions(one.at, at) < 0);
  }
  return start;
}

function arrivalsOf({ arrivals = [] }: GroupSpec): (KeyRange & { readonly number: number })[] {
  return arrivals.map(({ from, to, move }) => binary({ from, to, number: move }));
}

function binary<Range extends KeyRange>(range: Range): Range {
  return { ...range, from: textBinary(range.from), to: range.to === null ? null : textBinary(range.to) };
}
