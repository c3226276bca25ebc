/**
 * A node's copy of one group's state: a subscription, and the machines that apply its deliveries. The replica on
 * the node that proposed a command responds to the caller; all others only apply it.
 */
import { assert } from "../../core/assert.ts";
import { CarillonError } from "../../core/errors.ts";
import type { Cursor, Delivery } from "../../core/effects.ts";
import type { Ballot, GroupId, Millis, Origin } from "../../core/ids.ts";
import { hasCommitVotes, multiGroupBatch, readMultiGroup } from "../../core/multi_group.ts";
import {
  commandPosition,
  comparePositions,
  formatPosition,
  type Position,
  start,
} from "../../core/position.ts";
import { groupById, hasGroup } from "../../core/topology.ts";
import type { Trust } from "../../core/view.ts";
import { defaultServiceLimits } from "../limits.ts";
import { Reader } from "../memory/bytes.ts";
import { awaitedBy } from "./awaited.ts";
import type { Claim } from "../machines/parking/claims.ts";
import { Parking, type ParkingLimits } from "../machines/parking/parking.ts";
import type { DataFile } from "../machines/store/data_file.ts";
import { DataFiles, type Storage } from "../machines/store/data_files.ts";
import { firstTag } from "../machines/store/metadata.ts";
import {
  CheckpointItems,
  CheckpointLoader,
  machineKind,
  messagesKind,
  ownerOf,
  positionsKind,
  type ReplicaRestore,
  revisionsKind,
  type Section,
} from "../machines/checkpoint.ts";
import {
  type BatchCursor,
  eachDelivered,
  headerBytes,
  type Keyed,
  keyedBit,
  kvService,
  multicastService,
  parkingService,
  readKey,
  requestOf,
  txnService,
  type Visit,
} from "../machines/command.ts";
import { messageOfTxn } from "../machines/txn_message.ts";
import { PositionHooks } from "./position_hooks.ts";
import { BorrowedPositions } from "./borrowed.ts";
import { Marks } from "./marks.ts";
import { scopeOf } from "./scopes.ts";
import { Gaps } from "./gaps.ts";
import { KnownPositions } from "./known_positions.ts";
import { hasState, type Machine, type Reply } from "../machines/machine.ts";
import type { Orderer, ResumePoints, SubscribeOptions, Subscription } from "./orderer.ts";
import { Confirmations } from "./confirmations.ts";
import type { Requests } from "./requests.ts";
import { Assembler } from "../machines/restore.ts";
import { IdempotencyTables, type Replay, replay } from "../machines/idempotency/tables.ts";
import { idempotencyLimits } from "../machines/idempotency/table.ts";
import { Chunker, type Snapshot } from "../machines/snapshot.ts";

/** All of a replica's state, as it was at `position`. */
export interface ReplicaSnapshot extends Snapshot {
  readonly position: Position;
  /** Number of commands that had been delivered to this replica by then. */
  readonly commands: number;
  /** The full data files that it refers to. They must be on the disk before the first bytes are asked for. */
  readonly files: readonly DataFile[];
}

const noParticipants: readonly GroupId[] = [];

