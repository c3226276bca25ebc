/**
 * This node as a holder of a read lease (R22, R23): it asks to be named, acknowledges the entries that it receives, and renews
 * its lease. Its log is its set of marks: a read under the lease waits for the undelivered entries that write what it reads.
 */
import { assert } from "../../assert.ts";
import type { Entry } from "../../entry.ts";
import {
  type Ballot,
  ballotNode,
  type Instance,
  type Millis,
  type NodeId,
  type Now,
  type Origin,
  origin,
  originNode,
} from "../../ids.ts";
import { mark } from "../../mark.ts";
import type { Grant } from "../../message.ts";
import { type Holder, renewMs, servesMs } from "../../roster.ts";
import type { Group } from "../group.ts";

/** The entries that a subscription has yet to deliver. Valid until the next step. */
export interface Undelivered {
  readonly first: Instance;
  readonly log: { readonly last: Instance; get(instance: Instance): Entry | undefined };
}

interface Renewal {
  readonly since: Instance;
  readonly askedAt: Now;
  readonly grants: Set<NodeId>;
}

/** A node that is about to stop repeats its request this often. */
const leaveMs: Millis = 100;

export class Holding {
  readonly #group: Group;
  readonly #origin: Origin;
  /** Renewals that lack a quorum, by request. */
  readonly #renewals = new Map<number, Renewal>();
  #request = 0;
  /** The newest renewal that a quorum has granted. */
  #lease: Renewal | null = null;
  #askedAt: Millis = -Infinity;
  /** What the last request was about. A change is not left to the timer. */
  #askedFor = "";
  #acknowledged: { readonly ballot: Ballot; readonly upTo: Instance } = { ballot: 0, upTo: 0 };
  wakeAt: Millis = Infinity;

  constructor(group: Group) {
    this.#group = group;
    this.#origin = origin(group.context.self, group.context.incarnation);
  }

  /** Whether this node should hold a lease, and can keep up with the log. */
  get isWilling(): boolean {
    const { spec, isLearner, isFull, history, context } = this.#group;
    return spec.leaseHolders?.includes(context.self) === true && isLearner && !isFull &&
      !history.isDiverged && !context.isStopping;
  }

