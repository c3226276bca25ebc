/**
 * The replicas of one node. Every group that the node learns has a replica that subscribes to this group alone. If
 * other groups span it, its logs are in a second replica, which merges those groups in. A slow spanning group can
 * therefore block logs, but never the KV store.
 */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { comparePositions, type Position, start } from "../../core/position.ts";
import { errorFrom } from "../../core/reasons.ts";
import {
  allGroups,
  groupById,
  groupName,
  type GroupSpec,
  groupsReaching,
  hasGroup,
  isOpen,
  metaId,
  replicates,
  type Topology,
} from "../../core/topology.ts";
import { Arbiter } from "../machines/arbiter.ts";
import { KvMachine } from "../machines/kv/machine.ts";
import { defaultServiceLimits, type ServiceLimits } from "../limits.ts";
import { Catalog } from "../machines/log/catalog.ts";
import { LogMachine } from "../machines/log/machine.ts";
import { LogMoves } from "../machines/log/moves.ts";
import { Retentions } from "../machines/log/retentions.ts";
import { MulticastMachine } from "../machines/multicast/machine.ts";
import { QueueMachine, type QueueStats } from "../machines/queue/machine.ts";
import { keyClaim, rangeClaim } from "../machines/parking/claims.ts";
import { noEvents, type ParkingEvents } from "../machines/parking/host.ts";
import { noWithdrawals, type Withdrawals } from "../machines/parking/withdrawal.ts";
import { logService, queueService, retentionService } from "../machines/command.ts";
import type { Turnover } from "../machines/idempotency/tables.ts";
import type { Machine } from "../machines/machine.ts";
import type { Orderer } from "./orderer.ts";
import { Replica } from "./replica.ts";
import type { Requests } from "./requests.ts";
import { reportSubscribers } from "./subscribers.ts";
import { DataFiles, type DataFilesOptions } from "../machines/store/data_files.ts";
import { TxnMachine } from "../machines/txn/machine.ts";
import { Decider } from "./legacy/decider.ts";

/** What one replica holds; for metrics. */
export interface ReplicaStats {
  /** Name of the group whose state this is. */
  readonly group: string;
  /** Names of the groups it merges. */
  readonly merges: readonly string[];
  /** Position of the last command applied. */
  readonly position: Position;
  /** Commands applied since the process started. */
  readonly commands: number;
  /** Idempotency keys it remembers. */
  readonly sessions: number;
  readonly turnover?: Turnover | undefined;
  readonly kv: { readonly entries: number; readonly bytes: number; readonly heldBytes: number } | null;
  readonly log: {
    readonly logs: number;
    readonly records: number;
    readonly bytes: number;
    readonly heldBytes: number;
  } | null;
  readonly queue: QueueStats | null;
}

/** A machine and the replica that drives it. */
export interface Hosted<M> {
  readonly replica: Replica;
  readonly machine: M;
}

type Limits = Pick<
  ServiceLimits,
  | "pageBytesMax"
  | "historyBytes"
  | "historiesBytes"
  | "historyIndexBytes"
  | "deletionIndexBytes"
  | "idempotencyKeys"
  | "retainedMessages"
  | "retainedMessageBytes"
  | "parkedCommands"
  | "parkedBytes"
  | "dataFileBytes"
  | "dataFilesBytes"
>;

/** The smallest data file size when the budget is divided among many groups, unless `dataFileBytes` is smaller. */
const leastFileBytes = 1 << 20;
const leastMessageBytes = 64 << 10;

