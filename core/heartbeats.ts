/**
 * One heartbeat per pair of nodes: frequent while the pair is active, rare otherwise, and immediate
 * on request. It carries the latest state of every group and measures the round-trip time.
 */
import type { Contacts } from "./contacts.ts";
import type { Context } from "./context.ts";
import { weighRecovery } from "./group/forced.ts";
import type { Group } from "./group/group.ts";
import type { Ballot, GroupId, Millis, NodeId } from "./ids.ts";
import type { Beat, ConsistencyProbe, Heartbeat, RejoinCount } from "./message.ts";
import { metaId, type Topology } from "./topology.ts";

/** How long skips or clocks stay frequent after a merge has waited. The first wait after that costs a request to the coordinator. */
const skipsMs: Millis = 2_000;
/** Several requests for skips in a row may be lost before the skips become rare again. */
const skipRequestMsMax: Millis = skipsMs / 4;
/** Without a merge, heartbeats serve only failure detection, and are this many times rarer. */
const unmergedTimes = 4;
/** Other messages stand in for heartbeats: see `Peers.onMessage`. A heartbeat still follows after this many intervals, since only it carries echoes and the groups' state. */
const standInIntervalsMax = 3;

interface SkipRequest {
  readonly at: Millis;
  /** The pause before the next request. */
  readonly pauseMs: Millis;
  /** The ballot of the group's coordinator at that time. */
  readonly ballot: Ballot;
}

export class Heartbeats {
  readonly #context: Context;
  readonly #groups: ReadonlyMap<GroupId, Group>;
  readonly #contacts: Contacts;
  #sequence = 0;
  #sentAt: Millis = -Infinity;
  /** `wakeAt` after the last flush. A command on an idle node moves `wakeAt` into the past, which is no stall. */
  #plannedAt: Millis = Infinity;
  /**
   * The interval that the last heartbeats announced. It applies even if the node has since become
   * idle, because peers would otherwise suspect it.
   */
  #announced: Millis = Infinity;
  /** When each peer expects the next heartbeat at the latest. */
  readonly #expectedAt = new Map<NodeId, Millis>();
  /** The peers that this node's activity concerned at their last heartbeat. */
  readonly #concerned = new Set<NodeId>();
  /** When the first of the others is due, if the last heartbeats have left them out. */
  #othersDueAt: Millis = Infinity;
  /** The peers for which other messages can stand in for the next heartbeat, and until when that has put it off. */
  readonly #acceptsStandIns = new Set<NodeId>();
  #putOffUntil: Millis = -Infinity;
  #due = true;
  #hurry = false;
  /** If the node is sparse, only these peers are asked to hurry. */
  readonly #urged = new Set<NodeId>();
  /** Under `rr`, the last request for each group's skips. */
  readonly #skipRequests = new Map<GroupId, SkipRequest>();
  /** Under `rr`, the slot count that each group's coordinator was last sent by `#reportSlots`. */
  readonly #slotReports = new Map<GroupId, { readonly at: Millis; readonly slots: number }>();
  /** The last heartbeats were sent early, together with those of another node; see `#joins`. */
  #prompted = false;
  /** Peers that wait for a heartbeat of this node. */
  readonly #hurried = new Set<NodeId>();
  /** Until when each peer gets frequent heartbeats because a merge there may wait, and the latest of these times. */
  readonly #awaitedUntil = new Map<NodeId, Millis>();
  #anyAwaitedUntil: Millis = -Infinity;
  /** The list that the next two were computed from: it is replaced when the cluster changes. */
  #specs: Topology["groups"] = [];
  #hasSpans = false;
  #votesInSeveral = false;
  /** At the last heartbeats, every peer could get a clock by asking about as soon as by waiting for a frequent one. */
  #arePeersNear = false;

  constructor(context: Context, groups: ReadonlyMap<GroupId, Group>, contacts: Contacts) {
    this.#context = context;
    this.#contacts = contacts;
    this.#groups = groups;
  }

