/**
 * Derives the health of a partition from its logs alone, for nodes, the command line and programs. Any client may have
 * appended to those logs, so every field is validated.
 */
import { CarillonError } from "../../core/errors.ts";
import type { CallOptions, Log, LogRecord, ReadOptions } from "../../services/api.ts";
import { errorFrom } from "../../core/reasons.ts";
import { hasCode } from "../util/errors.ts";
import { checkOptions } from "../util/check_options.ts";
import type { Logs } from "./api.ts";
import { isNatural } from "./notes.ts";
import { fieldsOfMessage } from "./legacy/notices.ts";
import { parseOutcome } from "./outcomes.ts";
import { isPartitionName, logsOf, parseObject, parseRecord } from "./records.ts";

export interface PartitionStatus {
  readonly partition: string;
  /** `idle`: no command waits, whether or not a replica runs. `stalled`: one has waited for two seconds without any progress. */
  readonly state: "idle" | "running" | "stalled";
  /**
   * The version of the last completed command, or else of the snapshot. 0 for code without a version, and null if there
   * is neither.
   */
  readonly version: number | null;
  /** The offset of the oldest record in the log of commands. */
  readonly first: number;
  /** The offset of the first record without a result. */
  readonly offset: number;
  /** The number of records from `offset` on. It includes the replicas' control records as well as commands. */
  readonly backlog: number;
  /** Set if the partition is stalled, from what its replicas have last reported. */
  readonly cause?: StallCause;
  /** With the cause `exchange`: the partitions that it waits for. */
  readonly awaits?: readonly string[];
  /** With the cause `version`: the version of the code that is needed. */
  readonly needs?: number;
  /** With the cause `machine-failed`: the offset at which `apply` has thrown. Absent if another method has. */
  readonly threwAt?: number;
  /** The offset of the first record that the newest snapshot lacks. Null if there is no snapshot. */
  readonly snapshotOffset: number | null;
  /** Whether attempts at a later snapshot have failed. */
  readonly snapshotsFail: boolean;
  /** The latest reports of replicas and decisions of operators, oldest first. */
  readonly notices: readonly PartitionNotice[];
}

/** Later releases may add causes. */
export type StallCause =
  | "no-replica"
  | "machine-failed"
  | "exchange"
  | "version"
  | "diverged"
  | "rolled-back"
  | "newer-format"
  | "restoring"
  | "snapshotting"
  | "failed";

export interface PartitionNotice {
  /** The offset in the log of commands that it is about. */
  readonly offset: number;
  /** A `StallCause`, `snapshot-failed`, `stopped` or `decision`. */
  readonly reason: string;
  /** For people. It may quote results, and the errors of your code. */
  readonly message: string;
  /** The version of the replica, or the version that an operator has accepted. */
  readonly version?: number;
  /** In Unix milliseconds. Absent with `cluster.merge = "rr"`. */
  readonly atMs?: number;
  /** As in `PartitionStatus`. */
  readonly awaits?: readonly string[];
  /** As in `PartitionStatus`. */
  readonly needs?: number;
  /** As in `PartitionStatus`. */
  readonly threwAt?: number;
}

const progressMs = 2_000;
const noticesKept = 100;
const pageRecords = 64;
const failures: readonly StallCause[] = [
  "machine-failed",
  "diverged",
  "rolled-back",
  "newer-format",
  "failed",
];
const waits: readonly StallCause[] = ["exchange", "version", "restoring"];

/** Reports whether a partition completes its commands, and why not. It needs the right to read its logs. Throws `not-found`. */
export async function partitionStatus(
  carillon: Logs,
  partition: string,
  options: CallOptions = {},
): Promise<PartitionStatus> {
  checkOptions("partitionStatus", options, { signal: true, timeoutMs: true });
  const action = `find partition ${JSON.stringify(partition)}`;
  if (!isPartitionName(partition)) {
    throw new CarillonError("bad-request", `Cannot ${action}: that is not a valid name`);
  }
  const status = await readStatus(carillon, partition, options);
  if (status !== null) return status;
  throw errorFrom("not-found", {
    action,
    text: "no replica has created its logs",
    next: "carillon machine ls",
  });
}

/**
 * Null if the logs are missing or are not a partition's. With `waitMs` 0, any waiting command is reported as a stall,
 * and the caller must measure how long it lasts.
 */
export async function readStatus(
  carillon: Logs,
  partition: string,
  options: ReadOptions,
  waitMs: number = progressMs,
): Promise<PartitionStatus | null> {
  const logs = logsOf(carillon, partition);
  try {
    // Read the end of the command log first, so that commands that are completed meanwhile do not count as backlog.
    const { first, next } = await logs.commands.info(options);
    const [{ next: offset }, { retention }, snapshots] = await Promise.all([
      logs.results.info(options),
      logs.notices.info(options),
      snapshotsIn(logs.snapshots, options),
    ]);
    if (!snapshots.isValid && retention?.records !== noticesKept) return null;
    const waiting = offset < next ? await firstCommand(logs.commands, offset, options) : undefined;
    const state = waiting === undefined
      ? "idle"
      : (await logs.results.read({ ...options, from: offset, limit: 1, clamp: true, waitMs })).tail > offset
      ? "running"
      : "stalled";
    const notices = (await logs.notices.read({ ...options, from: `tail-${noticesKept}` })).records.flatMap(
      noticeOf,
    );
    const hasFailed = ({ reason, offset }: PartitionNotice): boolean =>
      reason === "snapshot-failed" && offset > (snapshots.offset ?? -1);
    const snapshotsFail = snapshots.attempts > 1 || notices.some(hasFailed);
    // A `restoring` notice has the offset of the snapshot, so its time decides whether it is current.
    const isCurrent = (notice: PartitionNotice): boolean =>
      notice.offset === offset ||
      notice.reason === "restoring" && (notice.atMs ?? 0) > (waiting?.appendedAtMs ?? 0);
    const otherwise = snapshots.attempts > 0 && !snapshotsFail ? "snapshotting" : "no-replica";
    return {
      partition,
      state,
      version: await versionIn(logs.results, options) ?? snapshots.version,
      first,
      offset,
      backlog: waiting === undefined ? 0 : next - offset,
      ...state === "stalled" &&
        (causeIn(notices.filter(isCurrent)) ?? { cause: otherwise }),
      snapshotOffset: snapshots.offset,
      snapshotsFail,
      notices,
    };
  } catch (error) {
    if (hasCode(error, "not-found")) return null;
    throw error;
  }
}

