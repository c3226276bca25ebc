/** How entries, records, jobs and messages travel between nodes. */
import { parsePosition } from "../../core/position.ts";
import { noTimes, type Times } from "../../core/timekeeper.ts";
import type { Job } from "../api.ts";
import type { Kind } from "../call/peers/codec.ts";
import type { Cbor } from "../call/arguments/values.ts";
import { KvEntry } from "../kv/entry.ts";
import { OverwrittenEntry } from "../kv/overwritten.ts";
import { OneRecord } from "../log/record.ts";
import type { StoredRecord } from "../machines/log/tail_run.ts";
import { binaryString } from "../memory/bytes.ts";
import { Arrived } from "../multicast/deliveries.ts";
import { OneJob, parseJobId } from "../queue/job.ts";
import { type JobFacts, OneJobInfo } from "../queue/listing/job_info.ts";
import { ChangeList, packChanges, unpackChanges } from "./gather/change_list.ts";

export function kindsOf(cbor: Cbor, times: () => Times = () => noTimes): readonly Kind[] {
  return [
    kind(
      "entry",
      KvEntry,
      (entry) => [entry.keyBytes, entry.version, entry.type, entry.bytes(), entry.deadline] as const,
      ([key, version, type, bytes, deadline]) =>
        new KvEntry(
          {
            key: binaryString(key),
            version: parsePosition(version)!,
            type,
            bytes,
            ...deadline !== null && { deadline },
          },
          { cbor, times },
        ),
    ),
    kind(
      "overwritten",
      OverwrittenEntry,
      ({ key, keyBytes, version }) => [key, keyBytes, version] as const,
      (fields) => new OverwrittenEntry(...fields),
    ),
    kind<object, unknown[]>(
      "changes",
      ChangeList,
      (list) => packChanges(list as ChangeList),
      (fields) => unpackChanges(fields, { cbor, times }),
    ),
    kind("record", OneRecord, packRecord, (packed) => new OneRecord(unpackRecord(packed), cbor)),
    kind(
      "job",
      OneJob,
      (job) => [job.id, packRecord(job), ...packJobFacts(job)] as const,
      ([id, record, facts]) => Object.assign(new OneJob(unpackRecord(record), parseJobId(id), cbor), facts),
    ),
    kind<OneJobInfo, readonly [PackedRecord, JobFacts]>(
      "job-info",
      OneJobInfo,
      (job) => [packRecord(job), OneJobInfo.factsOf(job)],
      ([record, facts]) => new OneJobInfo(unpackRecord(record), facts, cbor),
    ),
    kind(
      "message",
      Arrived,
      (message) => [message.position, message.groups, message.type, message.bytes()] as const,
      ([position, groups, type, bytes]) =>
        new Arrived(parsePosition(position)!, groups, { type, bytes }, cbor),
    ),
  ];
}

function kind<T, Packed>(
  name: string,
  type: new (...args: never[]) => T,
  pack: (value: T) => Packed,
  unpack: (packed: Packed) => T,
): Kind<T> {
  return { name, type, pack, unpack };
}

/** Fields that are undefined are not sent. */
function packJobFacts({ key, appendedId, schedule, crashes }: Job): readonly object[] {
  return key === undefined ? [] : [{ key, appendedId, schedule, crashes }];
}

type PackedRecord = readonly [
  offset: number,
  position: string,
  type: string,
  bytes: Uint8Array,
  atMs: number | null,
];

function packRecord(record: OneRecord): PackedRecord {
  return [record.offset, record.position, record.type, record.bytes(), record.appendedAtMs ?? null];
}

function unpackRecord([offset, position, type, bytes, appendedAtMs]: PackedRecord): StoredRecord {
  return {
    offset,
    position: parsePosition(position)!,
    type,
    bytes,
    ...appendedAtMs !== null && { appendedAtMs },
  };
}
