/** The logs of a partition, and the formats of their records (docs/reference/state-machine-logs.md). */
import type { Log } from "../../services/api.ts";
import { Hash } from "../../services/memory/hash.ts";
import type { Logs } from "./api.ts";
import { isNatural, type Note, parseNote } from "./notes.ts";
import type { Twins } from "./twins.ts";

export interface PartitionLogs {
  /** Commands, the values that other partitions send for them, and the replicas' notes. */
  readonly commands: Log;
  /** One record for each record of `commands`, at the same offset. */
  readonly results: Log;
  readonly snapshots: Log;
  /** Status records that tell callers and operators why a replica has stopped or is waiting. */
  readonly notices: Log;
}

export function logsOf(carillon: Logs, partition: string): PartitionLogs {
  const log = (name: keyof PartitionLogs): Log => carillon.log(`${partition}/${name}`);
  return {
    commands: log("commands"),
    results: log("results"),
    snapshots: log("snapshots"),
    notices: log("notices"),
  };
}

/** The maximum length of a log's name, minus that of "/snapshots". */
export const partitionLengthMax = 118;

export function isPartitionName(name: unknown): name is string {
  return typeof name === "string" && name.length <= partitionLengthMax && /^[\w.-]+(\/[\w.-]+)*$/.test(name);
}

export interface CommandRecord {
  readonly kind: "command";
  readonly id: string;
  /** Absent if the command has only one partition. */
  readonly partitions?: readonly string[];
  readonly command: unknown;
}

/**
 * `value`: a partition's value for an exchange. `ask`: a request from a partition that still waits for the receiver's
 * value.
 */
export interface ExchangeRecord {
  readonly kind: "value" | "ask";
  /** Identifies the command; see `exchangeId`. */
  readonly of: string;
  /** The number of the exchange within its command, from 0. */
  readonly round: number;
  readonly from: string;
  /**
   * Selects among several commands with the same `of`; see twins.ts. If it is absent, the record matches any of them.
   */
  readonly twin?: number | undefined;
  /** See `stampOf`. It takes precedence over `twin` if the receiver's command also has a stamp. */
  readonly stamp?: number | undefined;
  readonly value?: unknown;
}

/** A record of the command log. `newer` means that it has a format version that this release does not know. */
export type Parsed = CommandRecord | ExchangeRecord | { readonly kind: "note"; readonly note: Note } | {
  readonly kind: "malformed";
} | { readonly kind: "newer" };

export interface ResultRecord {
  /** The command's id. Absent if the record at this offset is not a command. */
  readonly id?: string;
  readonly result?: unknown;
  /** Why there is no result. */
  readonly error?: "malformed" | "too-large" | "unsupported-type" | "skipped";
  /** The version of the code that completed the command. Absent means 0. */
  readonly version?: number;
  /** The digest of the values that the command sent to its exchanges. Only for versions above 0. */
  readonly sent?: string;
}

export interface Notice {
  /** The offset in the command log that the notice is about, usually the first without a result. */
  readonly offset: number;
  readonly message: string;
  /** The notices that 0.3.0 has stored have neither this field nor the following ones. */
  readonly reason?: NoticeReason;
  /** The version of the replica that posted the notice. */
  readonly version?: number;
  /** For `machine-failed`: the offset of the command at which `apply` threw. Absent if another method threw. */
  readonly threwAt?: number;
  /** For `diverged`: the digest of a durable replica's cursor. */
  readonly store?: string | undefined;
  /** For `version`: the version whose code or snapshot the replica needs. */
  readonly needs?: number;
  /**
   * For `restoring`: how long replicas of lower versions should wait for this replica's first result before they take
   * over.
   */
  readonly graceMs?: number;
  /** For `exchange`: the partitions whose values the replica waits for. */
  readonly partitions?: readonly string[];
}

export type NoticeReason =
  | "machine-failed"
  | "diverged"
  | "rolled-back"
  | "newer-format"
  | "failed"
  | "stopped"
  | "exchange"
  | "version"
  | "snapshot-failed"
  | "restoring"
  | "decision";

/** The arguments `command`, `value` and `result` of these functions are JSON text. */
export function commandRecord(
  id: string,
  partitions: readonly string[],
  command: string | undefined,
): string {
  const shared = partitions.length > 1 ? JSON.stringify(partitions) : undefined;
  return `{"id":${JSON.stringify(id)}${field("partitions", shared)}${field("command", command)}}`;
}