export class Replicas {
  readonly all: Replica[] = [];
  /** All except the replica of the cluster's own group. */
  readonly ofUsers: Replica[] = [];
  readonly kvs = new Map<GroupId, Hosted<KvMachine>>();
  readonly logs = new Map<GroupId, Hosted<LogMachine>>();
  /** In the same replicas as the logs. */
  readonly queues = new Map<GroupId, Hosted<QueueMachine>>();
  readonly retentions = new Map<GroupId, Hosted<Retentions>>();
  /** Absent for a group that others span, whose logs cannot move. */
  readonly logMoves = new Map<GroupId, Hosted<LogMoves>>();
  /** The catalogs of the first group and of the cluster's own group. */
  readonly catalogs = new Map<GroupId, Hosted<Catalog>>();
  /** Null without a configuration group. */
  arbiter: Hosted<Arbiter> | null = null;
  /** Called with a replica that is made while the node runs, before it starts. */
  onNew: (replica: Replica) => void = () => {};
  /** Receives the parking events of all replicas. */
  parkingEvents: ParkingEvents = noEvents;
  withdrawals: Withdrawals = noWithdrawals;
  /** Called when a replica is no longer served, with the error that calls get. */
  onWithheld: (error: CarillonError) => void = () => {};
  /** Decides multi-group transactions that have no participants. */
  readonly decider = new Decider();
  /** Called when a group's replica needs the outcomes of its next transactions from other nodes. */
  onBlocked: (group: GroupId, blocked: Parameters<Replica["onBlocked"]>[0]) => void = () => {};
  readonly txns = new Map<GroupId, Hosted<TxnMachine>>();
  readonly #messages = new Map<GroupId, Hosted<MulticastMachine>>();
  readonly #orderer: Orderer;
  readonly #requests: Requests;
  readonly #limits: Limits;
  /** Bytes of newest changes that each partition keeps. */
  readonly #historyBytes: number;
  readonly #files: DataFilesOptions;
  /** The groups that this node served at the last call of `haveLeft`. */
  #served: readonly GroupId[];

