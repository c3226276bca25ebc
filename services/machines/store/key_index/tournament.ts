/**
 * Merges sorted sequences of records with a tree of losers and offset-value coding (Conner 1977; Graefe and Do 2023).
 *
 * Each loser has a code: where its key first differs from the key that beat it, and its four bytes there. Of two codes against
 * the same key, the smaller has the smaller key. So most matches compare two numbers, however long a prefix the keys share.
 */
import { type Block, wordAt } from "./block.ts";
import { keyAt, keyBytes } from "./page.ts";

/** A code is `(offsetEnd − offset) * offsetUnit + the word there`. */
const offsetUnit = 2 ** 35;
const offsetEnd = 2 ** 15;
const equal = 0;
const ended = Infinity;

export class Tournament {
  /** The current record of each sequence. */
  readonly #blocks: Block[] = [];
  readonly #starts: Int32Array;
  /** By node: the sequence that has lost there, and its code. Node 0 has the winner, and the children of n are 2n and 2n + 1. */
  readonly #losers: Int32Array;
  readonly #codes: Float64Array;
  readonly #count: number;

  /** `enter` must follow for each of the sequences. */
  constructor(sequences: number) {
    this.#count = sequences;
    this.#starts = new Int32Array(sequences);
    this.#losers = new Int32Array(sequences + 1).fill(-1);
    this.#codes = new Float64Array(sequences + 1);
    this.#codes[0] = ended;
  }

  /** Gives a sequence its first record, which plays until it has to wait for an opponent. */
  enter(sequence: number, block: Block, start: number): void {
    const losers = this.#losers;
    this.#blocks[sequence] = block;
    this.#starts[sequence] = start;
    let vacant = (this.#count + sequence) >> 1;
    while (losers[vacant] !== -1) vacant >>= 1;
    this.#play(sequence, codeAt(block, start, 0), vacant);
  }

  get isOver(): boolean {
    return this.#codes[0] === ended;
  }

  /** Whether the winner has the key of the previous one. An entry precedes its deadline. */
  get isRepeat(): boolean {
    return this.#codes[0] === equal;
  }

  /** The location of the winner, which is the smallest record. */
  get block(): Block {
    return this.#blocks[this.#losers[0]!]!;
  }

  get start(): number {
    return this.#starts[this.#losers[0]!]!;
  }

  /** Replaces the winner with the next record of its sequence, whose key must be larger. */
  advance(block: Block, start: number): void {
    const sequence = this.#losers[0]!;
    const code = codeAt(block, start, sharedBytes(this.block, this.start, block, start, 0));
    this.#blocks[sequence] = block;
    this.#starts[sequence] = start;
    this.#play(sequence, code, 0);
  }

  /** Ends the winner's sequence. */
  retire(): void {
    this.#play(this.#losers[0]!, ended, 0);
  }

  /** Plays the matches from a sequence's leaf up to the node `top`, which gets their winner. */
  #play(sequence: number, code: number, top: number): void {
    const losers = this.#losers;
    const codes = this.#codes;
    for (let node = (this.#count + sequence) >> 1; node > top; node >>= 1) {
      const other = codes[node]!;
      if (code < other) continue;
      if (code > other) {
        codes[node] = code;
        code = other;
      } else if (code === ended || code === equal || this.#winsTie(sequence, node)) continue;
      const winner = losers[node]!;
      losers[node] = sequence;
      sequence = winner;
    }
    losers[top] = sequence;
    codes[top] = code;
  }

  /** Compares the rest of two keys with equal codes, and gives the node the loser's new code. */
  #winsTie(sequence: number, node: number): boolean {
    const rival = this.#losers[node]!;
    const a = this.#blocks[sequence]!;
    const b = this.#blocks[rival]!;
    const aStart = this.#starts[sequence]!;
    const bStart = this.#starts[rival]!;
    const offset = sharedBytes(a, aStart, b, bStart, offsetEnd - (this.#codes[node]! / offsetUnit | 0));
    const aCode = codeAt(a, aStart, offset);
    const bCode = codeAt(b, bStart, offset);
    this.#codes[node] = aCode === bCode ? equal : aCode < bCode ? bCode : aCode;
    return aCode === bCode ? b.isDeadline(bStart) : aCode < bCode;
  }
}

/** The length of the keys' common prefix, rounded down to a multiple of four. It is at least `offset`. */
function sharedBytes(a: Block, aStart: number, b: Block, bStart: number, offset: number): number {
  const last = Math.min(keyBytes(a.bytes, aStart), keyBytes(b.bytes, bStart)) - 4;
  while (
    offset <= last &&
    a.view.getInt32(aStart + keyAt + offset | 0) === b.view.getInt32(bStart + keyAt + offset | 0)
  ) offset += 4;
  return offset;
}

function codeAt(block: Block, start: number, offset: number): number {
  return (offsetEnd - offset) * offsetUnit + wordAt(block, start, offset);
}
