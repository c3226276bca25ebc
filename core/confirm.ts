/**
 * Linearizable reads without clocks or leases (quorum reads): ask n − q2 + 1 acceptors how far they
 * have accepted. A completed write was accepted by q2 acceptors, so at least one response is at or
 * after its position. The read waits until its subscription has passed the greatest position in the
 * responses.
 *
 * While the same acceptors keep responding quickly, only they are asked. If they are late, all are.
 */
import type { Contacts } from "./contacts.ts";
import type { Context } from "./context.ts";
import type { Group } from "./group/group.ts";
import type { GroupId, Millis, NodeId } from "./ids.ts";
import type { Merge } from "./merge/merge.ts";
import type { Answer, Ask } from "./message.ts";
import { metaId } from "./topology.ts";
import { comparePositions, type Position, slotPosition, start } from "./position.ts";

/** A round is quick if it completes within this time. A slow acceptor delays a round by no more. */
const quickMs: Millis = 3;
/** How often all acceptors are asked anyway, since others may have become faster. */
const askAllMs: Millis = 1_000;
/** Links may not retransmit an answer, so a round is first repeated after this time and two round trips. */
const lostAnswerMs: Millis = 30;

interface PendingRead {
  readonly request: number;
  readonly merge: Merge;
  readonly groups: readonly GroupId[];
  readonly atLeast: Position;
  /** Number of groups whose round is not complete. */
  open: number;
  /** The greatest position in the responses of the current rounds. */
  named: Position;
  /** The position that the subscription must pass; null until every group has completed a round. */
  bound: Position | null;
  /** When to repeat the request. */
  againAt: Millis;
  /** The read was confirmed or cancelled. */
  cancelled: boolean;
  /** The rounds that this read is part of. */
  rounds: Round[];
}

/** One request to a group's acceptors, shared by all reads that arrived before it was sent. */
interface Round {
  readonly group: GroupId;
  readonly number: number;
  readonly waiting: readonly PendingRead[];
  readonly answers: Set<NodeId>;
  readonly startedAt: Millis;
  bound: Position;
  /** Number of reads that still wait. */
  left: number;
  againAt: Millis;
}

export class Confirmations {
  readonly #context: Context;
  readonly #groups: ReadonlyMap<GroupId, Group>;
  readonly #contacts: Contacts;
  /** Reads that arrived since the last flush, by group. */
  readonly #fresh = new Map<GroupId, PendingRead[]>();
  readonly #rounds = new Map<GroupId, Map<number, Round>>();
  /** The acceptors that responded first when all of a group were asked, as long as its rounds have been quick. */
  readonly #quick = new Map<GroupId, { readonly nodes: ReadonlySet<NodeId>; readonly until: Millis }>();
  /** Reads that are not confirmed yet, by request. */
  readonly #open = new Map<number, PendingRead>();
  /** Reads that have a bound, and wait until the merge has passed it. */
  #bounded: PendingRead[] = [];
  /**
   * Number of the next round. Each incarnation starts elsewhere, because a response to an earlier
   * one is stale.
   */
  #number: number;

  constructor(context: Context, groups: ReadonlyMap<GroupId, Group>, contacts: Contacts) {
    this.#context = context;
    this.#contacts = contacts;
    this.#number = context.incarnation * 2 ** 20;
    this.#groups = groups;
  }

  confirm(request: number, merge: Merge, groups: readonly GroupId[], atLeast: Position): void {
    const waiting: PendingRead = {
      request,
      merge,
      groups,
      atLeast,
      open: 0,
      named: atLeast,
      bound: groups.length === 0 ? atLeast : null,
      againAt: Infinity,
      cancelled: false,
      rounds: [],
    };
    this.#open.set(request, waiting);
    if (groups.length === 0) this.#bounded.push(waiting);
    else this.#begin(waiting);
  }

