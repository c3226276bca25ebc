/**
 * The KV store, logs and multicast of one node, on top of any `Orderer`. This is the part of a Carillon that
 * needs neither sockets nor a disk; the edge adds `status` and `fetch`.
 */
import { metaId } from "../core/topology.ts";
import { CarillonError } from "../core/errors.ts";
import type { GroupId, Micros, Millis, NodeId, Now } from "../core/ids.ts";
import { formatPosition } from "../core/position.ts";
import { Activities } from "./call/activities.ts";
import type { Blocked, CallOptions, Carillon, Inventory, Kv, Purging, Queues, Version } from "./api.ts";
import type { Backup, BackupOptions } from "./backup/backup.ts";
import { takeBackup } from "./dispatch/gather/backup.ts";
import { ClientOrder } from "./call/ordering/client_order.ts";
import type { Level } from "./call/levels/command_levels.ts";
import type { CommandEvent, CommandOptions } from "./stream/commands.ts";
import { barrier, hasLoggedCommits } from "./call/ordering/barrier.ts";
import type { Context, Endable } from "./call/context.ts";
import { AgeProbes } from "./call/reads/age_probes.ts";
import { Freshness } from "./call/reads/freshness.ts";
import { type KeySpace, unlimitedKeys } from "./call/memory/key_space.ts";
import { refusalOfGrowth } from "./call/memory/new_keys.ts";
import { MovePacer } from "./call/pacing/move_pacer.ts";
import { type FreeBytes, Room } from "./call/memory/move_room.ts";
import { refusalOfQuota } from "./call/quotas/admit.ts";
import { Quotas } from "./call/quotas/quotas.ts";
import { ReadGate } from "./call/pacing/read_gate.ts";
import { RestoreGate } from "./call/restore/restore_gate.ts";
import { Expiry } from "./kv/expiry.ts";
import { clearKeys, discardKeys, type KeyMove, moveKeys, reclaimKeys } from "./move/keys/mover.ts";
import { type RangeSize, rangeSizes } from "./dispatch/gather/sizes.ts";
import { inventoryOf, type LogVisibility } from "./dispatch/inventory/inventory.ts";
import type { Move } from "./machines/kv/moves.ts";
import { checkServiceLimits, defaultServiceLimits, type ServiceLimits } from "./limits.ts";
import { CatalogMove } from "./log/catalog_move.ts";
import { linearizablePosition } from "./dispatch/gather/reads.ts";
import { type TakeSnapshot, takeSnapshot } from "./dispatch/gather/snapshot.ts";
import type { History } from "./machines/kv/history.ts";
import type { KeyRange } from "./machines/keys.ts";
import { LogMover } from "./move/logs/mover.ts";
import { applyRetention } from "./log/retain.ts";
import type { CarillonCalls } from "./operations/carillon.ts";
import { commands, deliveries } from "./dispatch/gather/ordered.ts";
import { LagPoll } from "./call/reads/lag_poll.ts";
import { Outages } from "./call/outages.ts";
import { blockedAt, refusalOfPart } from "./call/reads/blocked.ts";
import { withdrawalsOf } from "./call/ordering/withdrawals.ts";
import { PeerCodec } from "./call/peers/codec.ts";
import { AtomicCommit } from "./commit/commit.ts";
import { partitionsOf } from "./call/partitions.ts";
import { Peers } from "./call/peers/peers.ts";
import type { PeerTransport } from "./call/peers/transport.ts";
import { kindsOf } from "./dispatch/kinds.ts";
import { clusterKv, dispatched } from "./dispatch/objects.ts";
import { RevisionRecorder } from "./losses/revisions.ts";
import type { Orderer } from "./replica/orderer.ts";
import type { Replica } from "./replica/replica.ts";
import { Requests } from "./replica/requests.ts";
import { Replicas, type ReplicaStats } from "./replica/replicas.ts";
import { Sources, type StreamContext } from "./stream/shared.ts";
import { OutcomeQueries } from "./replica/legacy/outcome_queries.ts";
import { type Hold, Upgraded } from "./call/levels/upgraded.ts";
import { postponeQueues } from "./queue/postponement.ts";
import { Scheduler } from "./queue/schedule/scheduler.ts";
import type { Anywhere } from "./call/anywhere.ts";
import { anywhereFor } from "./dispatch/anywhere.ts";
import { readSynced } from "./call/ordering/synced.ts";

