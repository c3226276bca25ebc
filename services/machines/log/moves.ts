/**
 * Moves a batch of logs between groups, as the replicas of both see it. Each step is a command in the group's log:
 *
 *  1. The source fixes the batch (`select`). The target opens it (`open`), and receives the records (`copy`) and their
 *     idempotency records (`remember`). Clients still use the source.
 *  2. The source gives the logs up (`hand over`). From then on, their commands return `moved`, so their state is final.
 *  3. The target receives the last records, the retention policies and the queues, and takes ownership (`own`). The
 *     catalog is updated, and the source deletes its copies (`clear`).
 *
 * A cancelled move never reaches `own`: the source ends it (`cancel`) and takes the logs back (`reclaim`), and the
 * target deletes its copies (`discard`).
 *
 * Records never change, and the rest is copied only when it is final. So all steps are idempotent, and several nodes may
 * drive a move at the same time. Only a queue's rows, which may be many, are also sent in step 1, as drafts. The first final rows of a
 * log seal it against late drafts, so a copy that has been verified stays right. A log that is not sealed has no rows.
 */
import type { GroupId } from "../../../core/ids.ts";
import { comparePositions, type Position } from "../../../core/position.ts";
import type { Reader } from "../../memory/bytes.ts";
import { Hash } from "../../memory/hash.ts";
import type { AdoptedRecords } from "../idempotency/adopted.ts";
import { amongLogs } from "../idempotency/scope.ts";
import { type BadRequest, badRequest, type Machine } from "../machine.ts";
import { type Claim, logClaim } from "../parking/claims.ts";
import type { Loader } from "../restore.ts";
import type { Items } from "../snapshot.ts";
import { readRetention } from "./catalog_items.ts";
import type { LogMachine } from "./machine.ts";
import * as command from "./move_command.ts";
import {
  type Batch,
  itemsOf,
  moveItems,
  moveLoader,
  type MoveState,
  noMoves,
  type Residence,
} from "./move_state.ts";
import type { Extent } from "./outcome.ts";
import type { Retentions } from "./retentions.ts";
import { sortedUnion } from "../../memory/sorted_union.ts";
import type { DataFiles } from "../store/data_files.ts";
import { residenceTag } from "../store/metadata.ts";
import type { StoredView } from "./stored_map.ts";

export type LogMoveResult =
  /** The logs of the move. After `cancel`: those that have to be reclaimed. */
  | { readonly kind: "batch"; readonly logs: readonly command.MovingLog[] }
  /** The target's copy of each log of the batch. */
  | { readonly kind: "copies"; readonly extents: readonly Extent[] }
  | { readonly kind: "applied" }
  /** The move has been completed or cancelled in this group, or it has no logs. */
  | { readonly kind: "over" }
  /** A log is part of another move, or the driver's view is stale. Nothing has changed. */
  | { readonly kind: "conflict" }
  /** The step's position is not after `Step.after`. Retry shortly. */
  | { readonly kind: "early" }
  | BadRequest;

/** What a group has of a log that is moving or has moved. */
export interface Holding {
  /** `handed-over`: the data is final, and the other group may own the log by now. `none`: at most a partial copy. */
  readonly data: "live" | "handed-over" | "none";
  /** How often the log had moved. The group with the highest count has the latest knowledge. */
  readonly moves: number;
  /** The group that has the log unless it is `live`. */
  readonly other?: GroupId | undefined;
}

export interface MovesView {
  holding(name: string): Holding | undefined;
  /** The logs that may have a holding, sorted. */
  names(from?: string): Iterable<string>;
}

/** The machines that store the state of a log. */
export interface MovedMachines {
  readonly logs: LogMachine;
  readonly retentions: Retentions;
  readonly queues: {
    adopt(position: Position, log: string, piece: Reader): boolean;
    adoptRows(log: string, piece: Reader): boolean;
    readonly rows: { clear(log: string): void };
  };
  readonly adopted: AdoptedRecords;
}

const applied = { kind: "applied" } as const;
const over = { kind: "over" } as const;
const conflict = { kind: "conflict" } as const;

/** These change whether the group serves the logs, or delete them, so they must not overtake parked commands. */
const claiming: readonly number[] = [command.opHandOver, command.opOwn, command.opClear, command.opReclaim];
const carrying: readonly number[] = [command.opCopy, command.opRemember, command.opRememberScoped];

