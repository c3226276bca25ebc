/** Applies the steps of a move (see moves.ts) to one group's KV machine. Watches see none of them as a change. */
import type { GroupId, Micros } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { comparePositions, type Position, start } from "../../../core/position.ts";
import { Reader, Writer } from "../../memory/bytes.ts";
import { skipType } from "../../memory/content.ts";
import type { AdoptedRecords } from "../idempotency/adopted.ts";
import { badRequest } from "../machine.ts";
import { amongKeys } from "../idempotency/scope.ts";
import { contains } from "../keys.ts";
import { ttlBytes } from "./command.ts";
import { type Entries, longestKey } from "./entries.ts";
import type { History } from "./history.ts";
import {
  clearedPerCommand,
  type Move,
  Moves,
  opAdopt,
  opAdoptPage,
  opBegin,
  opCancel,
  opClear,
  opDiscard,
  opFence,
  opHandOver,
  opOpen,
  opOwn,
  opReclaim,
  opRemember,
  opRememberScoped,
  opUnfence,
  opYield,
} from "./moves.ts";
import type { KvResult } from "./outcome.ts";

const taken: KvResult = { kind: "moving", more: false };

const vacant: KvResult = { kind: "moving", more: false, isVacant: true };

/** A copy as a command carries it. */
interface Adopted {
  readonly key: string;
  readonly version: Position;
  /** Key, type and value; null for a deletion. */
  readonly entry: Uint8Array | null;
  readonly deadline: Micros | null;
}

const changesOwner: readonly number[] = [opOpen, opHandOver, opOwn, opReclaim];

export class MoveSteps {
  /** When the group last adopted an entry or took ownership of a range. No watch can resume from before that. */
  changedAt: Position = start;
  /** Counts the steps that have deleted keys of another group. */
  departures = 0;
  /** Counts all steps. */
  applied = 0;
  /** `entry` ends with the value. */
  onAdopt: (position: Position, key: string, version: Position, entry: Uint8Array) => void = () => {};
  readonly #moves: Moves;
  readonly #adopted: AdoptedRecords;
  readonly #history: History;
  readonly #part = new Reader();

  constructor(moves: Moves, adopted: AdoptedRecords, history: History) {
    this.#moves = moves;
    this.#adopted = adopted;
    this.#history = history;
  }

