/** JSON Schemas of keys, logs, queues, transactions and messages. */
import { summaryKinds, type SummaryShape } from "../../../../services/summary.ts";
import type { Schema } from "./operation.ts";
import {
  boolean,
  count,
  list,
  nameList,
  newValue,
  number,
  object,
  one,
  orNull,
  position,
  ref,
  text,
} from "./schema_fields.ts";

/** A value in JSON has one of these two fields. In CBOR it is a byte string, `bytes`. */
const payload = {
  "type?": text("The content type; empty if none was given."),
  "text?": text("The value, if it is UTF-8."),
  "base64?": { type: "string", contentEncoding: "base64", description: "The value, if it is not UTF-8." },
  "bytes?": { description: "The value in CBOR, as a byte string." },
};
const jobState: Schema = { type: "string", enum: ["running", "waiting", "backing-off", "delayed", "dead"] };
const key = {
  key: text("The key. Bytes that are not UTF-8 are shown as replacement characters."),
  "key64?": {
    type: "string",
    contentEncoding: "base64url",
    description: "The exact key, if it is not UTF-8.",
  },
};
const generation = {
  "generation?": count("The number of times that a log with this name has been deleted."),
};
const appendedAt = { "appendedAtMs?": count("When the record was appended, in milliseconds since 1970.") };
const logInfo = {
  name: text(),
  ...generation,
  group: text("The group that orders the log."),
  first: count("The offset of the oldest record that is kept."),
  next: count("The offset that the next new record will get."),
  bytes: count(),
  "retention?": object(
    { "ageMs?": count(), "bytes?": count(), "records?": count() },
    "The limits beyond which records are deleted. Absent if everything is kept.",
  ),
  "firstAtMs?": count("When the oldest kept record was appended or restored, in milliseconds since 1970."),
  "awaitsConsumer?": {
    ...boolean,
    description: "The log has jobs, but no consumer. Retention deletes nothing until it has one.",
  },
  position,
};
const schedule = {
  name: text(),
  "everyMs?": count(),
  "cron?": text(),
  "timeZone?": text(),
  nextAtMs: count("The next slot, in milliseconds since 1970."),
  "lastAtMs?": count("The slot of the latest job."),
  "warning?": text(
    "An earlier release has accepted a cron expression of another scheduler, where it means other times.",
  ),
  position,
};

const consumer = {
  log: text(),
  name: text(),
  waiting: count("Records waiting for delivery."),
  delayed: count("Waiting records whose delay has not elapsed."),
  leased: count("Records currently leased to workers."),
  done: count(),
  retried: count("The number of redeliveries."),
  failed: count("Records moved to the dead-letter log."),
  "deadLetters?": count("Those that are neither replayed, discarded nor trimmed."),
  "oldestDueMs?": count("For how long the oldest available job has been due."),
  "longestRunning?": object(
    { offset: count(), ms: count() },
    "The job whose current attempt has run longest, if that is a minute or more.",
  ),
  needed: count("The offset of the oldest unfinished record."),
  position,
};
const amounts = {
  keys: count(),
  bytes: count("Of current entries and retained records."),
  keyMemory: count("The estimated memory of keys, logs and queues, in bytes."),
  logs: count(),
  ranges: count("Placed key ranges."),
};
const unavailable = { ...nameList, description: "The groups that did not respond, and are left out." };
const extent = { log: text(), first: count("The first new offset."), next: count("The offset after them.") };
const message = { position, groups: nameList, ...payload };
const caughtUp = object(
  { kind: one("caught-up"), position },
  "Everything up to this position has been sent.",
);
const stalled = object(
  { kind: one("stalled"), group: text(), forMs: number() },
  "Deliveries are waiting for this group.",
);

