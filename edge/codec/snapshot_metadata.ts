/** Encodes positions and snapshot metadata, for messages, journal records and checkpoints. */
import type { Resume } from "../../core/effects.ts";
import type { BegunEpoch } from "../../core/epoch.ts";
import type { SnapshotMetadata } from "../../core/snapshot_metadata.ts";
import type { Position } from "../../core/position.ts";
import type { Reader, Writer } from "./bytes.ts";

/**
 * Set in the count of `start` entries if an epoch follows them. The real count is never this large.
 */
const withEpoch = 0x8000_0000;
/** Likewise if holders of read leases follow, after the epoch. */
const withRoster = 0x4000_0000;

export function writeSnapshotMetadata(writer: Writer, snapshotMetadata: SnapshotMetadata): void {
  const { epoch, roster, started } = snapshotMetadata;
  writer.u53(snapshotMetadata.instance);
  writer.u53(snapshotMetadata.ballot);
  writer.u53(snapshotMetadata.stamp);
  writer.u53(snapshotMetadata.slots);
  writer.u32(
    started.length + (epoch === undefined ? 0 : withEpoch) + (roster === undefined ? 0 : withRoster),
  );
  for (const { ballot, instance } of started) {
    writer.u53(ballot);
    writer.u53(instance);
  }
  if (epoch !== undefined) writeEpoch(writer, epoch);
  if (roster !== undefined) {
    writeList(writer, roster, ({ origin, since }) => {
      writer.u53(origin);
      writer.u53(since);
    });
  }
  writeList(writer, snapshotMetadata.seen, ({ origin, upTo, ahead }) => {
    writer.u53(origin);
    writer.u53(upTo);
    writeList(writer, ahead, (sequence) => writer.u53(sequence));
  });
}

/** Throws DecodeError. */
export function readSnapshotMetadata(reader: Reader): SnapshotMetadata {
  const place = { instance: reader.u53(), ballot: reader.u53(), stamp: reader.u53(), slots: reader.u53() };
  const number = reader.u32();
  const started = Array.from(
    { length: reader.fitting(number % withRoster, 16) },
    () => ({ ballot: reader.u53(), instance: reader.u53() }),
  );
  return {
    ...place,
    started,
    ...(number < withEpoch ? {} : { epoch: readEpoch(reader) }),
    ...(number % withEpoch < withRoster
      ? {}
      : { roster: readList(reader, 16, () => ({ origin: reader.u53(), since: reader.u53() })) }),
    seen: readList(
      reader,
      20,
      () => ({ origin: reader.u53(), upTo: reader.u53(), ahead: readList(reader, 8, () => reader.u53()) }),
    ),
  };
}

function writeEpoch(writer: Writer, epoch: BegunEpoch): void {
  writer.u53(epoch.instance);
  writer.u53(epoch.ballot);
  writer.u53(epoch.stamp);
  writer.u53(epoch.slots);
  writer.u32(epoch.number);
  writer.u16(epoch.q1);
  writer.u16(epoch.q2);
  writeList(writer, epoch.acceptors, (node) => writer.u16(node));
  for (const incarnation of epoch.lives) writer.u32(incarnation);
}

function readEpoch(reader: Reader): BegunEpoch {
  const start = { instance: reader.u53(), ballot: reader.u53(), stamp: reader.u53(), slots: reader.u53() };
  const epoch = { ...start, number: reader.u32(), q1: reader.u16(), q2: reader.u16() };
  const acceptors = readList(reader, 6, () => reader.u16());
  return { ...epoch, acceptors, lives: acceptors.map(() => reader.u32()) };
}

export function writeResume(writer: Writer, { group, promised, snapshotMetadata }: Resume): void {
  writer.u16(group);
  writer.u53(promised);
  writeSnapshotMetadata(writer, snapshotMetadata);
}

/** Throws DecodeError. */
export function readResume(reader: Reader): Resume {
  return { group: reader.u16(), promised: reader.u53(), snapshotMetadata: readSnapshotMetadata(reader) };
}

export function writePosition(writer: Writer, { major, group, minor }: Position): void {
  writer.u53(major);
  writer.u16(group);
  writer.u8(minor);
}

/** Throws DecodeError. */
export function readPosition(reader: Reader): Position {
  return { major: reader.u53(), group: reader.u16(), minor: reader.u8() };
}

export function writeList<T>(writer: Writer, items: readonly T[], write: (item: T) => void): void {
  writer.u32(items.length);
  for (const item of items) write(item);
}

/** `each`: the least number of bytes that an item takes. */
export function readList<T>(reader: Reader, each: number, read: () => T): T[] {
  return Array.from({ length: reader.count(each) }, read);
}
