/**
 * Tells which parts of a dead-letter log may hold a letter. Reads build it, a page at a time, at the replica that serves them. It
 * is no part of the replicated state, and takes 4 bytes for a letter, or 8 with an id.
 */
import type { Position } from "../../core/position.ts";
import type { Found } from "../log/find.ts";
import type { LogMachine } from "../machines/log/machine.ts";
import { Hash } from "../memory/hash.ts";

/** The letters of a consumer, or only those of the jobs with this offset or id. */
export interface Sought {
  readonly log: string;
  readonly consumer: string;
  readonly only?: { readonly offset: number } | { readonly id: string };
}

/** The records with `from ≤ offset < to`. They fit into a page, and do not part a letter from its original. */
export interface Span {
  readonly from: number;
  readonly to: number;
  /** The size of the records. */
  readonly bytes: number;
  /** The sorted `termOf` of all that finds its letters. Null if the index was full, so that it may hold any letter. */
  readonly terms: Uint32Array | null;
}

export const spanRecordsMax = 1_000;
export const spanBytesMax: number = 256 << 10;
/** For all logs of a group. */
const heldBytesMax = 32 << 20;
const spanOverheadBytes = 200;

/** By stored name, the least recently used first. */
type Indexes = Map<string, LetterIndex>;
const groups = new WeakMap<LogMachine, Indexes>();

export class LetterIndex {
  readonly #group: Indexes;
  readonly #restoredAt: Position;
  /** In order, without overlaps. There are gaps where no one has read. */
  readonly #spans: Span[] = [];
  #heldBytes = 0;

  private constructor(group: Indexes, restoredAt: Position) {
    this.#group = group;
    this.#restoredAt = restoredAt;
  }

  static of({ name, machine, replica: { restoredAt } }: Found): LetterIndex {
    const group = indexesOf(machine);
    const known = group.get(name);
    // A checkpoint may have another history.
    if (known !== undefined && known.#restoredAt !== restoredAt) group.clear();
    const index = group.get(name) ?? new LetterIndex(group, restoredAt);
    group.delete(name);
    group.set(name, index);
    index.#replace(0, index.#find(machine.extent(name).first));
    return index;
  }

  /** The first span that ends after this offset. */
  from(offset: number): Span | undefined {
    return this.#spans[this.#find(offset)];
  }

  add(from: number, to: number, bytes: number, terms: Set<number>): void {
    const at = this.#find(from);
    // A concurrent read was faster.
    if ((this.#spans[at]?.from ?? to) < to) return;
    const last = this.#spans[at - 1];
    // Or frequent lookups would leave a span for each new letter.
    const joins = last?.to === from && last.terms !== null && to - last.from <= spanRecordsMax &&
      last.bytes + bytes <= spanBytesMax;
    if (joins) { for (const term of last.terms!) terms.add(term); }
    const sorted = this.#makeRoom(4 * terms.size) ? Uint32Array.from(terms).sort() : null;
    if (joins) this.#replace(at - 1, 1, { from: last.from, to, bytes: last.bytes + bytes, terms: sorted });
    else this.#replace(at, 0, { from, to, bytes, terms: sorted });
  }

  /** Evicts the indexes of other logs. False if that is not enough. */
  #makeRoom(bytes: number): boolean {
    for (const index of this.#group.values()) bytes += index.#heldBytes;
    for (const [name, index] of this.#group) {
      if (bytes <= heldBytesMax) break;
      if (index === this) continue;
      this.#group.delete(name);
      bytes -= index.#heldBytes;
    }
    return bytes <= heldBytesMax;
  }

  #replace(at: number, count: number, ...added: readonly Span[]): void {
    for (const span of this.#spans.splice(at, count, ...added)) this.#heldBytes -= heldBytesOf(span);
    for (const span of added) this.#heldBytes += heldBytesOf(span);
  }

  #find(offset: number): number {
    return countWhile(this.#spans.length, (at) => this.#spans[at]!.to <= offset);
  }
}

export function termOf({ log, consumer, only }: Sought): number {
  const hash = new Hash().text(log).text(consumer);
  if (only !== undefined && "id" in only) hash.text(only.id);
  else if (only !== undefined) hash.number(only.offset);
  return hash.integer() % 2 ** 32;
}

export function mayHold({ terms }: Span, term: number): boolean {
  return terms === null || terms[countWhile(terms.length, (at) => terms[at]! < term)] === term;
}

function indexesOf(machine: LogMachine): Indexes {
  const known = groups.get(machine);
  if (known !== undefined) return known;
  const group: Indexes = new Map();
  groups.set(machine, group);
  machine.onDelete((name) => group.delete(name));
  return group;
}

function heldBytesOf({ terms }: Span): number {
  return spanOverheadBytes + (terms?.byteLength ?? 0);
}

/** A binary search: `holds` is true up to some index, and false from there on. */
function countWhile(length: number, holds: (at: number) => boolean): number {
  let low = 0;
  for (let high = length; low < high;) {
    const middle = low + high >>> 1;
    if (holds(middle)) low = middle + 1;
    else high = middle;
  }
  return low;
}
