/** The implementation of `LogRecord`. */
import { formatPosition } from "../../core/position.ts";
import type { LogRecord } from "../api.ts";
import { type Cbor, Reading } from "../call/arguments/values.ts";
import type { StoredRecord } from "../machines/log/tail_run.ts";
import { timeOfMajor } from "../machines/log/time.ts";
import { pastMs } from "../call/time.ts";
import type { Times } from "../../core/timekeeper.ts";

export class OneRecord extends Reading implements LogRecord {
  readonly offset: number;
  readonly position: string;
  declare readonly appendedAtMs?: number;

  constructor(record: StoredRecord, cbor: Cbor) {
    super(record, cbor);
    this.offset = record.offset;
    this.position = formatPosition(record.position);
    if (record.appendedAtMs !== undefined) this.appendedAtMs = record.appendedAtMs;
  }
}

/** Corrects an append time that comes from a timestamp which was ahead of the real time. */
export function dated(record: StoredRecord, times: Times): StoredRecord {
  if (times.shift <= 0 || record.appendedAtMs !== timeOfMajor(record.position.major)) return record;
  return { ...record, appendedAtMs: pastMs(record.appendedAtMs, times) };
}
