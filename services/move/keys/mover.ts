/**
 * Moves a key range between groups while both serve requests; see moves.ts for the steps. It copies the
 * entries, then follows their changes, and blocks writers only for the final catch-up. A restarted move
 * copies only what still differs. It runs at a replica of the source, which need not replicate the target.
 */
import { assert } from "../../../core/assert.ts";
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { comparePositions, latest, parsePosition, type Position } from "../../../core/position.ts";
import type { Context } from "../../call/context.ts";
import { binaryString } from "../../memory/bytes.ts";
import {
  beforeRetry,
  checkNotCancelled,
  executedHere,
  orderStep,
  overtaken,
} from "../../call/ordering/move_steps.ts";
import { pauseBefore } from "../steps/move_pause.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { ready } from "../../call/ready.ts";
import { RoomCheck } from "../steps/room_check.ts";
import { executed, readable } from "../../call/reads/blocked.ts";
import { contains, type KeyRange, overlap, within } from "../../machines/keys.ts";
import { amongKeys } from "../../machines/idempotency/scope.ts";
import { rangeClaim } from "../../machines/parking/claims.ts";
import { kvService } from "../../machines/command.ts";
import { mayLack } from "../../kv/arrived.ts";
import { Copies } from "./copies.ts";
import type { Deadlines, DeadlinesView } from "../../machines/kv/deadlines.ts";
import { KvEntry } from "../../kv/entry.ts";
import { keyAt, optional } from "../../machines/kv/entries.ts";
import type { KvMachine } from "../../machines/kv/machine.ts";
import {
  clearedPerCommand,
  type Copy,
  encodeAdoptPage,
  encodeConcurrentStep,
  encodeStep,
  type Move,
  type MoveResult,
  opBegin,
  opCancel,
  opClear,
  opDiscard,
  opHandOver,
  opOpen,
  opOwn,
  opReclaim,
  opRememberScoped,
  opYield,
} from "../../machines/kv/moves.ts";
import type { Stored } from "../../machines/kv/outcome.ts";
import { keepAliveRanges } from "../../machines/kv/renewals.ts";
import { IdempotencyCopier } from "../steps/idempotency_copier.ts";
import { needLeft, needOf } from "./need.ts";
import { orderAfter } from "./step_order.ts";
import { checkArrived, KeyVerifier } from "./verify_move.ts";
import { watchGroup } from "../../kv/watch.ts";
import { beginSync } from "../../call/ordering/synced.ts";

/** The number of keys compared at a time. */
const pageKeys = 1_000;
/** Values are read from the disk concurrently, up to this size. */
const readBytesMax = 512 << 10;
/** Changes are collected up to this size before they are copied. */
const changesBytesMax = 4 << 20;
/** Each pass hashes and copies what was written during the previous one. */
const preparingPasses = 3;
const what = "move keys";

export interface KeyMove extends Move {
  readonly source: GroupId;
  readonly target: GroupId;
  /** The source was given up after the commit, and `source` is its empty successor. */
  readonly isSourceLost?: true;
  /** Absent for a move that 0.1.0 has stored, which has no stages. */
  readonly concurrent?: Concurrent;
}

/** The state of a move that can run concurrently with others, and can be cancelled. */
export interface Concurrent {
  /** See `encodeConcurrentStep`. */
  readonly settled: number;
  /** An earlier attempt has called `commit`. */
  readonly isCommitted?: boolean;
  /** Throws if the move could not commit now, so that the source keeps serving. */
  readonly beforeHandOver?: () => void;
  /** Records that the move can no longer be cancelled. False if it has been cancelled, or completed. */
  readonly commit: () => Promise<boolean>;
}

/**
 * Resolves when the target owns the keys and only the topology remains to be updated, or when the move turns
 * out to be cancelled. Throws `in-progress` if another attempt has started, and `MoveFailure` if the copy differs or does
 * not fit.
 */