export type { ReplicaStats };

export interface ServiceOptions {
  /**
   * Calls `callback` once, in `ms` milliseconds or later; returns a function that cancels it. Services have
   * no clock of their own.
   */
  readonly after: (ms: number, callback: () => void) => () => void;
  /** For the phases of other nodes' requests. Without it, they take no time. */
  readonly mono?: () => Millis;
  /** 32 random bits. Without it, retries have no jitter. */
  readonly entropy?: () => number;
  /** Measures staleness. Without it, every read with `maxStalenessMs` asks a quorum. */
  readonly now?: () => Now;
  readonly encodeCbor: (value: unknown) => Uint8Array;
  readonly decodeCbor: (bytes: Uint8Array) => unknown;
  readonly limits?: Partial<ServiceLimits>;
  /** The checksum of a data file item. The replicas' storage must use the same function. */
  readonly checksum?: (bytes: Uint8Array) => number;
  /** Replicas receive no commands until `start` is called, so that they can be restored first. */
  readonly held?: boolean;
  /** Without it, calls for groups that this node lacks throw `unreachable`. */
  readonly peers?: PeerTransport;
  /** Without it, a held upgrade is not stored on this node. */
  readonly levelHold?: Hold;
  /** Without it, new keys are never refused. */
  readonly keySpace?: KeySpace;
  /** Without it, moves to this node are never refused. */
  readonly freeBytes?: () => Promise<FreeBytes>;
  /** See `Activities`. */
  readonly warn?: (message: string) => void;
  /** See `Context`. */
  readonly report?: (message: string) => void;
}

export interface ServiceStats {
  /** The number of pending calls. */
  readonly waiting: number;
  /** The number of open delivery streams, tails and watches. */
  readonly streams: number;
  /** The calls and streams that this node has served for other nodes, by name. */
  readonly peerCalls: ReadonlyMap<string, number>;
  readonly replicas: readonly ReplicaStats[];
}

