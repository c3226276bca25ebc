/**
 * The failure detector: connectivity in both directions and round-trip times, derived from
 * heartbeats.
 */
import type { Millis, NodeId } from "./ids.ts";
import type { Limits } from "./limits.ts";
import { type Heartbeat, heldUnknown } from "./message.ts";
import type { PeerView } from "./view.ts";

/** One process that uses a peer's id. */
interface Incarnation {
  readonly incarnation: number;
  /** Sequence number of the newest heartbeat received. */
  sequence: number;
  /**
   * When this incarnation was first seen, and when we sent the newest heartbeat that it has echoed,
   * both by our clock. So it was alive before `firstAt` and after `aliveAt`.
   */
  readonly firstAt: Millis;
  aliveAt: Millis;
}

/** What other nodes say about one from which this node receives no heartbeats. See the methods of `Peers`. */
export interface IndirectLiveness {
  suspectAt(node: NodeId): Millis;
  /** Infinity while the node is up. */
  silentSince(node: NodeId): Millis;
}

class Peer {
  isHeard = false;
  /** Number of measured round trips. */
  samples = 0;
  lastSeenAt: Millis = -Infinity;
  firstSeenAt: Millis = Infinity;
  /** When its last message in a group stood in for a heartbeat. */
  heardAt: Millis = -Infinity;
  /** The incarnation considered current; null before the first heartbeat. */
  current: Incarnation | null = null;
  /**
   * The newest heartbeat, to be echoed even if its incarnation is considered dead. Otherwise two
   * nodes that consider each other's incarnations dead would never reconnect.
   */
  echo: { readonly incarnation: number; readonly sentAt: Millis; readonly lastSeenAt: Millis } | null = null;
  nextInMs: Millis = 0;
  /** When we sent the newest heartbeat that this peer has echoed, by our clock. */
  sawUsAt: Millis = -Infinity;
  /** How long it had received no heartbeat of this node when it sent its last one. */
  heldMs: Millis = 0;
  rttMs: Millis | null = null;
  rttMinMs: Millis = Infinity;
  /** When this node learned that there is such a peer; −Infinity if it knew from the start. */
  expectedSince: Millis = -Infinity;
  /** When this node last resumed after a stall, if the peer was not overdue before. */
  excusedAt: Millis = -Infinity;
  /** When the current incarnation became current. */
  metAt: Millis = -Infinity;
  /** The link has broken since the last contact with this peer. */
  broken = false;
  /** Other incarnations seen, newest last. */
  former: Incarnation[] = [];
  /** When another incarnation was last known to run concurrently with the current one. */
  duplicateAt: Millis = -Infinity;
}

/**
 * A peer is considered a duplicate node until only one incarnation has been seen for this long.
 */
const duplicateMs: Millis = 5_000;
const formerMax = 8;
/** How long after this node the others of a cluster may start without counting as silent. */
export const startingMs: Millis = 5_000;

/** How long a link that opens on demand may take to deliver the first heartbeat. */
const connectMs: Millis = 1_500;
/** The first round trips over such a link may include its handshake. */
const connectSamples = 4;

/** No configuration has a longer heartbeat interval, so announced intervals are capped at this. */
const nextInMsMax = 60_000;

export class Peers {
  /** Null if all nodes exchange heartbeats. */
  indirect: IndirectLiveness | null = null;
  /** The last round-trip times to nodes that are no longer contacts. */
  readonly #formerRtts = new Map<NodeId, Millis>();
  readonly #limits: Limits;
  readonly #incarnation: number;
  readonly #peers = new Map<NodeId, Peer>();
  /** When this node started. No peer is suspected before it has had time to send a heartbeat. */
  #startedAt: Millis = 0;
  /** When this node last resumed after a stall. */
  #resumedAt: Millis = -Infinity;
  /** When a peer last reported two incarnations of this node. */
  #duplicateAt: Millis = -Infinity;

  constructor(self: NodeId, incarnation: number, nodes: readonly NodeId[], limits: Limits) {
    this.#limits = limits;
    this.#incarnation = incarnation;
    for (const node of nodes) if (node !== self) this.#peers.set(node, new Peer());
  }