  /** Whether some undecided or future entry needs this node's acknowledgement. */
  get isAwaited(): boolean {
    const { log } = this.#group;
    return log.rosters.from(log.decided).some(({ roster }) =>
      roster.some(({ origin }) => origin === this.#origin)
    );
  }

  /** Undefined from the moment that the log has this node's removal, decided or not: its acknowledgement ends the wait for it. */
  get #term(): Holder | undefined {
    const { log } = this.#group;
    return log.rosters.newest.find(({ origin, since }) => origin === this.#origin && since <= log.decided);
  }

  /** Whether the log has every entry that is decided anywhere. */
  holds(now: Now): boolean {
    const lease = this.#lease;
    if (lease === null || lease.since !== this.#term?.since || this.#group.history.isDiverged) return false;
    // The monotonic clock of a suspended machine may stop.
    return now.mono < lease.askedAt.mono + servesMs && now.wall < lease.askedAt.wall + servesMs * 1_000;
  }

  /** `first`: the oldest entry that a replica has not applied completely. Null if it cannot serve reads under a lease. */
  undelivered(first: Instance, now: Now): Undelivered | null {
    const { log, context: { limits } } = this.#group;
    const isNear = first >= log.first && first + limits.windowEntries > log.decided;
    MARK: mark?.(
      "read lease: expired at its holder",
      now.mono >= (this.#lease?.askedAt.mono ?? Infinity) + servesMs,
    );
    return isNear && this.holds(now) ? { first, log } : null;
  }

  onGrant(from: NodeId, { holder, since, request }: Grant): void {
    const { acceptors, q2 } = this.#group.spec;
    const renewal = this.#renewals.get(request);
    if (holder !== this.#origin || renewal?.since !== since) return;
    if (renewal.grants.add(from).size < acceptors.length - q2 + 1) return;
    assert(
      this.#lease === null || renewal.askedAt.mono >= this.#lease.askedAt.mono,
      "Cannot renew a read lease: the renewal is older than the lease",
    );
    MARK: mark?.("read lease: a term begins", this.#lease?.since !== since);
    MARK: mark?.("read lease: renewed", this.#lease?.since === since);
    this.#lease = renewal;
    for (const earlier of this.#renewals.keys()) if (earlier <= request) this.#renewals.delete(earlier);
  }

  flush(): void {
    const { now } = this.#group.context;
    const { isAwaited, isWilling } = this;
    if (!isAwaited && !isWilling) return void (this.wakeAt = Infinity);
    const wish = isWilling ? "hold" : "leave";
    const since = this.#term?.since ?? 0;
    const intervalMs = isWilling ? renewMs : leaveMs;
    const isDue = now >= this.#askedAt + intervalMs || this.#askedFor !== `${wish} ${since}`;
    if (isAwaited) this.#acknowledge(isDue);
    if (isDue) {
      this.#askedAt = now;
      this.#askedFor = `${wish} ${since}`;
      if (isWilling && since !== 0) this.#renew(since);
      else this.#apply(isWilling);
    }
    this.wakeAt = this.#askedAt + intervalMs;
  }

  /** Needs no sync, because a restart ends the lease. `isRepeated`: the last one may have been lost. */
  #acknowledge(isRepeated: boolean): void {
    const { id: group, log, log: { ballot, last: upTo }, shape, readLeases, history } = this.#group;
    const before = this.#acknowledged;
    if (ballot === 0 || history.isDiverged) return;
    if (!isRepeated && ballot === before.ballot && upTo === before.upTo) return;
    this.#acknowledged = { ballot, upTo };
    const to = new Set([ballotNode(ballot)]);
    const from = Math.max(log.decided, ballot === before.ballot ? before.upTo : 0);
    for (let instance = from + 1; instance <= upTo; instance++) {
      for (const { origin } of log.get(instance)!.batches) to.add(originNode(origin));
    }
    // The coordinator ends with its epoch, and cannot announce that.
    const waiting = shape.others.filter((node) => to.has(node) || log.isClosed);
    const { self } = this.#group.context;
    readLeases.tell([...waiting, self], { kind: "marked", group, holder: this.#origin, ballot, upTo });
  }

  #renew(since: Instance): void {
    const { id: group, spec, readLeases, context: { now, wall } } = this.#group;
    for (const [request, { askedAt }] of this.#renewals) {
      if (now >= askedAt.mono + servesMs) this.#renewals.delete(request);
    }
    assert(since <= this.#group.log.decided, "Cannot renew a read lease: its enrolment is not decided");
    const request = ++this.#request;
    // The lease counts from now: an acceptor counts from its grant, which may take any time to arrive.
    this.#renewals.set(request, { since, askedAt: { mono: now, wall }, grants: new Set() });
    readLeases.tell(spec.acceptors, { kind: "renew", group, holder: this.#origin, since, request });
  }

  #apply(joins: boolean): void {
    const { id: group, log, lease, readLeases, context } = this.#group;
    // The catch-up of any group fills the paths to this node, and writes would queue behind it.
    if (joins && context.isLagging()) return;
    if (lease.holder === 0 || joins && this.#lacksEntriesOf(lease.holder)) return;
    const message = { holder: this.#origin, joins, ballot: log.ballot, upTo: log.last };
    MARK: mark?.("read lease: a holder asks to leave", !joins);
    readLeases.tell([lease.holder], { kind: "enrol", group, ...message });
  }

  /**
   * Writes would wait while a new holder fetches them. The coordinator cannot tell a short gap from entries in flight. After a
   * pause, the first heartbeats that this node reads are old ones, which the echo reveals.
   */
  #lacksEntriesOf(coordinator: NodeId): boolean {
    const { log, context: { self, peers, now } } = this.#group;
    if (coordinator === self) return false;
    return peers.deaf(coordinator, now) || log.last < (this.#group.beatOf(coordinator)?.decided ?? Infinity);
  }
}