  apply(op: number, position: Position, reader: Reader, entries: Entries): KvResult {
    this.applied++;
    reader.skip(1);
    const move = Moves.read(reader.binary(reader.u16()), reader);
    if (move === null) return badRequest;
    const result = this.#apply(
      op,
      op === opAdopt ? { ...move, to: `${move.from}\0` } : move,
      position,
      reader,
      entries,
    );
    if (changesOwner.includes(op) && entries.keys(move, 1).length > 0) this.suspend(entries);
    return result;
  }

  /** Tells the deadlines which entries cannot expire now. */
  suspend({ deadlines }: Entries): void {
    deadlines.suspend((key) => this.#moves.suspendedAround(key));
  }

  #apply(op: number, move: Move, position: Position, reader: Reader, entries: Entries): KvResult {
    const moves = this.#moves;
    if (op === opFence || op === opUnfence) return this.#setFence(move, op === opFence, entries);
    let source: GroupId | undefined;
    if (op >= opOpen && op <= opCancel) {
      const settled = reader.u32();
      if (op <= opHandOver && reader.left === 2) source = reader.u16();
      if (!reader.done) return badRequest;
      moves.settle(settled);
    }
    if (op === opOwn || op === opDiscard) entries.digests.drop(move);
    // These clean up after a move, so they apply even when it is over.
    if (op === opCancel) return this.#cancel(move);
    if (op === opReclaim) return this.#reclaim(move, position);
    if (op === opDiscard) return this.#discard(move, position, entries);
    MARK: mark?.("move: a step arrives after the end", moves.isOver(move));
    // A duplicate of a step may arrive long after another node performed it, even after the keys have moved back.
    if (moves.isOver(move)) return { kind: "overtaken", isDone: true };
    switch (op) {
      case opBegin:
        return moves.begin(move);
      case opOpen:
        MARK: mark?.("move: keys return to a former owner", moves.hasLeft(move.from));
        moves.open(move, source);
        return entries.keys(move, 1).length === 0 ? vacant : taken;
      case opClear:
        return this.#clear(move, entries);
      case opAdopt:
        return moves.check(move) ?? this.#adopt(move, readCopy(move.from, reader), position, entries);
      case opAdoptPage:
        return moves.check(move) ?? this.#adopt(move, readPage(move, reader), position, entries);
      case opRemember:
      case opRememberScoped:
        return moves.check(move) ?? this.#remember(move, position, reader);
      case opYield:
        this.#history.depart(move, entries.keys(move, 1).length > 0);
        return moves.yield(move);
      case opOwn: {
        const source = moves.sourceOf(move);
        const result = moves.own(move);
        if (result.kind === "moving") this.#takeOwnership(move, position, source);
        return result;
      }
      case opHandOver:
        this.#history.depart(move, entries.keys(move, 1).length > 0);
        return moves.handOver(move, source);
      default:
        return badRequest;
    }
  }

  /** A range with entries stays, since they would be hidden. */
  #setFence(edit: Move, isAway: boolean, entries: Entries): KvResult {
    if (this.#moves.isEditOver(edit)) return { kind: "overtaken", isDone: true };
    if (isAway && entries.keys(edit, 1).length > 0) return { kind: "moving", more: true };
    const result = this.#moves.setFence(edit, isAway);
    this.#history.wake(edit);
    return result;
  }

  #takeOwnership({ from, to }: Move, position: Position, source: GroupId | null): void {
    this.changedAt = position;
    this.#history.arrive({ from, to, at: position, source });
  }

  /** Changes nothing about any key, so it need not wait for parked commands. A `hand over` among them will do nothing. */
  #cancel(move: Move): KvResult {
    this.#moves.finish(move);
    return { kind: "moving", more: this.#moves.hasHandedOver(move) };
  }

  #reclaim(move: Move, position: Position): KvResult {
    if (!this.#moves.hasHandedOver(move)) return taken;
    MARK: mark?.("move: the source takes back its keys");
    const mayHaveExpired = this.#moves.sourceOf(move) === null;
    this.#moves.reclaim(move);
    // Entries that expired while they were handed over were deleted without a change in the history.
    if (mayHaveExpired) this.#takeOwnership(move, position, null);
    else this.#history.wake(move);
    return taken;
  }

  /** Deletes only this move's copies: before a delayed command arrives, another move may have brought the keys here. */
  #discard(move: Move, position: Position, entries: Entries): KvResult {
    const moves = this.#moves;
    moves.finish(move);
    if (!moves.hasCopies(move)) return taken;
    MARK: mark?.("move: the target discards its copies");
    const more = this.#deleteSome(move, entries);
    if (!more) moves.dropCopies(move);
    if (!more) this.#history.discard(position, move);
    if (!more) this.#adopted.forget(amongKeys(move));
    this.departures++;
    return { kind: "moving", more };
  }

  /**
   * Keys may be cleared while they are being copied in, and after they have moved away. If they are moving back by
   * then, a delayed command must not delete the new copies.
   */
  #clear(move: Move, entries: Entries): KvResult {
    const moves = this.#moves;
    const hasLeft = moves.hasLeft(move.from) && !moves.areComing(move);
    const overtaken = hasLeft ? null : moves.check(move);
    if (overtaken !== null) return overtaken;
    MARK: mark?.("move: the source clears its copies", hasLeft);
    if (hasLeft) this.departures++;
    const more = this.#deleteSome(move, entries);
    if (hasLeft && !more) this.#adopted.forget(amongKeys(move));
    return { kind: "moving", more };
  }

  /** Applies all copies or none. A newer local entry wins. A copy of the same version may still change the deadline. */
  #adopt(move: Move, copies: readonly Adopted[] | null, position: Position, entries: Entries): KvResult {
    if (copies === null) return badRequest;
    // Later writes here must have later versions.
    if (copies.some(({ version }) => comparePositions(version, position) >= 0)) return { kind: "early" };
    const { index } = entries;
    let hasDeleted = false;
    for (const { key, version, entry, deadline } of copies) {
      const exists = index.find(key);
      const order = exists ? comparePositions(index.version, version) : -1;
      if (order > 0 || order === 0 && deadline === null) continue;
      if (exists) this.#history.drop(entries);
      if (entry !== null) {
        entries.put(exists, version, this.#part.reset(entry), key.length, deadline);
        this.onAdopt(position, key, version, entry);
      } else if (exists) {
        entries.delete();
        hasDeleted = true;
      }
      this.changedAt = position;
    }
    // The history has no change of these values, so the range could later pass for one that never had any.
    if (hasDeleted) this.#history.depart(this.#moves.openedRange(move) ?? move, true);
    return taken;
  }

  #remember(move: Move, position: Position, reader: Reader): KvResult {
    this.#adopted.take(position, reader, amongKeys(move));
    return taken;
  }

  /** Returns whether the range has more entries. */
  #deleteSome(move: Move, entries: Entries): boolean {
    const keys = entries.keys(move, clearedPerCommand + 1);
    for (const key of keys.slice(0, clearedPerCommand)) {
      entries.index.find(key);
      this.#history.drop(entries);
      entries.delete();
    }
    return keys.length > clearedPerCommand;
  }
}

/** After the step: version 10 bytes · put u8 · (put: type · value · (put 2: deadline u53)). Null if it is malformed. */
function readCopy(key: string, reader: Reader): readonly Adopted[] | null {
  const version = reader.position();
  const kind = reader.u8();
  const content = reader.at;
  if (kind > 0) skipType(reader);
  const end = reader.at + reader.left - (kind === 2 ? ttlBytes : 0);
  if (!reader.ok || key === "" || end < reader.at) return null;
  if (kind === 0) return [{ key, version, entry: null, deadline: null }];
  reader.rewind(content);
  const entry = new Writer(key.length + end - content).binary(key).bytes(reader.slice(end - content)).out;
  return [{ key, version, entry, deadline: kind === 2 ? reader.u53() : null }];
}

/** See `encodeAdoptPage`. Null if it is malformed. */
function readPage(move: Move, reader: Reader): readonly Adopted[] | null {
  const copies: Adopted[] = [];
  while (reader.left > 0) {
    const [version, kind, keyLength, size] = [reader.position(), reader.u8(), reader.u16(), reader.u32()];
    const { at } = reader;
    const key = reader.binary(keyLength);
    if (kind > 0) skipType(reader);
    if (kind > 2 || key === "" || key.length > longestKey || !contains(move, key) || at + size < reader.at) {
      return null;
    }
    reader.skip(at + size - reader.at);
    const deadline = kind === 2 ? reader.u53() : null;
    if (!reader.ok) return null;
    copies.push({ key, version, entry: kind === 0 ? null : reader.bytes.subarray(at, at + size), deadline });
  }
  return copies;
}
