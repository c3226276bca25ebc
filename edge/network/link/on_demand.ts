/**
 * Opens the link to a peer when a message is sent to it or arrives from it, and closes it when neither has happened for a
 * while. The core sends heartbeats to every node that is in use, so it alone decides which links exist. In a cluster whose
 * nodes all have all groups, every link stays open.
 */
import type { Envelope } from "../../../core/effects.ts";
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { Message } from "../../../core/message.ts";
import { isPartial } from "../../../core/topology.ts";
import { currentLevel } from "../../../services/call/levels/command_levels.ts";
import { DecodeError } from "../../codec/bytes.ts";
import type { Channel, ChannelListener } from "./channel.ts";
import type { ClusterGate } from "./cluster_gate.ts";
import type { Link, LinkCounts, LinkEvents, LinkOptions, PeerStats } from "./link.ts";
import { PeerAddresses, reviewMs } from "./peer_addresses.ts";
import type { ReleaseGate } from "./release_gate.ts";

/** Idleness is counted in checks and not in time, so that a stall of this process closes nothing. */
const checkMs: Millis = 500;
const checkGraceMs: Millis = 250;
const idleChecks = 6;
/** After this many checks without a message, the peer may be about to close the link, and gets no request on it. */
const quietChecks = 3;
/** Nor does a peer that has received no heartbeat of this node for so long. A lost write would have an unknown outcome. */
const deafMs: Millis = 1_000;
/** How often the core is reminded of a peer that the host uses. */
const remindMs: Millis = 1_000;
/** Messages wait this long for a link that is opening, and at most this many. The drivers then queue or drop them. */
const holdMs = 1_000;
const heldMax = 256;
const pollMs: Millis = 4;

export interface OnDemandEvents extends LinkEvents {
  /** Decides which messages pass. */
  readonly gate: Pick<ReleaseGate, "maySend" | "mayReceive">;
  /** Peers of another cluster get only heartbeats, and nothing of theirs passes. */
  readonly clusters?: ClusterGate;
  /** The host sends messages or requests to this peer. Called about once a second while that lasts. */
  onUse(peer: NodeId): void;
  /** Whether requests of this node are in progress on the channel. */
  isBusy(channel: Channel): boolean;
}

interface Open {
  /** Checks since the last message in either direction, and since the last one from the peer. */
  idle: number;
  quiet: number;
  isDeaf: boolean;
  usedAt: Millis;
  readonly heldUntil: Millis;
  held: Message[] | null;
  /** The channels that have carried requests of this node. */
  readonly channels: Set<Channel>;
}

export class OnDemandLink implements Link {
  readonly #options: LinkOptions;
  readonly #events: OnDemandEvents;
  readonly #addresses = new PeerAddresses();
  readonly #open = new Map<NodeId, Open>();
  /** The peers that have accepted this node since it started. */
  readonly #introduced = new Set<NodeId>();
  #link!: Link;
  #isOnDemand = false;
  #cancelCheck: (() => void) | null = null;
  #cancelPoll: (() => void) | null = null;
  #cancelReview: (() => void) | null = null;
  #isClosed = false;

  private constructor(options: LinkOptions, events: OnDemandEvents) {
    this.#options = options;
    this.#events = events;
  }

