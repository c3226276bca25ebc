/**
 * The types of parked commands, which a replica has received from the log but not executed, and of the votes on them.
 */
import type { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Micros, Origin } from "../../../core/ids.ts";
import { formatPosition, type Position } from "../../../core/position.ts";
import type { Reader } from "../../memory/bytes.ts";
import { headerBytes, type Keyed, keyedBit, kvService, preparesBit, readKey, requestOf } from "../command.ts";
import { type Claim, nobody } from "./claims.ts";
import type { Memo, Reply } from "../machine.ts";
import { type Action, opened, type Stage } from "./stage.ts";

/** Two commands may have the same position in different groups, if at least one of them is aborted. */
export interface CommandId {
  readonly position: Position;
  readonly origin: Origin;
}

export function nameOf({ position, origin }: CommandId): string {
  return `${formatPosition(position)} ${origin}`;
}

/**
 * `superseded`: the proposer has retried, which it does only once this attempt is void. `void`: it has ended without
 * an effect, and its votes are no result.
 */
export const outcomes = [null, "commit", "abort", "superseded", "void"] as const;
export type Outcome = typeof outcomes[number];

/** The replicated part of a parked command. */
export interface Taken extends CommandId {
  /** The whole command, with its header. */
  readonly bytes: Uint8Array;
  /** The groups that vote on it; none if it takes effect in any case. */
  readonly participants: readonly GroupId[];
  /** Other groups apply it without a vote, so this group must not reject it. */
  readonly isShared: boolean;
  /** Its origin may have no replica of this group, so every replica computes the results: see services/commit. */
  readonly isDelegated: boolean;
  /** The decision in this group's log, for a command with participants. */
  outcome: Outcome;
  /** Absent if the log has no step of it. */
  readonly stage?: Stage | undefined;
}

export interface Parked extends Taken, Memo {
  readonly name: string;
  readonly service: number;
  readonly request: number;
  /** False for a read lock, a command of one group, and one that is proposed before an upgrade is finished. */
  readonly prepares: boolean;
  stage: Stage;
  readonly keyed: Keyed | null;
  readonly bodyAt: number;
  claims: readonly Claim[];
  /** Earlier commands that conflict with it. It is at the head when none is left. See `link`. */
  waitsFor: ReadonlySet<Parked>;
  holdsBack: ReadonlySet<Parked>;
  /** Called when it has been executed or aborted, before any later command; when it is blocked; and after a restore. */
  readonly waiters: Set<(why: "left" | "blocked" | "replaced") => void>;

  // The remaining fields are local knowledge, and differ between replicas.

  /** This group's vote. It may be known before the command is at the head: see speculation.ts. */
  vote: CommitVote | null;
  /** What `vote` will be, without its result: see certain_votes.ts. */
  certainVote: CertainVote | null;
  /** The vote depends on an earlier command, and is not evaluated again until that has ended. */
  isInDoubt: boolean;
  /** The later commands whose vote depends on this one. */
  doubters: Set<Parked> | null;
  /** The rank of the status that this node has told the other groups: see commit/exchange.ts. */
  announced: number;
  /** All its groups have voted, and all predecessors that they name are ready. */
  isReady: boolean;
  /** What the group has to do next. */
  action: Action | null;
  /** Whether all groups vote yes, once no other outcome is possible. This is known before the decision is logged. */
  decision: boolean | null;
  /** With a decision to abort: some group has not voted. */
  isVoid: boolean;
  /** Its effect is known, as is that of all commands it waits for. */
  isSpeculated: boolean;
  /** The groups that block it; null until it has waited too long. */
  blockedBy: readonly GroupId[] | null;
  /** It, or a command that it waits for, has waited too long although all groups respond. */
  isCongested: boolean;
}

/** Its claims are still to be filled in. Null if the idempotency key is malformed. */
export function readParked(taken: Omit<Taken, "outcome">, outcome: Outcome, reader: Reader): Parked | null {
  const { bytes, position, origin, participants, isShared, isDelegated } = taken;
  reader.reset(bytes, headerBytes);
  const hasKey = bytes[0]! >= keyedBit;
  const keyed = hasKey ? readKey(reader) : null;
  if (hasKey && keyed === null) return null;
  const [service, bodyAt, request] = [bytes[0]! % keyedBit, reader.at, requestOf(bytes, 0)];
  return {
    position,
    origin,
    bytes,
    participants,
    isShared,
    isDelegated,
    outcome,
    name: nameOf(taken),
    service,
    request: request % preparesBit,
    prepares: request >= preparesBit,
    stage: taken.stage ?? opened,
    keyed,
    bodyAt,
    claims: [],
    parsed: null,
    waitsFor: nobody,
    holdsBack: nobody,
    waiters: new Set(),
    vote: null,
    certainVote: null,
    isInDoubt: false,
    doubters: null,
    announced: 0,
    isReady: false,
    action: null,
    decision: null,
    isVoid: false,
    isSpeculated: false,
    blockedBy: null,
    isCongested: false,
  };
}