export async function moveKeys(context: Context, move: KeyMove, signal: AbortSignal): Promise<void> {
  const { source, target, concurrent } = move;
  assert(source !== target, "Cannot move keys: their source is their target");
  const [open, handOver] = concurrent === undefined
    ? [encodeStep(opBegin, move), encodeStep(opYield, move)]
    : [opOpen, opHandOver].map((op) => encodeConcurrentStep(op, move, concurrent.settled, source));
  MARK: mark?.("move: an attempt begins", true, target);
  const isCancellable = concurrent !== undefined && concurrent.isCommitted !== true;
  const room = !move.isSourceLost
    ? new RoomCheck(context, {
      target,
      move: { keys: { from: move.from, to: move.to, number: move.number, attempt: move.attempt } },
      measure: () => needLeft(context, move, signal),
      isCancellable,
    })
    : null;
  const opened = await step(context, target, open!).catch(async (error: unknown) => {
    if (error instanceof CarillonError && error.code === "disk-full") await room?.check();
    throw error;
  });
  if (opened.isDone) return;
  MARK: mark?.("move: the target has opened the range", true, target);
  MARK: mark?.("move: resumed after its commit", concurrent?.isCommitted === true, target);
  MARK: mark?.("move: its source was given up", move.isSourceLost === true, source);
  // The target has the only copy.
  if (move.isSourceLost) return void await step(context, target, encodeStep(opOwn, move));
  const syncSource = await beginSync(context, [source], { signal });
  MARK: mark?.(
    "move: driven from a lagging replica",
    mayLack(context, context.replicas.kv(source), move),
    source,
  );
  // A replica that lags may not have the keys of an earlier move yet. They arrive without a change that `follow` would see.
  await ready(context, context.replicas.kv(source).replica, { signal }, () => what);
  const hasKeys = context.replicas.kv(source).machine.sizes(move, 1).length > 0;
  if (hasKeys) await room?.check();
  let isCopied = false;
  let lastCopyAt = opened.position;
  const copies = new Copies(context, async (page) => {
    assert(page.every(({ key }) => contains(move, key)), "Cannot copy a key: it is outside the moving range");
    assert(!isCopied, "Cannot copy a key: the copy is being verified");
    // The copy of a write that the source then loses would prevail over the older entry.
    await syncSource();
    const { position } = await step(context, target, encodeAdoptPage(move, page));
    lastCopyAt = latest(lastCopyAt, position);
  });
  // Only the first pass yields to clients. Later ones have to outrun them.
  const beforeCopying: BeforeCopying = async (sizes) => {
    const need = needOf(context.replicas.kv(source).machine, sizes);
    await room?.copying(need);
    await context.movePacer.admit(sizes.length, need.dataBytes, room?.isTargetBusy);
  };
  const renewed = new RenewalCopier(context, move, copies, signal);
  const idempotency = new IdempotencyCopier(context, source, {
    group: target,
    service: kvService,
    bytes: encodeStep(opRememberScoped, move),
    what,
  }, amongKeys(move));
  const verifier = new KeyVerifier(context, move, signal);
  try {
    // A recovery has undone the hand-over, or repeated it without a source. So the target may have entries that the source's
    // watches have never seen. They cannot follow a move that names no source.
    if (concurrent?.isCommitted && context.replicas.kv(source).machine.moves.sourceOf(move) === null) {
      MARK: mark?.("move: a recovery has undone the hand-over", true, source);
      lastCopyAt =
        (await step(context, target, encodeConcurrentStep(opOpen, move, concurrent.settled))).position;
    }
    const began = await syncRange(context, move, copies, signal, {
      isVacant: opened.isVacant,
      beforeCopying,
    });
    MARK: mark?.("move: the entries are copied", true, target);
    let before = !hasKeys ? began : await follow(context, move, copies, began, signal);
    for (let pass = 0; pass < preparingPasses && await verifier.prepare(); pass++) {
      MARK: mark?.("move: a large range is hashed while in use", true, source);
      await renewed.copy();
      await idempotency.copy();
      before = await follow(context, move, copies, before, signal);
    }
    // Once the keys are handed over, readers wait for the move.
    const pause = context.replicas.kv(source).machine.moves.hasHandedOver(move)
      ? null
      : pauseBefore(context, move, signal);
    if (pause !== null) {
      MARK: mark?.("move: waits for a reader", true, source);
      await pause;
      checkNotCancelled(signal, what);
      await verifier.prepare();
      before = await follow(context, move, copies, before, signal);
    }
    await syncKeepAlives(context, move, copies, began, signal);
    await renewed.copy();
    await idempotency.copy();
    await orderAfter(context, target, source, lastCopyAt);
    MARK: mark?.("move: about to hand over", true, source);
    concurrent?.beforeHandOver?.();
    const handedOver = await step(context, source, handOver!);
    if (handedOver.isDone) return;
    assert(
      comparePositions(began, handedOver.position) < 0,
      "Cannot move keys: their hand-over precedes the state that was copied",
    );
    MARK: mark?.("move: the source has handed over", true, source);
    // Another replica may have ordered it, and the last idempotency records are read from this one.
    await executedHere(context, source, handedOver.position, [rangeClaim(move)], what);
    // From here on, writers wait.
    const ordered = optional(
      orderAfter(context, source, target, context.replicas.kv(source).replica.applied),
    );
    await Promise.all([
      idempotency.copy(),
      follow(context, move, copies, before, signal),
    ]);
    await syncKeepAlives(context, move, copies, before, signal);
    await renewed.copy();
    isCopied = true;
    MARK: mark?.("move: the last changes are copied", true, target);
    // A difference that is due to lost writes is no reason to cancel.
    const mismatch = await verifier.compare();
    if (mismatch !== null) await syncSource();
    mismatch?.raise(!isCancellable);
    await ordered;
  } finally {
    verifier.close();
    renewed.close();
  }
  MARK: mark?.("move: about to commit", true, target);
  // After `own` the target accepts writes, so a cancel must be ruled out before it is even proposed.
  if (concurrent !== undefined && !await concurrent.commit()) return;
  MARK: mark?.("move: committed", true, target);
  await step(context, target, encodeStep(opOwn, move));
  MARK: mark?.("move: the target owns the keys", true, target);
}

