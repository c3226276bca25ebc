/**
 * A trim frees whole runs, so a log's oldest run or its tail can still have trimmed records. An erasure overwrites their payloads
 * with zeros. No command, read or state check looks at those, so each replica does that on its own.
 */
import { type DataFiles, itemsMax } from "../store/data_files.ts";
import { bodyAt, type Records } from "./records.ts";
import { blanked } from "./tail_run.ts";

/** Covers the tail and the active data file. It replaces their bytes, which an older view may still read. */
export function blankInMemory(log: Records, files: DataFiles): void {
  const { first, tail, runs: [run] } = log;
  tail.data = blanked(tail.data, 0, first - tail.first) ?? tail.data;
  if (run === undefined || files.fileOf(run.address) !== files.newest) return;
  files.locate(run.address);
  const item = files.bytes.subarray(files.at, files.at + files.size(run.address));
  const copy = blanked(item, bodyAt(item), first - run.first);
  if (copy === null) return;
  // Neither item is counted, so the file ends where those of other replicas do.
  const address = files.add(copy.length, copy.length);
  files.bytes.set(copy, files.at);
  files.newest.free(run.address % itemsMax);
  log.moved(run.first, run.address, address);
}