export class LogMoves implements Machine {
  readonly tags: readonly number[] = [residenceTag];
  /** The batches whose logs this group has dropped, for the node's erasure, which empties it. */
  readonly departed: (readonly command.MovingLog[])[] = [];
  readonly #machines: MovedMachines;
  #state: MoveState;
  /** Derived: the batch of each log that is in one. */
  readonly #batchOf = new Map<string, Batch>();

  constructor(machines: MovedMachines) {
    this.#machines = machines;
    this.#state = noMoves(machines.logs.files);
    machines.logs.holding = (name) => this.holding(name);
    machines.logs.forgetMoves = (name) => {
      // An erasure finds the records of a log that has left by its residence.
      if (this.#batchOf.has(name) || machines.logs.isElsewhere(name)) return false;
      this.#state.residences.delete(name);
      return true;
    };
  }

  /** Undefined if the log has never taken part in a move here. */
  holding(name: string): Holding | undefined {
    return holdingIn(this.#batchOf, this.#state.residences, name);
  }

  get state(): Readonly<MoveState> {
    return this.#state;
  }

  view(): MovesView {
    const [batchOf, residences] = [new Map(this.#batchOf), this.#state.residences.view()];
    return {
      holding: (name) => holdingIn(batchOf, residences, name),
      names: (from = "") =>
        sortedUnion([[...batchOf.keys()].filter((name) => name >= from).sort(), residences.keys(from)]),
    };
  }

  /** Whether this replica has applied the end of the log's move with this count, or of a later one. */
  hasReached(name: string, moves: number): boolean {
    return (this.#state.residences.get(name)?.moves ?? 0) >= moves;
  }

  claims(_position: Position, reader: Reader): readonly Claim[] {
    const op = reader.u8();
    if (!claiming.includes(op) && op !== command.opAssign) return [];
    return command.readStep(reader)?.logs.map(({ name }) => logClaim(name, true)) ?? [];
  }

  apply(position: Position, reader: Reader): LogMoveResult {
    const op = reader.u8();
    const step = command.readStep(reader);
    if (step === null || op < command.opSelect || op > command.opAssign) return badRequest;
    if (!carrying.includes(op) && !reader.done) return badRequest;
    this.#settle(step.settled);
    if (op === command.opAssign) return this.#assign(step);
    const { number } = step;
    const batch = this.#state.batches.get(number);
    // The claims must cover what the step changes.
    if (claiming.includes(op) && batch !== undefined && !isSame(batch.logs, step.logs)) return conflict;
    // These clean up after a move, so they apply even when it is over.
    if (op === command.opCancel) return this.#cancel(number, batch);
    if (op === command.opReclaim) return this.#reclaim(number, batch);
    if (op === command.opDiscard) return this.#discard(number, batch);
    // A step may be ordered long after another node has performed it, even after the logs have moved back.
    if (number <= this.#state.done || this.#state.finished.has(number)) return over;
    if (op === command.opSelect) return this.#select(step, batch);
    if (op === command.opOpen) return this.#open(step, batch);
    if (batch === undefined) return conflict;
    if (op === command.opHandOver) return this.#handOver(number, batch);
    if (op === command.opClear) return this.#clear(number, batch);
    if (batch.stage !== "incoming" || batch.epoch !== step.epoch) return conflict;
    // Positions must keep increasing within a log, and leases are timestamps.
    if (comparePositions(position, step.after) <= 0) return { kind: "early" };
    if (op === command.opOwn) return this.#own(number, batch);
    if (op === command.opCopy) return this.#copy(position, number, batch, reader);
    this.#machines.adopted.take(position, reader);
    return applied;
  }

  /** The first selection is final, even if it is empty, so that all drivers move the same logs. */
  #select({ number, other, logs }: command.Step, batch: Batch | undefined): LogMoveResult {
    if (batch !== undefined) return { kind: "batch", logs: batch.logs };
    if (logs.length === 0) return this.#finish(number, over);
    const isBusy = ({ name }: command.MovingLog): boolean =>
      this.#batchOf.has(name) || this.#machines.logs.isElsewhere(name);
    if (logs.some((log) => isBusy(log) || this.#hasMovedSince(log))) return conflict;
    this.#set(number, { stage: "selected", other, epoch: 0, logs });
    return { kind: "batch", logs };
  }

  #open({ number, other, epoch, logs }: command.Step, batch: Batch | undefined): LogMoveResult {
    if (batch !== undefined && (batch.stage !== "incoming" || batch.epoch > epoch)) return conflict;
    if (batch?.epoch === epoch) return isSame(batch.logs, logs) ? this.#copies(batch) : conflict;
    const isBusy = ({ name }: command.MovingLog): boolean => (this.#batchOf.get(name) ?? batch) !== batch;
    // The late step of a cancelled move must not reset a log that another move has brought here.
    if (logs.some((log) => isBusy(log) || this.#hasMovedSince(log))) return conflict;
    if (batch !== undefined) this.#leave(batch, 0);
    const opened: Batch = { stage: "incoming", other, epoch, logs };
    for (const { name } of logs) this.#machines.logs.drop(name);
    this.#set(number, opened);
    return this.#copies(opened);
  }

  #hasMovedSince({ name, moves }: command.MovingLog): boolean {
    return this.hasReached(name, moves + 1);
  }

  #copy(position: Position, number: number, batch: Batch, reader: Reader): LogMoveResult {
    while (!reader.done) {
      const [kind, name, size] = [reader.u8(), reader.binary(reader.u8()), reader.u32()];
      if (!reader.ok || size > reader.left || this.#batchOf.get(name) !== batch) return badRequest;
      const { sealed = [] } = batch;
      if (kind === command.itemKinds.rows && !sealed.includes(name)) {
        this.#set(number, batch = { ...batch, sealed: [...sealed, name] });
      }
      const { bytes, at, left } = reader;
      if (!this.#adopt(position, kind, name, reader.reset(bytes, at, at + size))) return badRequest;
      reader.reset(bytes, at + size, at + left);
    }
    return this.#copies(batch);
  }

  /** Returns false if the item is malformed. */
  #adopt(position: Position, kind: number, name: string, item: Reader): boolean {
    const { logs, retentions, queues } = this.#machines;
    if (logs.isDeleted(name)) return true;
    switch (kind) {
      case command.itemKinds.records:
        return logs.adopt(position, name, item);
      case command.itemKinds.deleted:
        logs.delete(name);
        return true;
      case command.itemKinds.retention:
        retentions.adopt(name, readRetention(item));
        return item.done;
      case command.itemKinds.queue:
        return queues.adopt(position, name, item);
      case command.itemKinds.rows:
        return queues.adoptRows(name, item);
      case command.itemKinds.draft:
        return !this.#takesDrafts(name) || queues.adoptRows(name, item);
      default:
        return false;
    }
  }

  #takesDrafts(name: string): boolean {
    const batch = this.#batchOf.get(name);
    return batch?.stage === "incoming" && batch.sealed?.includes(name) !== true;
  }

  #dropDrafts(name: string): void {
    if (this.#takesDrafts(name)) this.#machines.queues.rows.clear(name);
  }

  #copies({ logs }: Batch): LogMoveResult {
    return { kind: "copies", extents: logs.map(({ name }) => this.#machines.logs.extent(name)) };
  }

  #handOver(number: number, batch: Batch): LogMoveResult {
    if (batch.stage === "incoming") return conflict;
    this.#set(number, { ...batch, stage: "handed-over" });
    return applied;
  }

  #own(number: number, batch: Batch): LogMoveResult {
    for (const { name } of batch.logs) this.#dropDrafts(name);
    for (const { name, moves } of batch.logs) this.#state.residences.set(name, { moves: moves + 1 });
    this.#set(number, null);
    return this.#finish(number, applied);
  }

  #clear(number: number, batch: Batch): LogMoveResult {
    this.#leave(batch, 1);
    this.#set(number, null);
    return this.#finish(number, applied);
  }

  /** Changes no log, so it need not wait for parked commands. A `hand over` among them will do nothing. */
  #cancel(number: number, batch: Batch | undefined): LogMoveResult {
    if (batch?.stage === "selected") this.#set(number, null);
    return this.#finish(number, { kind: "batch", logs: batch?.stage === "handed-over" ? batch.logs : [] });
  }

  #reclaim(number: number, batch: Batch | undefined): LogMoveResult {
    if (batch?.stage === "handed-over") this.#set(number, null);
    return applied;
  }

  #discard(number: number, batch: Batch | undefined): LogMoveResult {
    if (batch?.stage === "incoming") {
      this.#leave(batch, 0);
      this.#set(number, null);
    }
    return this.#finish(number, applied);
  }

  /**
   * A repair after lost history. Declares that the logs have moved `moves` times, and are in `other`, or here if that is 0.
   * `number` is the cluster's latest move, so that a late duplicate cannot disturb a later one.
   */
  #assign({ number: latest, other, logs }: command.Step): LogMoveResult {
    const { batches, residences } = this.#state;
    for (const log of logs) {
      const { name, moves } = log;
      const [number = 0, batch] = [...batches].find(([, one]) => one === this.#batchOf.get(name)) ?? [];
      if (number > latest || this.#hasMovedSince(log)) continue;
      if (other === 0) residences.set(name, { moves });
      else this.#leave({ logs: [log], other }, 0);
      if (batch !== undefined) {
        this.#dropDrafts(name);
        const rest = batch.logs.filter((one) => one.name !== name);
        this.#set(number, rest.length === 0 ? null : { ...batch, logs: rest });
        this.#finish(number, applied);
      }
      this.#publish(name);
    }
    return applied;
  }

  /** Frees the logs. Without a record of where they are, a node with a stale catalog would take them for empty. */
  #leave({ logs, other }: Pick<Batch, "logs" | "other">, moved: 0 | 1): void {
    if (logs.length > 0) this.departed.push(logs);
    const names = new Set(logs.map(({ name }) => name));
    this.#machines.adopted.forget(amongLogs((name) => names.has(name)));
    for (const { name, moves } of logs) {
      this.#state.residences.set(name, { moves: moves + moved, other });
      this.#machines.logs.drop(name);
    }
  }

  #set(number: number, batch: Batch | null): void {
    const { batches } = this.#state;
    const before = batches.get(number)?.logs ?? [];
    for (const { name } of before) this.#batchOf.delete(name);
    if (batch === null) batches.delete(number);
    else {
      batches.set(number, batch);
      for (const { name } of batch.logs) this.#batchOf.set(name, batch);
    }
    for (const { name } of [...before, ...batch?.logs ?? []]) this.#publish(name);
  }

  #publish(name: string): void {
    this.#machines.logs.relocated(name);
  }