/** Ends a cancelled move in its source, which serves the keys again if it had handed them over. */
export async function reclaimKeys(context: Context, move: KeyMove): Promise<void> {
  const take = (op: number) =>
    step(context, move.source, encodeConcurrentStep(op, move, move.concurrent!.settled));
  if ((await take(opCancel)).more) await take(opReclaim);
}

/** Deletes the target's copies of a cancelled move. */
export async function discardKeys(context: Context, move: KeyMove): Promise<void> {
  await orderAfter(context, move.source, move.target);
  const { settled } = move.concurrent!;
  while ((await step(context, move.target, encodeConcurrentStep(opDiscard, move, settled))).more);
}

/** Deletes the entries that a group still stores but no longer owns. `owner`: a group that must have received them. */
export async function clearKeys(
  context: Context,
  group: GroupId,
  move: Move & { readonly target?: GroupId; readonly owner?: GroupId | undefined },
): Promise<void> {
  const { owner, target } = move;
  const arrivedAt = owner === undefined ? undefined : await checkArrived(context, owner, move);
  if (target !== undefined) {
    await orderAfter(context, target, group, owner === target ? arrivedAt : undefined);
  }
  while ((await step(context, group, encodeStep(opClear, move))).more) {
    await context.movePacer.admit(clearedPerCommand, 0);
  }
}

/** Gets the next keys to copy, each with the size of its type and value. */
type BeforeCopying = (sizes: readonly (readonly [string, number])[]) => Promise<void>;

/** Copies every entry that differs. Changes after the returned position may be missing. `isVacant`: the target has none. */
async function syncRange(
  context: Context,
  move: KeyMove,
  copies: Copies,
  signal: AbortSignal,
  { isVacant = false, beforeCopying }: {
    readonly isVacant?: boolean;
    readonly beforeCopying?: BeforeCopying;
  } = {},
): Promise<Position> {
  const { replica, machine } = context.replicas.kv(move.source);
  // The target's list must include the copies in flight, or one of a deleted key could stay.
  await copies.settle();
  const began = replica.applied;
  await executed(context, replica, rangeClaim(move), began, { signal }, () => what);
  const listed = new TargetList(context, move, isVacant);
  for (let from = move.from, more = true; more;) {
    checkNotCancelled(signal, what);
    const { applied } = replica;
    const page = await keysOf(machine, from, move.to, pageKeys);
    more = page.more;
    const end = more ? `${page.entries.at(-1)!.key}\0` : move.to;
    const copied = await listed.takeUpTo(end);
    const differing = page.entries.filter(({ key, version, deadline }) => {
      const copy = copied.get(key);
      copied.delete(key);
      return copy === undefined || comparePositions(copy.version, version) !== 0 ||
        copy.deadline !== deadline;
    });
    await copyNow(machine, differing.map(({ key }) => key), copies, beforeCopying);
    for (const key of copied.keys()) {
      MARK: mark?.("move: the target has a copy of a deleted key", true, move.target);
      await copies.add({ key, version: applied, content: null, deadline: null });
    }
    from = end ?? from;
  }
  await copies.settle();
  return began;
}