export interface Services
  extends
    Purging,
    Pick<Queues, "log">,
    Pick<Carillon, "txn" | "logs" | "append" | "multicast" | "deliveries" | "close">,
    Pick<CarillonCalls, "commit"> {
  /**
   * Streams every command of the named groups, or of all that this node replicates if none is named. Only the
   * HTTP API exposes this, so it is not part of `Carillon`.
   */
  commands(groups: readonly string[], options?: CommandOptions): AsyncIterable<CommandEvent>;
  /** For adapters that read several ranges together: see `linearizablePosition` in dispatch/gather/reads.ts. */
  linearizablePosition(
    ranges: readonly KeyRange[],
    options?: CallOptions & { readonly candidate?: string },
  ): Promise<string | null>;
  /** For `transact` and the HTTP API. */
  readonly snapshot: TakeSnapshot;
  /** Call when the topology has changed: there may be new groups, and keys may have moved. */
  remap(): void;
  /** Closes the replicas of groups that this node no longer replicates, except `kept`. Returns false if there are none. */
  dropReplicas(kept?: readonly GroupId[]): boolean;
  /** Returns a function that tells whether any of the reads and writes that are waiting now still waits. */
  callsInFlight(): () => boolean;
  /** `made` is called with each replica of a new group, before it receives any command. */
  onNewReplica(made: (replica: Replica) => void): void;
  /** Moves keys between groups, up to the point where only the topology remains to be updated. */
  moveKeys(move: KeyMove, signal: AbortSignal): Promise<void>;
  /** Deletes the entries that a group has handed over. */
  clearKeys(group: GroupId, move: Move & { readonly target?: GroupId }): Promise<void>;
  /** Undo a cancelled move in its source, and then in its target. */
  reclaimKeys(move: KeyMove): Promise<void>;
  discardKeys(move: KeyMove): Promise<void>;
  readonly logMover: LogMover;
  readonly quotas: Quotas;
  readonly restoreGate: RestoreGate;
  /** The same calls, also for data that is closed for a restore. */
  readonly forRestore: ReturnType<typeof dispatched>;
  readonly clientOrder: ClientOrder;
  /** Only for hints, and for the check of the whole cluster, whose invariants make peer calls and order commands. */
  readonly context: Context;
  /** Resolves when the local replicas have applied the commands in flight in their groups. */
  barrier(): Promise<void>;
  /** Whether all commits that this node has decided with the commit vote of a lost group are in the logs. */
  hasLoggedCommits(lost: GroupId): Promise<boolean>;
  /** The store of the configuration group; null if the cluster has none. */
  readonly cluster: Kv | null;
  /** Takes a point-in-time backup of all keys and logs; see `Backup`. */
  backup(options?: BackupOptions): Promise<Backup>;
  /** Every replica of this node, for checkpointing. */
  readonly replicas: readonly Replica[];
  /** Subscribes the replicas to the commands that follow their state. Until then, reads wait. */
  start(): void;
  /** Call before `finish`. Releases the locks and leases that were taken through this interface. */
  endActivities(): Promise<void>;
  /**
   * Call before `close`. Rejects new calls; pending ones still complete, and the returned function counts
   * them.
   */
  finish(): ReturnType<Requests["finish"]>;
  /**
   * Enforces the retention policies that this node is responsible for. Call every few seconds, with the time
   * and the coordinator of each group (0 if unknown).
   */
  applyRetention(now: Micros, coordinatorOf: (group: GroupId) => NodeId): Promise<void>;
  /** Deletes expired entries. The edge drives it, because the services have no clock. */
  readonly expiry: Expiry;
  /** Appends the jobs of schedules, once the edge has started it. */
  readonly scheduler: Scheduler;
  /**
   * The furthest position that any replica of this node has applied. It goes into the header
   * `Carillon-Position` when a call has no position of its own.
   */
  position(): Version;
  /** The command level that all nodes are known to support. */
  commandLevel(): Level;
  /** The commands at this node's replicas that are blocked by other groups. */
  blocked(): readonly Blocked[];
  stats(): ServiceStats;
  inventory(visibility?: LogVisibility): Inventory;
  rangeSizes(): readonly RangeSize[];
  readonly movingMachines: Pick<Replicas, "kvs" | "logs" | "logMoves">;
  /** The history of each group of which this node has a store. */
  histories(): ReadonlyMap<GroupId, History>;
  /** See `Replicas.shedMessages`. */
  shedMessages(): void;
  /**
   * A hash of all replicated state by "group/machine": equal at nodes that have applied the same commands.
   */
  digest(): Readonly<Record<string, string>>;
}

/**
 * Subscribes to every group that this node replicates, unless `held`, and serves calls from the replicas'
 * state. Throws CarillonError `config` if the key ranges of two groups overlap.
 *
 * `deliveries`, `commands`, `kv.watch` and `log(name).tail` start eagerly, so call them only to iterate. The
 * iteration throws `cancelled` when the signal aborts, and `closed` when the services close. `return()` ends
 * it without an error, even while a `next` is pending.
 */
