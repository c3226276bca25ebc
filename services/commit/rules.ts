/**
 * The rules of the commit: what a group does next about a command that its log has not ended (docs/design/protocol.md#the-commit).
 * No group acts until the outcome can be found without any one of the others, so that the loss of one blocks nothing.
 */
import type { GroupId } from "../../core/ids.ts";
import {
  type Action,
  distrustOf,
  type Ending,
  type Result,
  type Stage,
  union,
} from "../machines/parking/stage.ts";
import { decisionOf, endingOf, isAbsent, isLost, type VoteStatus } from "./votes.ts";

/** Any of it may be out of date. The last three are guesses, on which safety does not depend. */
export interface Knowledge {
  readonly stage: Stage;
  readonly participants: readonly GroupId[];
  /** One for each participant, including the group itself. */
  readonly statuses: readonly VoteStatus[];
  /** All participants have voted, and all predecessors that they name are ready. */
  readonly isReady: boolean;
  /** What the arbiter has recorded. */
  readonly arbitrated: Ending | undefined;
  /** A participant has not done its part in time. */
  readonly isOverdue: boolean;
  readonly hasArbiter: boolean;
  /** All participants that are not lost respond. */
  readonly areResponding: boolean;
}

/** The result, if all these groups are prepared. Every proposal to the arbiter is then that result. */
export function preparedResultOf(statuses: readonly VoteStatus[]): Result | null {
  return statuses.every(({ stage }) => stage?.result) ? statuses[0]!.stage!.result : null;
}

/** Null if the group has to wait. */
export function nextAction(known: Knowledge): Action | null {
  const { stage, participants, statuses, arbitrated } = known;
  const final = preparedResultOf(statuses);
  if (final !== null) return { kind: "end", ending: final };
  const trusted = statuses.filter((_, at) => !stage.without.includes(participants[at]!));
  const ending = endingOf(trusted) ?? (stage.phase === "lost" ? endingAmongLost(known) : null);
  if (ending !== null) return { kind: "end", ending, distrust: distrustOf(stage) };
  // It may have forgotten an outcome that the arbiter has forgotten too, so only the others can tell.
  if (stage.phase === "lost") return null;
  if (stage.phase === "renounced") return afterRenouncing(known, trusted);
  if (arbitrated !== undefined) return { kind: "end", ending: arbitrated, distrust: 0 };
  return stage.phase === "open" ? whileOpen(known) : whileFenced(known);
}

export function isSameAction(a: Action | null, b: Action | null): boolean {
  if (a?.kind === "renounce" && b?.kind === "renounce") return a.without.length === b.without.length;
  if (a?.kind === "end" && b?.kind === "end") return a.ending === b.ending && a.distrust === b.distrust;
  return a?.kind === b?.kind;
}

function whileOpen({ stage, statuses, isReady, isOverdue, hasArbiter }: Knowledge): Action | null {
  if (statuses.some(isLost)) return { kind: "fence" };
  if (stage.result === null && isReady) {
    const result = statuses.find(({ stage }) => stage?.result)?.stage?.result ?? resultOf(statuses);
    if (result !== null) return { kind: "prepare", result };
  }
  const mayEnd = hasArbiter || statuses.some(isFenced);
  return isOverdue && mayEnd ? { kind: "fence" } : null;
}

/** A group that renounces depends on all others, so it does that only if they are about to do the same. */
function whileFenced(known: Knowledge): Action | null {
  const { stage, statuses, hasArbiter, areResponding } = known;
  if (hasArbiter) return { kind: "propose", ending: stage.result ?? "void" };
  const areFenced = statuses.every((status) => isFenced(status) || isLost(status));
  return areFenced && areResponding ? { kind: "renounce", without: lostIn(known) } : null;
}

/** Once all that remain ignore the same groups, their stages are final, and each finds the same outcome in them. */
function afterRenouncing(known: Knowledge, trusted: readonly VoteStatus[]): Action | null {
  const { stage } = known;
  const without = lostIn(known);
  if (without.length > stage.without.length) return { kind: "renounce", without };
  const isAlike = ({ stage: other }: VoteStatus): boolean =>
    other?.phase === "renounced" && other.without.length === without.length;
  if (!trusted.every(isAlike)) return null;
  return { kind: "end", ending: preparedResultOf(trusted) ?? "void", distrust: distrustOf(stage) };
}

/** If no participant remembers, the votes decide. A caller may have the result, which is far likelier than an arbitration. */
function endingAmongLost({ statuses, isReady }: Knowledge): Ending | null {
  if (!statuses.every(isLost) || !isReady) return null;
  return statuses.some(isAbsent) ? "void" : resultOf(statuses);
}

/** Null while a vote is missing. A node may have dropped one since the command became ready. */
function resultOf(statuses: readonly VoteStatus[]): Result | null {
  const commits = decisionOf(statuses);
  return commits === null ? null : commits ? "commit" : "abort";
}

function lostIn({ stage, participants, statuses }: Knowledge): readonly GroupId[] {
  const named = statuses.flatMap((status) => status.stage?.without ?? []);
  return union(stage.without, named, participants.filter((_, at) => isLost(statuses[at]!)));
}

function isFenced({ stage }: VoteStatus): boolean {
  return stage !== undefined && stage.phase !== "open";
}
