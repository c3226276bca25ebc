/**
 * Collects the votes on this node's multi-group commands. They contain the whole response, so the caller gets it as
 * soon as the local replicas have voted, without waiting for the decision to be logged.
 */
import { assert } from "../../core/assert.ts";
import type { GroupId } from "../../core/ids.ts";
import { comparePositions, type Position } from "../../core/position.ts";
import type { Requests } from "../replica/requests.ts";
import { readEntriesMax } from "../machines/txn/reads.ts";
import type { GroupVote, Reads } from "../machines/parking/parked.ts";
import type { Reply } from "../machines/machine.ts";

interface Open {
  readonly groups: readonly GroupId[];
  /** The newest vote of each group. A group that missed an attempt casts no vote, so that attempt never completes. */
  readonly votes: Map<GroupId, GroupVote>;
  first: Position | null;
}

export class Tally {
  readonly #requests: Requests;
  readonly #open = new Map<number, Open>();

  constructor(requests: Requests) {
    this.#requests = requests;
  }

  /** Returns a function that is to be called when the request has ended. */
  expect(request: number, groups: readonly GroupId[]): () => void {
    assert(!this.#open.has(request), "Cannot collect the commit votes of a request twice");
    this.#open.set(request, { groups, votes: new Map(), first: null });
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
    const votes = [...open.votes.set(group, vote).values()];
    if (
      votes.length < open.groups.length || votes.some((one) => comparePositions(one.position, position) !== 0)
    ) {
      return;
    }
    this.#open.delete(request);
    const conflict = votes.reduce((longest, { conflictMs = 0 }) => Math.max(longest, conflictMs), 0);
    if (conflict > 0) this.#requests.explain(request, { conflict });
    const error = votes.find((one) => one.error !== undefined)?.error;
    if (error !== undefined) return this.#requests.fail(request, error);
    const replies = repliesOf(votes, open.first);
    assert(replies.length === votes.length, "Cannot respond: every group must have one reply");
    for (const [home, reply] of replies) this.#requests.settle(request, reply, home);
  }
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
