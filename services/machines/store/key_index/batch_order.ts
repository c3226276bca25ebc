/**
 * Sorts the records of one block with the runtime's own sort of numbers: by the first four bytes of the keys,
 * and then each set of ties by the next four. In the executable, that is much faster than comparing keys.
 */
import { type Block, wordAt } from "./block.ts";
import { sizeAt } from "./page.ts";

/** A sorted number is a word of 35 bits, followed by the record's index. A block has fewer records than this. */
export const recordsEnd = 0x8000;

/** Calls `visit` in key order. An entry precedes its deadline, for which `isRepeat` is true. */
export function eachInOrder(block: Block, visit: (start: number, isRepeat: boolean) => void): void {
  const count = block.count | 0;
  const starts = new Int32Array(count);
  const order = new Float64Array(count);
  const repeats = new Uint8Array(count);
  for (let at = 0, start = 0; at < count; at++, start += sizeAt(block.bytes, start)) {
    starts[at] = start;
    order[at] = at;
  }
  const startAt = (at: number): number => starts[order[at]! & recordsEnd - 1]!;
  const unsorted: Ties[] = count < 2 ? [] : [{ from: 0, to: count, offset: 0 }];
  for (let ties = unsorted.pop(); ties !== undefined; ties = unsorted.pop()) {
    const { from, to, offset } = ties;
    sortByWord(block, starts, order, ties);
    for (let first = from | 0, end = 0; first < to; first = end) {
      const word = Math.floor(order[first]! / recordsEnd);
      for (end = first + 1; end < to && order[end]! < (word + 1) * recordsEnd;) end++;
      if (end === first + 1) continue;
      if ((word & 7) === 4) unsorted.push({ from: first, to: end, offset: offset + 4 });
      else {
        repeats.fill(1, first + 1, end);
        if (block.isDeadline(startAt(first))) order.subarray(first, end).reverse();
      }
    }
  }
  for (let at = 0; at < count; at++) visit(startAt(at), repeats[at] === 1);
}

/** A part of the order whose keys share their first `offset` bytes. */
interface Ties {
  readonly from: number;
  readonly to: number;
  readonly offset: number;
}

function sortByWord(block: Block, starts: Int32Array, order: Float64Array, { from, to, offset }: Ties): void {
  let isSorted = true;
  for (let at = from | 0, previous = 0; at < to; at++) {
    const record = order[at]! & recordsEnd - 1;
    const value = wordAt(block, starts[record]!, offset) * recordsEnd + record;
    if (value < previous) isSorted = false;
    order[at] = previous = value;
  }
  if (!isSorted) order.subarray(from, to).sort();
}