export function exchangeRecord(
  { kind, of, round, from, twin, stamp }: ExchangeRecord,
  value?: string,
): string {
  return `${JSON.stringify({ kind, of, round, from, twin, stamp }).slice(0, -1)}${field("value", value)}}`;
}

/**
 * For version 0, the text must stay exactly as it is stored since 0.3.0, because replicas compare their results as text.
 */
export function resultRecord(
  { id, version, sent }: { readonly id: string; readonly version: number; readonly sent: string },
  name: "result" | "error",
  result: string | undefined,
): string {
  const rules = version === 0 ? "" : `,"version":${version}${sent === "" ? "" : `,"sent":"${sent}"`}`;
  return `{"id":${JSON.stringify(id)}${field(name, result)}${rules}}`;
}

function field(name: string, json: string | undefined): string {
  return json === undefined ? "" : `,"${name}":${json}`;
}

/** Any client with the right to append may have written the record, so every field is validated. */
export function parseRecord(text: string): Parsed {
  const fields = parseObject(text);
  const { v = 1, kind = "command", id, partitions, command, of, round, from, twin, stamp, value } = fields;
  if (typeof v === "number" && v > 2) return { kind: "newer" };
  const note = v === 2 || kind === "value" && of === "" && round === 0 && from === "-"
    ? parseNote(fields)
    : null;
  if (note !== null) return { kind: "note", note };
  // Format 2 has only notes.
  if (typeof v === "number" && v > 1) return { kind: "malformed" };
  if (kind === "command" && typeof id === "string" && id.length <= 100) {
    if (partitions === undefined) return { kind, id, command };
    if (Array.isArray(partitions) && partitions.every(isPartitionName)) {
      return { kind, id, partitions, command };
    }
  }
  const isExchange = kind === "value" || kind === "ask";
  if (isExchange && typeof of === "string" && typeof round === "number" && isPartitionName(from)) {
    return { kind, of, round, from, value, ...isNatural(twin) && { twin }, ...isNatural(stamp) && { stamp } };
  }
  return { kind: "malformed" };
}

/** Empty unless the text is a JSON object. */
export function parseObject(text: string): Readonly<Record<string, unknown>> {
  try {
    const parsed: unknown = JSON.parse(text);
    return typeof parsed === "object" && parsed !== null ? parsed as Record<string, unknown> : {};
  } catch {
    return {};
  }
}

/**
 * Identifies a command in all its partitions. It includes the time, because an idempotency key, and thus an id, can be
 * reused.
 */
export function exchangeId(id: string, appendedAtMs: number | undefined): string {
  return `${id}@${appendedAtMs ?? 0}`;
}

export function digestOf(...texts: readonly string[]): string {
  return texts.reduce((hash, text) => hash.text(text), new Hash()).digest();
}

/** Describes which part of the command log a state includes. It is stored in snapshots and cursors. */
export interface Progress {
  /** The offset of the first record that the state does not include. */
  readonly next: number;
  /** The size of all earlier records, by which snapshots are scheduled. */
  readonly bytes: number;
  /** The digest of the record before `next`. If the log has another record there, the state is from another history. */
  readonly last: string;
  /**
   * The active version: that of the last command or `switch` note. This field and the following numbers are 0 if
   * absent.
   */
  readonly rules?: number;
  /** The highest version that has requested a handover, or claimed the waiting commands, since the last command. */
  readonly wanted?: number;
  /**
   * The offset after the last command that was skipped, or was completed under another version than the active one. The
   * notes do not show this, so a replay of that command needs its result.
   */
  readonly unpredicted?: number;
  /** The lowest version that understands the state. */
  readonly readableFrom?: number;
  /**
   * The offset at which the last replay ended that may have changed effects: one that an operator accepted, or an
   * unverified replay of another build's commands.
   */
  readonly unchecked?: number;
  readonly twins?: Twins;
}

export function isProgress(value: unknown): value is Progress {
  if (typeof value !== "object" || value === null) return false;
  const {
    next,
    bytes,
    last,
    rules = 0,
    wanted = 0,
    unpredicted = 0,
    readableFrom = 0,
    unchecked = 0,
    twins = [],
  } = value as Record<
    string,
    unknown
  >;
  return [next, bytes, rules, wanted, unpredicted, readableFrom, unchecked].every(isNatural) &&
    typeof last === "string" &&
    Array.isArray(twins) && twins.every((one) => Array.isArray(one) && typeof one[2] === "string");
}