  /** Throws what `listen` throws. */
  static async over(
    listen: (events: LinkEvents) => Promise<Link>,
    options: LinkOptions,
    events: OnDemandEvents,
  ): Promise<OnDemandLink> {
    const link = new OnDemandLink(options, events);
    link.#link = await listen({
      ...events,
      onMessage: (from, message) => link.#onMessage(from, message),
      onUnreachable: (peer) => link.#onUnreachable(peer),
      onHandshake: (peer, clusterId) => events.clusters?.onHandshake(peer, clusterId),
      onChannel: events.onChannel && ((channel, peer) => link.#onChannel(channel, peer)),
      onStale: (peer) => void link.#wake(peer),
    });
    return link;
  }

  get address(): string {
    return this.#link.address;
  }

  /** Replaces the peers and their addresses. Call it whenever the topology has changed. */
  setPeers(addresses: ReadonlyMap<NodeId, readonly string[]>): void {
    this.#isOnDemand = isPartial(this.#options.topology);
    for (const peer of this.#addresses.peers) if (!addresses.has(peer)) this.forget(peer);
    for (const [peer, candidates] of addresses) this.open(peer, ...candidates);
    if (this.#cancelCheck === null) this.#checkLater();
  }

  open(peer: NodeId, ...candidates: readonly string[]): void {
    const isOpen = this.#open.has(peer);
    this.#addresses.set(peer, candidates, isOpen && this.carries(peer));
    if (isOpen) this.#link.open(peer, this.#addresses.of(peer)!);
    else if (this.#isKept(peer)) this.#wake(peer);
    if (this.#cancelReview === null) this.#reviewLater();
  }

  #reviewLater(): void {
    const { clock } = this.#options.runtime;
    const isDue = this.#addresses.hasAlternatives && !this.#isClosed;
    this.#cancelReview = !isDue ? null : clock.wakeAt(this.#now() + reviewMs, () => {
      for (const peer of this.#open.keys()) {
        const hasChanged = this.#addresses.review(peer, this.carries(peer));
        if (hasChanged) this.#link.open(peer, this.#addresses.of(peer)!);
      }
      this.#reviewLater();
    });
  }

  forget(peer: NodeId): void {
    this.#addresses.delete(peer);
    this.#shut(peer);
  }

  /** A node that is listed by a join token introduces itself to every peer, because the token may expire. */
  #isKept(peer: NodeId): boolean {
    return !this.#isOnDemand || this.#options.identity.joins?.token != null && !this.#introduced.has(peer);
  }

  send(envelope: Envelope): void {
    const { gate, clusters } = this.#events;
    const message = envelope.message.kind === "heartbeat"
      ? {
        ...envelope.message,
        level: currentLevel,
        ...clusters && envelope.to.every((peer) => clusters.readsIds(peer)) && { clusterId: clusters.own },
      }
      : envelope.message;
    const to = envelope.to.filter((peer) => {
      if (message.kind !== "heartbeat" && this.#isForeign(peer)) return false;
      if (!this.#isOnDemand) return gate.maySend(peer, message);
      const open = this.#wake(peer);
      if (open === undefined) return false;
      if (hostKinds.has(message.kind)) this.#use(peer, open);
      if (!gate.maySend(peer, message)) return false;
      if (open.held === null) return true;
      open.held.push(message);
      if (open.held.length >= heldMax) this.#release(peer, open);
      return false;
    });
    if (to.length > 0) this.#link.send({ to, message });
  }

  roomBytes(peer: NodeId): number {
    return this.#link.roomBytes(peer);
  }

  carries(peer: NodeId): boolean {
    return this.#link.carries(peer) && !this.#isForeign(peer);
  }

  #isForeign(peer: NodeId): boolean {
    return this.#events.clusters?.refuses(peer) === true;
  }

  /** Either node may get its id while the channel is open. */
  #onChannel(channel: Channel, peer: NodeId): ChannelListener {
    const listener = this.#events.onChannel!(channel, peer);
    return {
      onBytes: (bytes) => {
        if (this.#isForeign(peer)) throw new DecodeError("the peer belongs to another cluster");
        listener.onBytes(bytes);
      },
      onDrain: () => listener.onDrain(),
      onClose: () => listener.onClose(),
    };
  }

  /** Also opens the link to the peer. */
  channelTo(peer: NodeId, isBulk?: boolean): Channel | null {
    if (this.#isForeign(peer)) return null;
    if (!this.#isOnDemand) return this.#remember(peer, this.#link.channelTo(peer, isBulk));
    const open = this.#wake(peer);
    if (open === undefined) return null;
    this.#use(peer, open);
    if (open.quiet >= quietChecks || open.isDeaf) return null;
    return this.#remember(peer, this.#link.channelTo(peer, isBulk));
  }

  /** Call it once the peer has responded. */
  async openChannel(peer: NodeId): Promise<Channel | null> {
    const open = this.#open.get(peer);
    if (open !== undefined) open.isDeaf = false;
    return this.#remember(peer, await this.#link.openChannel(peer));
  }

  #remember(peer: NodeId, channel: Channel | null): Channel | null {
    const channels = this.#open.get(peer)?.channels;
    if (channel === null || channels === undefined || channels.has(channel)) return channel;
    for (const other of channels) if (!this.#events.isBusy(other)) channels.delete(other);
    channels.add(channel);
    return channel;
  }

  /** Only the links in use. One that the peer has just closed as idle would look like a failure. */
  stats(): readonly PeerStats[] {
    return this.#link.stats().filter(({ peer }) => !this.#isUnused(peer));
  }

  #isUnused(peer: NodeId): boolean {
    return (this.#open.get(peer)?.idle ?? 0) >= quietChecks && !this.#isKept(peer);
  }

  /** An unused link that the peer has closed is not opened again. */
  #onUnreachable(peer: NodeId): void {
    if (this.#isUnused(peer)) this.#shut(peer);
    this.#events.onUnreachable(peer);
  }

  #shut(peer: NodeId): void {
    this.#open.delete(peer);
    this.#link.forget(peer);
  }

  counts(): LinkCounts {
    return this.#link.counts();
  }

  close(): Promise<void> {
    this.#isClosed = true;
    this.#cancelCheck?.();
    this.#cancelPoll?.();
    this.#cancelReview?.();
    return this.#link.close();
  }

  #onMessage(from: NodeId, message: Message): void {
    const open = this.#isOnDemand ? this.#wake(from) : undefined;
    if (open !== undefined) open.quiet = 0;
    if (open !== undefined && message.kind === "heartbeat") {
      open.isDeaf = message.echoIncarnation === 0 || message.echoHeldMs >= deafMs;
    }
    if (message.kind === "heartbeat") this.#events.clusters?.onHeartbeat(from, message);
    if (this.#isForeign(from)) return;
    if (this.#events.gate.mayReceive(from, message)) this.#events.onMessage(from, message);
  }

  /** Undefined for a node without an address. */
  #wake(peer: NodeId): Open | undefined {
    let open = this.#open.get(peer);
    if (open === undefined) {
      const address = this.#addresses.of(peer);
      if (address === undefined || this.#isClosed) return undefined;
      this.#link.open(peer, address);
      // The first driver that connects should carry them, and not the one that is the default until then.
      const held = this.#isOnDemand && !this.#link.carries(peer) ? [] : null;
      open = {
        idle: 0,
        quiet: 0,
        isDeaf: false,
        usedAt: -Infinity,
        heldUntil: this.#now() + holdMs,
        held,
        channels: new Set(),
      };
      this.#open.set(peer, open);
      if (held !== null && this.#cancelPoll === null) this.#pollLater();
    }
    open.idle = 0;
    return open;
  }

  #use(peer: NodeId, open: Open): void {
    const now = this.#now();
    if (now < open.usedAt + remindMs) return;
    open.usedAt = now;
    this.#events.onUse(peer);
  }

  #release(peer: NodeId, open: Open): void {
    for (const message of open.held ?? []) this.#link.send({ to: [peer], message });
    open.held = null;
  }

  #pollLater(): void {
    this.#cancelPoll = this.#options.runtime.clock.wakeAt(this.#now() + pollMs, () => {
      this.#cancelPoll = null;
      for (const [peer, open] of this.#open) {
        if (open.held === null) continue;
        if (this.#link.carries(peer) || this.#now() >= open.heldUntil) this.#release(peer, open);
        else if (this.#cancelPoll === null) this.#pollLater();
      }
    });
  }

  #checkLater(): void {
    this.#cancelCheck = !this.#isOnDemand || this.#isClosed
      ? null
      : this.#options.runtime.clock.wakeAt(this.#now() + checkMs, () => {
        for (const [peer, open] of this.#open) this.#check(peer, open);
        this.#checkLater();
      }, checkGraceMs);
  }

  #check(peer: NodeId, open: Open): void {
    if (this.#link.carries(peer)) this.#introduced.add(peer);
    for (const channel of open.channels) if (this.#events.isBusy(channel)) this.#use(peer, open);
    open.quiet++;
    if (++open.idle >= idleChecks && !this.#isKept(peer)) this.#shut(peer);
  }

  #now(): Millis {
    return this.#options.runtime.clock.now().mono;
  }
}

/** The messages that do not pass through the core. */
const hostKinds: ReadonlySet<Message["kind"]> = new Set([
  "seek",
  "offer",
  "pull",
  "piece",
  "note",
  "advisory",
]);