  start(now: Millis): void {
    this.#startedAt = now;
  }

  /** Sets the peers. New ones get the same grace period as after a start. */
  adopt(nodes: ReadonlySet<NodeId>, now: Millis): void {
    for (const [node, { rttMs }] of this.#peers) {
      if (!nodes.has(node) && this.#peers.delete(node) && rttMs !== null) this.#formerRtts.set(node, rttMs);
    }
    for (const node of nodes) {
      if (this.#peers.has(node)) continue;
      const peer = new Peer();
      peer.expectedSince = now;
      this.#peers.set(node, peer);
    }
  }

  /**
   * This node has been stalled since `since`, and needs time to read what peers sent meanwhile.
   * Peers that were already overdue stay so, or each pause of a busy node would bring a lost region
   * back for a second.
   */
  resume(now: Millis, since: Millis): void {
    this.#resumedAt = now;
    for (const [node, peer] of this.#peers) if (this.overdueAt(node) >= since) peer.excusedAt = now;
  }

  get nodes(): IterableIterator<NodeId> {
    return this.#peers.keys();
  }

  has(node: NodeId): boolean {
    return this.#peers.has(node);
  }

  /** Whether heartbeats of this node arrive. */
  hears(node: NodeId, now: Millis): boolean {
    return this.#peers.get(node)?.current != null && !this.suspected(node, now);
  }

  /** Whether a heartbeat of this node has arrived since this one started. */
  isHeard(node: NodeId): boolean {
    return this.#peers.get(node)?.isHeard === true;
  }

  /**
   * Applies a heartbeat. Returns false if it is stale or its incarnation is not the current one.
   */
  onHeartbeat(from: NodeId, beat: Heartbeat, now: Millis): boolean {
    const peer = this.#peers.get(from);
    if (!peer) return false;
    const isEcho = beat.echoIncarnation === this.#incarnation && beat.echoSentAt >= this.#startedAt &&
      beat.echoSentAt <= now;
    const known = [...peer.former, ...(peer.current ? [peer.current] : [])].find(({ incarnation }) =>
      incarnation === beat.incarnation
    );
    const sender = known ?? { incarnation: beat.incarnation, sequence: 0, firstAt: now, aliveAt: -Infinity };
    if (known && beat.sequence <= known.sequence) return false;
    sender.sequence = beat.sequence;
    peer.echo = { incarnation: beat.incarnation, sentAt: beat.sentAt, lastSeenAt: now };
    if (isEcho) sender.aliveAt = Math.max(sender.aliveAt, beat.echoSentAt);
    if (sender !== peer.current) {
      if (known && !this.#returns(peer, known, now)) return false;
      this.#begin(peer, sender, now);
    }
    peer.lastSeenAt = now;
    peer.broken = false;
    peer.isHeard = true;
    peer.nextInMs = Math.min(Math.max(beat.nextInMs, 0), nextInMsMax);
    peer.heldMs = beat.echoHeldMs;
    // A wrong echo, mistaken for a response to this incarnation, could make the peer appear
    // connected indefinitely.
    if (isEcho) {
      peer.sawUsAt = Math.max(peer.sawUsAt, beat.echoSentAt);
      this.#measure(peer, beat, now);
    }
    return true;
  }

  /**
   * A busy peer sends other messages in place of some heartbeats. They name no incarnation, so they
   * count only soon after a heartbeat, and do not end a suspicion.
   */
  onMessage(from: NodeId, now: Millis): void {
    const peer = this.#peers.get(from);
    const { heartbeatIdleMs, leaseMs } = this.#limits;
    if (!peer || peer.nextInMs >= heartbeatIdleMs || now > peer.lastSeenAt + leaseMs) return;
    if (now <= this.overdueAt(from)) peer.heardAt = now;
  }

  /**
   * Whether an earlier incarnation that reappears replaces the current one. A node does not start
   * on a directory that is in use, so one of the two is dead unless the directory was copied. Their
   * echoes show which:
   * - `sender` has echoed nothing that we sent after the other first appeared: `sender` is dead,
   *   and this is a delayed packet.
   * - The other has echoed nothing that we sent after `sender` first appeared: the other is dead,
   *   and the delayed packet was its own.
   * - Both have: two processes share one id. `sender` becomes current once the other has been
   *   silent for a while.
   */
  #returns(peer: Peer, sender: Incarnation, now: Millis): boolean {
    const other = peer.current!;
    if (sender.aliveAt <= other.firstAt) return false;
    if (other.aliveAt <= sender.firstAt || now > peer.lastSeenAt + duplicateMs) return true;
    peer.duplicateAt = now;
    return false;
  }

  #begin(peer: Peer, sender: Incarnation, now: Millis): void {
    peer.former = peer.former.filter((one) => one !== sender);
    if (peer.current) peer.former.push(peer.current);
    if (peer.former.length > formerMax) peer.former.shift();
    peer.current = sender;
    peer.sawUsAt = -Infinity;
    peer.rttMs = null;
    peer.rttMinMs = Infinity;
    peer.metAt = now;
    peer.firstSeenAt = Math.min(peer.firstSeenAt, now);
  }

  /** Whether two incarnations of this peer are running concurrently. */
  isDuplicate(node: NodeId, now: Millis): boolean {
    return now < (this.#peers.get(node)?.duplicateAt ?? -Infinity) + duplicateMs;
  }

  /** A peer reports a second incarnation of this node. */
  reportDuplicate(now: Millis): void {
    this.#duplicateAt = now;
  }

  isReportedDuplicate(now: Millis): boolean {
    return now < this.#duplicateAt + duplicateMs;
  }

  /** Measures the round-trip time, unless either node stalled during it. */
  #measure(peer: Peer, { echoSentAt, echoHeldMs }: Heartbeat, now: Millis): void {
    if (!(echoHeldMs >= 0) || echoSentAt < this.#resumedAt) return;
    const rtt = Math.max(0, now - echoSentAt - echoHeldMs);
    peer.rttMinMs = Math.min(peer.rttMinMs, rtt);
    if (peer.rttMs === null) peer.rttMs = rtt;
    else if (this.indirect !== null && ++peer.samples < connectSamples) {
      peer.rttMs = Math.min(peer.rttMs, rtt);
    } else peer.rttMs = peer.rttMs * 0.875 + rtt * 0.125;
  }

  /** The link to this peer broke. This applies until its next heartbeat. */
  unreachable(node: NodeId): void {
    const peer = this.#peers.get(node);
    if (peer) peer.broken = true;
  }

  /** Whether three heartbeats of this peer are overdue, or its link broke. */
  suspected(node: NodeId, now: Millis): boolean {
    return now > this.suspectAt(node);
  }

  /**
   * The time of the last contact with the peer. A peer that has never been seen is silent only since half of the
   * cluster has been up, or since `startingMs` after this node's start, which may be in the future.
   */
  silentSince(node: NodeId): Millis {
    const peer = this.#peers.get(node);
    if (!peer) return this.indirect?.silentSince(node) ?? Infinity;
    // A long stall of this node breaks its links, which says nothing about the peer.
    if (peer.lastSeenAt !== -Infinity) return Math.max(peer.lastSeenAt, peer.excusedAt);
    if (this.#isConnecting(peer)) {
      const reported = this.indirect!.silentSince(node);
      const isStarting = reported !== Infinity && peer.expectedSince < this.#startedAt + startingMs;
      return isStarting ? reported : Math.min(reported, peer.expectedSince);
    }
    const met = Array.from(this.#peers.values(), ({ firstSeenAt }) => firstSeenAt).sort((a, b) => a - b);
    const halfUpAt = met[Math.max(0, Math.floor(met.length / 2) - 1)]!;
    return Math.max(peer.expectedSince, Math.min(halfUpAt, this.#startedAt + startingMs));
  }

  /** Until when the peer may be silent without being suspected; Infinity for this node itself. */
  suspectAt(node: NodeId): Millis {
    return this.#peers.get(node)?.broken ? -Infinity : this.overdueAt(node);
  }

  /** The same, whether or not the link broke. */
  overdueAt(node: NodeId): Millis {
    const peer = this.#peers.get(node);
    if (!peer) return this.indirect?.suspectAt(node) ?? Infinity;
    if (this.#isConnecting(peer)) {
      return Math.min(
        this.indirect!.suspectAt(node),
        Math.max(peer.expectedSince, peer.excusedAt) + connectMs,
      );
    }
    const interval = Math.max(peer.nextInMs, this.#limits.heartbeatMs);
    const since = Math.max(
      peer.lastSeenAt,
      peer.heardAt,
      peer.expectedSince,
      this.#startedAt,
      peer.excusedAt,
    );
    return since + 3 * interval + this.#limits.stallMs;
  }

  /** Whether the peer became a contact on demand, and has not responded yet. */
  #isConnecting({ current, expectedSince }: Peer): boolean {
    return current === null && expectedSince !== -Infinity && this.indirect !== null;
  }

  /**
   * Whether the link is one-way: we receive the peer's heartbeats, but it has not echoed our last
   * few.
   */
  deaf(node: NodeId, now: Millis): boolean {
    const peer = this.#peers.get(node);
    if (!peer || peer.metAt === -Infinity) return false;
    const interval = Math.max(peer.nextInMs, this.#limits.heartbeatMs);
    return now >
      Math.max(peer.sawUsAt, peer.metAt) + 3 * interval + 3 * this.#limits.heartbeatIdleMs +
        2 * (peer.rttMs ?? 0);
  }

  /** Whether the peer's last heartbeat shows that it suspects this node. It is an earlier sign than `deaf`, but a stall here causes it too. */
  missesUs(node: NodeId): boolean {
    return (this.#peers.get(node)?.heldMs ?? 0) > 3 * this.#limits.heartbeatIdleMs + this.#limits.stallMs;
  }

  /**
   * When we sent the newest heartbeat that the peer has echoed; −Infinity if it has echoed none of
   * this incarnation.
   */
  sawUsAt(node: NodeId): Millis {
    return this.#peers.get(node)?.sawUsAt ?? -Infinity;
  }

  rttMs(node: NodeId): Millis {
    return this.#peers.get(node)?.rttMs ?? 0;
  }

  /** Whether every peer has had a shorter round trip. The shortest one counts, since the others include the load. */
  areAllWithin(rttMs: Millis): boolean {
    for (const peer of this.#peers.values()) if (peer.rttMinMs >= rttMs) return false;
    return true;
  }

  formerRttMs(node: NodeId): Millis | null {
    return this.#formerRtts.get(node) ?? null;
  }

  /** Round trip to the farthest of these nodes. */
  farthestMs(nodes: readonly NodeId[]): Millis {
    let farthest = 0;
    for (const node of nodes) farthest = Math.max(farthest, this.rttMs(node));
    return farthest;
  }

  incarnationOf(node: NodeId): number {
    return this.#peers.get(node)?.current?.incarnation ?? 0;
  }

  /** The echo for the next heartbeat to this peer. */
  echo(
    node: NodeId,
    now: Millis,
  ): { readonly incarnation: number; readonly sentAt: Millis; readonly heldMs: Millis } {
    const echo = this.#peers.get(node)?.echo;
    if (!echo) return { incarnation: 0, sentAt: 0, heldMs: 0 };
    // A heartbeat read right after a stall was queued here for an unknown time.
    const wasQueued = echo.lastSeenAt <= this.#resumedAt + this.#limits.stallMs;
    return {
      incarnation: echo.incarnation,
      sentAt: echo.sentAt,
      heldMs: wasQueued ? heldUnknown : Math.max(0, now - echo.lastSeenAt),
    };
  }

  view(now: Millis): PeerView[] {
    return [...this.#peers].map(([node, peer]) => ({
      node,
      lastSeenAt: peer.lastSeenAt,
      rttMs: peer.rttMs,
      suspected: this.suspected(node, now),
      isDuplicate: this.isDuplicate(node, now),
      incarnation: peer.current?.incarnation ?? 0,
    }));
  }
}