/** Most commands conflict with none, so their sets are made only here. */
export function link(earlier: Parked, later: Parked): void {
  later.waitsFor = own(later.waitsFor).add(earlier);
  earlier.holdsBack = own(earlier.holdsBack).add(later);
}

export function unlink(earlier: Parked, later: Parked): void {
  own(later.waitsFor).delete(earlier);
  own(earlier.holdsBack).delete(later);
}

function own(set: ReadonlySet<Parked>): Set<Parked> {
  return set === nobody ? new Set() : set as Set<Parked>;
}

/** The estimated memory of a parked command. Its claims, its vote and the history have copies of its keys. */
export function heldBytesOf({ bytes, claims }: Parked): number {
  return 1_500 + 2 * bytes.byteLength + claimBytes * claims.length;
}

export const claimBytes = 500;

/**
 * A read lock has no effect, so its groups need not agree on its outcome: each may give it up alone, and the reader
 * finds out (dispatch/gather/linearizable.ts).
 */
export function isReadLock({ service, participants, claims }: Parked): boolean {
  return service === kvService && participants.length > 0 && !claims.some(({ writes }) => writes);
}

/**
 * Whether this group's vote is no because the data has moved. Its group may then abort the part alone: it cannot commit, has
 * read nothing, and at the head it has no predecessors here. A deleted log counts too, since that refusal hides a move.
 */
export function isMisrouted({ waitsFor, vote }: Parked): boolean {
  return waitsFor.size === 0 && vote?.isYes === false && isElsewhere(vote.result);
}

export function isElsewhere(result: object): boolean {
  return "kind" in result && (result.kind === "moved" || result.kind === "gone");
}

/** A waiter that is told `blocked` stays until it removes itself. Waiters serve requests, whose errors must not stop the node. */
export function wake(
  { waiters }: Parked,
  why: "left" | "blocked" | "replaced",
  host: { report(error: unknown): void },
): void {
  if (waiters.size === 0) return;
  for (const waiter of [...waiters]) {
    try {
      if (waiters.has(waiter)) waiter(why);
    } catch (error) {
      host.report(error);
    }
  }
}

/** How much a transaction reads in one group, and its overall limit. */
export interface Reads {
  readonly bytes: number;
  readonly entries: number;
  readonly bytesMax: number;
}

export interface CertainVote {
  readonly isYes: boolean;
  readonly reads?: Reads;
}

/** What the parked commands before a given one may do to a key or a log. */
export interface PendingWrites {
  /** The position of the earliest. */
  readonly since: Position;
  /** At least the sum of their `Claim.adds`; infinite if one has none. */
  readonly change: number;
  readonly hasFractions: boolean;
  /** One writes a range, as the steps of a key move do. */
  readonly mayMove: boolean;
  /** Present if all have this `Claim.rule`. */
  readonly rule?: number | undefined;
  /** None of them touches the leases that the claim `settles`. */
  readonly keepsLeases?: boolean;
}

/** What a command would do in one group. Computing it changes nothing. */
export interface CommitVote extends CertainVote {
  /** This group's response to the caller: the result, or the rejection. */
  readonly result: object;
  /** Keyed by the `from` of the claims. They take effect only if the command is executed. */
  readonly changes?: readonly (readonly [string, Drafted])[];
  /** The ranges whose other entries it deletes. Such a vote is never computed on a draft. */
  readonly erased?: readonly Claim[];
}

/** A vote on one attempt of a request. */
export interface GroupVote {
  readonly group: GroupId;
  /** Of the attempt. A replayed reply has that of the first request. */
  readonly position: Position;
  readonly isYes: boolean;
  /** One of the three. */
  readonly reply?: Reply<object>;
  readonly error?: CarillonError;
  /** The same vote, once the reply to a repeated request has come from the disk. */
  readonly loaded?: Promise<GroupVote>;
  readonly reads?: Reads | undefined;
  /** How long the vote has waited for earlier commands. */
  readonly conflictMs?: number | undefined;
}

/** What later votes need to know of a key or a log that a parked command is going to change. */
export interface Drafted {
  /** Of a key; null if it is deleted. */
  readonly version?: Position | null;
  readonly deadline?: Micros | null;
  /** If a transaction has computed the value: see txn/counters.ts. */
  readonly computed?: number | { readonly type: string; readonly text: string | null };
  /** Of a log. */
  readonly next?: number;
}

/** Returns undefined if no pending change affects the name. */
export type Draft = (name: string) => Drafted | undefined;