/** Copies the keep-alives after a position again if `follow` may have skipped some, as a watch does once they are evicted. */
async function syncKeepAlives(
  context: Context,
  move: KeyMove,
  copies: Copies,
  after: Position,
  signal: AbortSignal,
): Promise<void> {
  const { renewals } = context.replicas.kv(move.source).machine.history;
  if (comparePositions(renewals.oldest, after) <= 0) return;
  for (const range of keepAliveRanges) {
    if (overlap(range, move)) await syncRange(context, { ...move, ...within(range, move) }, copies, signal);
  }
}

type Listed = Pick<Stored, "key" | "version" | "deadline">;

const listCall = peerCall(
  "move-keys",
  async (context, range: KeyRange & { readonly group: GroupId }, options) => {
    const { replica, machine } = context.replicas.kv(range.group);
    // Another replica may have ordered the copies.
    await ready(context, replica, options, () => what);
    await readable(context, replica, rangeClaim(range), options, () => what);
    const { entries, more } = await keysOf(machine, range.from, range.to, pageKeys);
    return {
      entries: entries.map(({ key, version, deadline }) => ({ key, version, deadline }) as Listed),
      more,
    };
  },
);

/** The entries that the target has of the moving range. */
class TargetList {
  readonly #context: Context;
  readonly #move: KeyMove;
  /** Listed and not yet taken, in key order. */
  #entries: readonly Listed[] = [];
  /** Where the next page begins; null after the last. */
  #from: string | null;

  constructor(context: Context, move: KeyMove, isVacant: boolean) {
    this.#context = context;
    this.#move = move;
    this.#from = isVacant ? null : move.from;
  }

  /** Returns the entries from the previous `end` to this one. */
  async takeUpTo(end: string | null): Promise<Map<string, Listed>> {
    const { target: group, to } = this.#move;
    const isTaken = (key: string): boolean => end === null || key < end;
    while (this.#from !== null && isTaken(this.#from)) {
      const range = { group, from: this.#from, to };
      const page = await this.#context.peers.call(listCall, [group], range, { what: () => what });
      this.#entries = [...this.#entries, ...page.entries];
      this.#from = page.more ? `${page.entries.at(-1)!.key}\0` : null;
    }
    const taken = this.#entries.filter(({ key }) => isTaken(key));
    this.#entries = this.#entries.slice(taken.length);
    return new Map(taken.map((entry) => [entry.key, entry]));
  }
}

/** A key that has been deleted in the meantime is skipped, because `follow` copies its deletion. */
async function copyNow(
  machine: KvMachine,
  keys: readonly string[],
  copies: Copies,
  beforeCopying?: BeforeCopying,
): Promise<void> {
  for (let at = 0; at < keys.length;) {
    const sizes: [string, number][] = [];
    for (let bytes = 0; at < keys.length && bytes < readBytesMax; at++) {
      const [key, size] = [keys[at]!, machine.sizeOf(keys[at]!)];
      sizes.push([key, Math.max(0, size - keyAt - key.length)]);
      bytes += size;
    }
    await beforeCopying?.(sizes);
    for (const entry of await Promise.all(sizes.map(([key]) => machine.read(key)))) {
      if (entry === null) continue;
      await copies.add({
        key: entry.key,
        version: entry.version,
        content: entry,
        deadline: entry.deadline ?? null,
      });
    }
  }
}

/** Copies entries whose TTL was extended, since renewals do not appear in a watch. */
class RenewalCopier {
  readonly #copyAll: () => Promise<void>;
  readonly #machine: KvMachine;
  readonly #copies: Copies;
  readonly #keys: KeyMove;
  #deadlines: Deadlines;
  #view: DeadlinesView;

  constructor(context: Context, move: KeyMove, copies: Copies, signal: AbortSignal) {
    this.#copyAll = async () => void await syncRange(context, move, copies, signal);
    this.#machine = context.replicas.kv(move.source).machine;
    this.#copies = copies;
    this.#keys = move;
    this.#deadlines = this.#machine.deadlines;
    this.#view = this.#deadlines.view();
  }

