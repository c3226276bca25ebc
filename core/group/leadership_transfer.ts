/**
 * Chooses the target of a leadership transfer: the preferred acceptor once it is back and caught
 * up, or the best placed one while the coordinator's own disk is slow. An acceptor that has given
 * up leadership is exempt for a while.
 */
import { type Ballot, ballotNode, type Instance, type Lsn, type Millis, type NodeId } from "../ids.ts";
import { mark } from "../mark.ts";
import type { Beat } from "../message.ts";
import type { Group } from "./group.ts";
import { SlowDiskDetector } from "./slow_disk.ts";

/** The preferred acceptor regains leadership after it has been caught up for this long. */
const handBackMs = 3_000;
/**
 * An acceptor that gave up leadership does not regain it for this long, unless it restarts: its
 * reason may persist.
 */
const cooldownMs = 60_000;

export class LeadershipTransfer {
  readonly #group: Group;
  readonly #disk = new SlowDiskDetector();
  #caughtUpSince: Millis = Infinity;
  /** What was decided at some moment. The preferred acceptor must report it soon after. */
  #owed = { upTo: 0, at: -Infinity };
  #cooldown: { readonly node: NodeId; readonly incarnation: number; readonly until: Millis } | null = null;

  constructor(group: Group) {
    this.#group = group;
  }

  /**
   * This node has become coordinator. `released`: the ballot of the coordinator that handed over to
   * it, or 0.
   */
  begin(released: Ballot): void {
    const { peers, now } = this.#group.context;
    this.#disk.begin();
    this.#caughtUpSince = Infinity;
    this.#owed = { upTo: 0, at: -Infinity };
    if (released === 0) return;
    const node = ballotNode(released);
    this.#cooldown = { node, incarnation: peers.incarnationOf(node), until: now + cooldownMs };
  }

  proposed(instance: Instance, lsn: Lsn): void {
    this.#disk.proposed(instance, lsn, this.#group.context.now);
  }

  decided(instance: Instance): void {
    this.#disk.decided(instance, this.#group.context.now);
  }

  persisted(upTo: Lsn): void {
    this.#disk.persisted(upTo, this.#group.context.now);
  }

  /** The acceptor that should coordinate instead of this node; 0 for none. */
  successor(): NodeId {
    const { context, spec } = this.#group;
    const preferred = spec.acceptors[0]!;
    if (!this.#isCaughtUp(preferred)) this.#caughtUpSince = Infinity;
    else if (this.#caughtUpSince === Infinity) this.#caughtUpSince = context.now;
    if (this.#disk.slow(context.now)) return this.bestPlaced();
    return context.now >= this.#caughtUpSince + handBackMs ? preferred : 0;
  }

  #isCaughtUp(preferred: NodeId): boolean {
    const { context, log } = this.#group;
    const beat = this.#group.beatOf(preferred);
    if (
      preferred === context.self || !beat || !beat.voting || !this.wouldReach(preferred) ||
      this.#isCoolingDown(preferred)
    ) return false;
    if (this.#group.catchUp.needsCheckpoint(preferred)) return false;
    return beat.logBallot === log.ballot && this.#keepsUp(preferred, beat);
  }

  /**
   * Under load a beat is always slightly stale, so the lag is measured in time. A number of entries would not do: writes
   * wait while the successor fetches them, which takes seconds for a few large ones.
   */
  #keepsUp(node: NodeId, { last }: Beat): boolean {
    const { log, context: { now, peers, limits } } = this.#group;
    if (last >= this.#owed.upTo) this.#owed = { upTo: log.decided, at: now };
    return now <= this.#owed.at + peers.rttMs(node) + 2 * limits.heartbeatIdleMs;
  }

  #isCoolingDown(node: NodeId): boolean {
    const { peers, now } = this.#group.context;
    return this.#cooldown?.node === node && this.#cooldown.incarnation === peers.incarnationOf(node) &&
      now < this.#cooldown.until;
  }

  /** A node that does not receive our messages would miss the transfer too. */
  wouldReach(node: NodeId): boolean {
    const { peers, now } = this.#group.context;
    return !peers.suspected(node, now) && !peers.deaf(node, now);
  }

  /** An acceptor that is cooling down is chosen only if it is among `fallbacks`, and there is no other. */
  bestPlaced(fallbacks: readonly NodeId[] = []): NodeId {
    const { context, spec } = this.#group;
    let best: { node: NodeId; beat: Beat } | null = null;
    let fallback: NodeId = 0;
    for (const node of spec.acceptors) {
      const beat = this.#group.beatOf(node);
      if (node === context.self || !beat || !beat.voting || !this.wouldReach(node)) continue;
      if (this.#group.catchUp.needsCheckpoint(node)) continue;
      if (this.#isCoolingDown(node)) fallback = fallbacks.includes(node) ? node : fallback;
      else if (!best || beat.last > best.beat.last) best = { node, beat };
    }
    MARK: mark?.("election: a drain ends a cooldown", best === null && fallback !== 0);
    return best?.node ?? fallback;
  }
}