export function createServices(orderer: Orderer, options: ServiceOptions): Services {
  const limits = checkServiceLimits({ ...defaultServiceLimits, ...options.limits });
  // Throws if key ranges overlap.
  partitionsOf(orderer.topology);
  const requests = new Requests(
    options.after,
    limits,
    () => {
      const text = orderer.nodesToStart();
      return text === null ? { text: timeoutCause(orderer.leaderless()) } : { kind: "unconfirmed", text };
    },
    () => orderer.tickMs ?? null,
  );
  const replicas = new Replicas(orderer, requests, limits, options.checksum);
  const outcomeQueries = new OutcomeQueries(orderer, replicas.decider, options.after);
  replicas.onBlocked = (group, blocked) => outcomeQueries.ask(group, blocked);
  const { mono = () => 0 } = options;
  const commit: AtomicCommit = new AtomicCommit({
    mono,
    orderer,
    after: options.after,
    codec: new PeerCodec([]),
    requests,
    replicas,
    commitsKept: limits.commitsKept,
    isUpgraded: () => upgraded.isFinished,
    readSynced: (replica, read) => readSynced(context, replica, read),
    refusal: (replica, part, command, elsewhere) =>
      refusalOfPart(orderer, replica, part) ?? refusalOfGrowth(context, replica, part) ??
        // This node has reserved room for its own commands already.
        (command.origin === orderer.origin
          ? null
          : refusalOfQuota(context, replica, part, command, elsewhere)),
  });
  const feeds = new Set<Endable>();
  const context: StreamContext = {
    orderer,
    get upgraded() {
      return upgraded;
    },
    get peers() {
      return peers;
    },
    get anywhere() {
      return anywhere;
    },
    requests,
    replicas,
    platform: { clock: options, entropy: options.entropy ?? (() => 0) },
    outages: new Outages(orderer, requests, options.after),
    freshness: new Freshness(options.now, options.after),
    lagPoll: new LagPoll(options.after, () => peers.lagsAnywhere),
    commit,
    limits,
    keySpace: options.keySpace ?? unlimitedKeys,
    quotas: new Quotas((): Context => context),
    obeysQuotas: false,
    room: new Room(options.freeBytes, mono),
    movePacer: new MovePacer({
      mono,
      after: options.after,
      // A step of a move is a command, and at one node also a call.
      work: () =>
        replicas.all.reduce((sum, { commands }) => sum + commands, requests.begun) -
        [...replicas.kvs.values()].reduce((sum, { machine }) => sum + 2 * machine.moveSteps, 0),
    }),
    readGate: new ReadGate(limits.readBytes, options.after),
    restoreGate: new RestoreGate(),
    cbor: options,
    after: options.after,
    mono,
    now: () => orderer.timekeeping.now(),
    times: () => orderer.timekeeping.times(),
    activities: new Activities(options.warn),
    report: options.report ?? (() => {}),
    feeds,
    sources: new Sources(),
    remaps: new Set(),
    adopters: new Set(),
    onLogPlaced: new Set(),
    running: new Set(),
  };
  const kinds = kindsOf(options, context.times);
  const peers: Peers = new Peers(context, options.peers, kinds);
  const anywhere: Anywhere = anywhereFor(context);
  const cluster = clusterKv(context);
  const upgraded: Upgraded = new Upgraded({
    orderer,
    cluster,
    has: (key) => (replicas.kvs.get(metaId)?.machine.versionOf(key) ?? null) !== null,
    after: options.after,
    hold: options.levelHold,
  });
  replicas.withdrawals = withdrawalsOf(context);
  const restoreGate = new RestoreGate();
  restoreGate.adopt(orderer.topology, replicas.all);
  const applications = { ...context, restoreGate, obeysQuotas: true };
  applications.peers = new Peers(applications, options.peers, kinds, peers);
  applications.anywhere = anywhereFor(applications);
  const catalogMove = new CatalogMove(context);
  const ageProbes = new AgeProbes(context);
  const revisions = new RevisionRecorder(context, cluster);
  const expiry = new Expiry(context);
  orderer.timekeeping.onLeap((leap) => {
    expiry.onLeap(leap);
    postponeQueues(context, leap);
  });
  /** Any stream may need a group that is no longer replicated here. Its reader resumes on another node. */
  const endStreams = (): void => {
    if (!replicas.haveLeft()) return;
    const why = "Cannot continue this stream: this node now replicates different groups";
    for (const feed of [...feeds]) feed.fail(new CarillonError("unreachable", why, { retryable: true }));
  };
  const start = (): void => {
    replicas.start();
    revisions.adopt();
    peers.start();
    upgraded.start();
    catalogMove.start();
    if (options.now !== undefined) ageProbes.start();
  };
  // Any stream may have been reading that replica.
  replicas.onWithheld = (error) => {
    for (const feed of [...feeds]) feed.fail(error);
  };
  if (options.held !== true) start();
  return {
    replicas: replicas.all,
    start,
    remap: () => {
      replicas.adopt();
      restoreGate.adopt(orderer.topology, replicas.all);
      context.quotas.adopt();
      expiry.adopt();
      ageProbes.adopt();
      revisions.adopt();
      upgraded.start();
      catalogMove.start();
      endStreams();
      for (const remapped of context.remaps) remapped();
    },
    dropReplicas: (kept) => {
      endStreams();
      const hasDropped = replicas.drop(kept);
      if (hasDropped) context.quotas.adopt();
      return hasDropped;
    },
    callsInFlight: () => requests.inFlight(),
    onNewReplica: (made) => {
      replicas.onNew = made;
    },
    moveKeys: (move, signal) => moveKeys(context, move, signal),
    clearKeys: (group, move) => clearKeys(context, group, move),
    reclaimKeys: (move) => reclaimKeys(context, move),
    discardKeys: (move) => discardKeys(context, move),
    logMover: new LogMover(context),
    quotas: context.quotas,
    clientOrder: new ClientOrder(context),
    context,
    barrier: () => barrier(context),
    hasLoggedCommits: (lost) => hasLoggedCommits(context, lost),
    cluster,
    restoreGate,
    forRestore: dispatched(context),
    ...dispatched(applications),
    deliveries: (groups, options) => deliveries(context, groups, options),
    linearizablePosition: (ranges, options) => linearizablePosition(applications, ranges, options),
    snapshot: (request, options) => takeSnapshot(applications, request, options),
    commands: (groups, options) => commands(context, groups, options),
    backup: (options) => takeBackup(applications, options),
    applyRetention: (now, coordinatorOf) => applyRetention(context, coordinatorOf, now),
    expiry,
    scheduler: new Scheduler(applications),
    position: () => formatPosition(replicas.position()),
    commandLevel: () => upgraded.level,
    blocked: () => blockedAt(context),
    stats: () => ({
      waiting: requests.count,
      streams: feeds.size,
      peerCalls: peers.served,
      replicas: replicas.stats(),
    }),
    movingMachines: replicas,
    inventory: (visibility) => inventoryOf(applications, visibility),
    rangeSizes: () => rangeSizes(context),
    histories: () => new Map(Array.from(replicas.kvs, ([group, { machine }]) => [group, machine.history])),
    shedMessages: () => replicas.shedMessages(),
    digest: () => replicas.digest(),
    endActivities: () => context.activities.close(options.after),
    finish: () => requests.finish(),
    close() {
      requests.close();
      context.outages.close();
      context.quotas.close();
      context.freshness.close();
      ageProbes.close();
      outcomeQueries.close();
      commit.close();
      upgraded.close();
      catalogMove.close();
      revisions.close();
      for (const feed of [...feeds]) {
        feed.fail(new CarillonError("closed", "Cannot continue this stream: this node is closing"));
      }
      peers.close();
      replicas.close();
      return Promise.resolve();
    },
  };
}

/** A likely cause of a timeout; "" if this node knows of none. */
function timeoutCause(groups: readonly string[]): string {
  if (groups.length === 0) return "";
  return groups.length === 1
    ? `group ${groups[0]} has no coordinator`
    : `groups ${groups.join(", ")} have no coordinator`;
}
