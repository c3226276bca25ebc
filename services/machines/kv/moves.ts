/**
 * Moves a key range between groups, as the KV machines of both see it. Each step is a command in the group's log, so
 * all its replicas apply it at the same position:
 *
 *  1. The target group opens the range (`open`) and receives a copy of every entry with its version (`adopt`), and
 *     their idempotency records (`remember`). Clients still use the source.
 *  2. The source gives up the range (`hand over`). From then on, writes to it return `moved`.
 *  3. Once the target has the last changes, it takes ownership (`own`) and the cluster's configuration is updated.
 *     The source deletes its copies (`clear`).
 *
 * The node that drives a move may stop at any time, and another may start over. A new attempt supersedes the previous
 * one.
 *
 * A cancelled move never reaches `own`. The source ends it (`cancel`) and takes back what it has handed over
 * (`reclaim`). Then the target deletes its copies (`discard`). A group may take part in concurrent moves whose ranges
 * do not overlap.
 *
 * `open` and `hand over` name the source, so that watches can follow the keys. Entries then expire only
 * in the group that owns them, since a watch must see that as a change.
 *
 * An empty range can change its owner without a move. The former owner gives it up with `fence`, and takes it back
 * with `unfence`. Their numbers are not those of moves.
 *
 * In journals up to 0.1.1, `begin` and `yield` stand for `open` and `hand over`. They allow one move at a time, and no cancel.
 */
import type { GroupId, Micros } from "../../../core/ids.ts";
import type { Position } from "../../../core/position.ts";
import { positionBytes, type Reader, Writer } from "../../memory/bytes.ts";
import { typeBytes, writeType } from "../../memory/content.ts";
import { headerBytes } from "../command.ts";
import { always, type OpsOf, ttlBytes } from "./command.ts";
import { contains, type KeyRange, overlap, within } from "../keys.ts";
import { type MovedRange, MovedRanges } from "./moved_ranges.ts";

export const opBegin = 3;
export const opClear = 4;
/** In journals up to 0.2.0. After the step, whose `from` is the key: version · put u8 · (type · value) · (put 2: deadline u53) */
export const opAdopt = 5;
export const opYield = 6;
export const opOwn = 7;
export const opRemember = 13;
export const opOpen = 14;
export const opHandOver = 15;
export const opReclaim = 16;
export const opDiscard = 17;
export const opCancel = 18;
/** `remember` for records that may have a scope. */
export const opRememberScoped = 22;
/** `adopt` for many entries. */
export const opAdoptPage = 24;
export const opFence = 26;
export const opUnfence = 27;
export type MoveOp = OpsOf<typeof import("./moves.ts")>;

/** Bounds the deletions of one `clear`, so that it does not block other commands. */
export const clearedPerCommand = 2_000;

export interface Move extends KeyRange {
  /** The move's sequence number in the cluster. */
  readonly number: number;
  /** Identifies one attempt: random and positive. */
  readonly attempt: number;
}

/** An entry, or its deletion, on its way to the target group. */
export interface Copy {
  /** Binary string. */
  readonly key: string;
  readonly version: Position;
  /** Null for a deletion. */
  readonly content: { readonly type: string; readonly bytes: Uint8Array } | null;
  /** When the entry expires; null if it has no TTL. */
  readonly deadline: Micros | null;
}

export type MoveResult =
  /** The step was applied. `more`: there is more to clear or to reclaim, or `fence` has found entries. `isVacant`: `open` has found no entries. */
  | { readonly kind: "moving"; readonly more: boolean; readonly isVacant?: true }
  /** Another attempt has begun, or the move has been completed or cancelled. */
  | { readonly kind: "overtaken"; readonly isDone: boolean }
  /** The version is later than the target group's position. Retry shortly. */
  | { readonly kind: "early" };

/**
 * The command for one step, with room for the header in front:
 *
 *   op u8 · condition u8 · from length u16 · from · has end u8 · to length u16 · to · number u32 · attempt u32
 *
 * `remember` is followed by idempotency records.
 */
export function encodeStep(op: number, { from, to, number, attempt }: Move): Uint8Array {
  const end = to ?? "";
  const writer = new Writer(headerBytes + 4 + from.length + 3 + end.length + 8);
  writer.at = headerBytes;
  writer.u8(op).u8(always).u16(from.length).binary(from);
  return writer.u8(to === null ? 0 : 1).u16(end.length).binary(end).u32(number).u32(attempt).out;
}

