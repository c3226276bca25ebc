/** A node without services: core, journal and links, driven by a host, and the orderer that services use. */
import type { Standing } from "../../core/context.ts";
import { CarillonError } from "../../core/errors.ts";
import { type GroupId, type Millis, type NodeId, origin } from "../../core/ids.ts";
import type { Advisory } from "../../core/advisory.ts";
import type { Message } from "../../core/message.ts";
import type { CoreNode } from "../../core/node.ts";
import { groupById, hasGroup, metaId } from "../../core/topology.ts";
import type { NodeView, PeerView } from "../../core/view.ts";
import type { PeerTransport } from "../../services/call/peers/transport.ts";
import type { CheckpointEvents, Checkpointing } from "../storage/checkpoints/checkpointing.ts";
import { peerTransport } from "../network/forwarding/peer_calls.ts";
import { type ForwardingLimits, PeerRequests } from "../network/forwarding/peer_requests.ts";
import { proximity } from "../network/forwarding/proximity.ts";
import { isCheckNote } from "../storage/integrity/messages.ts";
import type { Journal, JournalEvents, Recovery } from "../storage/journal/journal.ts";
import type { Membership } from "../storage/journal/members.ts";
import { segmentBytesDefault } from "../storage/journal/segments.ts";
import type { JournalStats } from "../storage/journal/stats.ts";
import { nameOf } from "../health/status.ts";
import type { Link } from "../network/link/link.ts";
import type { OnDemandEvents, OnDemandLink } from "../network/link/on_demand.ts";
import { ReleaseGate } from "../network/link/release_gate.ts";
import type { Clock } from "../runtime.ts";
import { Aside } from "./disk/aside.ts";
import { contestedRecovery } from "../cluster/recovery/abandon.ts";
import { ClusterIdentity } from "./membership/cluster_identity.ts";
import { FullDisks } from "./disk/full_disks.ts";
import { JournalRoom } from "./disk/journal_room.ts";
import { Host, type Outlets } from "./host/host.ts";
import { HostOrderer } from "./host/orderer.ts";
import { connectPeers, openPeers, type PeerOptions } from "./host/peers.ts";
import { IdleCollector } from "./memory/gc.ts";
import { unconfirmedMarker } from "./disk/markers.ts";
import { EarlyEvents, type Recovered, recoverNode, type RecoverOptions } from "./recover.ts";
import { removed } from "./resolve.ts";
import { forUsers, withoutFormerNodes, withoutGone } from "./host/views.ts";
import { mark } from "../../core/mark.ts";
import { currentLevel } from "../../services/call/levels/command_levels.ts";

/** How long a closing node waits for its leadership transfers. */
const transferMs: Millis = 300;
/** Giving up a read lease takes up to two round trips between regions. */
const releaseMs: Millis = 1_000;
const transferPollMs: Millis = 2;
const surveyPollMs: Millis = 10;
/** A node that responds to heartbeats but does not echo them never gets a round-trip time. */
const surveyMs: Millis = 2_500;
const rejoinPollMs: Millis = 5;

export interface StartNodeOptions extends RecoverOptions, PeerOptions {
  /**
   * While more than this waits for the journal, or too much for the data files, the node accepts no commands. Without
   * it, there is no such limit.
   */
  readonly backlogBytes?: number;
  readonly forwarding?: ForwardingLimits;
  /**
   * The node has stopped after an invariant violation or a disk failure. The process should exit, because the node
   * may have made promises that it cannot keep. Called at most once.
   */
  readonly onFatal: (error: Error) => void;
}

/**
 * Throws CarillonError `config` (directory in use or another's, peers and no link or keys), `corrupt`
 * (damaged journal), and what binding throws.
 */
export async function startNode(options: StartNodeOptions): Promise<RunningNode> {
  const { topology, self } = options;
  if (!topology.nodes.some((node) => node.id === self)) {
    throw new CarillonError("config", `Cannot start node ${self}: the cluster has no such node`);
  }
  const events = new EarlyEvents();
  const recovered = await recoverNode(options, events);
  const node = new RunningNode(options, recovered);
  try {
    await node.begin(events);
    return node;
  } catch (error) {
    await node.close();
    throw error;
  }
}

