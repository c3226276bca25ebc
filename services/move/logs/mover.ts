/**
 * Drives the move of a batch of logs from a replica of their group; see machines/log/moves.ts for the steps. It copies
 * the records while clients use the logs, and blocks them only for the last records and the state of the queues. A
 * restarted move continues where the copy ends.
 */
import { assert } from "../../../core/assert.ts";
import type { GroupId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { comparePositions, type Position, start } from "../../../core/position.ts";
import type { ReadOptions } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { IdempotencyCopier } from "../steps/idempotency_copier.ts";
import { checkNotCancelled, executedHere, orderStep, overtaken } from "../../call/ordering/move_steps.ts";
import { passed, ready } from "../../call/ready.ts";
import type { Need } from "../../call/memory/move_room.ts";
import { RoomCheck } from "../steps/room_check.ts";
import { StepPipeline } from "../steps/step_pipeline.ts";
import { logMoveService } from "../../machines/command.ts";
import { amongLogs } from "../../machines/idempotency/scope.ts";
import { plainName } from "../../machines/log/command.ts";
import type { Reply } from "../../machines/machine.ts";
import { encodeRehome } from "../../machines/log/catalog.ts";
import * as command from "../../machines/log/move_command.ts";
import type { LogMoveResult } from "../../machines/log/moves.ts";
import type { Extent } from "../../machines/log/outcome.ts";
import { tombstoneOffset } from "../../machines/log/tombstone.ts";
import { logClaim } from "../../machines/parking/claims.ts";
import { RowCopy } from "../../machines/queue/row_copy.ts";
import { orderInCatalog, removeFromCatalog } from "../../log/catalog_calls.ts";
import { selectedLogs } from "./selected_logs.ts";
import type { LogSelection } from "../../log/selection.ts";
import { LogVerifier, notArrived } from "./verify_move.ts";
import { beginSync, type Sync } from "../../call/ordering/synced.ts";

/** Bounds the size of a step, and the work while clients wait. */
export const logsPerBatch = 100;
const commandBytes = 1 << 20;
const rowCommandBytes = 256 << 10;
const recordsPerItem = 1_000;
const bytesPerItem = 256 << 10;
/** The logs are handed over once catching up takes at most this many commands, or fits into the window. */
const lastCommands = 2;
/** A queue whose rows change faster than they are copied must not keep its move from ending. */
const draftsMax = 8;
const what = "move logs";

export interface LogMoveTask extends Pick<command.Step, "number" | "settled" | "epoch"> {
  readonly source: GroupId;
  readonly target: GroupId;
  readonly selection: LogSelection;
  /** An earlier attempt has called `commit`. */
  readonly isCommitted?: boolean;
  /** Throws if the move could not commit now, so that the source keeps serving. */
  readonly beforeHandOver?: () => void;
  /** Records that the move can no longer be cancelled. False if it has been cancelled, or completed. */
  readonly commit: () => Promise<boolean>;
}

/** The logs that a move selects, according to the catalog. */
export async function nextBatch(
  context: Context,
  { selection, source }: Pick<LogMoveTask, "selection" | "source">,
  options?: ReadOptions,
): Promise<readonly command.MovingLog[]> {
  const listed = await selectedLogs(context, selection, { group: source, limit: logsPerBatch }, options);
  return listed.map(({ name, moved }) => ({ name, moves: moved?.count ?? 0 }));
}

/** What the reconciler calls. Every method may fail or race with other nodes, and can be repeated. */
export class LogMover {
  readonly #context: Context;

  constructor(context: Context) {
    this.#context = context;
  }

  /**
   * Resolves to `moved` when the catalog lists the logs in the target, and to `over` if the source has no such batch to
   * move. Throws `MoveFailure` if the copy differs or does not fit.
   */
  async move(task: LogMoveTask, signal: AbortSignal): Promise<"moved" | "over" | "cancelled"> {
    const rowCopies = new Map<string, RowCopy>();
    try {
      return await this.#move(task, signal, rowCopies);
    } finally {
      for (const copy of rowCopies.values()) copy.close();
    }
  }

  async #move(
    task: LogMoveTask,
    signal: AbortSignal,
    rowCopies: Map<string, RowCopy>,
  ): Promise<"moved" | "over" | "cancelled"> {
    const context = this.#context;
    assert(task.source !== task.target, "Cannot move logs: their source is their target");
    const syncSource = await beginSync(context, [task.source], { signal });
    const wanted = await nextBatch(context, task);
    const { result } = await step(context, task, "source", command.opSelect, { logs: wanted });
    if (result.kind !== "batch") return "over";
    MARK: mark?.("log move: the source has selected a batch", true, task.source);
    MARK: mark?.("log move: resumed after its commit", task.isCommitted === true, task.source);
    const { logs } = result;
    const copier = new Copier(context, task, logs, signal, syncSource, rowCopies);
    let after = start;
    if (await copier.open() && await copier.copyWhileInUse()) {
      MARK: mark?.("log move: about to hand over", true, task.source);
      task.beforeHandOver?.();
      const handedOver = await step(context, task, "source", command.opHandOver, { logs });
      if (handedOver.result.kind === "over") return "over";
      MARK: mark?.("log move: the source has handed over", true, task.source);
      // Another replica may have ordered it, and the rest is read from this one.
      await executedHere(
        context,
        task.source,
        handedOver.position,
        logs.map(({ name }) => logClaim(name)),
        what,
      );
      // From here on, clients wait.
      after = context.replicas.kv(task.source).replica.applied;
      await copier.copyRest();
    }
    MARK: mark?.("log move: about to commit", true, task.target);
    // After `own` the target accepts writes, so a cancel must be ruled out before it is even proposed.
    if (!await task.commit()) return "cancelled";
    MARK: mark?.("log move: committed", true, task.target);
    const { position, result: owned } = await step(context, task, "target", command.opOwn, { logs, after });
    MARK: mark?.("log move: the target owns the logs", true, task.target);
    // A source that was recovered from before `select` may have chosen other logs than those that have moved.
    const missing = owned.kind === "over" ? await notArrived(context, task.target, logs) : [];
    await orderInCatalog(context, {
      bytes: encodeRehome(task.target, logs.filter((log) => !missing.includes(log))),
      what: () => what,
      options: undefined,
    });
    MARK: mark?.("log move: the catalog names the new owner", true, task.target);
    // Without the hand-over, the source may have records that the target lacks. It keeps them for the repair.
    if (missing.length > 0 || owned.kind === "over" && await this.#lacksHandOver(task, logs)) {
      MARK: mark?.("log move: a recovered source has selected other logs", missing.length > 0, task.source);
      await this.reclaim(task);
      return "over";
    }
    // A backup at a position before `own` takes the logs from the source, so `clear` must get a later one.
    await passed(context, context.replicas.kv(task.source).replica, position, undefined, () => what);
    return "moved";
  }

  /** After the commit, that is possible only if the source has been recovered from a lagging copy. */
  async #lacksHandOver(
    { source, number }: LogMoveTask,
    logs: readonly command.MovingLog[],
  ): Promise<boolean> {
    const context = this.#context;
    const { replica } = context.replicas.kv(source);
    await ready(context, replica, undefined, () => what);
    await executedHere(context, source, replica.applied, logs.map(({ name }) => logClaim(name)), what);
    return context.replicas.logMoves.get(source)?.machine.state.batches.get(number)?.stage === "selected";
  }

  /** Deletes the source's copies of logs that have moved. */
  async clear(task: LogMoveTask): Promise<void> {
    const { result } = await step(this.#context, task, "source", command.opSelect);
    if (result.kind !== "batch") return;
    for (const { name } of await notArrived(this.#context, task.target, result.logs)) {
      // Unless it was given up with its group, this is the only complete copy.
      const listed = await this.list({ name: plainName(name) }, { group: task.target });
      if (listed.some((log) => log.name === name)) throw overtaken(what);
    }
    MARK: mark?.("log move: the source clears its copies", true, task.source);
    await step(this.#context, task, "source", command.opClear, result);
  }

  /** Ends a cancelled move in its source, which serves the logs again if it had handed them over. */
  async reclaim(task: LogMoveTask): Promise<void> {
    const { result } = await step(this.#context, task, "source", command.opCancel);
    if (result.kind !== "batch" || result.logs.length === 0) return;
    MARK: mark?.("log move: the source takes back its logs", true, task.source);
    await step(this.#context, task, "source", command.opReclaim, result);
  }

  /** Deletes the target's copies of a cancelled move. */
  async discard(task: LogMoveTask): Promise<void> {
    MARK: mark?.("log move: the target discards its copies", true, task.target);
    await step(this.#context, task, "target", command.opDiscard);
  }

  /** Removes the logs of a lost group from the catalog. */
  async forget(group: GroupId): Promise<void> {
    for (;;) {
      const logs = await this.list({ prefix: "" }, { group, limit: logsPerBatch });
      if (logs.length === 0) return;
      MARK: mark?.("give-up: lost logs leave the catalog", true, group);
      await Promise.all(
        logs.map((log) => removeFromCatalog(this.#context, log, () => "delete lost logs", undefined)),
      );
    }
  }

  /** The names and groups of logs, from the catalog alone. */
  list(...args: Tail<Parameters<typeof selectedLogs>>): ReturnType<typeof selectedLogs> {
    return selectedLogs(this.#context, ...args);
  }
}

type Tail<T> = T extends [unknown, ...infer Rest] ? Rest : never;

/** Copies the state of a batch from this node's replica of the source. */
class Copier {
  readonly #context: Context;
  readonly #task: LogMoveTask;
  readonly #logs: readonly command.MovingLog[];
  readonly #signal: AbortSignal;
  readonly #syncSource: Sync;
  readonly #idempotency: IdempotencyCopier;
  readonly #verifier: LogVerifier;
  /** By log, for those of which rows have been sent. */
  readonly #rowCopies: Map<string, RowCopy>;
  readonly #pipeline: StepPipeline;
  /** Null after the first pass. Later ones have to outrun the writers. */
  #room: RoomCheck | null;
  /** What the target has of each log. Null once the move is over there. */
  #copied: readonly Extent[] | null = null;
  /** The position in the target at which `#copied` was true. */
  #copiedAt: Position = start;
  /** A command has overtaken an earlier one, so the target has skipped its records, and skips all later ones. */
  #hasGap = false;
  /** The next command, and the offset at which it lets each log's copy end, by index in the batch. */
  #items: Uint8Array[] = [];
  #ends = new Map<number, number>();
  #bytes = 0;
  #commands = 0;

  constructor(
    context: Context,
    task: LogMoveTask,
    logs: readonly command.MovingLog[],
    signal: AbortSignal,
    syncSource: Sync,
    rowCopies: Map<string, RowCopy>,
  ) {
    this.#rowCopies = rowCopies;
    this.#context = context;
    this.#task = task;
    this.#logs = logs;
    this.#signal = signal;
    this.#syncSource = syncSource;
    this.#verifier = new LogVerifier(context, task, logs.map(({ name }) => name), signal);
    this.#pipeline = new StepPipeline(context, 1);
    this.#room = new RoomCheck(context, {
      target: task.target,
      move: { logs: task.number },
      measure: () => this.#needLeft(),
      isCancellable: task.isCommitted !== true,
    });
    const bytes = command.encodeStep(command.opRememberScoped, {
      ...task,
      other: task.source,
      after: start,
      logs: [],
    });
    const remember = { group: task.target, service: logMoveService, bytes, what };
    // A transaction that appended to an earlier generation of a log is retried at the current one.
    const names = new Set(logs.map(({ name }) => plainName(name)));
    const filter = amongLogs((name) => names.has(plainName(name)));
    this.#idempotency = new IdempotencyCopier(context, task.source, remember, filter);
  }

  /** This and the next method return false if the move is over in the target. */
  async open(): Promise<boolean> {
    await this.#send(command.opOpen, { logs: this.#logs });
    MARK: mark?.("log move: the target has opened the batch", this.#copied !== null, this.#task.target);
    return this.#copied !== null;
  }

  async copyWhileInUse(): Promise<boolean> {
    if (this.#needLeft().dataBytes > 0) await this.#room?.check();
    else this.#room = null;
    await this.#idempotency.copy();
    const { window } = this.#pipeline;
    let isBehind: boolean;
    let drafts = 0;
    do {
      this.#commands = 0;
      await this.#addRecords();
      const paced = this.#room;
      this.#room = null;
      if (drafts++ < draftsMax) await this.#addRows("draft", paced);
      await this.#flushInOrder();
      const calls = await this.#verify(this.#copied ?? []);
      isBehind = calls > 1 || this.#commands > Math.max(lastCommands, window.bytes / commandBytes);
    } while (isBehind && this.#copied !== null);
    if (this.#copied !== null) await this.#idempotency.copy();
    return this.#copied !== null;
  }

  /** Call this once the logs have been handed over. */
  async copyRest(): Promise<void> {
    await Promise.all([this.#idempotency.copy(), this.#copyState()]);
  }

  /** Takes all records of a log to be of the same size. */
  #needLeft(): Need {
    const { machine } = this.#context.replicas.log(this.#task.source);
    const dataBytes = this.#logs.reduce((sum, { name }, index) => {
      const { first, next } = machine.extent(name);
      const left = next - Math.max(first, this.#copied?.[index]?.next ?? next);
      return left > 0 ? sum + machine.roughBytes(name) * left / (next - first) : sum;
    }, 0);
    const queues = this.#context.replicas.queue(this.#task.source).machine;
    // Queues are copied last. A log whose copy has begun counts as if it had arrived.
    const indexBytes = this.#logs.reduce(
      (sum, { name }, index) =>
        sum + queues.heldBytesOf(name) + (this.#copied?.[index]?.next === 0 ? machine.heldBytesOf(name) : 0),
      0,
    );
    const rowBytes = this.#logs.reduce((sum, { name }) => sum + queues.bytesOf(name), 0);
    return { indexBytes, dataBytes: dataBytes + rowBytes };
  }

  /** See `LogVerifier.compare`. */
  async #verify(copied: readonly Extent[] | "all"): Promise<number> {
    if (this.#copied === null) return 0;
    const calls = await this.#verifier.compare(copied);
    if (copied === "all") await this.#replaceDrafts(this.#verifier);
    // A difference that is due to lost writes is no reason to cancel.
    if (this.#verifier.mismatch !== null) await this.#syncSource();
    this.#verifier.mismatch?.raise(this.#task.isCommitted === true);
    return calls;
  }

  /** A difference may be due to a late draft, or to one of another node. All rows are sent again then. */
  async #replaceDrafts(verifier: LogVerifier): Promise<void> {
    if (verifier.mismatch === null || verifier.hasBadRecords) return;
    MARK: mark?.("log move: the rows are copied again", true, this.#task.target);
    for (const { name } of this.#logs) this.#rowCopy(name).close();
    await this.#addRows("rows");
    await this.#flushInOrder();
    verifier.mismatch = null;
    await verifier.compare("all");
  }

  /** With `paced`, it leaves room for the target's other work. */
  async #addRows(kind: "draft" | "rows", paced: RoomCheck | null = null): Promise<void> {
    const [{ replicas, movePacer }, { source }] = [this.#context, this.#task];
    for (const { name } of this.#logs) {
      const { rows } = replicas.queue(source).machine;
      if (!rows.has(name) && !this.#rowCopies.has(name)) continue;
      if (kind === "draft" && replicas.log(source).machine.isElsewhere(name)) continue;
      for await (const piece of this.#rowCopy(name).pieces(rows, kind === "rows")) {
        if (this.#copied === null) return;
        if (paced !== null) await movePacer.admit(0, piece.byteLength, paced.isTargetBusy);
        // A row costs more to apply than its few bytes suggest.
        await this.#add(command.queueItem(name, piece, kind), rowCommandBytes);
      }
    }
  }

  #rowCopy(name: string): RowCopy {
    if (!this.#rowCopies.has(name)) this.#rowCopies.set(name, new RowCopy(name));
    return this.#rowCopies.get(name)!;
  }

  async #copyState(): Promise<void> {
    const { replicas } = this.#context;
    const { source } = this.#task;
    await this.#addRecords();
    for (const { name } of this.#logs) {
      const retention = replicas.retentions.get(source)!.machine.all.get(name);
      if (retention !== undefined) await this.#addInOrder(command.retentionItem(name, retention));
      for (const piece of replicas.queue(source).machine.pieces(name)) {
        MARK: mark?.("log move: a queue is copied", true, this.#task.target);
        await this.#addInOrder(command.queueItem(name, piece));
      }
    }
    await this.#addRows("rows");
    await this.#flushInOrder();
    assert(this.#items.length === 0, "Cannot verify moved logs: some of their state has not been sent");
    await this.#verify("all");
    const { machine } = replicas.log(source);
    const isComplete = this.#copied?.every(({ first, next }, index) => {
      const original = machine.extent(this.#logs[index]!.name);
      return first === original.first && next === original.next;
    });
    if (isComplete === false) throw overtaken(what);
  }

  /** Adds what the target lacks of each log, up to its tail at that time. All but the last command have been applied. */
  async #addRecords(): Promise<void> {
    for (;;) {
      await this.#addUntilGap();
      await this.#pipeline.settle();
      if (!this.#hasGap) return;
      MARK: mark?.("log move: a copy has overtaken an earlier one", true, this.#task.target);
      this.#hasGap = false;
      this.#take();
      this.#pipeline.window.reset();
    }
  }

  async #addUntilGap(): Promise<void> {
    const { machine } = this.#context.replicas.log(this.#task.source);
    for (const [index, { name }] of this.#logs.entries()) {
      const end = machine.extent(name).next;
      for (let copy = this.#copied?.[index]; copy !== undefined && copy.first !== tombstoneOffset;) {
        if (this.#hasGap) return;
        if (machine.isDeleted(name)) {
          MARK: mark?.("log move: a log is deleted during the copy", true, this.#task.target);
          await this.#add(command.deletedItem(name));
          break;
        }
        const { first, next } = machine.extent(name);
        const from = Math.max(first, copy.next);
        const isWanted = from < Math.min(end, next);
        if (!isWanted && copy.first >= first) break;
        const records = isWanted ? await machine.read(name, from, recordsPerItem, bytesPerItem) : [];
        assert(
          records.every(({ offset }, at) => offset === from + at),
          `Cannot copy log "${name}": its records from ${from} on are not consecutive`,
        );
        await this.#add(command.recordsItem(name, first, records));
        this.#ends.set(index, from + records.length);
        copy = this.#copied === null ? undefined : { first, next: from + records.length };
      }
    }
  }

  async #add(item: Uint8Array, bytesMax: number = commandBytes): Promise<void> {
    if (this.#bytes + item.byteLength > bytesMax) await this.#flush();
    this.#items.push(item);
    this.#bytes += item.byteLength;
  }

  /** For the state of queues, whose pieces build on each other. */
  async #addInOrder(item: Uint8Array): Promise<void> {
    await this.#add(item);
    await this.#pipeline.settle();
  }

  async #flushInOrder(): Promise<void> {
    await this.#flush();
    await this.#pipeline.settle();
  }

  async #flush(): Promise<void> {
    const { items, ends, bytes } = this.#take();
    if (items.length === 0 || this.#copied === null) return;
    this.#commands++;
    if (this.#room !== null) {
      await this.#room.copying({ indexBytes: 0, dataBytes: bytes });
      await this.#context.movePacer.admit(0, bytes, this.#room.isTargetBusy);
    }
    const after = this.#context.replicas.kv(this.#task.source).replica.applied;
    // A source that has lost records gives their offsets to others.
    await this.#syncSource();
    await this.#pipeline.add(bytes, async () => {
      const extents = await this.#send(command.opCopy, { after, items });
      if (extents?.some(({ next }, index) => next < (ends.get(index) ?? 0))) this.#hasGap = true;
    });
  }

  #take(): { items: readonly Uint8Array[]; ends: ReadonlyMap<number, number>; bytes: number } {
    const taken = { items: this.#items, ends: this.#ends, bytes: this.#bytes };
    [this.#items, this.#ends, this.#bytes] = [[], new Map(), 0];
    return taken;
  }

  async #send(op: number, fields: Fields): Promise<readonly Extent[] | null> {
    checkNotCancelled(this.#signal, what);
    const { result, position } = await step(this.#context, this.#task, "target", op, fields);
    const extents = result.kind === "copies" ? result.extents : null;
    assert(
      extents === null || extents.length === this.#logs.length,
      "Cannot copy logs: the target has another batch",
    );
    // Responses may overtake each other too.
    if (comparePositions(position, this.#copiedAt) >= 0) [this.#copied, this.#copiedAt] = [extents, position];
    return extents;
  }
}

interface Fields {
  readonly logs?: readonly command.MovingLog[];
  readonly after?: Position;
  readonly items?: readonly Uint8Array[];
}

async function step(
  context: Context,
  task: LogMoveTask,
  side: "source" | "target",
  op: number,
  { logs = [], after = start, items }: Fields = {},
): Promise<Reply<LogMoveResult>> {
  const other = side === "source" ? task.target : task.source;
  const bytes = command.encodeStep(op, { ...task, other, after, logs }, items);
  const ordered = { group: task[side], service: logMoveService, bytes, what };
  const reply = await orderStep<LogMoveResult>(context, ordered, true);
  if (reply.result.kind === "conflict") throw overtaken(what);
  return reply;
}