  #begin(waiting: PendingRead): void {
    waiting.open = waiting.groups.length;
    waiting.named = waiting.atLeast;
    waiting.againAt = Infinity;
    waiting.rounds = [];
    for (const group of waiting.groups) {
      const fresh = this.#fresh.get(group);
      if (fresh) fresh.push(waiting);
      else this.#fresh.set(group, [waiting]);
    }
  }

  /**
   * Restarts the group's reads after an epoch change: the new acceptors may have accepted writes
   * that the old ones never saw. No read can pass the end of the old epoch before this node has
   * entered the new one.
   */
  askAgain(group: GroupId): void {
    this.#quick.delete(group);
    for (const waiting of [...this.#open.values()]) {
      if (!waiting.groups.includes(group)) continue;
      this.#end(waiting);
      this.confirm(waiting.request, waiting.merge, waiting.groups, waiting.atLeast);
    }
  }

  /** Without cancellation, a read would be retained indefinitely while there is no quorum. */
  cancel(request: number): void {
    const waiting = this.#open.get(request);
    if (waiting) this.#end(waiting);
  }

  #end(waiting: PendingRead): void {
    this.#open.delete(waiting.request);
    waiting.cancelled = true;
    for (const round of waiting.rounds) {
      if (--round.left === 0) this.#rounds.get(round.group)?.delete(round.number);
    }
  }

  /** Starts one round per group for all reads that arrived since the last flush. */
  flush(): void {
    if (this.#fresh.size === 0) return;
    const { now } = this.#context;
    for (const [id, asked] of this.#fresh) {
      const waiting = asked.filter(({ cancelled }) => !cancelled);
      if (waiting.length === 0) continue;
      const { log } = this.#groups.get(id)!;
      // The read will wait for undecided entries, and only an acceptor that is asked sends its deferred vote.
      if (now >= (this.#quick.get(id)?.until ?? Infinity) || log.decided < log.last) this.#quick.delete(id);
      const number = this.#number++;
      const round: Round = {
        group: id,
        number,
        waiting,
        answers: new Set(),
        startedAt: now,
        bound: start,
        left: waiting.length,
        againAt: now + this.#firstWaitMs(id),
      };
      for (const one of waiting) one.rounds.push(round);
      let rounds = this.#rounds.get(id);
      if (!rounds) this.#rounds.set(id, rounds = new Map());
      rounds.set(number, round);
      this.#ask(id, round);
    }
    this.#fresh.clear();
  }

  #firstWaitMs(id: GroupId): Millis {
    if (this.#quick.has(id)) return quickMs;
    const { limits, peers } = this.#context;
    return Math.min(
      limits.resendMs,
      lostAnswerMs + 2 * peers.farthestMs(this.#groups.get(id)!.spec.acceptors),
    );
  }

  #ask(id: GroupId, round: Round): void {
    const { self, out } = this.#context;
    const group = this.#groups.get(id)!;
    const { acceptors } = group.spec;
    if (group.shape.isFollower) this.#contacts.watch(acceptors);
    const own = this.answer(id, round.number);
    if (own) this.onAnswer(self, own);
    if (!this.#rounds.get(id)?.has(round.number)) return;
    const quick = this.#quick.get(id);
    const asked = acceptors.filter((node) => node !== self && (quick?.nodes.has(node) ?? true));
    out.send(asked, { kind: "ask", group: id, request: round.number });
  }

  onAsk(from: NodeId, message: Ask): void {
    // The sender would count its own answer too.
    if (this.#groups.get(message.group)?.isUnawareAcceptor(from)) return;
    this.#groups.get(message.group)?.acceptor.asked(from);
    const answer = this.answer(message.group, message.request);
    if (answer) this.#context.out.send([from], answer);
  }

  /** How far this acceptor has accepted; null if it is not voting. */
  answer(id: GroupId, request: number): Answer | null {
    const group = this.#groups.get(id);
    if (!group || !group.isAcceptor || !group.voting) return null;
    return { kind: "answer", group: id, request, stamp: group.log.topStamp, slots: group.log.slots };
  }

  onAnswer(from: NodeId, message: Answer): void {
    const { order } = this.#context.topology;
    const round = this.#rounds.get(message.group)?.get(message.request);
    const group = this.#groups.get(message.group);
    if (!round || !group || !group.spec.acceptors.includes(from) || group.history.isForeign(from)) return;
    if (group.isUnawareAcceptor(from)) return;
    round.answers.add(from);
    // Writes of earlier epochs were acknowledged by other acceptors, which are not asked.
    const { end } = group.epochs;
    if (comparePositions(end, round.bound) > 0) round.bound = end;
    const bound = order.merge === "ts"
      // Use the highest group id: a multi-group command may carry another group's id (see
      // multi_group.ts).
      ? { major: message.stamp, group: metaId, minor: 0 }
      : message.slots === 0
      ? start
      : slotPosition(order.turn, message.group, message.slots - 1);
    if (comparePositions(bound, round.bound) > 0) round.bound = bound;
    const enough = group.spec.acceptors.length - group.spec.q2 + 1;
    if (round.answers.size < enough) return;
    this.#rounds.get(message.group)!.delete(round.number);
    this.#notePace(round);
    for (const waiting of round.waiting) {
      if (comparePositions(round.bound, waiting.named) > 0) waiting.named = round.bound;
      if (--waiting.open > 0 || waiting.cancelled) continue;
      if (waiting.bound === null) this.#bounded.push(waiting);
      if (waiting.bound === null || comparePositions(waiting.named, waiting.bound) < 0) {
        waiting.bound = waiting.named;
      }
      waiting.againAt = this.#context.now + this.#context.limits.resendMs;
    }
  }

  #notePace({ group, startedAt, answers }: Round): void {
    const { now } = this.#context;
    if (now >= startedAt + quickMs) this.#quick.delete(group);
    else if (!this.#quick.has(group)) this.#quick.set(group, { nodes: answers, until: now + askAllMs });
  }

  /** Confirms the reads whose bound has been passed. Call this after the merges have delivered. */
  settle(): void {
    if (this.#bounded.length === 0) return;
    const left: PendingRead[] = [];
    for (const waiting of this.#bounded) {
      if (waiting.merge.closed || waiting.cancelled) continue;
      if (waiting.merge.hasPassed(waiting.bound!)) {
        this.#end(waiting);
        this.#context.out.confirm({ request: waiting.request, position: waiting.merge.delivered });
      } else left.push(waiting);
    }
    this.#bounded = left;
  }

  /** Cancels the reads of a subscription that has ended. */
  drop(merge: Merge): void {
    for (const waiting of this.#open.values()) if (waiting.merge === merge) this.cancel(waiting.request);
    this.#bounded = this.#bounded.filter((waiting) => waiting.merge !== merge);
  }

  /** Groups that reads with a bound wait for. Under `rr`, a slot that the group has already filled needs no skip. */
  *blockedOn(): Iterable<GroupId> {
    const hasSlots = this.#context.topology.order.merge === "rr";
    for (const { merge: { blockedOn }, bound, atLeast } of this.#bounded) {
      const isFilled = hasSlots && bound !== atLeast && bound!.group === blockedOn;
      if (blockedOn !== 0 && !isFilled) yield blockedOn;
    }
  }

  get wakeAt(): Millis {
    let at = Infinity;
    for (const rounds of this.#rounds.values()) {
      for (const round of rounds.values()) at = Math.min(at, round.againAt);
    }
    for (const { againAt } of this.#bounded) at = Math.min(at, againAt);
    return at;
  }

  /**
   * A read that has waited long asks again and then waits only for the lower bound: every write
   * that completed before the read arrived is at or before both. This is needed when an acceptor
   * reported an entry that was later discarded, because under `rr` no other entry may ever reach
   * its slot.
   */
  wake(): void {
    const { now, limits } = this.#context;
    for (const waiting of this.#bounded) {
      if (now >= waiting.againAt && !waiting.cancelled) this.#begin(waiting);
    }
    for (const [id, rounds] of this.#rounds) {
      for (const round of rounds.values()) {
        if (now < round.againAt) continue;
        round.againAt = now + limits.resendMs;
        this.#quick.delete(id);
        this.#ask(id, round);
      }
    }
  }
}
