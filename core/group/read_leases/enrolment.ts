/**
 * The coordinator's choice of holders (R21): the nodes that the topology names, as long as they ask for a lease and keep up with
 * the log. Safety does not depend on it. It bounds how long, and how often, a holder can delay writes.
 */
import { assert } from "../../assert.ts";
import { type Instance, type Millis, type NodeId, type Origin, origin, originNode } from "../../ids.ts";
import { mark } from "../../mark.ts";
import type { Enrol } from "../../message.ts";
import type { Holder, Roster } from "../../roster.ts";
import type { Group } from "../group.ts";

/** How long a holder may be late, with heartbeats or acknowledgements. A dead one's lease outlasts this anyway. */
const graceMs: Millis = 500;
/** An expelled node stays out for this long, and twice as long each time that it is expelled again soon. */
const banMs: Millis = 4_000;
const banMsMax: Millis = 64_000;

export class Enrolment {
  readonly #group: Group;
  /** Requests since the last roster: whether each process wants to join or to leave. */
  readonly #wishes = new Map<Origin, boolean>();
  readonly #bans = new Map<NodeId, { readonly until: Millis; readonly ms: Millis }>();
  /** The end of the log at some moment. All holders must acknowledge it soon after. */
  #owed = { upTo: 0, at: -Infinity };
  #reviewedAt: Millis = -Infinity;

  constructor(group: Group) {
    this.#group = group;
  }

  get hasWishes(): boolean {
    return this.#wishes.size > 0;
  }

  onEnrol({ holder, joins, ballot, upTo }: Enrol): void {
    const { coordinator, log, context: { limits } } = this.#group;
    const isCaughtUp = ballot === log.ballot && upTo + limits.windowEntries >= log.decided;
    if (coordinator.ballot !== 0 && (isCaughtUp || !joins)) this.#wishes.set(holder, joins);
  }

  /** The roster for the next entry; null if the newest one stays. `mayGrow`: holders may be added. */
  next(mayGrow: boolean): Roster | null {
    const { log, log: { rosters: { newest } }, context: { now } } = this.#group;
    const late = this.#late();
    const roster = newest.filter((holder) => {
      const node = originNode(holder.origin);
      if (this.#wishes.get(holder.origin) === false || !this.#isWanted(node)) return false;
      const isExpelled = late.includes(holder) || !this.#isAlive(holder.origin, graceMs);
      if (isExpelled) this.#ban(node);
      return !isExpelled;
    });
    const kept = roster.length;
    for (const [origin, joins] of mayGrow ? this.#wishes : []) {
      const node = originNode(origin);
      const isNamed = newest.some((holder) => originNode(holder.origin) === node);
      const isBanned = now < (this.#bans.get(node)?.until ?? -Infinity);
      if (joins && !isNamed && !isBanned && this.#isWanted(node) && this.#isAlive(origin, 0)) {
        MARK: mark?.("read lease: a holder is enrolled");
        roster.push({ origin, since: log.last + 1 });
      }
    }
    this.#wishes.clear();
    if (kept === newest.length && kept === roster.length) return null;
    // Acknowledgements and grants are kept by process, so they could not tell two terms apart.
    assert(
      roster.slice(kept).every((added) => newest.every(({ origin }) => origin !== added.origin)),
      "Cannot enrol a holder of a read lease: its previous term has not ended",
    );
    return roster;
  }

  /** The holders that have left an entry unacknowledged for too long. */
  #late(): readonly Holder[] {
    const { log, readLeases: { gate }, context: { now, peers, limits } } = this.#group;
    // After a stall of this node, or in a new ballot, the acknowledgements have had no time to arrive.
    const isFresh = now > this.#reviewedAt + limits.heartbeatIdleMs + limits.stallMs;
    this.#reviewedAt = now;
    const upTo: Instance = isFresh || this.#owed.upTo <= log.decided ? 0 : this.#owed.upTo;
    const owing = log.rosters.newest.filter((holder) => holder.since < upTo && gate.markedBy(holder) < upTo);
    if (owing.length === 0 || this.#owed.at < this.#group.coordinator.ledAt) {
      this.#owed = { upTo: log.last, at: now };
    }
    // In a new ballot, a holder may first have to notice a gap, and fetch.
    const trips = log.decided < log.start ? 3 : 1;
    const waitedMs = now - this.#owed.at;
    return owing.filter(({ origin }) => waitedMs > graceMs + trips * peers.rttMs(originNode(origin)));
  }

  #isWanted(node: NodeId): boolean {
    return this.#group.spec.leaseHolders?.includes(node) === true;
  }

  #isAlive(holder: Origin, graceMs: Millis): boolean {
    const { self, incarnation, peers, now } = this.#group.context;
    const node = originNode(holder);
    if (node === self) return holder === origin(self, incarnation);
    const known = peers.incarnationOf(node);
    return (known === 0 || holder === origin(node, known)) && now <= peers.overdueAt(node) + graceMs;
  }

  #ban(node: NodeId): void {
    MARK: mark?.("read lease: a holder is expelled");
    const { now } = this.#group.context;
    const last = this.#bans.get(node);
    const ms = last !== undefined && now < last.until + banMsMax ? Math.min(2 * last.ms, banMsMax) : banMs;
    this.#bans.set(node, { until: now + ms, ms });
  }
}