  /** Copies the entries renewed since the last call. */
  async copy(): Promise<void> {
    const { deadlines } = this.#machine;
    const view = deadlines.view();
    const keys = this.#view.renewed(this.#keys.from, this.#keys.to);
    this.#view.close();
    this.#view = view;
    MARK: mark?.(
      "move: the driver has installed a checkpoint",
      deadlines !== this.#deadlines,
      this.#keys.source,
    );
    // The replica has installed a checkpoint from another node in the meantime.
    if (deadlines !== this.#deadlines) await this.#copyAll();
    else await copyNow(this.#machine, keys.map(([key]) => key), this.#copies);
    this.#deadlines = deadlines;
    await this.#copies.settle();
  }

  close(): void {
    this.#view.close();
  }
}

async function keysOf(
  machine: KvMachine,
  from: string,
  to: string | null,
  limit: number,
): Promise<{ readonly entries: readonly Stored[]; readonly more: boolean }> {
  return await machine.scan({ from, to, reverse: false, keysOnly: true, limit, bytes: Infinity });
}

/** Copies all changes after a position. Returns the position that it caught up to. */
async function follow(
  context: Context,
  move: KeyMove,
  copies: Copies,
  after: Position,
  signal: AbortSignal,
): Promise<Position> {
  // A key's pages take a round trip each, so a busy key might never catch up if all its changes were sent.
  const changes = new Map<string, Copy>();
  let bytes = 0;
  const send = async (): Promise<void> => {
    for (const copy of changes.values()) await copies.add(withRenewal(context, move, copy));
    changes.clear();
    bytes = 0;
  };
  try {
    for await (const change of watchGroup(context, move.source, move, { after, signal })) {
      if (change.kind === "caught-up") {
        await send();
        await copies.settle();
        return parsePosition(change.position)!;
      }
      const version = parsePosition(change.kind === "put" ? change.entry.version : change.position)!;
      const key = binaryString(change.kind === "put" ? change.entry.keyBytes : change.keyBytes);
      const { entry } = change.kind === "put" ? change : { entry: null };
      const content = entry === null ? null : { type: entry.type, bytes: entry.bytes() };
      const deadline = entry instanceof KvEntry ? entry.deadline : null;
      bytes += (content?.bytes.byteLength ?? 0) - (changes.get(key)?.content?.bytes.byteLength ?? 0);
      changes.set(key, { key, version, content, deadline });
      // Of several changes of a key at one position, only the last may be copied.
      if (!change.more && (changes.size >= pageKeys || bytes >= changesBytesMax)) await send();
    }
  } catch (error) {
    // The changes have been evicted from the history.
    if (!(error instanceof CarillonError) || error.code !== "compacted") throw error;
  }
  MARK: mark?.("move: the changes to copy have been evicted", true, move.source);
  // With an empty range, nothing else here waits for I/O, and a repeated error would block the event loop.
  await beforeRetry(context);
  return await follow(context, move, copies, await syncRange(context, move, copies, signal), signal);
}

/** A change has the deadline of its write, which would undo a renewal that has been copied already. */
function withRenewal(context: Context, { source }: KeyMove, copy: Copy): Copy {
  const { machine } = context.replicas.kv(source);
  const version = copy.deadline === null ? null : machine.versionOf(copy.key);
  if (version === null || comparePositions(version, copy.version) !== 0) return copy;
  return { ...copy, deadline: machine.deadlines.of(copy.key) };
}

interface Stepped {
  readonly position: Position;
  /** The step has more to do. */
  readonly more: boolean;
  /** The move is over in this group. */
  readonly isDone: boolean;
  /** See `MoveResult`. */
  readonly isVacant: boolean;
}

async function step(context: Context, group: GroupId, bytes: Uint8Array): Promise<Stepped> {
  // A late duplicate of a copy could undo a later deletion. After a failure, the next attempt fences it off.
  const { result, position } = await orderStep<MoveResult>(context, {
    service: kvService,
    group,
    bytes,
    what,
  }, false);
  MARK: mark?.("move: overtaken by another attempt", result.kind === "overtaken" && !result.isDone, group);
  if (result.kind === "overtaken" && !result.isDone) throw overtaken(what);
  const { more = false, isVacant = false } = result.kind === "moving" ? result : {};
  return { position, more, isDone: result.kind === "overtaken", isVacant };
}