export class Replica {
  /** The same at every node and in every incarnation; letters, digits and `_.-+`. */
  readonly name: string;
  readonly home: GroupId;
  readonly groups: readonly GroupId[];
  /** Intervals of the order without commands. Tracked only if the replica subscribes to a single group. */
  readonly gaps = new Gaps();
  readonly borrowed = new BorrowedPositions();
  /** `sections`, followed by those that are not replicated state. */
  readonly #checkpointed: readonly Section[];
  /** Called when the replica needs a checkpoint to continue. */
  onLost: () => void = () => {};
  /** Called when the replica is blocked before transactions with groups of which this node has no replica. */
  onBlocked: NonNullable<SubscribeOptions["onBlocked"]> = () => {};
  /** Why callers must not get this replica now; null if they may. */
  withheld: string | null = null;
  /** Called when a reason to withhold it has been added. */
  onWithheld: (reason: string) => void = () => {};
  readonly #reasons = new Set<{ readonly reason: string }>();
  readonly #orderer: Orderer;
  readonly #requests: Requests;
  readonly #waitForGroups: readonly GroupId[];
  /** By service number. Null if another replica, or none, has that service of the group. */
  readonly #machines: readonly (Machine | null)[];
  readonly #reader = new Reader();
  readonly #batchCursor: BatchCursor = { bytes: null, index: 0, at: 0 };
  readonly idempotency: IdempotencyTables;
  readonly sections: readonly Section[];
  /** Commands up to `applied` that have not been executed. */
  readonly parking: Parking;
  /** The groups that vote on the commands of the current delivery; usually none. */
  #participants: readonly GroupId[] = noParticipants;
  /** The origin of the current delivery's commands, if its batch is delegated. */
  #delegatedBy: Origin | undefined;
  /** The replica has received every command after this position itself, rather than through a checkpoint. */
  restoredAt: Position = start;
  /** The timestamp of the first command that it has received; 0 before that. */
  firstStamp = 0;
  /** The current delivery is for several groups that do not vote: multi-group, or from a spanning group. */
  #isShared = false;
  readonly #confirmations: Confirmations;
  #marks: Marks | null = null;
  readonly #hooks = new PositionHooks((error) => this.#orderer.report(error));
  /** Null before `start` and after `close`. */
  #subscription: Subscription | null = null;
  /** True from `start` to `close`, even while there is no subscription. */
  #started = false;
  /** Where the logs continue after the checkpoint from which this was restored. */
  #resumePoints: ResumePoints | undefined;
  #isLost = false;
  /** True from `suspend` to `resume`. */
  #isSuspended = false;
  #applied: Position = start;
  /** `#applied` as it was before the last command. */
  #before: Position = start;
  /** The last command that could not be applied. */
  #missed: Position = start;
  /** Number of commands delivered, whichever node proposed them. */
  commands = 0;
  /** Ballot of the last entry delivered. */
  #ballot: Ballot = 0;
  #files: DataFiles;
  /** The idempotency key of the command being applied; null if it has none. */
  keyed: Keyed | null = null;