export class RunningNode {
  readonly orderer: HostOrderer;
  /** The result of recovery at startup. */
  readonly recovery: Recovery;
  readonly checkpointing: Checkpointing;
  readonly aside: Aside;
  readonly disks: FullDisks;
  readonly releases: ReleaseGate;
  readonly cluster: ClusterIdentity;
  readonly levelHold: Recovered["levelHold"];
  readonly requests: PeerRequests;
  /** For `ServiceOptions.peers`. */
  readonly peers: PeerTransport;
  /** Excludes the configuration group. */
  readonly view = (): NodeView => withoutFormerNodes(forUsers(this.#host.view()), this.#options.topology);
  readonly wholeView = (): NodeView => withoutGone(this.#host.view(), this.#options.topology);
  /** Each gets every advisory of a peer. */
  readonly onAdvisories: ((from: NodeId, advisory: Advisory) => void)[] = [
    (from, one) => one.topic === "disk" && this.disks.onAdvisory(from, one),
    (from, one) => this.requests.onAdvisory(from, one),
  ];
  readonly #options: StartNodeOptions;
  readonly #parts: Recovered;
  readonly #host: Host;
  readonly #idleCollector: IdleCollector;
  #link: OnDemandLink | null = null;
  #checkpoints: CheckpointEvents | null = null;
  #rejoinNoted: Promise<void> | null = null;
  #diskConfirmed: Promise<void> | null = null;
  /** The peers that report this node as removed. */
  readonly #removedBy = new Set<NodeId>();
  #releasedBy: Millis | null = null;
  #closing: Promise<void> | null = null;

  constructor(options: StartNodeOptions, parts: Recovered) {
    const { runtime, topology, self } = options;
    const { core, journal, incarnation, recovery } = parts;
    this.#options = options;
    this.#parts = parts;
    this.recovery = recovery;
    this.levelHold = parts.levelHold;
    this.#idleCollector = new IdleCollector(runtime.clock, () => runtime.giveMemoryBack());
    this.orderer = new HostOrderer({
      self,
      topology,
      origin: origin(self, incarnation),
      view: () => this.wholeView(),
      now: () => runtime.clock.now().mono,
      cursor: (subscription) => core.cursor(subscription),
      send: (envelope) => this.#link?.send(envelope),
      roomBytes: (node) => this.#link?.roomBytes(node) ?? Infinity,
      log: options.log,
    });
    const isAsync = options.durability === "async";
    this.#host = new Host({ core, journal, clock: runtime.clock, outlets: this.#outlets(), isAsync });
    this.cluster = new ClusterIdentity(options, journal, this.#host);
    this.orderer.attach(this.#host);
    this.orderer.startedEmpty = (recovery.fresh || recovery.rejoining) && !recovery.lost;
    this.orderer.isBacklogged = () => this.#isBacklogged();
    this.orderer.disks = this.disks = new FullDisks({
      self,
      topology,
      clock: runtime.clock,
      journal,
      allowanceBytes: this.#allowanceBytes,
      view: () => this.#host.view(),
      submit: (input) => this.#host.submit(input),
      send: (to, message) => this.#link?.send({ to, message }),
    });
    this.releases = new ReleaseGate({
      topology,
      markedLevel: journal.level,
      mark: async () => {
        if (!this.#host.stopped) {
          await journal.markLevel(currentLevel).catch((error) => this.#host.crash(error));
        }
      },
      now: () => runtime.clock.now().mono,
      log: options.log,
    });
    this.orderer.hasOlderPeer = () => this.releases.hasOlderPeer;
    this.aside = new Aside({
      ...parts,
      topology,
      clock: runtime.clock,
      view: this.wholeView,
      log: options.log,
    });
    this.checkpointing = this.#checkpointing();
    this.requests = new PeerRequests({
      clock: runtime.clock,
      link: () => this.#link,
      limits: options.forwarding,
      session: this.orderer.session,
      isSuspected: (peer) => !this.checkpointing.isReachable(peer),
    });
    this.peers = peerTransport(
      this.requests,
      proximity({
        topology,
        self,
        now: () => runtime.clock.now().mono,
        survey: (nodes) => void this.survey(nodes),
        roundTrips: () => [
          ...this.#host.view().peers.map(({ node, rttMs }) => [node, rttMs] as const),
          ...this.#link?.stats().map(({ peer, rttMs }) => [peer, rttMs] as const) ?? [],
        ],
      }),
      options.forwarding?.heldBytes,
    );
  }

  /** A peer has reported that the cluster removed this node. */
  get isRemoved(): boolean {
    return this.#removedBy.size > 0;
  }

  /** Null for a node without peers. */
  get link(): Link | null {
    return this.#link;
  }

  /** Notifies the core that the shared `topology` has changed. */
  configure(): void {
    this.#host.submit({ kind: "configure", topology: { ...this.#options.topology } });
  }

  /** Connects to new nodes and drops those that have left. The keys of new nodes must be known. */
  connect(): void {
    if (this.#link !== null) openPeers(this.#link, this.#options);
  }

  /**
   * Contacts these nodes (default: all), and resolves when each has a round-trip time or is suspected. For some seconds
   * the view then has first-hand knowledge of them.
   */
  async survey(nodes: readonly NodeId[] = this.#options.topology.nodes.map(({ id }) => id)): Promise<void> {
    const { clock } = this.#options.runtime;
    const asked = this.view().peers.filter(({ node, isIndirect }) => isIndirect && nodes.includes(node));
    if (this.view().outside === undefined) return;
    this.#host.submit({ kind: "watch", nodes });
    const end = clock.now().mono + surveyMs;
    const isKnown = ({ node, suspected, isIndirect, rttMs }: PeerView): boolean =>
      suspected || !isIndirect && rttMs !== null || asked.every((peer) => peer.node !== node);
    await until(
      clock,
      this.#host,
      surveyPollMs,
      () => clock.now().mono >= end || this.view().peers.every(isKnown),
    );
  }

  /** Forces the group to continue with this node alone, without a quorum. See the core's input of the same name. */
  force(group: GroupId, commands: readonly Uint8Array[] = []): void {
    this.#host.submit({ kind: "force", group, commands });
  }

  /** Null without a disk, or with a stored configuration. */
  get membership(): Membership | null {
    return this.#parts.membership;
  }

  get standing(): Standing {
    return this.#parts.core.standing;
  }

  /** Call when the node is known not to have lost a journal, and has adopted the stored configuration. */
  confirmDisk(): void {
    this.#diskConfirmed ??= this.#confirmDisk().catch((error) => this.#host.crash(error));
  }

  async #confirmDisk(): Promise<void> {
    const { core, disk, recovery } = this.#parts;
    const { clock } = this.#options.runtime;
    const host = this.#host;
    if (disk !== null) {
      await this.#rejoinNoted;
      // The core applies the configuration in its next tick. Its groups may show a history that was never registered.
      await new Promise<void>((resolve) => clock.soon(resolve));
      await durablyRejoined({ clock, core, host });
      if (host.stopped) return;
      await unconfirmedMarker.clear(disk, recovery.journal!);
    }
    host.submit({ kind: "standing", standing: "trusted" });
  }

  /** Call when the node is known to have had another journal. */
  noteWiped(): void {
    this.#host.submit({ kind: "standing", standing: "wiped" });
  }

  /** Call when a sender that knows this node's key, but is not listed, has begun a handshake. */
  noteUnlisted(claimed: NodeId): void {
    const isStranger = this.#options.topology.nodes.every(({ id }) => id !== claimed);
    if (isStranger && this.standing === "unconfirmed" && this.#parts.disk) {
      this.#host.submit({ kind: "dialled" });
    }
  }

  journalStats(): JournalStats {
    return this.#parts.journal.stats();
  }

  /** Connects to the peers, and starts to take part in the groups. */
  async begin(events: EarlyEvents): Promise<void> {
    const { core, journal, recovery } = this.#parts;
    const host = this.#host;
    events.passTo(this.#journalEvents());
    await this.aside.remind();
    this.#link = await connectPeers(this.#options, this.#linkEvents());
    this.cluster.begin();
    // The first tick also starts the core's timers.
    host.submit({ kind: "wake" });
    const parts = { clock: this.#options.runtime.clock, core, host };
    const onFailure = (error: Error): void => host.crash(error);
    if (recovery.rejoining || recovery.truncated) {
      this.#rejoinNoted = noteRejoined(parts, journal).catch(onFailure);
    }
  }

  /**
   * Transfers leadership of the groups that this node coordinates, and waits briefly for that, so that peers need
   * not wait for a lease to expire. The node keeps running, and completes its requests in progress.
   */
  async transferLeadership(): Promise<void> {
    const { runtime: { clock }, self, topology } = this.#options;
    if (this.#host.stopped) return;
    this.#host.submit({ kind: "stopping" });
    // The commands that wait for an entry need a moment to leave.
    if (this.view().groups.some(({ pendingCommands }) => pendingCommands > 0)) {
      await new Promise<void>((resolve) => clock.wakeAt(clock.now().mono + transferPollMs, resolve));
    }
    if (this.#isLeaseHolder()) await this.#releaseLeases();
    const mine = this.wholeView().groups.filter(({ group, coordinates }) =>
      coordinates !== 0 && hasGroup(topology, group) && groupById(topology, group).members.length > 1
    );
    for (const { group } of mine) this.orderer.handover(group, 0);
    const groups = new Set(mine.map(({ group }) => group));
    const end = clock.now().mono + transferMs;
    await until(
      clock,
      this.#host,
      transferPollMs,
      () =>
        clock.now().mono >= end ||
        this.wholeView().groups.every(({ group, coordinator }) =>
          !groups.has(group) || (coordinator !== 0 && coordinator !== self)
        ),
    );
  }

  #isLeaseHolder(): boolean {
    const { self, topology } = this.#options;
    return topology.groups.some(({ leaseHolders }) => leaseHolders?.includes(self)) || this.#isAwaited();
  }

  #isAwaited(): boolean {
    return this.view().groups.some(({ leaseHolders }) => leaseHolders?.includes(this.#options.self));
  }

  /** Otherwise writes would wait until this node's read leases have expired. */
  async #releaseLeases(): Promise<void> {
    const { clock } = this.#options.runtime;
    const end = this.#releasedBy ??= clock.now().mono + releaseMs;
    await until(clock, this.#host, transferPollMs, () => clock.now().mono >= end || !this.#isAwaited());
  }

  /**
   * Transfers leadership, closes the links, flushes the journal and unlocks the directory. Commands still in flight
   * get no response. A second call waits for the first.
   */
  close(): Promise<void> {
    return this.#closing ??= this.#close();
  }

  async #close(): Promise<void> {
    await this.transferLeadership();
    this.orderer.close();
    this.cluster.close();
    this.#idleCollector.close();
    this.disks.close();
    this.requests.close();
    this.#host.stop();
    await this.#link?.close();
    await this.#diskConfirmed;
    await this.aside.close();
    await this.#parts.journal.close();
  }

  /** A full disk has limits of its own, and needs the commands that free space. */
  #isBacklogged(): boolean {
    const { backlogBytes = Infinity } = this.#options;
    return this.#parts.journal.queuedBytes > backlogBytes && !this.orderer.full || this.#hasDataBacklog();
  }

  #hasDataBacklog(): boolean {
    return this.#options.backlogBytes !== undefined && !this.orderer.full &&
      this.#checkpoints?.isBacklogged?.() === true;
  }

  get #allowanceBytes(): number {
    return (this.#options.segmentBytes ?? segmentBytesDefault) / 2;
  }

  #outlets(): Outlets {
    const { orderer } = this;
    const { disk, journal } = this.#parts;
    const { clock } = this.#options.runtime;
    const isFull = (): boolean => orderer.full;
    const room = disk &&
      new JournalRoom({ disk, clock, journal, allowanceBytes: this.#allowanceBytes, isFull });
    return {
      send: (envelope) => this.#link?.send(envelope),
      deliver: (delivery) => {
        orderer.onDelivery(delivery);
        this.disks.delivered();
        this.#idleCollector.delivered(delivery.to - delivery.from);
      },
      refuse: (refusal) => orderer.onRefusal(refusal),
      miss: (miss) => orderer.onMiss(miss),
      confirm: (confirmation) => orderer.onConfirmation(confirmation),
      lose: (lost) => orderer.onLost(lost),
      blocked: (blocked) => orderer.onBlocked(blocked),
      behind: (group, isInvalid) => {
        this.cluster.behind(group, isInvalid, (isFirst) => this.#checkpoints?.onBehind(group, isFirst));
      },
      contest: (contest) => this.#host.crash(contestedRecovery(this.#options.topology, contest)),
      proposed: (ticket) => {
        orderer.onProposed(ticket);
        this.#checkpoints?.onProposed();
      },
      isBacklogged: () => this.#hasDataBacklog(),
      ...room && { roomBytes: () => room.bytes() },
      crash: (error) => {
        orderer.close();
        this.#options.onFatal(error);
      },
    };
  }

  #linkEvents(): OnDemandEvents {
    return {
      gate: this.releases,
      clusters: this.cluster.gate,
      onMessage: (from, message) => {
        // A quorum does not wait for a slow disk. Dropped commands are fetched later, like lost ones.
        if (hasCommands(message) && this.#isBacklogged()) return;
        if (message.kind === "offer" && this.cluster.ignoresOffer(message.replica)) return;
        switch (message.kind) {
          case "advisory":
            return this.onAdvisories.forEach((listener) => listener(from, message));
          case "seek":
          case "offer":
          case "pull":
          case "piece":
            return this.#checkpoints?.onMessage(from, message);
          case "note":
            if (isCheckNote(message.bytes)) return this.#checkpoints?.onCheck(from, message.bytes);
            return this.orderer.onNote(from, message.bytes);
          default:
            this.#host.submit({ kind: "receive", from, message });
        }
      },
      onUnreachable: (node) => {
        this.requests.onUnreachable(node);
        this.#host.submit({ kind: "unreachable", node });
      },
      onChannel: (channel) => this.requests.onChannel(channel),
      onUse: (peer) => this.#host.submit({ kind: "watch", nodes: [peer] }),
      isBusy: (channel) => this.requests.isBusy(channel),
      onNotice: this.#options.log,
      onRemoved: (peer) => this.#onRemoved(peer),
    };
  }

  /**
   * Peers may drop this node before it learns of its own removal. A single peer can be wrong, because it may have
   * been force-recovered while the rest continue. Once a majority reports the removal, this node can no longer form
   * a quorum.
   */
  #onRemoved(peer: NodeId): void {
    const { topology, self, data, onFatal } = this.#options;
    if (this.#removedBy.has(peer)) return;
    this.#removedBy.add(peer);
    this.#checkpoints?.onRemoved();
    this.#host.submit({ kind: "watch", nodes: topology.nodes.map(({ id }) => id) });
    const most = Math.floor((topology.nodes.length - 1) / 2) + 1;
    if (this.#removedBy.size === most) onFatal(removed(nameOf(topology.nodes)(self), data));
  }

  #journalEvents(): JournalEvents {
    const { log } = this.#options;
    return {
      onFailure: (error) => this.#host.crash(error),
      onSpace: (full) => {
        this.orderer.full = full;
        this.disks.setFull(full);
        log(
          full
            ? "The disk is full: writes are refused until space is available, except those that free space"
            : "The disk has free space again: writes are accepted",
        );
      },
      onDamage: ({ file, offset }) => {
        log(
          `Damage: "${file}" is unreadable at byte ${offset}; its contents are dropped, and fetched from other nodes when needed`,
        );
        // Recovery would read the damaged location, so rewrite what it needs from memory.
        this.#host.rebase();
      },
    };
  }

  #checkpointing(): Checkpointing {
    const host = this.#host;
    return {
      disk: this.#parts.disk,
      submit: (input) => host.submit(input),
      rebase: () => this.#parts.journal.whenRebaseFits(() => host.rebase()),
      takeDepartures: () => host.takeDepartures(),
      retireSegments: () => this.#parts.journal.retire(),
      // With `sync`, a quorum has every decided entry on disk.
      syncDecided: () => this.#options.durability === "async" ? host.syncDecided() : Promise.resolve(),
      decidedEnds: (groups) => host.decidedEnds(groups),
      contradicts: (end) => host.contradicts(end),
      ...this.#parts.disk?.snapshot && { setAside: (groups) => this.aside.keep(groups) },
      crash: (error) => host.crash(error),
      send: (to, message) => this.#link?.send({ to: [to], message }),
      isReachable: (peer) => host.view().peers.some(({ node, suspected }) => node === peer && !suspected),
      view: this.wholeView,
      journalStats: () => this.journalStats(),
      journalBytesWritten: () => this.#parts.journal.bytesWritten,
      mayBeWiped: () => this.standing !== "trusted",
      isDiskFull: () => this.orderer.full,
      onCopyTooLarge: () => this.disks.onCopyTooLarge(),
      isLeftBehind: (group) => this.disks.isLeftBehind(group),
      reserve: (bytes) => this.#parts.journal.reserve(bytes),
      afterReserve: () => this.#parts.journal.afterReserve(),
      makeRoom: () => this.#parts.journal.makeRoom(),
      throttle: (reason) => {
        this.orderer.throttled = reason;
      },
      listen: (events) => {
        this.#checkpoints = events;
        if (this.isRemoved) events.onRemoved();
      },
    };
  }
}

/** Whether the message brings commands for the journal. Those of the configuration group are few and small. */
function hasCommands(message: Message): boolean {
  return (message.kind === "propose" || message.kind === "entries" ||
    message.kind === "accept" && message.entry.kind === "batch") && message.group !== metaId;
}

interface NodeParts {
  readonly clock: Clock;
  readonly core: CoreNode;
  readonly host: Host;
}

/**
 * For a node that may have lost promises and votes: once the other acceptors of every group have responded, and
 * their responses are durable, records that the next start need not query them.
 */
async function noteRejoined(parts: NodeParts, journal: Journal): Promise<void> {
  await durablyRejoined(parts);
  if (parts.host.stopped) return;
  await journal.rejoined();
  parts.host.submit({ kind: "rejoined" });
}

async function durablyRejoined({ clock, core, host }: NodeParts): Promise<void> {
  await until(clock, host, rejoinPollMs, () => core.rejoined);
  // No mark may be cleared before the records that it covers are durable, or after a crash the node would trust a journal
  // that lacks them.
  const { handed } = host.records;
  MARK: mark?.("rejoin: the last records are not durable yet", host.records.durable < handed);
  await until(clock, host, rejoinPollMs, () => host.records.durable >= handed);
  if (!host.isAsync) return;
  let isSynced = false;
  host.sync(() => isSynced = true);
  await until(clock, host, rejoinPollMs, () => isSynced);
}

/** Also resolves when the host has stopped. */
async function until(clock: Clock, host: Host, pollMs: Millis, holds: () => boolean): Promise<void> {
  while (!host.stopped && !holds()) {
    await new Promise<void>((resolve) => clock.wakeAt(clock.now().mono + pollMs, resolve));
  }
}