/** The name of the partition, if `log` is named like a command log. */
export function partitionOf(log: string): string | null {
  const name = log.endsWith("/commands") ? log.slice(0, -"/commands".length) : null;
  return isPartitionName(name) ? name : null;
}

/** The names that have all four logs. */
export function partitionsAmong(logs: readonly string[]): string[] {
  const all = new Set(logs);
  return logs.flatMap((log) => partitionOf(log) ?? [])
    .filter((name) => ["results", "snapshots", "notices"].every((log) => all.has(`${name}/${log}`)));
}

/**
 * The first waiting command. Other records are ignored: some may lack results after a clean stop, and no caller waits
 * for them.
 */
async function firstCommand(
  commands: Log,
  from: number,
  options: ReadOptions,
): Promise<LogRecord | undefined> {
  const { records, next, tail } = await commands.read({ ...options, from, limit: pageRecords, clamp: true });
  return records.find((record) => ["command", "newer"].includes(parseRecord(record.text()).kind)) ??
    (next < tail ? records[0] : undefined);
}

async function versionIn(results: Log, options: ReadOptions): Promise<number | undefined> {
  for (const count of [1, pageRecords]) {
    const { records } = await results.read({ ...options, from: `tail-${count}`, limit: count });
    const last = records.map((record) => parseOutcome(record.text())).findLast(({ id, isSkipped }) =>
      id !== undefined && !isSkipped
    );
    if (last !== undefined) return last.version;
  }
  return undefined;
}

interface Snapshots {
  readonly isValid: boolean;
  readonly offset: number | null;
  readonly version: number | null;
  /**
   * How many writers have begun a snapshot since the last complete one, counted up to 2. A replica that crashes leaves
   * no other trace of a failed snapshot.
   */
  readonly attempts: number;
}

async function snapshotsIn(snapshots: Log, options: ReadOptions): Promise<Snapshots> {
  const { records: [last] } = await snapshots.read({ ...options, from: "tail-1", limit: 1 });
  const { v, writer, complete } = headerOf(last);
  const { end, version, progress } = Object(complete) as Record<string, unknown>;
  const { next } = Object(progress) as Record<string, unknown>;
  const isValid = isNatural(v) && typeof writer === "string";
  const found = isNatural(next)
    ? { isValid, offset: next, version: isNatural(version) ? version : 0 }
    : { isValid, offset: null, version: null };
  // An operator's decision and the end of an abandoned attempt have no writer.
  if (!isValid || writer === "" || end === last!.offset) return { ...found, attempts: 0 };
  const { records: [begun] } = await snapshots.read({
    ...options,
    from: isNatural(end) ? end + 1 : 0,
    limit: 1,
    clamp: true,
  });
  return { ...found, attempts: (headerOf(begun)["writer"] || writer) === writer ? 1 : 2 };
}

function headerOf(record: LogRecord | undefined): Readonly<Record<string, unknown>> {
  const bytes = record?.bytes() ?? new Uint8Array();
  return parseObject(new TextDecoder().decode(bytes.subarray(0, bytes.indexOf(10) + 1)));
}

function noticeOf(record: LogRecord): PartitionNotice[] {
  const fields = parseObject(record.text());
  const { offset, message, version } = fields;
  if (!isNatural(offset) || typeof message !== "string") return [];
  const { reason, partitions, needs, threwAt } = typeof fields["reason"] === "string"
    ? fields
    : fieldsOfMessage(message);
  return [{
    offset,
    reason: reason as string,
    message,
    ...record.appendedAtMs !== undefined && { atMs: record.appendedAtMs },
    ...Array.isArray(partitions) && { awaits: partitions.filter(isPartitionName) },
    ...isNatural(version) && { version },
    ...isNatural(needs) && { needs },
    ...isNatural(threwAt) && { threwAt },
  }];
}

function causeIn(
  notices: readonly PartitionNotice[],
): Pick<PartitionStatus, "cause" | "awaits" | "needs" | "threwAt"> | null {
  // Ignore the notices that a later one makes obsolete. An accepted replay does so only for the replicas of its
  // version.
  const open = notices.filter(({ version = 0 }, at) =>
    !notices.slice(at + 1).some((later) =>
      later.reason === "stopped" || later.reason === "decision" && later.version === version
    )
  );
  const lastOf = (causes: readonly string[]): PartitionNotice | undefined =>
    open.findLast(({ reason }) => causes.includes(reason));
  const last = lastOf([...failures, ...waits]);
  if (last === undefined) return null;
  // Standbys of other versions keep posting `version` notices, which would hide why the replica of the needed version
  // has stopped.
  const { reason, awaits, needs, threwAt } = last.reason === "version"
    ? lastOf(["machine-failed", "exchange"]) ?? last
    : last;
  return {
    cause: reason as StallCause,
    ...awaits && { awaits },
    ...needs !== undefined && { needs },
    ...threwAt !== undefined && { threwAt },
  };
}