  constructor(
    orderer: Orderer,
    requests: Requests,
    limits: Limits = defaultServiceLimits,
    checksum?: DataFilesOptions["checksum"],
  ) {
    this.#orderer = orderer;
    this.#requests = requests;
    this.#limits = limits;
    const hosted = allGroups(orderer.topology).filter((group) => replicates(group, orderer.self));
    const partitions = hosted.filter(({ id, keys }) => id !== metaId && keys.length > 0).length;
    // Divides by the initial number of groups, because the files must be the same at every node.
    const { firstGroups = orderer.topology.groups.filter(isFirst).length } = orderer.topology;
    const share = Math.max(leastFileBytes, Math.floor(limits.dataFilesBytes / firstGroups));
    this.#files = {
      fileBytes: Math.min(limits.dataFileBytes, share),
      ...(checksum === undefined ? {} : { checksum }),
    };
    this.#historyBytes = Math.min(
      limits.historyBytes,
      Math.ceil(limits.historiesBytes / Math.max(partitions, 1)),
    );
    for (const group of hosted) this.#host(group);
    this.#served = this.#learned();
  }

  get multicasts(): Iterable<Hosted<MulticastMachine>> {
    return this.#messages.values();
  }

  /** The first group that spans no others. It changes only if that group is given up. */
  get firstGroup(): GroupId | undefined {
    return this.#orderer.topology.groups.find(({ spans }) => spans.length === 0)?.id;
  }

  /** Frees space on a full disk. Each group keeps enough for listeners that merely reconnect. */
  shedMessages(): void {
    for (const { machine } of this.#messages.values()) machine.retained.shrink(leastMessageBytes);
  }

  /** Creates replicas for groups that are new to this node. */
  adopt(): void {
    for (const group of allGroups(this.#orderer.topology)) {
      if (this.#messages.has(group.id) || !replicates(group, this.#orderer.self)) continue;
      const before = this.all.length;
      this.#host(group);
      for (const replica of this.all.slice(before)) {
        this.onNew(replica);
        replica.start();
      }
    }
  }

  /** Whether this node has stopped serving some group since the last call. */
  haveLeft(): boolean {
    const before = this.#served;
    this.#served = this.#learned();
    return before.some((group) => !this.#served.includes(group));
  }

  #learned(): GroupId[] {
    const { topology, self } = this.#orderer;
    return allGroups(topology).filter(({ learners }) => learners.includes(self)).map(({ id }) => id);
  }

  /** Closes the replicas of groups that this node no longer learns, except `kept`. Returns false if there are none. */
  drop(kept: readonly GroupId[] = []): boolean {
    const { topology, self } = this.#orderer;
    const replicated = new Set(
      allGroups(topology).filter((group) => replicates(group, self)).map(({ id }) => id),
    );
    const gone = this.ofUsers.filter(({ home }) => !replicated.has(home) && !kept.includes(home));
    for (const replica of gone) {
      replica.close();
      this.decider.leave(replica.home);
      // The cluster's own group is never among them.
      for (const list of [this.all, this.ofUsers]) list.splice(list.indexOf(replica), 1);
      const { kvs, logs, queues, retentions, logMoves, catalogs } = this;
      for (const hosts of [kvs, logs, queues, retentions, logMoves, this.txns, catalogs, this.#messages]) {
        hosts.delete(replica.home);
      }
    }
    return gone.length > 0;
  }

  /**
   * This and the next four throw `unreachable` if this node has no complete replica of the group; the error's facts
   * list the nodes that have one. They throw `joining` while the replica is withheld.
   */
  kv(group: GroupId): Hosted<KvMachine> {
    return this.#hosted(this.kvs, group);
  }

  txn(group: GroupId): Hosted<TxnMachine> {
    return this.#hosted(this.txns, group);
  }

  log(group: GroupId): Hosted<LogMachine> {
    // A log created here now would be lost with the group.
    const { topology } = this.#orderer;
    if (!isOpen(topology, group)) {
      const [action, text] = [`use logs of group "${groupName(topology, group)}"`, "it is being removed"];
      throw errorFrom("joining", { kind: "being-removed", action, text }, { retryable: true });
    }
    return this.#hosted(this.logs, group);
  }

  queue(group: GroupId): Hosted<QueueMachine> {
    return this.#hosted(this.queues, group);
  }

  /** The one that is in use, as far as this node knows. */
  catalog(): Hosted<Catalog> {
    return this.catalogs.get(metaId)?.machine.hasMoved ? this.ownCatalog() : this.firstCatalog();
  }

  ownCatalog(): Hosted<Catalog> {
    return this.#hosted(this.catalogs, metaId);
  }

  firstCatalog(): Hosted<Catalog> {
    const group = this.firstGroup;
    if (group === undefined) {
      throw new CarillonError("config", "Cannot use logs: every group of the topology spans others");
    }
    return this.#hosted(this.catalogs, group);
  }

  messages(group: GroupId): Hosted<MulticastMachine> {
    return this.#hosted(this.#messages, group);
  }

  /** The replica that applies a service's commands in a group, if this node has it. It may be far from caught up. */
  replicaOf(group: GroupId, service: number): Replica | undefined {
    const isOfLogs = service === logService || service === queueService || service === retentionService;
    return (isOfLogs ? this.logs : this.#messages).get(group)?.replica;
  }

  /** The furthest position that any of them has applied. */
  position(): Position {
    let furthest = start;
    for (const { applied } of this.ofUsers) if (comparePositions(applied, furthest) > 0) furthest = applied;
    return furthest;
  }

  digest(): Record<string, string> {
    const digests: Record<string, string> = {};
    const add = (service: string, hosts: ReadonlyMap<GroupId, Hosted<Machine>>) => {
      for (const [group, { machine }] of hosts) {
        digests[`${groupById(this.#orderer.topology, group).name}/${service}`] = machine.digest();
      }
    };
    add("kv", this.kvs);
    add("log", this.logs);
    add("queue", this.queues);
    add("retentions", this.retentions);
    add("log-moves", new Map([...this.logMoves].filter(([, { machine }]) => !machine.isBlank)));
    add("txn", this.txns);
    add("catalog", this.catalogs);
    add("messages", this.#messages);
    if (this.arbiter?.machine.isBlank === false) add("arbiter", new Map([[metaId, this.arbiter]]));
    for (const replica of this.all) {
      const base = this.#messages.get(replica.home)?.replica === replica;
      digests[
        `${groupById(this.#orderer.topology, replica.home).name}/${base ? "sessions" : "log-sessions"}`
      ] = replica.idempotency.digest();
      if (!replica.parking.isBlank) digests[`${replica.name}/parking`] = replica.parking.digest();
    }
    return digests;
  }

  stats(): ReplicaStats[] {
    const name = (id: GroupId) => groupById(this.#orderer.topology, id).name;
    return this.all.map((replica) => ({
      group: name(replica.home),
      merges: replica.groups.map(name),
      position: replica.applied,
      commands: replica.commands,
      sessions: replica.idempotency.size,
      turnover: replica.idempotency.turnover(replica.applied) ?? undefined,
      kv: [...this.kvs.values()].find((hosted) => hosted.replica === replica)?.machine.stats() ?? null,
      log: [...this.logs.values()].find((hosted) => hosted.replica === replica)?.machine.stats() ?? null,
      queue: [...this.queues.values()].find((hosted) => hosted.replica === replica)?.machine.stats() ?? null,
    }));
  }

  /** Subscribes the replicas. They can be restored before this. */
  start(): void {
    for (const replica of this.all) replica.start();
  }

  close(): void {
    for (const replica of this.all) replica.close();
  }

  #host(group: GroupSpec): void {
    const { topology } = this.#orderer;
    const reaching = groupsReaching(topology, group.id);
    const apart = reaching.length > 1;
    const files = new DataFiles(this.#files);
    const logFiles = apart ? new DataFiles(this.#files) : files;
    const isKeyless = group.keys.length === 0;
    // A group that has no keys may get some.
    const kv = group.spans.length === 0
      ? new KvMachine({ ...this.#limits, historyBytes: this.#historyBytes, isKeyless }, files)
      : null;
    kv?.losses.succeed(topology.lostGroups?.find(({ successor }) => successor === group.id));
    const log =
      group.id !== metaId && group.spans.length === 0 && reaching.every((id) => this.#replicates(id))
        ? new LogMachine(group.id, logFiles, topology.order.merge === "ts")
        : null;
    const queue = log === null ? null : new QueueMachine(log);
    const retentions = log === null ? null : new Retentions(log);
    const moves = apart || log === null
      ? null
      : new LogMoves({ logs: log, queues: queue!, retentions: retentions!, adopted: kv!.adopted });
    const catalog = group.id === this.firstGroup || group === topology.meta
      ? new Catalog(group.id !== this.firstGroup, files)
      : null;
    const messages = new MulticastMachine(files, this.#limits);
    const txn = kv === null || group.id === metaId ? null : new TxnMachine({
      home: group.id,
      kv,
      logs: apart ? null : log,
      queues: apart ? null : queue,
      messages,
      decider: this.decider,
      refusedMax: this.#limits.idempotencyKeys,
      readBytesMax: this.#limits.pageBytesMax,
    });

    // Machines are listed by service number. The replica adds the parking machine itself.
    const arbiter = group.id === metaId ? new Arbiter(() => replica.parking.commits.recoveredAt) : null;
    const replica: Replica = this.#add(
      group.name,
      group.id,
      [group.id],
      [
        kv,
        apart ? null : log,
        messages,
        catalog,
        txn,
        apart ? null : queue,
        null,
        apart ? null : retentions,
        moves,
        ...arbiter === null ? [] : [arbiter],
      ],
      files,
    );
    if (arbiter !== null) this.arbiter = { replica, machine: arbiter };
    this.#messages.set(group.id, { replica, machine: messages });
    if (txn !== null) {
      this.txns.set(group.id, { replica, machine: txn });
      this.decider.join(group.id, { replica, machine: txn });
      txn.onUnknown = () => replica.miss();
      replica.onBlocked = (blocked) => this.onBlocked(group.id, blocked);
    }
    if (kv !== null) {
      kv.isHeld = (key) => replica.parking.touches(keyClaim(key)) || kv.revisions.delaysExpiry(key);
      kv.revisions.releasedAt = () => replica.parking.now.major;
      kv.revisions.afterLosses = () => kv.losses.revision;
      kv.revisions.isHeld = (range) => replica.parking.touches(rangeClaim(range));
    }
    if (kv !== null) this.kvs.set(group.id, { replica, machine: kv });
    if (moves !== null) this.logMoves.set(group.id, { replica, machine: moves });
    if (catalog !== null) this.catalogs.set(group.id, { replica, machine: catalog });
    if (log !== null && queue !== null && retentions !== null) {
      const ofLogs = apart
        ? this.#add(
          `${group.name}+logs`,
          group.id,
          reaching,
          [null, log, null, null, null, queue, null, retentions],
          logFiles,
          this.#waitForGroups(reaching),
        )
        : replica;
      this.logs.set(group.id, { replica: ofLogs, machine: log });
      this.queues.set(group.id, { replica: ofLogs, machine: queue });
      this.retentions.set(group.id, { replica: ofLogs, machine: retentions });
    }
  }

  /**
   * The groups that a log replica waits for without merging them. An append to logs of several groups must not become
   * visible in one while a later append to another can still be ordered before it. Otherwise a client that sees the
   * first and then makes the second would find them in the wrong order. Groups that this node does not learn cannot
   * be waited for.
   */
  #waitForGroups(groups: readonly GroupId[]): GroupId[] {
    const spanned = new Set(groups.flatMap((id) => groupById(this.#orderer.topology, id).spans));
    return [...spanned].filter((id) => !groups.includes(id) && this.#replicates(id));
  }

  #add(
    name: string,
    home: GroupId,
    groups: readonly GroupId[],
    machines: readonly (Machine | null)[],
    files: DataFiles,
    waitFor: readonly GroupId[] = [],
  ): Replica {
    const requests = this.#requests;
    const replica = new Replica({
      name,
      orderer: this.#orderer,
      requests,
      home,
      groups,
      waitFor,
      machines,
      files,
      keysMax: this.#limits.idempotencyKeys,
      limits: this.#limits,
    });
    const reportIfWatched = reportSubscribers(replica.parking, machines);
    replica.parking.events = {
      onCommitVote: (command, vote) => this.parkingEvents.onCommitVote(command, vote),
      onStep: (command, group) => this.parkingEvents.onStep(command, group),
      changed: (command) => {
        reportIfWatched(command);
        this.parkingEvents.changed(command);
      },
      onAwaited: (command) => this.parkingEvents.onAwaited?.(command),
      onConflict: (command) => this.parkingEvents.onConflict(command),
    };
    replica.parking.withdrawals = {
      request: (...args) => this.withdrawals.request(...args),
      errorOf: (...args) => this.withdrawals.errorOf(...args),
    };
    replica.onWithheld = (reason) => this.onWithheld(withheldError(reason));
    this.all.push(replica);
    if (home !== metaId) this.ofUsers.push(replica);
    return replica;
  }

  #replicates(group: GroupId): boolean {
    return replicates(groupById(this.#orderer.topology, group), this.#orderer.self);
  }

  /** A node that is still catching up on a new replica must not serve it, because its state is stale. */
  #hosted<M>(hosts: ReadonlyMap<GroupId, Hosted<M>>, group: GroupId): Hosted<M> {
    const hosted = hosts.get(group);
    if (hosted === undefined || !learns(this.#orderer, group)) throw unreachableGroup(this.#orderer, group);
    if (hosted.replica.withheld !== null) throw withheldError(hosted.replica.withheld);
    return hosted;
  }
}

function withheldError(reason: string): CarillonError {
  return new CarillonError("joining", `Cannot serve this here: ${reason}. Use another node`, {
    retryable: true,
    retryAfterMs: 1_000,
  });
}

/** Whether the cluster began with the group. */
export function isFirst({ founders }: GroupSpec): boolean {
  return founders?.lives === undefined;
}

export function learns(orderer: Orderer, group: GroupId): boolean {
  return groupById(orderer.topology, group).learners.includes(orderer.self);
}

export function unreachableGroup(orderer: Orderer, id: GroupId): CarillonError {
  const { topology, self } = orderer;
  if (!hasGroup(topology, id)) return unknownGroup(id);
  const group = groupById(topology, id);
  const learners = group.learners.filter((node) =>
    groupsReaching(topology, id).every((other) => isLearner(topology, other, node))
  );
  return new CarillonError(
    "unreachable",
    `Cannot serve group "${group.name}" here: this node has no replica of it`,
    {
      facts: {
        group: group.name,
        node: nodeName(topology, self),
        nodes: learners.map((node) => nodeName(topology, node)),
      },
    },
  );
}

/** A peer or the catalog may name a group before this node has adopted it, or after its removal. */
function unknownGroup(id: GroupId): CarillonError {
  return new CarillonError(
    "joining",
    `Cannot serve group ${id} here: it is being added or removed; try again`,
    { retryable: true },
  );
}

function isLearner(topology: Topology, group: GroupId, node: number): boolean {
  return groupById(topology, group).learners.includes(node);
}

function nodeName(topology: Topology, id: number): string {
  return topology.nodes.find((node) => node.id === id)?.name ?? String(id);
}