/** A command of /v1/order, without its data. */
function command(kind: string, fields: Readonly<Record<string, Schema>>): Schema {
  const skipped = count("With `every`: the number of commands omitted before this one.");
  return object({ kind: one(kind), position, group: text(), ...fields, "skipped?": skipped });
}
const keyOrBytes = { "key?": text(), "key64?": text("The key in base64url, if it is not UTF-8.") };
const keyRanges: Schema = {
  type: "array",
  items: object({ start: object(keyOrBytes), "end?": object(keyOrBytes) }),
};
const commandFields: Readonly<Record<SummaryShape, Readonly<Record<string, Schema>>>> = {
  value: { ...keyOrBytes, bytes: count("The size of the value."), "ttlMs?": number() },
  ttl: { ...keyOrBytes, ttlMs: number() },
  ranges: { ranges: keyRanges },
  none: {},
  steps: {
    count: count("The number of checks and operations."),
    ops: { type: "array", items: object({ op: text(), ...keyOrBytes, "log?": text(), "group?": text() }) },
  },
  key: keyOrBytes,
  records: { logs: nameList, records: count(), bytes: count() },
  logs: { logs: nameList },
  consumer: { logs: nameList, consumer: text() },
};

const renewed = { ...boolean, description: "False if the entry has no TTL, so nothing was changed." };
const expiry = {
  "expiresAtMs?": count("When the entry expires, in milliseconds since 1970. Absent if it has no TTL."),
};
const more = {
  "more?": {
    ...boolean,
    description: "More changes belong to this one, so do not resume from it yet.",
  },
  "skipped?": {
    ...boolean,
    description: "Earlier values of this key were left out, because they were gone before the token existed.",
  },
};