  /**
   * Whether a merge may be waiting for this node's clocks, so that frequent heartbeats shorten its
   * wait. This is assumed where groups span others. If groups share this node and all nodes have all groups,
   * it is assumed while a peer is distant, or a merge has waited lately. Otherwise the peer must ask, or every
   * busy node would send 100 heartbeats per second to each of the others.
   */
  #isMerging(awaitedUntil: Millis): boolean {
    const { topology: { groups, order }, self, now, isSparse, skipsUntil, multiGroupAt } = this.#context;
    if (groups.length <= 1 || order.merge !== "ts") return false;
    if (groups !== this.#specs) {
      this.#specs = groups;
      this.#hasSpans = groups.some(({ spans }) => spans.length > 0);
      this.#votesInSeveral = groups.filter(({ acceptors }) => acceptors.includes(self)).length > 1;
    }
    if (this.#hasSpans || now < awaitedUntil) return true;
    if (!this.#votesInSeveral || isSparse) return false;
    // Multi-group commands wait for no clock, but they take longer with rare heartbeats.
    return !this.#arePeersNear || now < skipsUntil || now < multiGroupAt + skipsMs;
  }

  /** Sends a heartbeat to every peer with the next flush. */
  beatNow(): void {
    this.#due = true;
  }

  /** A local merge is waiting for the group, so request heartbeats, or skips under `rr`. */
  hurry(group: GroupId): void {
    const { topology, now, skipsUntil } = this.#context;
    if (topology.order.merge === "rr" && now >= skipsUntil) this.#due = true;
    this.#context.skipsUntil = now + skipsMs;
    this.#context.activeUntil = Math.max(
      this.#context.activeUntil,
      this.#context.now + this.#context.limits.activeMs,
    );
    if (topology.order.merge === "rr" && !this.#requestsSkips(group)) return this.#reportSlots(group);
    if (this.#context.isSparse) {
      const acceptors = this.#groups.get(group)?.spec.acceptors ?? [];
      this.#contacts.watch(acceptors);
      for (const node of acceptors) this.#urged.add(node);
    }
    this.#hurry = true;
  }

  /**
   * Whether a request for skips is due. One lasts for `skipsMs`, so it is repeated only in case it was lost, at doubling
   * intervals. A busy merge always waits, and a request for each wait would grow with the square of a global ring.
   */
  #requestsSkips(group: GroupId): boolean {
    const { now, limits } = this.#context;
    const ballot = this.#groups.get(group)?.lease.ballot ?? 0;
    const last = this.#skipRequests.get(group);
    // A new coordinator may have started after the last request.
    const isRepeat = last?.ballot === ballot && now < last.at + 2 * skipRequestMsMax;
    if (isRepeat && now < last.at + last.pauseMs) return false;
    const pauseMs = isRepeat ? Math.min(2 * last.pauseMs, skipRequestMsMax) : limits.heartbeatMs;
    this.#skipRequests.set(group, { at: now, pauseMs, ballot });
    return true;
  }

  /**
   * If a group runs ahead of the skip rate, the others follow only as far as heartbeats have told their coordinators. So
   * between requests, the coordinator alone gets the new slot count, at most once for each of its skips.
   */
  #reportSlots(id: GroupId): void {
    const group = this.#groups.get(id);
    if (group === undefined) return;
    const { now, limits, topology: { skipIntervalMs, skipRate } } = this.#context;
    const last = this.#slotReports.get(id);
    if (last !== undefined && now < last.at + Math.max(skipIntervalMs, limits.heartbeatMs)) return;
    const slots = group.node.fastestSlots();
    if (slots <= Math.max(last?.slots ?? 0, group.log.slots, group.clock.ahead / 1_000_000 * skipRate)) {
      return;
    }
    this.#slotReports.set(id, { at: now, slots });
    if (this.#context.peers.has(group.lease.holder)) this.#hurried.add(group.lease.holder);
  }

  /**
   * A read from outside the group may be a scan, which will wait for this node's clock after it has
   * all responses. A read of an idle group must not share in the activity of the others.
   */
  onAsk(from: NodeId, id: GroupId): void {
    const group = this.#groups.get(id);
    if (group === undefined || group.spec.acceptors.includes(from) || !this.#isActive(group)) return;
    this.#awaitedBy(from);
  }

  #awaitedBy(peer: NodeId): void {
    this.#anyAwaitedUntil = this.#context.now + this.#context.limits.activeMs;
    this.#awaitedUntil.set(peer, this.#anyAwaitedUntil);
  }

  /** Defaults to the shortest interval for any peer. */
  #interval(awaitedUntil: Millis = this.#anyAwaitedUntil): Millis {
    const { limits, now, activeUntil } = this.#context;
    if (now >= activeUntil) return limits.heartbeatIdleMs;
    return Math.min(
      (this.#isMerging(awaitedUntil) ? 1 : unmergedTimes) * limits.heartbeatMs,
      limits.heartbeatIdleMs,
    );
  }