/**
 * The command for `open`, `hand over`, `cancel`, `reclaim` or `discard`: a step, then `settled` u32. No move with a number
 * up to `settled` has steps left in any group. From 0.2.0, the first two end with `source` u16.
 */
export function encodeConcurrentStep(op: number, move: Move, settled: number, source?: GroupId): Uint8Array {
  const step = encodeStep(op, move);
  const writer = new Writer(step.byteLength + (source === undefined ? 4 : 6)).bytes(step).u32(settled);
  return source === undefined ? writer.out : writer.u16(source).out;
}

/**
 * The command that copies entries and deletions of the move's range. They are applied in order. After the step, each has:
 *
 *   version 10 bytes · put u8 · key length u16 · size u32 of key, type and value · key · (put: type · value) · (put 2: deadline u53)
 */
export function encodeAdoptPage(move: Move, copies: readonly Copy[]): Uint8Array {
  const step = encodeStep(opAdoptPage, move);
  const sizes = copies.map(({ key, content }) =>
    key.length + (content === null ? 0 : typeBytes(content.type) + content.bytes.byteLength)
  );
  const writer = new Writer(copies.reduce(
    (sum, { content, deadline }, at) =>
      sum + positionBytes + 7 + sizes[at]! + (content === null || deadline === null ? 0 : ttlBytes),
    step.byteLength,
  )).bytes(step);
  copies.forEach(({ key, version, content, deadline }, at) => {
    writer.position(version).u8(content === null ? 0 : deadline === null ? 1 : 2);
    writer.u16(key.length).u32(sizes[at]!).binary(key);
    if (content === null) return;
    writeType(writer, content.type);
    writer.bytes(content.bytes);
    if (deadline !== null) writer.u53(deadline);
  });
  return writer.out;
}

/** A range of which the group has entries, but which it no longer or not yet owns. */
export interface MovingKeys extends MovedRange {
  /** True if the range is incoming, false if it has been handed over. */
  readonly isComing: boolean;
}

/** A machine's move state. It is replicated, and stored as JSON with these field names. */
interface State {
  /** The range being copied in after `begin`. */
  readonly coming: KeyRange | null;
  /** The ranges that this group has handed over. */
  readonly away: readonly MovedRange[];
  readonly attempt: number;
  /** No move up to this number has steps left here, except `reclaim` and `discard`. */
  readonly done: number;
  /**
   * The ranges being copied in after `open`. Absent if there are none, since the stored bytes are hashed.
   */
  readonly incoming?: readonly (Move & MovedRange)[] | undefined;
  /** Moves above `done` that were completed or cancelled here. Absent if there are none. */
  readonly finished?: readonly Omit<Move, "attempt">[] | undefined;
  /** The number of the last `fence` or `unfence`. Absent if there was none. */
  readonly edit?: number | undefined;
}

const nothing: State = { coming: null, away: [], attempt: 0, done: 0 };

/** The fields are those of `State`. Every write looks its key up, and thousands of tenants may have left. */
export class Moves {
  /** Counts the changes in this process, for what is derived from the state. */
  revision = 0;
  #coming: KeyRange | null = null;
  #away = new MovedRanges<MovedRange>();
  #attempt = 0;
  #done = 0;
  #edit: number | undefined;
  #incoming = new MovedRanges<Move & MovedRange>();
  #finished = new MovedRanges<Omit<Move, "attempt">>();
  #isEmpty = true;
  /** The result of `write`, until the next change. */
  #written: Uint8Array | null = null;

  /** Whether this group has handed the key over. */
  hasLeft(key: string): boolean {
    return this.#away.has(key);
  }

  /** Whether another group owns the key, which has moved away or is still incoming. */
  isForeign(key: string): boolean {
    return this.#coming !== null && contains(this.#coming, key) || this.#incoming.has(key) ||
      this.hasLeft(key);
  }

