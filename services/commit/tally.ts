/**
 * Collects the votes on this node's multi-group commands. They contain the whole response, so the caller gets it as
 * soon as the attempt can no longer become void, without waiting for the decision to be logged.
 */
import { assert } from "../../core/assert.ts";
import type { CarillonError } from "../../core/errors.ts";
import type { GroupId, Stamp } from "../../core/ids.ts";
import { comparePositions, type Position } from "../../core/position.ts";
import type { Requests } from "../replica/requests.ts";
import { readEntriesMax } from "../machines/txn/reads.ts";
import { type GroupVote, isElsewhere, type Reads } from "../machines/parking/parked.ts";
import type { Reply } from "../machines/machine.ts";
import { withoutResults } from "./errors.ts";
import { positionOf } from "./notes.ts";

export interface Tallied {
  readonly request: number;
  readonly what: () => string;
  /** In ascending order. */
  readonly groups: readonly GroupId[];
  /** The result of a group's part, if it follows from the request and from whether the command has committed. */
  readonly implied?: ((group: GroupId, isCommitted: boolean) => object | undefined) | undefined;
}

interface Open extends Tallied {
  /** The newest vote of each group. A group that missed an attempt casts no vote, so that attempt never completes. */
  readonly votes: Map<GroupId, GroupVote>;
  first: Position | null;
  readonly prepares: boolean;
  /** The timestamp of the attempt that ends in what its votes say. */
  final: Stamp | null;
}

export class Tally {
  readonly #requests: Requests;
  readonly #open = new Map<number, Open>();

  constructor(requests: Requests) {
    this.#requests = requests;
  }

  /** Returns a function that is to be called when the request has ended. */
  expect({ request, what, groups, implied }: Tallied, prepares: boolean): () => void {
    assert(!this.#open.has(request), "Cannot collect the commit votes of a request twice");
    this.#open.set(request, {
      request,
      what,
      groups,
      implied,
      votes: new Map(),
      first: null,
      prepares,
      final: null,
    });
    return () => void this.#open.delete(request);
  }

  onCommitVote(request: number, vote: GroupVote): void {
    if (vote.loaded) return void vote.loaded.then((loaded) => this.onCommitVote(request, loaded));
    const open = this.#open.get(request);
    if (open === undefined) return;
    const { position, group } = vote;
    assert(open.groups.includes(group), "Cannot count a commit vote: the command does not address its group");
    if (open.first === null || comparePositions(position, open.first) < 0) open.first = position;
    if (comparePositions(open.votes.get(group)?.position ?? position, position) > 0) return;
    open.votes.set(group, vote);
    this.#respond(request, open, position.major);
  }

  /** All groups are prepared, or one has logged the result. */
  onFinal(request: number, stamp: Stamp): void {
    const open = this.#open.get(request);
    if (open === undefined) return;
    open.final = stamp;
    this.#respond(request, open, stamp);
  }

  /** The attempt has committed, but the missing votes will not arrive. `outage` names one of their groups. */
  onLost(request: number, stamp: Stamp, outage: CarillonError): void {
    const open = this.#open.get(request);
    if (open === undefined) return;
    const position = positionOf(stamp, open.groups);
    for (const group of this.missing(request, stamp)) {
      const result = open.implied?.(group, true);
      if (result === undefined) {
        return this.#requests.fail(request, withoutResults(open.what(), position, outage));
      }
      this.onCommitVote(request, {
        group,
        position,
        isYes: true,
        reply: { position, result, isImplied: true },
      });
    }
  }

  /** The groups whose vote on the attempt has not arrived. */
  missing(request: number, stamp: Stamp): readonly GroupId[] {
    const open = this.#open.get(request);
    return open?.groups.filter((group) => open.votes.get(group)?.position.major !== stamp) ?? [];
  }

  /** Whether a vote rules out a commit whatever the others are, so that another attempt would end alike. */
  isRefused(request: number, stamp: Stamp): boolean {
    return this.#open.get(request)?.votes.values().some((vote) =>
      vote.position.major === stamp && refuses(vote)
    ) ?? false;
  }

  #respond(request: number, open: Open, stamp: Stamp): void {
    const votes = [...open.votes.values()];
    if (votes.length < open.groups.length || votes.some(({ position }) => position.major !== stamp)) return;
    if (open.prepares && open.final !== stamp && !votes.some(refuses)) return;
    this.#open.delete(request);
    const conflict = votes.reduce((longest, { conflictMs = 0 }) => Math.max(longest, conflictMs), 0);
    if (conflict > 0) this.#requests.explain(request, { conflict });
    const error = votes.find((one) => one.error !== undefined)?.error;
    if (error !== undefined) return this.#requests.fail(request, error);
    const replies = repliesOf(votes, open.first!);
    assert(replies.length === votes.length, "Cannot respond: every group must have one reply");
    for (const [home, reply] of replies) this.#requests.settle(request, reply, home);
  }
}

/** The group has not parked its part, or may end it alone. The caller is told of no check. */
function refuses({ error, reply }: GroupVote): boolean {
  return error !== undefined || reply!.replayed === true || isElsewhere(reply!.result);
}

/** Whether the reads of all groups together are within the transaction's limit. */
export function readsFit(all: readonly (Reads | undefined)[]): boolean {
  let [bytes, entries, bytesMax] = [0, 0, Infinity];
  for (const reads of all) {
    if (reads === undefined) continue;
    bytes += reads.bytes;
    entries += reads.entries;
    bytesMax = reads.bytesMax;
  }
  return bytes <= bytesMax && entries <= readEntriesMax;
}

/**
 * One reply for each group, the decisive ones first. If the command aborts, groups that voted yes get another's rejection.
 */
function repliesOf(votes: readonly GroupVote[], first: Position): (readonly [GroupId, Reply<object>])[] {
  if (votes.every(({ isYes, reads }) => isYes && reads === undefined)) {
    return votes.map(({ group, reply }) => [group, reply!]);
  }
  const isRefusal = ({ reply }: GroupVote): boolean => (reply!.result as { kind: string }).kind === "refused";
  const { position } = votes[0]!;
  const listed = (
    decisive: readonly GroupVote[],
    other: Reply<object>,
  ): (readonly [GroupId, Reply<object>])[] => [
    ...decisive.map(({ group, reply }) => [group, reply!] as const),
    ...votes.filter((vote) => !decisive.some(({ group }) => group === vote.group))
      .map(({ group }) => [group, other] as const),
  ];
  const replayed = votes.filter(({ reply }) => reply!.replayed === true);
  const applied = replayed.filter((vote) => !isRefusal(vote));
  if (applied.length > 0) return listed(applied, { position, result: { kind: "repeated" } });
  // Groups may hold refusals of different attempts under the idempotency key. Only those of one attempt were read together.
  const refusals = votes.filter(({ isYes }) => !isYes);
  const [earliest] = refusals.map(({ reply }) => reply!.position).sort(comparePositions);
  if (earliest !== undefined) {
    const against = refusals.filter(({ reply }) => comparePositions(reply!.position, earliest) === 0);
    if (comparePositions(earliest, first) < 0) return listed(against, against[0]!.reply!);
    // An earlier attempt of the same call is not reported as a replay.
    const own = against.map((vote) => ({
      ...vote,
      reply: { position: earliest, result: vote.reply!.result },
    }));
    return listed(own, own[0]!.reply);
  }
  const tooLarge = { position, result: { kind: "too-large" } };
  return listed(readsFit(votes.map(({ reads }) => reads)) ? votes : [], tooLarge);
}