  #intervalTo(peer: NodeId): Millis {
    const awaitedUntil = this.#awaitedUntil.get(peer) ?? -Infinity;
    const isFrequent = this.#concerns(peer) && (this.#isMerging(awaitedUntil) || this.#isClose(peer));
    return isFrequent ? this.#interval(awaitedUntil) : this.#context.limits.heartbeatIdleMs;
  }

  /** Whether this node's activity concerns the peer. If not, the peer gets no more heartbeats than from an idle node. */
  #concerns(peer: NodeId): boolean {
    const { isSparse, now } = this.#context;
    if (!isSparse || now < (this.#awaitedUntil.get(peer) ?? -Infinity)) return true;
    if (!this.#contacts.isMate(peer)) return false;
    if (this.#isMerging(-Infinity)) return true;
    for (const group of this.#groups.values()) {
      if (this.#isActive(group) && group.shape.others.includes(peer)) return true;
    }
    return false;
  }

  /** If all nodes have all groups, only the activity of the whole node counts. */
  #isActive({ id, activeUntil }: Group): boolean {
    const { isSparse, now } = this.#context;
    return !isSparse || id !== metaId && now < activeUntil;
  }

  /**
   * Whether this pair needs fast failure detection. In a star, only pairs with the coordinator do. In a ring, only neighbours
   * do, and the coordinator with each acceptor. Otherwise heartbeat traffic would grow with the square of the cluster's size.
   */
  #isClose(peer: NodeId): boolean {
    const { self } = this.#context;
    for (const group of this.#groups.values()) {
      if (!this.#isActive(group) || !group.shape.others.includes(peer)) continue;
      const { spec, shape, lease: { holder } } = group;
      if (holder === 0) return true;
      const other = holder === self ? peer : holder === peer ? self : 0;
      if (other !== 0 && (spec.shape === "star" || spec.acceptors.includes(other))) return true;
      if (spec.shape === "ring" && shape.isNeighbour(peer)) return true;
    }
    return false;
  }

  /** A node that was prompted by another one expects the same again, and waits a moment longer for it. */
  get wakeAt(): Millis {
    const intervalMs = Math.min(this.#interval(), this.#announced);
    const dueAt = this.#sentAt + intervalMs + (this.#prompted ? intervalMs / 8 : 0);
    const putOffUntil = this.#allowsStandIns(intervalMs) ? this.#putOffUntil : dueAt;
    return Math.min(Math.max(dueAt, putOffUntil), this.#othersDueAt);
  }

  #allowsStandIns(intervalMs: Millis): boolean {
    const { heartbeatMs, heartbeatIdleMs } = this.#context.limits;
    return intervalMs === unmergedTimes * heartbeatMs && intervalMs < heartbeatIdleMs;
  }

  /** Lets this tick's proposals, entries and votes stand in for heartbeats that only show that this node is alive. */
  #putOff(): void {
    const { now, limits, peers, out } = this.#context;
    if (this.#acceptsStandIns.size === 0 || !out.hasMessages) return;
    const intervalMs = unmergedTimes * limits.heartbeatMs;
    let until = this.#sentAt + Math.min(standInIntervalsMax * intervalMs, limits.heartbeatIdleMs);
    for (const node of peers.nodes) {
      if (this.#acceptsStandIns.has(node) && out.ordersWith(node)) {
        this.#expectedAt.set(node, now + intervalMs);
      }
      until = Math.min(until, this.#expectedAt.get(node) ?? 0);
    }
    this.#putOffUntil = until;
  }

  /**
   * Call before anything that depends on the time. After this node has stalled (suspended or busy),
   * all peers would wrongly appear overdue.
   */
  noticeStall(): void {
    const { now, limits, peers } = this.#context;
    if (now > this.#plannedAt + limits.stallMs) peers.resume(now, this.#sentAt);
  }

  onHeartbeat(from: NodeId, message: Heartbeat): void {
    this.noticeStall();
    const { peers, now, limits } = this.#context;
    const isNewIncarnation = peers.incarnationOf(from) !== message.incarnation;
    if (!peers.onHeartbeat(from, message, now)) return;
    if (isNewIncarnation) { for (const group of this.#groups.values()) group.onNewIncarnation(from); }
    if (message.rejoins) {
      for (const { rejoins } of this.#groups.values()) {
        rejoins.onHeartbeat(from, message);
      }
      weighRecovery([...this.#groups.values()], from, message);
    }
    for (const beat of message.beats) this.#groups.get(beat.group)?.onBeat(from, beat);
    this.#context.timekeeper.onHeartbeat(from, message);
    if (this.#context.isSparse) {
      const hosted = new Set(message.beats.map(({ group }) => group));
      for (const group of this.#groups.values()) if (!hosted.has(group.id)) group.onParted(from);
    }
    for (const probe of message.probes) {
      if (probe.isDuplicate) peers.reportDuplicate(now);
      this.#groups.get(probe.group)?.forced.onProbe(from, message);
      this.#groups.get(probe.group)?.onProbe(from, probe);
    }
    // A node that has just started learns its peers' state immediately.
    if (message.hurry || isNewIncarnation) {
      this.#hurried.add(from);
      if (message.hurry) {
        this.#context.activeUntil = Math.max(this.#context.activeUntil, now + limits.activeMs);
        this.#context.skipsUntil = now + skipsMs;
        this.#awaitedBy(from);
      }
    }
    if (this.#joins(from)) {
      this.#due = true;
      this.#prompted = true;
    }
  }

  /**
   * Nearby idle nodes synchronize their heartbeats, so that each wakes up once per interval instead
   * of once per peer: on receiving a heartbeat, a node sends its own if it is due soon. Over longer
   * distances, this could trigger the peer's next heartbeat too early.
   */
  #joins(from: NodeId): boolean {
    const { now, limits, activeUntil, peers, isSparse } = this.#context;
    const { heartbeatIdleMs } = limits;
    if (isSparse && !this.#contacts.isInRegion(from)) return false;
    return now >= activeUntil && now >= this.#sentAt + heartbeatIdleMs / 2 &&
      peers.rttMs(from) < heartbeatIdleMs / 4;
  }

  flush(): void {
    const { now, limits, peers, isSparse } = this.#context;
    const { fresh } = this.#contacts;
    if (fresh.size > 0) {
      for (const node of fresh) this.#hurried.add(node);
      fresh.clear();
    }
    const isUrgent = this.#hurry && now >= this.#sentAt + limits.heartbeatMs;
    if (isUrgent && !isSparse) this.#due = true;
    this.#putOff();
    const isTime = now >= this.wakeAt;
    if (isTime) this.#prompted = false;
    if (this.#due || isTime || isUrgent) {
      this.#arePeersNear = !isSparse && peers.areAllWithin(limits.heartbeatMs / 2);
      const to = this.#recipients();
      this.#due = false;
      this.#hurried.clear();
      this.#sentAt = now;
      this.#announced = Infinity;
      this.#acceptsStandIns.clear();
      this.#putOffUntil = -Infinity;
      for (const node of to) this.#send(node, isSparse ? this.#urged.has(node) : this.#hurry);
      this.#hurry = false;
      if (isSparse) this.#urged.clear();
    } else if (this.#hurried.size > 0) {
      for (const node of this.#hurried) if (peers.has(node)) this.#send(node, false);
      this.#hurried.clear();
    }
    this.#plannedAt = this.wakeAt;
  }

  /** Leaves out the peers that can wait, unless there is news for all. */
  #recipients(): NodeId[] {
    const { now, limits, peers } = this.#context;
    const intervalMs = this.#interval();
    this.#othersDueAt = Infinity;
    if (this.#due || Math.min(intervalMs, this.#announced) >= limits.heartbeatIdleMs) return [...peers.nodes];
    return [...peers.nodes].filter((node) => {
      const expectedAt = this.#expectedAt.get(node) ?? 0;
      if (this.#hurried.has(node) || this.#urged.has(node) || expectedAt <= now) return true;
      if (this.#concerned.has(node) || this.#concerns(node)) {
        return this.#intervalTo(node) <= intervalMs || expectedAt < now + intervalMs;
      }
      this.#othersDueAt = Math.min(this.#othersDueAt, expectedAt);
      return false;
    });
  }

  #send(to: NodeId, hurry: boolean): void {
    const { incarnation, now, peers, out, incarnations, timekeeper } = this.#context;
    const beats: Beat[] = [];
    const probes: ConsistencyProbe[] = [];
    const rejoins: RejoinCount[] = [];
    for (const group of this.#groups.values()) {
      // A leaving member with another history gets no log. Without beats, it could never show that it has rolled back.
      const isHosting = group.id === metaId || group.history.hears(to);
      if (!(isHosting ? group.spec.members : group.shape.others).includes(to)) continue;
      if (group.rejoining.refusesToBegin) continue;
      beats.push(group.beat());
      const probe = group.history.probeFor(to);
      if (probe) probes.push(probe);
      const { announcement } = group.forced;
      rejoins.push(
        ...group.rejoins.countsFor(to, probe !== null || announcement.length > 0),
        ...announcement,
      );
      if (probe) rejoins.push(...group.forced.objectionFor(to));
    }
    const echo = peers.echo(to, now);
    const nextInMs = this.#intervalTo(to);
    this.#announced = Math.min(this.#announced, nextInMs);
    this.#expectedAt.set(to, now + nextInMs);
    if (this.#concerns(to)) this.#concerned.add(to);
    else this.#concerned.delete(to);
    if (this.#allowsStandIns(nextInMs) && peers.isHeard(to)) this.#acceptsStandIns.add(to);
    else this.#acceptsStandIns.delete(to);
    const reading = timekeeper.readingFor(to);
    const message = {
      kind: "heartbeat",
      incarnation,
      sequence: ++this.#sequence,
      mode: this.#contacts.modeFor(to),
      sentAt: now,
      echoIncarnation: echo.incarnation,
      echoSentAt: echo.sentAt,
      echoHeldMs: echo.heldMs,
      nextInMs,
      hurry,
      beats,
      probes,
      ...reading !== null && { reading },
      ...rejoins.length > 0 && { rejoins },
    } as const;
    if (incarnations.isSecret) out.sendAfterPersist([to], message);
    else out.send([to], message);
  }
}