  /** A range with this key whose entries must not expire here, because their owner will report that to the watches. */
  suspendedAround(key: string): KeyRange | null {
    return suspended(this.#away, key) ?? suspended(this.#incoming, key);
  }

  /** The source of a move that this group has opened or handed over; null if watches cannot follow that move. */
  sourceOf({ number }: Move): GroupId | null {
    return (this.#incoming.of(number)[0] ?? this.#away.of(number)[0])?.range.source ?? null;
  }

  /** The first key of the range that has moved away; null if there is none. */
  leftOf(range: KeyRange): string | null {
    const away = this.#away.find(range)?.range;
    return away === undefined ? null : away.from > range.from ? away.from : range.from;
  }

  /** Whether part of the range is still incoming. */
  areComing(range: KeyRange): boolean {
    return this.#coming !== null && overlap(this.#coming, range) || this.#incoming.find(range) !== undefined;
  }

  /** The parts of the range that are incoming or have been handed over. */
  foreignIn(range: KeyRange): readonly MovedRange[] {
    const moved = [...this.#incoming.overlapping(range), ...this.#away.overlapping(range)];
    const coming = this.#coming !== null && overlap(this.#coming, range) ? [this.#coming] : [];
    return [...coming, ...moved.map((one) => one.range)].map((part) => ({ ...part, ...within(part, range) }));
  }

  get isEmpty(): boolean {
    return this.#isEmpty;
  }

  get heldBytes(): number {
    return this.#away.heldBytes + this.#incoming.heldBytes + this.#finished.heldBytes;
  }

  /** This group has finished its part in all moves up to this number. */
  get done(): number {
    return this.#done;
  }

  /** The highest number of a move that this group has seen. */
  get last(): number {
    return Math.max(this.#done, this.#away.last, this.#incoming.last, this.#finished.last);
  }

  /** Null if the command is malformed. The caller has already read `from`. */
  static read(from: string, reader: Reader): Move | null {
    const hasEnd = reader.u8() === 1;
    const end = reader.binary(reader.u16());
    const move = { from, to: hasEnd ? end : null, number: reader.u32(), attempt: reader.u32() };
    return reader.ok ? move : null;
  }

  /** The ranges do not overlap. There may be one for each tenant. */
  get moving(): readonly MovingKeys[] {
    const coming = [...this.#coming === null ? [] : [this.#coming], ...this.#incoming.list()];
    const away = this.#away.list().flatMap((range) =>
      this.areComing(range)
        ? coming.reduce((left, removed) => left.flatMap((one) => without(one, removed)), [range])
        : range
    );
    return [
      ...coming.map((range) => ({ ...range, isComing: true })),
      ...away.map((range) => ({ ...range, isComing: false })),
    ];
  }

  /** Whether this group has finished the move, or a later one of these keys. Its steps then have no effect. */
  isOver(move: Move): boolean {
    if (move.number <= this.#done) return true;
    return this.#finished.find(move, ({ range }) => range.number >= move.number) !== undefined;
  }

  /** Whether this group has finished the move of exactly these keys. */
  hasFinished({ from, to }: KeyRange, number: number): boolean {
    return number <= this.#done ||
      this.#finished.of(number).some(({ range }) => range.from === from && range.to === to);
  }

  begin({ from, to, attempt }: Move): MoveResult {
    this.#coming = { from, to };
    this.#attempt = attempt;
    return this.#changed();
  }

  /** Null if the attempt is still the current one. */
  check({ number, attempt }: Move): MoveResult | null {
    const current = this.#incoming.of(number)[0]?.range.attempt ?? this.#attempt;
    return attempt === current ? null : { kind: "overtaken", isDone: false };
  }

  yield({ from, to }: Move): MoveResult {
    for (const one of this.#away.overlapping({ from, to })) {
      if (one.range.from === from && one.range.to === to) this.#away.remove(one);
    }
    this.#away.add({ from, to });
    return this.#changed();
  }

  /** Whether a `fence` or `unfence` is delayed. Moves begin only once the files no longer apply. */
  isEditOver({ number }: Move): boolean {
    return number < (this.#edit ?? 0) || this.last > 0;
  }

  setFence({ from, to, number }: Move, isAway: boolean): MoveResult {
    this.#edit = number;
    this.#takeBack({ from, to });
    if (isAway) this.#away.add({ from, to });
    return this.#changed();
  }

  own(move: Move): MoveResult {
    const overtaken = this.check(move);
    if (overtaken !== null) return overtaken;
    this.#takeBack(move);
    if (this.hasCopies(move)) {
      this.dropCopies(move);
      this.finish(move);
    } else {
      this.#coming = null;
      this.#attempt = 0;
      this.settle(move.number);
    }
    return this.#changed();
  }

  open(move: Move, source: GroupId | undefined): MoveResult {
    this.#incoming.addAttempt(move, source);
    return this.#changed();
  }

  handOver({ from, to, number }: Move, source: GroupId | undefined): MoveResult {
    this.#away.addAttempt({ from, to, number }, source);
    return this.#changed();
  }

  hasHandedOver({ number }: Move): boolean {
    return this.#away.of(number).length > 0;
  }

  /** Undoes `handOver`. */
  reclaim({ number }: Move): void {
    this.#away.removeMove(number);
    this.#changed();
  }

  /** Whether this group has opened the move, and neither owns nor has discarded its keys. */
  hasCopies({ number }: Move): boolean {
    return this.#incoming.of(number).length > 0;
  }

  /** All keys of a move that this group has opened. A single copy names only its own. */
  openedRange({ number }: Move): KeyRange | undefined {
    return this.#incoming.of(number)[0]?.range;
  }

  dropCopies({ number }: Move): void {
    this.#incoming.removeMove(number);
    this.#changed();
  }

  /** Marks the move as over in this group. */
  finish(move: Move): void {
    if (this.isOver(move)) return;
    const { from, to, number } = move;
    this.#finished.add({ from, to, number });
    this.#changed();
    this.settle(0);
  }

  /** Drops the moves up to this number, and those that follow them without a gap. */
  settle(settled: number): void {
    const [before, finished] = [this.#done, this.#finished];
    let done = Math.max(before, settled);
    while (finished.of(done + 1).length > 0) done++;
    if (done === before) return;
    const candidates = done - before > finished.size
      ? [...finished.numbers()]
      : Array.from({ length: done - before }, (_, at) => before + 1 + at);
    for (const number of candidates) if (number <= done) finished.removeMove(number);
    this.#done = done;
    this.#changed();
  }

  /** For a checkpoint. Replicas compare these bytes, so the order of fields and ranges must not depend on a restart. */
  write(): Uint8Array {
    return this.#written ??= new TextEncoder().encode(JSON.stringify(
      {
        coming: this.#coming,
        away: this.#away.list(),
        attempt: this.#attempt,
        done: this.#done,
        incoming: unlessEmpty(this.#incoming.list()),
        finished: unlessEmpty(this.#finished.list()),
        edit: this.#edit,
      } satisfies State,
    ));
  }

  restore(bytes: Uint8Array | null): void {
    const state = bytes === null ? nothing : JSON.parse(new TextDecoder().decode(bytes)) as State;
    this.#coming = state.coming;
    this.#away = new MovedRanges(state.away);
    this.#attempt = state.attempt;
    this.#done = state.done;
    this.#edit = state.edit;
    this.#incoming = new MovedRanges(state.incoming);
    this.#finished = new MovedRanges(state.finished);
    this.#isEmpty = bytes === null;
    this.#written = null;
    this.revision++;
  }

  #takeBack(range: KeyRange): void {
    for (const one of this.#away.overlapping(range)) {
      this.#away.remove(one);
      for (const left of without(one.range, range)) this.#away.add(left, one.order);
    }
  }

  #changed(): MoveResult {
    this.#isEmpty = false;
    this.#written = null;
    this.revision++;
    return moving;
  }
}

const moving: MoveResult = { kind: "moving", more: false };

/** Subtracts one range from another. */
export function without<Range extends KeyRange>(range: Range, removed: KeyRange): Range[] {
  const left: Range[] = [];
  if (range.from < removed.from) left.push({ ...range, to: least(range.to, removed.from) });
  if (removed.to !== null && (range.to === null || range.to > removed.to)) {
    left.push({ ...range, from: range.from > removed.to ? range.from : removed.to });
  }
  return left;
}

function suspended(ranges: MovedRanges<MovedRange>, key: string): KeyRange | null {
  if (!ranges.has(key)) return null;
  return ranges.find({ from: key, to: `${key}\0` }, ({ range }) => range.source !== undefined)?.range ?? null;
}

function unlessEmpty<T>(list: readonly T[]): readonly T[] | undefined {
  return list.length === 0 ? undefined : list;
}

function least(a: string | null, b: string): string {
  return a === null || b < a ? b : a;
}