  #finish(number: number, result: LogMoveResult): LogMoveResult {
    if (number > this.#state.done) this.#state.finished.add(number);
    return result;
  }

  #settle(settled: number): void {
    const state = this.#state;
    state.done = Math.max(state.done, settled);
    for (const number of state.finished) if (number <= state.done) state.finished.delete(number);
  }

  get isBlank(): boolean {
    const { done, finished, batches, residences } = this.#state;
    return done + finished.size + batches.size + residences.size === 0;
  }

  digest(): string {
    return new Hash().text(JSON.stringify([...itemsOf(this.#state)])).digest();
  }

  metadataMoved(_tag: number, head: Reader, from: number, to: number): boolean {
    return this.#state.residences.moved(head, from, to);
  }

  get heldBytes(): number {
    return this.#state.residences.heldBytes;
  }

  snapshot(_position?: Position, hasMetadata = false): Items {
    return moveItems(this.#state, hasMetadata);
  }

  restore(_position?: Position, files: DataFiles = this.#machines.logs.files): Loader {
    return moveLoader(files, (state) => this.#replace(state));
  }

  clear(_position?: Position, files: DataFiles = this.#machines.logs.files): void {
    this.#replace(noMoves(files));
  }

  #replace(state: MoveState): void {
    this.#state = state;
    this.#batchOf.clear();
    for (const batch of state.batches.values()) {
      for (const { name } of batch.logs) this.#batchOf.set(name, batch);
    }
    for (const name of this.#batchOf.keys()) this.#publish(name);
  }
}

function holdingIn(
  batchOf: ReadonlyMap<string, Batch>,
  residences: StoredView<Residence>,
  name: string,
): Holding | undefined {
  const batch = batchOf.get(name);
  if (batch !== undefined && batch.stage !== "selected") {
    const { moves } = batch.logs.find((log) => log.name === name)!;
    return { data: batch.stage === "incoming" ? "none" : "handed-over", moves, other: batch.other };
  }
  const residence = residences.get(name);
  return residence && { data: residence.other === undefined ? "live" : "none", ...residence };
}

function isSame(a: readonly command.MovingLog[], b: readonly command.MovingLog[]): boolean {
  return a.length === b.length && a.every(({ name }, index) => name === b[index]!.name);
}
