/** Writes checkpoint version 4, as 0.2.0 and 0.3.0 did, to test its reader with any state. */
import { type Position, start } from "../../core/position.ts";
import { CheckpointItems, evictionsKind, type Section } from "../../services/machines/checkpoint.ts";
import {
  type KeyedRecord,
  keyedRecordBytes,
  writeKeyedRecord,
} from "../../services/machines/idempotency/record.ts";
import { IdempotencyTable } from "../../services/machines/idempotency/table.ts";
import { lazyItems } from "../../services/machines/log/lazy_items.ts";
import { LogMachine } from "../../services/machines/log/machine.ts";
import { logHeadBytes } from "../../services/machines/log/snapshot.ts";
import type { LogsView } from "../../services/machines/log/view.ts";
import type { State } from "../../services/machines/machine.ts";
import { Chunker, type Items } from "../../services/machines/snapshot.ts";
import type { DataFiles } from "../../services/machines/store/data_files.ts";
import { Writer } from "../../services/memory/bytes.ts";
import type { Replica, ReplicaSnapshot } from "../../services/replica/replica.ts";

/** `records`: those of the idempotency table, if there is one. */
export class Version4Items extends CheckpointItems {
  #hasBegun = false;

  constructor(
    sections: readonly Section[],
    position: Position,
    files: DataFiles,
    records: readonly KeyedRecord[] = [],
  ) {
    super(
      sections.filter(({ kind }) => kind !== evictionsKind).map((section) => ({
        ...section,
        state: whole(section.state, records),
      })),
      position,
      { extract: () => files.extract(false) } as DataFiles,
    );
  }

  override write(writer: Writer): void {
    super.write(writer);
    if (!this.#hasBegun) writer.out[writer.at - 1] = 4;
    this.#hasBegun = true;
  }
}

export async function version4Snapshot(replica: Replica): Promise<ReplicaSnapshot> {
  const { sections, applied: position, files, commands } = replica;
  const items = new Version4Items(sections, position, files, await recordsOf(replica.idempotency.ofHome));
  const full = items.files.files.slice(0, -1).map(({ file }) => file);
  return Object.assign(new Chunker(items), { position, commands, files: full });
}

/** From now on, its checkpoints have no old versions, like those before 0.2.0. */
export function withoutHistory({ sections }: Replica): void {
  for (const { state } of sections) Object.assign(state, { snapshotHistory: undefined });
}

export async function recordsOf(table: IdempotencyTable): Promise<readonly KeyedRecord[]> {
  return (await Array.fromAsync(table.from(start))).flat();
}

/** The section of an idempotency table. */
export function wholeRecords(records: readonly KeyedRecord[]): Uint8Array {
  const writer = new Writer(records.reduce((sum, record) => sum + keyedRecordBytes(record), 1));
  for (const record of records) writeKeyedRecord(writer, record);
  return writer.out;
}

function whole(state: State, records: readonly KeyedRecord[]): State {
  const snapshot = (position: Position): Items =>
    state instanceof IdempotencyTable
      ? lazyItems(only(wholeRecords(records)))
      : state instanceof LogMachine
      ? lazyItems(allLogs(state.view()))
      : state.snapshot(position, false);
  return {
    isBlank: state.isBlank === true,
    snapshot,
    restore: (...args) => state.restore(...args),
    ...state.snapshotHistory && { snapshotHistory: () => state.snapshotHistory!() },
  };
}

function* only(bytes: Uint8Array): Generator<Uint8Array, void> {
  yield bytes;
}

function* allLogs(view: LogsView): Generator<Uint8Array, void> {
  for (const [key, value] of view.floor.entries()) {
    yield new Writer(logHeadBytes + key.length).u8(key.length).binary(key).u53(value).out;
  }
  for (const name of view.names()) {
    const { first, next, tail: { count, data } } = view.extract(name)!;
    yield new Writer(logHeadBytes + name.length).u8(name.length).binary(name).u53(first).u53(next).u32(count)
      .u32(data.byteLength).out;
    if (count > 0) yield data;
  }
  yield new Uint8Array(1);
}
