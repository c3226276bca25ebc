/**
 * Journal records in bytes: one kind byte and the fields in the order of `JournalRecord`. The journal itself
 * adds frames and checksums, and chains the records.
 */
import { unreachable } from "../../core/assert.ts";
import type { JournalRecord } from "../../core/effects.ts";
import { DecodeError, type Reader, type Writer } from "./bytes.ts";
import { readList, readSnapshotMetadata, writeList, writeSnapshotMetadata } from "./snapshot_metadata.ts";
import { promiseOfCount, promiseOrCount } from "./rejoins.ts";
import { readEntries, readEntry, writeEntries, writeEntry } from "./entry.ts";

const kind = {
  promise: 1,
  accept: 2,
  install: 3,
  learn: 4,
  decided: 5,
  ceiling: 6,
  base: 7,
  life: 8,
  settled: 9,
} as const;

export function encodeRecord(writer: Writer, record: JournalRecord): void {
  if (record.kind === "rejoins") return encodeRecord(writer, promiseOfCount(record));
  writer.u8(kind[record.kind]);
  switch (record.kind) {
    case "promise":
      writer.u16(record.group);
      writer.u53(record.ballot);
      return;
    case "accept":
      writer.u16(record.group);
      writer.u53(record.ballot);
      writeEntry(writer, record.entry);
      return;
    case "install":
      writer.u16(record.group);
      writer.u53(record.ballot);
      writer.u53(record.base);
      writer.u53(record.start);
      writer.u53(record.above);
      writeEntries(writer, record.entries);
      return;
    case "learn":
      writer.u16(record.group);
      writer.u53(record.promised);
      writer.u53(record.above);
      writeEntries(writer, record.entries);
      return;
    case "decided":
      writer.u16(record.group);
      writer.u53(record.upTo);
      return;
    case "ceiling":
      writer.u53(record.stamp);
      return;
    case "settled":
      writer.u16(record.group);
      writer.u53(record.upTo);
      writeList(writer, record.missed, (instance) => writer.u53(instance));
      return;
    case "life":
      writer.u32(record.incarnation);
      return;
    case "base":
      writer.u16(record.group);
      writer.u53(record.promised);
      writer.u53(record.ballot);
      writer.u53(record.base);
      writer.u53(record.start);
      writeSnapshotMetadata(writer, record.snapshotMetadata);
      writer.u53(record.trimmed);
      writeList(writer, record.sparseIndex, ({ instance, stamp, slotBase }) => {
        writer.u53(instance);
        writer.u53(stamp);
        writer.u53(slotBase);
      });
      writeList(writer, record.repeated, ({ instance, batches }) => {
        writer.u53(instance);
        writeList(writer, batches, (index) => writer.u32(index));
      });
      writeEntries(writer, record.entries);
      return;
    default:
      return unreachable(record);
  }
}

/** Reads one record, and leaves what follows it to the caller. Throws DecodeError. */
export function decodeRecord(reader: Reader): JournalRecord {
  const tag = reader.u8();
  switch (tag) {
    case kind.promise:
      return promiseOrCount(reader.u16(), reader.u53());
    case kind.accept:
      return { kind: "accept", group: reader.u16(), ballot: reader.u53(), entry: readEntry(reader) };
    case kind.install:
      return {
        kind: "install",
        group: reader.u16(),
        ballot: reader.u53(),
        base: reader.u53(),
        start: reader.u53(),
        above: reader.u53(),
        entries: readEntries(reader),
      };
    case kind.learn:
      return {
        kind: "learn",
        group: reader.u16(),
        promised: reader.u53(),
        above: reader.u53(),
        entries: readEntries(reader),
      };
    case kind.decided:
      return { kind: "decided", group: reader.u16(), upTo: reader.u53() };
    case kind.ceiling:
      return { kind: "ceiling", stamp: reader.u53() };
    case kind.settled:
      return {
        kind: "settled",
        group: reader.u16(),
        upTo: reader.u53(),
        missed: readList(reader, 8, () => reader.u53()),
      };
    case kind.life:
      return { kind: "life", incarnation: reader.u32() };
    case kind.base:
      return {
        kind: "base",
        group: reader.u16(),
        promised: reader.u53(),
        ballot: reader.u53(),
        base: reader.u53(),
        start: reader.u53(),
        snapshotMetadata: readSnapshotMetadata(reader),
        trimmed: reader.u53(),
        sparseIndex: readList(
          reader,
          24,
          () => ({ instance: reader.u53(), stamp: reader.u53(), slotBase: reader.u53() }),
        ),
        repeated: readList(
          reader,
          12,
          () => ({ instance: reader.u53(), batches: readList(reader, 4, () => reader.u32()) }),
        ),
        entries: readEntries(reader),
      };
    default:
      throw new DecodeError(`${tag} is not a known journal record kind`);
  }
}