  /** The replica receives nothing before `start`. */
  constructor(options: {
    readonly name: string;
    readonly orderer: Orderer;
    readonly requests: Requests;
    readonly home: GroupId;
    readonly groups: readonly GroupId[];
    /** Groups that commands of a spanning group wait for; see `SubscribeOptions`. */
    readonly waitFor?: readonly GroupId[];
    readonly machines: readonly (Machine | null)[];
    /** Where the machines keep their values and records. */
    readonly files?: DataFiles;
    /** Idempotency keys remembered for each group. */
    readonly keysMax: number;
    readonly limits?: ParkingLimits;
  }) {
    this.name = options.name;
    this.home = options.home;
    this.groups = options.groups;
    this.#waitForGroups = options.waitFor ?? [];
    this.#orderer = options.orderer;
    this.#confirmations = new Confirmations(options.orderer);
    this.#requests = options.requests;
    const machines = this.#machines = Array.from(
      { length: Math.max(parkingService + 1, options.machines.length) },
      (_, service) => options.machines[service] ?? null,
    );
    this.#files = options.files ?? new DataFiles();
    const limits = idempotencyLimits(this.#orderer.topology.order, options.keysMax);
    this.idempotency = new IdempotencyTables(
      this.home,
      this.groups,
      limits,
      machines[kvService] ?? undefined,
      this.#files,
      () => options.orderer.multiGroup.clock().mono,
    );
    this.idempotency.mayReserve = !this.#orderer.topology.groups.some(({ id, spans }) =>
      id === this.home && spans.length > 0
    );
    const body = new Reader();
    this.idempotency.scopeOf = ({ service, position, bytes, bodyAt, end }) =>
      scopeOf(this.home, service, machines[service] ?? null, position, body.reset(bytes, bodyAt, end));
    machines[parkingService] = this.parking = new Parking({
      home: this.home,
      limits: options.limits ?? defaultServiceLimits,
      machines,
      idempotency: this.idempotency,
      isOurs: (origin) => this.#isOurs(origin),
      run: ({ position, bytes, origin }) => this.#run(position, bytes, 0, bytes.byteLength, origin),
      applied: () => this.#files.settle(),
      answer: (request, reply) => this.#answer(request, reply),
      report: (error) => this.#orderer.report(error),
    });
    const revisions = this.#machines[kvService]?.revisions;
    this.sections = [
      ...this.idempotency.sections,
      // Restoring the parked commands needs it.
      ...revisions === undefined ? [] : [{ kind: revisionsKind, number: 0, state: revisions }],
      ...this.#machines.flatMap((machine, number) =>
        hasState(machine) ? [{ kind: machineKind, number, state: machine }] : []
      ),
    ];
    const retained = machines[multicastService]?.retained;
    this.#checkpointed = [...this.sections, {
      kind: positionsKind,
      number: 0,
      state: new KnownPositions(this.gaps, this.borrowed),
    }, ...retained === undefined ? [] : [{ kind: messagesKind, number: 0, state: retained }]];
    // A checkpoint omits blank sections, so it could not tell two with the same head apart.
    const heads = new Set(this.sections.map(({ kind, number }) => `${kind} ${number}`));
    assert(
      heads.size === this.sections.length,
      "Cannot create a replica: two of its sections have the same kind and number",
    );
  }

  /** Subscribes to the commands after those that the replica holds. */
  start(): void {
    if (this.#started) return;
    this.#started = true;
    if (!this.#isSuspended) this.#subscribe();
  }

  close(): void {
    this.#started = false;
    this.#subscription?.close();
    this.#subscription = null;
  }

  /** Like `Orderer.confirm`, but survives a restore. */
  confirm(
    groups: readonly GroupId[],
    confirmed: (position: Position) => void,
    atLeast?: Position,
  ): () => void {
    return this.#confirmations.add({ groups, confirmed, atLeast }, this.#subscription);
  }

  /**
   * What a linearizable read of these claims has to wait for, besides parked commands: the replica to pass a position, nothing
   * (null), or a quorum, because this node holds no read lease.
   */
  underLease(reads: () => readonly Claim[]): Position | null | "no-lease" {
    const { home: group, parking } = this;
    const { topology } = this.#orderer;
    if (this.#subscription === null || !hasGroup(topology, group)) return "no-lease";
    if (groupById(topology, group).leaseHolders === undefined) return "no-lease";
    const undelivered = this.#orderer.underLease(this.#subscription);
    if (undelivered === null) return "no-lease";
    this.#marks ??= new Marks({ group, order: topology.order, machines: this.#machines, parking });
    return this.#marks.awaited(undelivered, reads());
  }

  /** See `PositionHook`. `position` must not be before `applied`. Returns a cancel function. */
  at(position: Position, take: () => void, missed: () => void): () => void {
    const hook = { position, take, missed };
    this.#hooks.add(hook);
    // The next command may not arrive for a long time.
    const cancel = this.confirm([], () => this.#hooks.take(hook), position);
    return () => {
      this.#hooks.remove(hook);
      cancel();
    };
  }

  /** `position` may be the last command's, or any before the next command's. */
  snapshot(position: Position = this.#applied): ReplicaSnapshot {
    assert(
      comparePositions(position, this.#applied) >= 0,
      `Cannot take a snapshot of replica ${this.name} at ${formatPosition(position)}: it is at ${
        formatPosition(this.#applied)
      }`,
    );
    this.idempotency.reached(position);
    const items = new CheckpointItems(this.#checkpointed, position, this.#files);
    const chunker = new Chunker(items);
    return {
      position,
      commands: this.commands,
      files: items.files.files.slice(0, -1).map(({ file }) => file),
      next: (bytesWanted, into) => chunker.next(bytesWanted, into),
      close: () => chunker.close(),
    };
  }

  /**
   * Replaces the state with a snapshot taken at `position`, which must not be before `applied`. `resumePoints`
   * specifies where the groups' logs resume. Until `finish`, a started replica continues with its old state. Callers
   * whose commands the checkpoint skips time out with an unknown outcome: they cannot be identified, and callers with
   * later commands still get their responses.
   */
  restore(position: Position, resumePoints?: ResumePoints): ReplicaRestore {
    assert(
      comparePositions(position, this.#applied) >= 0,
      `Cannot restore replica ${this.name} to ${formatPosition(position)}: it is at ${
        formatPosition(this.#applied)
      }`,
    );
    const files = this.#files.another();
    const loader = new CheckpointLoader(this.#checkpointed, position, files);
    const assembler = new Assembler(loader);
    return {
      files,
      add: (chunk) => assembler.add(chunk),
      get needed() {
        return loader.needed;
      },
      *take(tables) {
        assembler.check();
        for (const [needed, table] of tables) yield* loader.takeFile(needed, table);
      },
      takeOwn: () => loader.takeOwn(),
      finish: () => {
        assembler.check();
        loader.check();
        if (comparePositions(position, this.#applied) < 0) return false;
        this.#subscription?.close();
        this.#subscription = null;
        this.#applied = this.restoredAt = position;
        this.#resumePoints = resumePoints;
        loader.finish();
        this.#files = files;
        this.#hooks.skip(position);
        this.idempotency.reached(position);
        // The state must not be treated as current until the replica has subscribed again.
        this.#isLost = this.#started || this.#isSuspended;
        if (this.#started && !this.#isSuspended) this.#subscribe();
        return true;
      },
    };
  }

  /** Where the machines keep their values and records. A restore replaces it. */
  get files(): DataFiles {
    return this.#files;
  }

  storeIn(storage: Storage): void {
    this.#files.storeIn(storage);
  }

  /** Moves an item to a new address, if it is still live. `head` excludes the length field. */
  moved(head: Reader, from: number, to: number): void {
    if (!this.#files.isLive(from)) return;
    const tag = head.u8();
    const moved = this.#files.isRetained(from) ||
      (tag < firstTag
          ? this.#machines[tag]?.moved?.(head, from, to)
          : ownerOf(this.sections, tag, head)?.state.metadataMoved?.(tag, head, from, to)) === true;
    assert(moved, `Cannot move an item of replica ${this.name}: no machine refers to it`);
    this.#files.move(from, to);
  }

  /** To be called about once a second, so that an idle replica frees space: see `History.poll`. */
  poll(now: Millis, unreadMs: Millis): void {
    this.#machines[kvService]?.poll?.(now, unreadMs);
    this.idempotency.reached(this.#applied);
  }

  /** Position of the last command delivered. The machines hold the state right after it, except for what is parked. */
  get applied(): Position {
    return this.#applied;
  }

  /**
   * A snapshot, and the cursor from which to resume after it; null if that cannot be determined right now. Must not
   * be called during a delivery.
   */
  checkpoint(): { readonly cursor: Cursor; readonly snapshot: ReplicaSnapshot } | null {
    const cursor = this.#subscription === null ? null : this.#orderer.cursor(this.#subscription);
    return cursor && { cursor, snapshot: this.snapshot(cursor.position) };
  }

  /**
   * Marks the replica as needing a checkpoint, because its next commands or part of its state are lost. The state is
   * still served, and confirmations wait.
   */
  lose(): void {
    this.#subscription?.close();
    this.#subscription = null;
    this.#isLost = true;
    this.onLost();
  }

  /**
   * Like `lose`, for a state that has diverged: the replica stays lost even after a restore, until `resume` is
   * called.
   */
  suspend(): void {
    this.#isSuspended = true;
    this.lose();
  }

  resume(): void {
    if (!this.#isSuspended) return;
    this.#isSuspended = false;
    if (this.#started) this.#subscribe();
  }

  /** New calls are refused with this reason, until the returned function is called. */
  withhold(reason: string): () => void {
    const held = { reason };
    this.#reasons.add(held);
    this.withheld = reason;
    this.onWithheld(reason);
    return () => {
      this.#reasons.delete(held);
      this.withheld = [...this.#reasons].at(-1)?.reason ?? null;
    };
  }

  /** Abandons the current command, because it needs the state of another replica that is lost. */
  miss(): void {
    this.#missed = this.#applied;
    this.#applied = this.#before;
    this.lose();
  }

  /** Reports that this node knows the outcomes of all transactions up to this position. */
  inform(upTo: Position): void {
    this.#subscription?.inform?.(upTo);
  }

  /** A lost replica needs a checkpoint beyond this position. */
  get reached(): Position {
    return comparePositions(this.#missed, this.#applied) > 0 ? this.#missed : this.#applied;
  }

  /** Whether the replica is waiting for a checkpoint. */
  get isLost(): boolean {
    return this.#isLost;
  }

  /** The one verdict on this state. Whatever reads or acts on it without a quorum checks this first. */
  get trust(): Trust {
    let least: Trust = this.withheld === null ? "valid" : "invalid";
    for (const group of this.groups) {
      const trust = this.#orderer.trustIn(group);
      if (least === "valid" || trust === "invalid") least = trust;
    }
    return least;
  }

  /** Whether it follows the group's history, so that its votes count. */
  get isHealthy(): boolean {
    return !this.#isLost && this.trust !== "invalid";
  }

  #subscribe(): void {
    const after = this.#resumePoints === undefined && this.#applied === start ? null : this.#applied;
    this.#subscription = this.#orderer.subscribe({
      groups: this.groups,
      after,
      demand: Infinity,
      onDelivery: (delivery) => this.#onDelivery(delivery),
      ...(this.#resumePoints === undefined ? {} : { from: this.#resumePoints }),
      onLost: () => this.lose(),
      onBlocked: (blocked) => this.onBlocked(blocked),
      waitFor: this.#waitForGroups,
      awaitedBy,
      ignoredPrefixes: this.#machines.flatMap((machine, service) =>
        machine ? [] : [service, service + keyedBit]
      ),
      usesBarrier: true,
      fullStatePrefixes: this.#machines[txnService] ? [txnService, txnService + keyedBit] : [],
    });
    this.#isLost = false;
    this.#confirmations.resubmit(this.#subscription);
  }

  #onDelivery(delivery: Delivery): void {
    const { order } = this.#orderer.topology;
    const { entry, group, from } = delivery;
    if (entry.ballot !== this.#ballot && this.groups.length === 1) {
      this.#ballot = entry.ballot;
      this.gaps.add(this.#applied, commandPosition(order, group, entry, from));
    }
    const multiGroup = multiGroupBatch(entry);
    const header = multiGroup !== null && hasCommitVotes(multiGroup)
      ? readMultiGroup(multiGroup.bytes)
      : null;
    this.#participants = header?.parts.map(({ group }) => group) ?? noParticipants;
    this.#delegatedBy = header?.delegatedBy;
    this.#isShared = this.#participants === noParticipants && (multiGroup !== null || group !== this.home);
    eachDelivered(delivery, order, this.#apply, this.#batchCursor);
    if (this.#isLost) return;
    // A delivery may end with a duplicate or malformed batch, whose commands are skipped but still advance the
    // position.
    this.#applied = commandPosition(order, delivery.group, delivery.entry, delivery.to - 1);
  }

  #isOurs(origin: Origin): boolean {
    return origin === this.#orderer.origin;
  }

  readonly #apply: Visit = (position, bytes, at, end, origin) => {
    // An earlier command of the same delivery may have marked the replica as lost.
    if (this.#isLost) return;
    if (!this.#hooks.isEmpty) this.#hooks.before(position);
    this.#before = this.#applied;
    this.#applied = position;
    if (this.commands++ === 0) this.firstStamp = position.major;
    if (this.#participants !== noParticipants && position.group !== this.home) this.borrowed.add(position);
    if (end - at < headerBytes) return;
    // Listeners skip it unless its commit takes this back, so none of the ways in which a transaction fails can deliver it.
    if (messageOfTxn(bytes, at, end) !== null) this.#machines[multicastService]?.passOver?.(position);
    const mayBeParked = this.#participants !== noParticipants ||
      !this.parking.passes(position, bytes, at, end, this.#isShared);
    if (!mayBeParked || !this.#parks(position, bytes.slice(at, end), origin)) {
      this.#run(position, bytes, at, end, origin);
    }
  };

  #parks(position: Position, bytes: Uint8Array, origin: Origin): boolean {
    const [participants, isShared] = [this.#participants, this.#isShared];
    // This node's replicas decide such a transaction together and immediately: see legacy/decider.ts.
    if (isShared && bytes[0]! % keyedBit === txnService) return false;
    const isDelegated = this.#delegatedBy !== undefined;
    return this.parking.take({
      position,
      origin: this.#delegatedBy ?? origin,
      bytes,
      participants,
      isShared,
      isDelegated,
    }) ||
      // The batch's origin is not the command's, so the request number would be mistaken for one of this node.
      isDelegated;
  }

  readonly #run: Visit = (position, bytes, at, end, origin) => {
    const service = bytes[at]!;
    if (service >= keyedBit) return this.#applyOnce(position, bytes, at, end, origin);
    const machine = this.#machines[service] ?? null;
    if (machine === null) return;
    const ours = this.#isOurs(origin);
    const result = machine.apply(position, this.#reader.reset(bytes, at + headerBytes, end), ours);
    this.#files.settle();
    if (ours && result !== null) {
      this.#requests.settle(requestOf(bytes, at), { position, result } satisfies Reply<object>, this.home);
    }
  };

  /** Applies a command whose idempotency key is new. Otherwise responds with the result of the first command. */
  readonly #applyOnce: Visit = (position, bytes, at, end, origin) => {
    const reader = this.#reader.reset(bytes, at + headerBytes, end);
    const keyed = readKey(reader);
    if (keyed === null) return;
    const machine = this.#machines[bytes[at]! - keyedBit] ?? null;
    const ours = this.#isOurs(origin);
    const request = requestOf(bytes, at);
    const { fingerprint } = keyed;
    const known = this.idempotency.find(keyed, position);
    // A command that was parked has passed this check, and other replicas may have applied it.
    const isNew = known.length === 0 && position === this.#applied;
    const refusal = isNew ? this.idempotency.refusal(keyed, position) : null;
    if (refusal !== null) {
      machine?.passOver?.(position);
      if (ours && machine !== null) this.#answer(request, refusal);
      return;
    }
    if (known.length === 0) {
      // Kept even if another replica has the machine: all replicas of the group must know the used keys.
      const scope = this.idempotency.scopeOf({
        service: bytes[at]! - keyedBit,
        position,
        bytes,
        bodyAt: reader.at,
        end,
      });
      this.keyed = keyed;
      const result = machine?.outcomes === undefined ? null : machine.apply(position, reader, true, ours);
      this.keyed = null;
      this.#files.settle();
      const outcome = result === null ? "" : machine!.outcomes!.write(result);
      if (outcome !== null) this.idempotency.keep(keyed, { fingerprint, position, outcome, scope });
      if (ours && result !== null) {
        this.#requests.settle(request, { position, result } satisfies Reply<object>, this.home);
      }
      return;
    }
    machine?.passOver?.(position);
    if (!ours) return;
    const reply = replay(keyed, known, machine);
    if (reply instanceof Promise) void reply.then((loaded) => this.#answer(request, loaded));
    else this.#answer(request, reply);
  };

  #answer(request: number, reply: Replay): void {
    if (reply instanceof CarillonError) this.#requests.fail(request, reply);
    else if (reply !== null) this.#requests.settle(request, reply, this.home);
  }
}
