/** The vote status of a multi-group command in one group, and the decision that follows from those of all its groups. */
import { assert } from "../../core/assert.ts";
import type { GroupId } from "../../core/ids.ts";
import { comparePositions, type Position } from "../../core/position.ts";
import { type CommandId, nameOf, type Parked, type Reads } from "../machines/parking/parked.ts";
import type { MultiGroupId, Parking } from "../machines/parking/parking.ts";
import { distrustOf, type Ending, opened, type Stage } from "../machines/parking/stage.ts";
import { mayBeWithdrawn } from "../machines/parking/withdrawal.ts";
import { readsFit } from "./tally.ts";

/**
 * `unknown`: the replica has not reached the command, or is ahead of the querying one. `waiting`: the vote depends on
 * undecided commands. `absent`: the group has missed the command, or has aborted and dropped it. `aborted` is `no` for
 * a command that is not prepared.
 */
export const kinds = ["unknown", "waiting", "yes", "no", "absent", "committed", "aborted"] as const;

export interface VoteStatus {
  readonly kind: typeof kinds[number];
  readonly reads?: Reads | undefined;
  /** The vote counts only once these commands are ready. Never empty. */
  readonly predecessors?: readonly MultiGroupId[] | undefined;
  /** In a response: the groups whose votes are missing for the earlier commands. */
  readonly blockedBy?: readonly GroupId[] | undefined;
  /** Absent before the group's first step, and once it has an outcome. */
  readonly stage?: Stage | undefined;
}

export interface Asked extends CommandId {
  readonly service: number;
  readonly prepares?: boolean;
}

export const unknown: VoteStatus = { kind: "unknown" };
export const absent: VoteStatus = { kind: "absent" };
/** The group has no record of the command, but may have had one. */
export const forgotten: VoteStatus = { kind: "absent", stage: { ...opened, phase: "lost" } };
const waiting: VoteStatus = { kind: "waiting" };
const committed: VoteStatus = { kind: "committed" };

/** The search for predecessors gives up after this many commands, and the vote waits for some to be decided. */
const visitedMax = 1_024;
const predecessorsMax = 64;

/**
 * `passed`: the replica has received everything up to here. `asker`: the group in which the command is still parked.
 */
export function voteStatusOf(
  parking: Parking,
  passed: Position,
  command: Asked & { readonly name?: string },
  asker: GroupId,
): VoteStatus {
  const name = command.name ?? nameOf(command);
  const parked = parking.find(name);
  if (parked !== undefined) return parkedStatus(parking, parked);
  const kept = parking.commits.get(name);
  if (kept !== undefined) return kept.isAbort ? abortedStatus(command) : committed;
  if (comparePositions(passed, command.position) < 0) return unknown;
  if (parking.commits.hasDecided(asker, command.service, command.position)) return unknown;
  const mayBeLost = command.prepares && comparePositions(command.position, parking.commits.recoveredAt) < 0;
  return mayBeLost ? forgotten : absent;
}

/** Whether the status includes the group's vote, or shows that there will be none. */
export function hasVoted({ kind }: VoteStatus): boolean {
  return kind !== "unknown" && kind !== "waiting";
}

export function isAbsent({ kind }: VoteStatus): boolean {
  return kind === "absent";
}

export function isLost({ stage }: VoteStatus): boolean {
  return stage?.phase === "lost";
}

/** Whether the group has acted on the command's being ready. */
export function showsReady({ kind, stage }: VoteStatus): boolean {
  return kind === "committed" || kind === "aborted" || (stage?.result ?? null) !== null;
}

/** The outcome that one of these groups has logged, or that follows from a miss. */
export function endingOf(statuses: readonly VoteStatus[]): Ending | null {
  if (statuses.some(({ kind }) => kind === "committed")) return "commit";
  if (statuses.some(({ kind }) => kind === "aborted")) return "abort";
  return statuses.some((status) => isAbsent(status) && !isLost(status)) ? "void" : null;
}

/** A group's statuses of a command have ascending ranks. */
export function rankOf(status: VoteStatus): number {
  const { kind, stage } = status;
  const ofVote = isFinal(status) ? finalRank : hasVoted(status) ? 1 : kind === "unknown" ? -1 : 0;
  if (stage !== undefined) return ofVote + 3 * (stage.phase === "open" ? 1 : 2 + distrustOf(stage));
  return kind === "absent" || kind === "committed" || kind === "aborted" ? 2 ** 20 + ofVote : ofVote;
}

/** That of a vote without predecessors, before the group's first step. */
export const finalRank = 2;

/** Whether the group has nothing more to tell about its vote. */
export function isFinal(status: VoteStatus): boolean {
  return hasVoted(status) && status.predecessors === undefined;
}

/**
 * Whether the command commits; null if that is not known yet. Takes one status for each of its groups. The decision
 * may be used only once the command is ready.
 */
export function decisionOf(statuses: readonly VoteStatus[]): boolean | null {
  assert(statuses.length > 0, "Cannot decide a command that has no participants");
  const some = (wanted: VoteStatus["kind"]): boolean => statuses.some(({ kind }) => kind === wanted);
  if (some("committed")) return true;
  // An abort needs all votes too. Failed checks are reads, which must all be made before any group releases its keys. And
  // after `recover`, a group may lack a command that another has committed.
  if (!statuses.every(hasVoted)) return null;
  return !some("no") && !some("absent") && readsFit(statuses.map(({ reads }) => reads));
}

/** Whether this replica knows that the command is in all its logs, with everything that precedes it. */
export function isReady({ isReady, decision, outcome, stage }: Parked): boolean {
  return isReady || decision !== null || stage.result !== null || outcome === "commit" || outcome === "abort";
}

function abortedStatus({ prepares }: Asked): VoteStatus {
  return { kind: prepares ? "aborted" : "no" };
}

function parkedStatus(parking: Parking, parked: Parked): VoteStatus {
  const { outcome } = parked;
  if (outcome === "commit") return committed;
  if (outcome === "abort") return abortedStatus(parked);
  const stage = outcome === null && parked.stage !== opened ? parked.stage : undefined;
  const vote = outcome === null ? parking.certainVotes.of(parked) : undefined;
  if (vote === null) return { ...waiting, stage };
  // A vote that has its result follows the decisions of all earlier commands, or is a message's.
  const found = parked.vote !== null || isReady(parked) ? [] : predecessorsOf(parking, parked);
  if (found === null) return { ...waiting, stage };
  const kind = vote === undefined ? "absent" : vote.isYes ? "yes" : "no";
  return { kind, reads: vote?.reads, predecessors: found.length > 0 ? found : undefined, stage };
}

/** The nearest earlier conflicting commands that other groups may still lack. Null if there are too many. */
function predecessorsOf({ strays }: Parking, { waitsFor }: Parked): readonly Parked[] | null {
  const found: Parked[] = [];
  // The set grows during iteration.
  const visited = new Set(waitsFor);
  for (const earlier of visited) {
    if (earlier.isSpeculated || isReady(earlier) && !earlier.isVoid) continue;
    // A withdrawal would make it ready without those before it.
    const mayLeave = mayBeWithdrawn(earlier) || strays.mayGet(earlier);
    if (mayLeave) { for (const before of earlier.waitsFor) visited.add(before); }
    // A command of this group alone, or a void one, needs no other log. But those before it may.
    if (earlier.participants.length > 1 && earlier.outcome === null && !earlier.isVoid) found.push(earlier);
    else for (const before of earlier.waitsFor) visited.add(before);
    if (visited.size > visitedMax || found.length > predecessorsMax) return null;
  }
  return found;
}