export const dataSchemas = {
  Entry: object({ ...key, version: position, ...expiry, ...payload }),
  EntryPage: object({
    entries: list("Entry"),
    cursor: orNull(text("Send it to get the next page; null on the last one.")),
    position,
  }),
  AddedEntry: object({ ...key, version: position, ...expiry }),
  IncrementedEntry: object({ value: number("The new value."), ...expiry, version: position }),
  RenewedEntry: object({ renewed, ...expiry, position }),
  Snapshot: object({
    position,
    included: {
      type: "array",
      description: "The parts of the optional ranges that the snapshot includes.",
      items: object({ "start?": text(), "start64?": text(), "end?": text(), "end64?": text() }),
    },
  }),
  CountedEntries: object({ count: count("Number of entries."), position }),
  DeletedEntries: object({
    deleted: count("Number of entries."),
    position,
    "more?": { const: true, description: "With `paged`: entries may remain." },
  }),
  PurgedEntries: object({
    position: { ...position, description: "No value that was replaced before it can be read." },
    groups: {
      type: "array",
      items: text(),
      description: "The groups that have or had some of the keys or logs.",
    },
    "unconfirmed?": {
      type: "array",
      items: text(),
      description:
        "The nodes that have not confirmed the purge, and may serve old values until they catch up.",
    },
    "erasure?": text("The id for `GET /v1/erasure`."),
  }),
  RevertedEntries: object({
    to: {
      ...position,
      description: "The position whose state is restored. Send it as `to` to repeat the revert.",
    },
    "toAtMs?": count("Its time, in milliseconds since 1970."),
    from: { ...position, description: "Where the revert began. Reverting to it undoes the revert." },
    position,
    restored: count("Keys that had another value."),
    recreated: count("Keys that had been deleted."),
    deleted: count("Keys that had been created."),
    skipped: count("Keys that differ, but are left as they are."),
    transactions: count("With more than one, the revert is not atomic."),
    changes: { ...list("RevertedKey"), description: "The first 1 000 keys that differ." },
    cursor: orNull(text("Send it to get the next step; null if the revert is complete.")),
  }),
  RevertedKey: object({
    ...key,
    action: one("restored", "recreated", "deleted", "skipped"),
    "reason?": one("written", "expired", "lock", "lease"),
  }),
  WrittenEntries: object({
    written: count(),
    existing: count("Entries skipped because their keys existed."),
    "ended?": count("Entries skipped because they had expired."),
    position,
  }),
  Change: {
    oneOf: [
      object({ kind: one("put"), ...key, version: position, ...expiry, ...payload, ...more }),
      object({ kind: one("delete"), ...key, position, ...more }),
      object(
        { kind: one("renew"), ...key, version: position, expiresAtMs: number() },
        "Only with `renewals`: the current expiry time of the entry with this version.",
      ),
      caughtUp,
      object(
        { kind: one("stalled"), group: text(), forMs: number(), ...keyOrBytes },
        "Only with `stalls`: the watch is waiting for this group, to decide a command that writes `key`.",
      ),
    ],
  },
  Log: object(logInfo),
  CreatedLog: object({ ...logInfo, created: boolean }),
  LogList: object({ logs: list("Log"), "cursor?": orNull(text("Present if the response is a page.")) }),
  Record: object({ offset: count(), position, ...appendedAt, ...payload }),
  NewRecord: object({
    ...newValue,
    "appendedAtMs?": count("The original time of a copied record. Only in an append to one log."),
  }, "A record to append. It has one of `text`, `json` and `base64`."),
  RecordPage: object({
    records: list("Record"),
    next: count("The offset from which to continue."),
    tail: count("The offset that the next new record will get."),
    ...generation,
    position,
  }),
  Appended: object({ ...extent, position }),
  Schedule: object(schedule),
  ScheduleList: object({ schedules: list("Schedule") }),
  Deleted: object({ existed: boolean, position }),
  Consumer: object(consumer),
  ConsumerList: object({ consumers: list("Consumer") }),
  QueuePage: object({
    consumers: { type: "array", items: object({ ...consumer, group: text() }) },
    "schedules?": { type: "array", items: object({ log: text(), ...schedule }) },
    cursor: orNull(text("Null on the last page.")),
    unavailable,
    "unconfirmed?": {
      ...boolean,
      description:
        "No quorum has confirmed the node's list of logs, so recently created ones may be missing.",
    },
  }),
  MeasuredPrefix: object({
    prefix: text(),
    ...amounts,
    regions: { type: "array", items: object({ region: text(), ...amounts }) },
    quota: orNull(object({
      ...Object.fromEntries(Object.keys(amounts).map((name) => [`${name}?`, count()])),
      "localLogs?": boolean,
    }, "The limits in each region.")),
    "omitsLogs?": {
      ...boolean,
      description: "No grant of the caller covers these logs, so they are not counted.",
    },
  }),
  LargestPrefixes: object({ prefixes: list("MeasuredPrefix"), unavailable }),
  Job: object({
    id: text("Identifies this delivery of the record (a receipt handle)."),
    tries: count("Delivery attempts, including this one."),
    "crashes?": count("With `Carillon-Count-Crashes`: how many of its leases have expired in a row."),
    "key?": text("The same at every attempt, and unique among all jobs. Use it as an idempotency key."),
    "appendedId?": text("The id with which the job was appended."),
    "schedule?": text("The schedule that appended the job."),
    offset: count(),
    position,
    ...appendedAt,
    ...payload,
  }),
  Jobs: object({
    jobs: list("Job"),
    "isolated?": {
      ...boolean,
      description: "The job is delivered alone, because its lease keeps expiring.",
    },
    generation: count("The number of times that a log with this name has been deleted."),
    position,
  }),
  JobInfo: object({
    key: text("Identifies the job, at every attempt."),
    consumer: text(),
    state: jobState,
    tries: count("Attempts so far, including a running one."),
    "dueAtMs?": count("When a worker may take it, in milliseconds since 1970."),
    "startedAtMs?": count("When the running attempt began."),
    "failedAtMs?": count("When it was dead-lettered."),
    "appendedId?": text("The id with which the job was appended."),
    "schedule?": text("The schedule that appended the job."),
    "lastError?": text("Why the latest failed attempt failed."),
    offset: count(),
    position,
    ...appendedAt,
    ...payload,
  }),
  JobPage: object({ jobs: list("JobInfo"), "cursor?": text("Absent on the last page."), position }),
  JobChanged: object({ changed: boolean, "state?": jobState, position }),
  Cancelled: object({ cancelled: boolean, position }),
  JobsRestored: object({
    missing: count("Jobs whose records have been trimmed."),
    "next?": count("Only for `carillon backup restore`."),
    position,
  }),
  Delayed: object({ position }),
  Settled: object(
    { lost: nameList, "unknown?": nameList, position },
    "`lost`: the jobs that were not settled. `unknown`: those that were finished too long ago to tell by which attempt.",
  ),
  Replayed: object({
    count: count("The dead letters that were replayed or discarded."),
    skipped: count("Those without content, or of a deleted log with the same name."),
    position,
  }),
  Sought: object({ next: count("The first offset not yet delivered to the consumer."), position }),
  AppendedToLogs: object({ results: { type: "array", items: object(extent) }, position }),
  Committed: object({
    position,
    results: {
      type: "array",
      items: object({
        "existed?": { ...boolean, description: "For `delete`." },
        "value?": number("For `sum`, `min` and `max`: the new value."),
        ...expiry,
        "deleted?": count("For `deleteRange`."),
        "key?": text("For `add`."),
        "key64?": text("For `add`, if the key is not UTF-8: its bytes in base64url."),
        "offset?": count("For `append`."),
        "entry?": { anyOf: [ref("Entry"), { type: "null" }], description: "For `get`." },
        "entries?": { ...list("Entry"), description: "For `list`." },
      }),
    },
  }),
  BatchResult: object({
    index: count("The index of the call in the batch."),
    "error?": {
      ...ref("Problem"),
      description: "Why the call failed. Its `outcome` applies to this call only.",
    },
    "ok?": { ...boolean, description: "False if the condition of a write failed." },
    "entry?": { anyOf: [ref("Entry"), { type: "null" }], description: "For `get`." },
    "current?": { anyOf: [ref("Entry"), { type: "null" }], description: "What a failed condition found." },
    "position?": position,
    "version?": position,
    "created?": boolean,
    "existed?": { ...boolean, description: "For `delete`." },
    "renewed?": renewed,
    "key?": text("For `add`: the new key."),
    "key64?": key["key64?"],
    "value?": number("For `increment`: the new value."),
    ...expiry,
    "log?": text(),
    "first?": count("For `append`: the offset of the record."),
    "next?": count("For `append`: the offset of the next record."),
    "entries?": { ...list("Entry"), description: "For `scan`." },
    "cursor?": orNull(text("For `scan`: null on the last page.")),
    "count?": count("For `count`."),
    "results?": {
      type: "array",
      items: { type: "object" },
      description: "For `txn` and `appendTo`: as in their own responses.",
    },
    "failed?": {
      type: "array",
      items: { type: "object" },
      description: "For `txn`: each check that failed, and the version that it found.",
    },
    "jobs?": { ...list("Job"), description: "For `take`." },
    "isolated?": boolean,
    ...generation,
    "lost?": { ...nameList, description: "For `settle`: the jobs that were not settled." },
    "replayed?": { ...boolean, description: "The write had been applied under the same idempotency key." },
  }),
  Multicasted: object({ position }),
  Delivery: { oneOf: [object({ kind: one("message"), ...message }), caughtUp, stalled] },
  Command: {
    oneOf: [
      ...Object.entries(summaryKinds).flatMap(([shape, kinds]) =>
        kinds.map((kind) => command(kind, commandFields[shape as SummaryShape]))
      ),
      command("message", { groups: nameList, bytes: count() }),
      caughtUp,
      stalled,
    ],
  },
} as const satisfies Record<string, Schema>;
