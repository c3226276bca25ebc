/**
 * The checkpoint section of one home group's logs. It contains only the newest records, which are not in a data file yet.
 *
 *   log: name length u8 · name · first 7 bytes · next 7 bytes · records in memory u32 · their bytes u32 · records
 *   end: 0 u8
 *
 * Up to version 4 it has every log, sorted by name. From version 5 it has only those with such records: the others follow from
 * their items in the data files.
 */
import { Writer } from "../../memory/bytes.ts";
import type { LogsView } from "./view.ts";

export const logHeadBytes = 1 + 7 + 7 + 4 + 4;

export function* logItems(view: LogsView): Generator<Uint8Array, void> {
  for (const name of view.namesWithTail()) {
    const { first, next, tail: { count, data } } = view.extract(name)!;
    yield new Writer(logHeadBytes + name.length).u8(name.length).binary(name).u53(first).u53(next).u32(count)
      .u32(data.byteLength).out;
    if (count > 0) yield data;
  }
  yield new Uint8Array(1);
}
