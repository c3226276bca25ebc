/** Reads and searches a dead-letter log at a replica of its group. One scan reads a bounded number of pages, and adds them to the index. */
import type { Context } from "../call/context.ts";
import type { Found } from "../log/find.ts";
import type { StoredRecord } from "../machines/log/tail_run.ts";
import type { Cursor } from "../machines/queue/letters.ts";
import { anchorOf, fieldsOf, isOriginalOf, type Letter, type LetterFields, letterOf } from "./letter.ts";
import { LetterIndex, mayHold, type Sought, spanBytesMax, spanRecordsMax, termOf } from "./letter_index.ts";

const readsMax = 16;

export type Anchored = Pick<Cursor, "next" | "anchor">;

/** `next` and `anchor` are those of the consumer's cursor. If they do not fit the log, all its letters are ahead. */
export interface WantedLetters extends Sought, Anchored {
  readonly failures: string;
  readonly limit: number;
  /** Skips the records before this offset too. */
  readonly from?: number;
  /** The `end` of the first page. Jobs that fail again during a replay must not prolong it. */
  readonly end: number | null;
}

/** `next` and `anchor` are those of a cursor after the page. It may be empty although `next` is before `end`. */
export interface LetterPage extends Anchored {
  readonly letters: readonly Letter[];
  /** The cursor before the page. */
  readonly start: Anchored;
  readonly end: number;
  /** The next offset of the log. */
  readonly tail: number;
}

/** The ranges of offsets before `next` that may hold a wanted letter, in order. */
export interface Candidates {
  readonly ranges: readonly (readonly [from: number, to: number])[];
  readonly next: number;
  readonly end: number;
}

export class LetterScan {
  readonly #context: Context;
  readonly #log: Found;
  readonly #wanted: WantedLetters;
  readonly #index: LetterIndex;
  readonly #term: number;
  readonly #first: number;
  readonly #tail: number;
  readonly #end: number;
  readonly #restoredAt: Found["replica"]["restoredAt"];
  #reads = 0;

  constructor(context: Context, log: Found, wanted: WantedLetters) {
    this.#context = context;
    this.#log = log;
    this.#wanted = wanted;
    this.#index = LetterIndex.of(log);
    this.#term = termOf(wanted);
    ({ first: this.#first, next: this.#tail } = log.machine.extent(log.name));
    this.#end = Math.min(wanted.end ?? this.#tail, this.#tail);
    this.#restoredAt = log.replica.restoredAt;
  }

  /** False once a trim, a move or a deletion may have taken records from under the reads, or a checkpoint has brought another history. */
  get isValid(): boolean {
    const { name, machine, replica } = this.#log;
    return machine.refusal(name) === null && machine.extent(name).first === this.#first &&
      replica.restoredAt === this.#restoredAt;
  }

  /** The wanted letters among the first records that have any. */
  async page(): Promise<LetterPage> {
    const start = await this.#start();
    let { next } = start;
    let letters: readonly Letter[] = [];
    while (letters.length === 0 && this.#continues(next)) {
      const span = this.#index.from(next);
      if (span !== undefined && span.from <= next && !mayHold(span, this.#term)) {
        next = Math.min(span.to, this.#end);
      } else ({ letters, next } = await this.#read(next, this.#wanted.limit));
    }
    if (letters.length >= this.#wanted.limit) next = letters.at(-1)?.next ?? start.next;
    const anchor = next === start.next ? start.anchor : anchorOf((await this.#recordAt(next - 1))!);
    return { letters, start, next, anchor, end: this.#end, tail: this.#tail };
  }

  async candidates(): Promise<Candidates> {
    const ranges: [number, number][] = [];
    let { next } = await this.#start();
    while (this.#continues(next)) {
      const [from, span] = [next, this.#index.from(next)];
      if (span !== undefined && span.from <= from) {
        next = Math.min(span.to, this.#end);
        if (mayHold(span, this.#term)) ranges.push([from, next]);
        continue;
      }
      const read = await this.#read(from, 1);
      next = read.next;
      if (read.letters.length > 0) ranges.push([from, next]);
    }
    return { ranges, next, end: this.#end };
  }

  #continues(next: number): boolean {
    return next < this.#end && this.#reads < readsMax && this.isValid;
  }

  async #start(): Promise<Anchored> {
    const [first, { next, anchor, from = 0 }] = [this.#first, this.#wanted];
    const fits = next >= first && next <= this.#tail &&
      (next === first || anchor === "" || anchor === anchorOf((await this.#recordAt(next - 1))!));
    const start = fits ? { next, anchor } : { next: first, anchor: "" };
    return from > start.next ? { next: from, anchor: "" } : start;
  }

  /** Reads one page, and returns up to `limit` of its wanted letters. */
  async #read(from: number, limit: number): Promise<{ letters: readonly Letter[]; next: number }> {
    // Records in memory are read without a pause, and the node has other work.
    if (this.#reads++ > 0) await new Promise<void>((resolve) => this.#context.after(0, resolve));
    const { name, machine } = this.#log;
    const span = this.#index.from(from);
    const isIndexed = span !== undefined && span.from <= from;
    const to = Math.min(this.#end, from + spanRecordsMax, (isIndexed ? span.to : span?.from) ?? Infinity);
    const records = await machine.read(name, from, to - from, spanBytesMax);
    const [letters, terms] = [[] as Letter[], new Set<number>()];
    let [next, bytes] = [from, 0];
    for (const record of records) {
      if (record.offset < next) continue;
      const fields = fieldsOf(record);
      const following = fields?.follows === true
        ? records[record.offset + 1 - from] ?? await this.#recordAt(record.offset + 1)
        : undefined;
      const original = following && isOriginalOf(record, following) ? following : undefined;
      next = (original ?? record).offset + 1;
      bytes += record.bytes.byteLength + (original?.bytes.byteLength ?? 0);
      if (fields === null) continue;
      if (!isIndexed) { for (const term of termsOf(fields)) terms.add(term); }
      if (letters.length < limit && this.#isWanted(fields)) letters.push(letterOf(record, fields, original));
    }
    if (!isIndexed && next > from && this.isValid) this.#index.add(from, next, bytes, terms);
    return { letters, next };
  }

  #isWanted(fields: LetterFields): boolean {
    const { log, consumer, only } = this.#wanted;
    return fields.log === log && fields.consumer === consumer &&
      (only === undefined || ("id" in only ? fields.appendedId === only.id : fields.offset === only.offset));
  }

  async #recordAt(offset: number): Promise<StoredRecord | undefined> {
    const { name, machine } = this.#log;
    return offset < this.#tail ? (await machine.read(name, offset, 1, Infinity))[0] : undefined;
  }
}

function termsOf({ log, consumer, offset, appendedId: id }: LetterFields): readonly number[] {
  const terms = [termOf({ log, consumer }), termOf({ log, consumer, only: { offset } })];
  return typeof id === "string" ? [...terms, termOf({ log, consumer, only: { id } })] : terms;
}
