/**
 * Classifies a command without executing it: a summary without values for `/v1/order`, and whether the
 * command may use the reserve of a full disk. The tables have a row for each service, each exported `op…`
 * constant and each kind of summary, so a new op does not compile until it is described here.
 */
import type { GroupId } from "../core/ids.ts";
import * as kv from "./machines/kv/command.ts";
import { opAnnounce } from "./machines/kv/losses.ts";
import type { KeyRange } from "./machines/keys.ts";
import * as moves from "./machines/kv/moves.ts";
import * as catalog from "./machines/log/catalog.ts";
import { retentionBytes } from "./machines/log/catalog_items.ts";
import * as log from "./machines/log/command.ts";
import * as logMove from "./machines/log/move_command.ts";
import { readDate } from "./machines/log/time.ts";
import { positionBytes, Reader } from "./memory/bytes.ts";
import { skipType } from "./memory/content.ts";
import * as retention from "./machines/log/retentions.ts";
import { type NamedKey, namedKey } from "./memory/text.ts";
import { type MessageSummary, summarizeMessage } from "./machines/multicast/command.ts";
import * as queue from "./machines/queue/command.ts";
import * as header from "./machines/command.ts";
import { type Operation, readTxn } from "./machines/txn/command.ts";
import { isOnLog } from "./machines/txn/kinds.ts";

/** From `start` up to, but not including, `end`. Without `end`, up to the last key. */
export interface RangeSummary {
  readonly start: NamedKey;
  readonly end?: NamedKey;
}

export type OperationSummary =
  & { readonly op: string }
  & (NamedKey | { readonly log: string } | { readonly group: string });

type Logs = { readonly logs: readonly string[] };
type Consumer = Logs & { readonly consumer: string };

/** The kinds of summary, grouped by the fields that they have. The OpenAPI document lists them from here. */
export const summaryKinds = {
  value: ["put", "add"],
  ttl: ["renew"],
  ranges: ["delete-range", "move"],
  none: ["expire", "move-catalog", "fence-group", "sweep-logs"],
  steps: ["txn"],
  key: ["delete"],
  records: ["append"],
  logs: [
    "create",
    "retain",
    "trim",
    "begin",
    "delete-log",
    "find-log",
    "unlist",
    "delay",
    "schedule",
    "unschedule",
    "slot",
    "move-logs",
  ],
  consumer: ["take", "settle", "replay", "seek", "forget", "create-consumer"],
} as const;

export type SummaryShape = keyof typeof summaryKinds;
type Kind<Shape extends SummaryShape> = { readonly kind: (typeof summaryKinds)[Shape][number] };

export type Summary =
  /** The key of `add` is the prefix. */
  | Kind<"value"> & NamedKey & { readonly bytes: number; readonly ttlMs?: number }
  | Kind<"ttl"> & NamedKey & { readonly ttlMs: number }
  | Kind<"ranges"> & { readonly ranges: readonly RangeSummary[] }
  | Kind<"none">
  /** `ops` has the first `operationsMax` of `count` checks and operations. */
  | Kind<"steps"> & { readonly count: number; readonly ops: readonly OperationSummary[] }
  | Kind<"key"> & NamedKey
  | Kind<"records"> & Logs & { readonly records: number; readonly bytes: number }
  | Kind<"logs"> & Logs
  | Kind<"consumer"> & Consumer
  | MessageSummary;

/** Streams limit summaries by their number, so each has to be small. */
const operationsMax = 16;

/** Reads the rest of a command. Returns null if it is malformed. `nameOf` returns the name of a group. */
type Summarizer = (reader: Reader, nameOf: (group: GroupId) => string) => Summary | null;

/** A row for each constant of the module whose name fits the pattern. */
type Rows<Module, Pattern> = {
  readonly [Name in keyof Module as Module[Name] extends number ? Extract<Name, Pattern> : never]: Summarizer;
};

function byNumber(constants: object, rows: object): ReadonlyMap<number, Summarizer> {
  const numbers = constants as Readonly<Record<string, number>>;
  return new Map(Object.entries(rows).map(([name, row]) => [numbers[name]!, row]));
}

/** Reads the op, and lets its row read the rest. */
function byOp<Module extends object>(ops: Module, rows: Rows<Module, `op${Capitalize<string>}`>): Summarizer {
  const table = byNumber(ops, rows);
  return (reader, nameOf) => table.get(reader.u8())?.(reader, nameOf) ?? null;
}

const keys = byOp({ ...kv, ...moves }, {
  opPut: (reader) => write("put", reader, false),
  opPutFor: (reader) => write("put", reader, true),
  opAdd: (reader) => write("add", reader, true),
  opDelete: (reader) => ({ kind: "delete", ...keyOf(reader) }),
  opRenew: (reader) => ({ kind: "renew", ...keyOf(reader), ttlMs: reader.u53() / 1_000 }),
  opErase: (reader) => {
    reader.skip(1);
    const ranges = kv.readRanges(reader);
    return ranges === null ? null : { kind: "delete-range", ranges: ranges.map(rangeOf) };
  },
  // It changes no entry.
  opPurge: () => null,
  opPurgeThrough: () => null,
  opPurgeEntries: (reader) => {
    reader.skip(1 + positionBytes);
    const ranges = kv.readRanges(reader);
    return ranges === null ? null : { kind: "delete-range", ranges: ranges.map(rangeOf) };
  },
  // To an observer, it is a read-only transaction.
  opReadLock: (reader) => {
    reader.skip(1);
    const ops = kv.readRanges(reader)?.map(({ from }) => ({ op: "list", ...namedKey(from) }));
    return ops === undefined ? null : { kind: "txn", count: ops.length, ops: ops.slice(0, operationsMax) };
  },
  opExpire: () => ({ kind: "expire" }),
  opBegin: move,
  opClear: move,
  opYield: move,
  opOwn: move,
  opOpen: move,
  opHandOver: move,
  opCancel: move,
  opReclaim: move,
  opDiscard: move,
  opRemember: move,
  opRememberScoped: move,
  opAdoptPage: move,
  opFence: move,
  opUnfence: move,
  opAdopt: (reader) => {
    reader.skip(1);
    const from = reader.binary(reader.u16());
    return { kind: "move", ranges: [rangeOf({ from, to: `${from}\0` })] };
  },
});

const logs = byOp(log, {
  opAppend: append,
  opAppendDated: append,
  opExempt: () => ({ kind: "sweep-logs" }),
  opSweep: () => ({ kind: "sweep-logs" }),
  opTrim: (reader) => ({ kind: "trim", logs: logsOf(reader) }),
  opBegin: (reader) => ({ kind: "begin", logs: logsOf(reader) }),
  opDelete: (reader) => ({ kind: "delete-log", logs: logsOf(reader) }),
});

const catalogs = byOp(catalog, {
  opCreate: (reader) => ({ kind: "create", logs: [logNameAfter(3, reader)] }),
  opCreateAtKey: (reader) => ({ kind: "create", logs: [logNameAfter(3, reader)] }),
  opCreateBeside: (reader) => ({ kind: "create", logs: [logNameAfter(3, reader)] }),
  opCreateRanked: (reader) => ({ kind: "create", logs: [logNameAfter(10, reader)] }),
  opReplace: (reader) => ({ kind: "create", logs: [logNameAfter(5, reader)] }),
  opRetain: (reader) => ({ kind: "retain", logs: [logNameAfter(1 + retentionBytes, reader)] }),
  opRemove: (reader) => ({ kind: "unlist", logs: [logNameAfter(7, reader)] }),
  opWhich: (reader) => ({ kind: "find-log", logs: [logName(reader)] }),
  opSweep: () => ({ kind: "sweep-logs" }),
  opFence: () => ({ kind: "fence-group" }),
  opFencePrefix: () => ({ kind: "fence-group" }),
  opSeal: () => ({ kind: "move-catalog" }),
  opCopy: () => ({ kind: "move-catalog" }),
  opRemember: () => ({ kind: "move-catalog" }),
  opRehome: (reader) => {
    reader.skip(2);
    const logs: string[] = [];
    for (let left = Math.min(reader.u16(), operationsMax); left > 0; left--) {
      logs.push(logName(reader));
      reader.skip(4);
    }
    return { kind: "move-logs", logs };
  },
});

const logMoves = byOp(logMove, {
  opSelect: moveLogs,
  opOpen: moveLogs,
  opCopy: moveLogs,
  opRemember: moveLogs,
  opRememberScoped: moveLogs,
  opHandOver: moveLogs,
  opOwn: moveLogs,
  opClear: moveLogs,
  opCancel: moveLogs,
  opReclaim: moveLogs,
  opDiscard: moveLogs,
  opAssign: moveLogs,
});

const retentions = byOp(retention, {
  opSet: (reader) => {
    reader.skip(1 + retentionBytes);
    return { kind: "retain", logs: [logName(reader)] };
  },
});

const queues = byOp(queue, {
  opTake: (reader) => ({ kind: "take", ...consumerOf(reader) }),
  opSettle: (reader) => ({ kind: "settle", ...consumerOf(reader) }),
  opForget: (reader) => ({ kind: "forget", ...consumerOf(reader) }),
  opSeek: (reader) => ({ kind: "seek", ...consumerOf(reader) }),
  opTakeV2: (reader) => ({ kind: "take", ...consumerOf(reader) }),
  opSettleV2: (reader) => ({ kind: "settle", ...consumerOf(reader) }),
  opSeekV2: (reader) => ({ kind: "seek", ...consumerOf(reader) }),
  opCreateConsumer: (reader) => ({ kind: "create-consumer", ...consumerOf(reader) }),
  opTrimFinished: (reader) => ({ kind: "trim", logs: [logName(reader)] }),
  opSchedule: (reader) => ({ kind: "schedule", logs: [logName(reader)] }),
  opScheduleV2: (reader) => ({ kind: "schedule", logs: [logName(reader)] }),
  opUnschedule: (reader) => ({ kind: "unschedule", logs: [logName(reader)] }),
  opSlot: (reader) => ({ kind: "slot", logs: [logName(reader)] }),
  opSlotWithRuns: (reader) => ({ kind: "slot", logs: [logName(reader)] }),
  opTakeBy: (reader) => ({ kind: "take", ...consumerOf(reader) }),
  opForgetV2: (reader) => ({ kind: "forget", ...consumerOf(reader) }),
  opTakeFlagged: (reader) => ({ kind: "take", ...consumerOf(reader) }),
  opPostpone: (reader) => ({ kind: "delay", logs: [logName(reader)] }),
  opDelay: (reader) => ({ kind: "delay", logs: [logName(reader)] }),
  opSettleV3: (reader) => ({ kind: "settle", ...consumerOf(reader) }),
  opReplay: (reader) => ({ kind: "replay", ...consumerOf(reader) }),
  opReplayV2: (reader) => ({ kind: "replay", ...consumerOf(reader) }),
  opClearLetter: (reader) => ({ kind: "replay", ...consumerOf(reader) }),
  opSeekV3: (reader) => ({ kind: "seek", ...consumerOf(reader) }),
  opDropKept: (reader) => ({ kind: "trim", logs: [logName(reader)] }),
  opTrimKeeping: (reader) => ({ kind: "trim", logs: [logName(reader)] }),
  opCancel: (reader) => ({ kind: "delay", logs: [logName(reader)] }),
  opChangeJob: (reader) => ({ kind: "delay", logs: [logName(reader)] }),
  opDelayJobs: (reader) => ({ kind: "delay", logs: [logName(reader)] }),
  opPostponeJobs: (reader) => ({ kind: "delay", logs: [logName(reader)] }),
  opRestoreRowsV2: (reader) => ({ kind: "delay", logs: [logName(reader)] }),
  opBeginRestore: (reader) => ({ kind: "delay", logs: [logName(reader)] }),
  opPlaceConsumer: (reader) => ({ kind: "seek", ...consumerOf(reader) }),
  opRestoreRows: (reader) => ({ kind: "delay", logs: [logName(reader)] }),
  opAppendJobs: (reader, nameOf) => {
    reader.skip(reader.u8());
    queue.readTiming(reader);
    return logs(reader, nameOf);
  },
  opAppendDelayed: (reader, nameOf) => {
    reader.skip(reader.u8() + 7 + 2);
    return logs(reader, nameOf);
  },
});

const services = byNumber(
  header,
  {
    kvService: keys,
    logService: logs,
    multicastService: summarizeMessage,
    catalogService: catalogs,
    txnService: transaction,
    // It only records the outcome of commands that have been shown.
    parkingService: () => null,
    arbiterService: () => null,
    queueService: queues,
    retentionService: retentions,
    logMoveService: logMoves,
  } satisfies Rows<typeof header, `${string}Service`>,
);

const shared = new Reader();

/**
 * Summarizes the command in `bytes` from `at` to `end`. Returns null if it is malformed or unknown to this
 * version. `nameOf` returns the name of a group.
 */
export function summarize(
  bytes: Uint8Array,
  at: number,
  end: number,
  nameOf: (group: GroupId) => string,
): Summary | null {
  if (end - at < header.headerBytes) return null;
  const service = bytes[at]!;
  const reader = shared.reset(bytes, at + header.headerBytes, end);
  if (service >= header.keyedBit && header.readKey(reader) === null) return null;
  const summary = services.get(service % header.keyedBit)?.(reader, nameOf) ?? null;
  return reader.ok ? summary : null;
}

/** Skips the condition in front of the key. */
function keyOf(reader: Reader): NamedKey {
  if (reader.u8() === kv.ifAtVersion) reader.skip(positionBytes);
  return namedKey(reader.binary(reader.u16()));
}

function write(kind: "put" | "add", reader: Reader, hasTtl: boolean): Summary | null {
  const hasBounds = reader.bytes[reader.at] === kv.ifWithin;
  const key = keyOf(reader);
  if (hasBounds) kv.readBounds(reader);
  skipType(reader);
  const bytes = reader.left - (hasTtl ? kv.ttlBytes : 0);
  if (bytes < 0) return null;
  reader.skip(bytes);
  const micros = hasTtl ? reader.u53() : 0;
  return { kind, ...key, bytes, ...(micros === 0 ? {} : { ttlMs: micros / 1_000 }) };
}

function rangeOf({ from, to }: KeyRange): RangeSummary {
  return { start: namedKey(from), ...(to === null ? {} : { end: namedKey(to) }) };
}

function move(reader: Reader): Summary {
  reader.skip(1);
  const from = reader.binary(reader.u16());
  const hasEnd = reader.u8() === 1;
  const to = reader.binary(reader.u16());
  return { kind: "move", ranges: [rangeOf({ from, to: hasEnd ? to : null })] };
}

function moveLogs(reader: Reader): Summary | null {
  const logs = logMove.readStep(reader)?.logs.slice(0, operationsMax).map(({ name }) => log.plainName(name));
  return logs === undefined ? null : { kind: "move-logs", logs };
}

function logName(reader: Reader): string {
  return log.plainName(reader.binary(reader.u8()));
}

function logNameAfter(bytes: number, reader: Reader): string {
  reader.skip(bytes);
  return logName(reader);
}

function logsOf(reader: Reader): string[] {
  const names: string[] = [];
  for (let count = reader.u8(); count > 0 && reader.ok; count--) names.push(logNameAfter(2, reader));
  // A part of a multi-group append does not name the logs of other groups.
  return names.filter((name) => name !== "");
}

function append(reader: Reader): Summary {
  const logs = logsOf(reader);
  if (reader.u8() === 1) reader.skip(7);
  const records = reader.u16();
  let bytes = 0;
  for (let left = records; left > 0 && reader.ok; left--) {
    const length = reader.u32();
    readDate(reader);
    skipType(reader);
    reader.skip(length);
    bytes += length;
  }
  return { kind: "append", logs, records, bytes };
}

function consumerOf(reader: Reader): Consumer {
  return { logs: [logName(reader)], consumer: reader.binary(reader.u8()) };
}

function transaction(reader: Reader, nameOf: (group: GroupId) => string): Summary | null {
  const operations = readTxn(reader);
  if (operations === null) return null;
  const ops = operations.slice(0, operationsMax).map((one) => operationOf(one, nameOf));
  return { kind: "txn", count: operations.length, ops };
}

/** Combines the summaries of two groups' parts of one command. Both may also be of the whole command. */
export function joinSummaries<S extends Summary>(one: S, other: Summary): S {
  if (one.kind === "append" && other.kind === "append") {
    return { ...one, logs: [...new Set([...one.logs, ...other.logs])] };
  }
  if (one.kind !== "txn" || other.kind !== "txn" || JSON.stringify(one.ops) === JSON.stringify(other.ops)) {
    return one;
  }
  return { ...one, count: one.count + other.count, ops: [...one.ops, ...other.ops].slice(0, operationsMax) };
}

function operationOf(operation: Operation, nameOf: (group: GroupId) => string): OperationSummary {
  if (operation.kind === "multicast") return { op: operation.kind, group: nameOf(operation.group) };
  if (isOnLog(operation)) {
    return {
      op: operation.kind === "enqueue" ? "append" : operation.kind,
      log: log.plainName(operation.key),
    };
  }
  const names: Readonly<Record<string, string>> = {
    unchanged: "check-range",
    erase: "delete-range",
    update: "put",
  };
  if (operation.kind === "etcd") return { op: `etcd-${operation.action.name}`, ...namedKey(operation.key) };
  const op = "how" in operation ? operation.how : "suffix" in operation ? "add" : operation.kind;
  return { op: names[op] ?? op, ...namedKey(operation.key) };
}

/** Whether a command may use the reserve of a full disk: it frees space, or none is freed without it. */
const usesReserve: Readonly<Record<Summary["kind"], boolean>> = {
  "put": false,
  "add": false,
  "renew": false,
  "delete": true,
  "delete-range": true,
  "expire": true,
  "append": false,
  "schedule": false,
  "slot": false,
  "unschedule": true,
  "create": false,
  "begin": false,
  "replay": false,
  "move-catalog": false,
  "fence-group": false,
  "sweep-logs": true,
  "message": false,
  "trim": true,
  "retain": true,
  // The steps of deleting a log.
  "find-log": true,
  "delete-log": true,
  "unlist": true,
  // Retention deletes only what consumers have finished, so they must be able to continue.
  "take": true,
  "settle": true,
  "seek": true,
  "forget": true,
  "create-consumer": true,
  "delay": true,
  // Only some of these; see `freesSpace`.
  "move": false,
  "move-logs": false,
  "txn": false,
};
const endingMoves: ReadonlySet<number> = new Set([
  moves.opClear,
  moves.opCancel,
  moves.opReclaim,
  moves.opDiscard,
]);
/** A log can leave a group whose disks are full. */
const copyingLogs: ReadonlySet<number> = new Set([
  logMove.opOpen,
  logMove.opCopy,
  logMove.opRemember,
  logMove.opRememberScoped,
]);
/** Kinds of transaction steps. */
const storesNothing: ReadonlySet<string> = new Set([
  "check",
  "unchanged",
  "delete",
  "erase",
  "get",
  "list",
  "done",
  "cancel",
]);

/** Whether the command may use the reserve of a full disk. `command` includes its header. */
export function freesSpace(command: Uint8Array): boolean {
  const service = command[0]! % header.keyedBit;
  const reader = new Reader().reset(command, header.headerBytes, command.byteLength);
  if (command[0]! >= header.keyedBit) header.readKey(reader);
  // Reads and deletions of the keys of a parked command wait for its decision.
  if (service === header.parkingService || service === header.arbiterService) return true;
  if (service === header.txnService) {
    return readTxn(reader)?.every(({ kind }) => storesNothing.has(kind)) ?? false;
  }
  if (service === header.kvService && command[reader.at] === kv.opReadLock) return true;
  if (service === header.kvService && command[reader.at] === kv.opPurge) return true;
  if (service === header.kvService && command[reader.at] === kv.opPurgeThrough) return true;
  if (service === header.kvService && command[reader.at] === opAnnounce) return true;
  if (service === header.kvService && endingMoves.has(reader.u8())) return true;
  if (service === header.logMoveService) return !copyingLogs.has(reader.u8());
  if (service === header.catalogService && reader.u8() === catalog.opRehome) return true;
  const summary = summarize(command, 0, command.byteLength, String);
  return summary !== null && usesReserve[summary.kind];
}

/** Whether the command extends a TTL, settles jobs, or is a keep-alive of the etcd adapter. */
export function isRenewal(command: Uint8Array): boolean {
  const summary = summarize(command, 0, command.byteLength, String);
  if (summary?.kind !== "txn") return summary?.kind === "renew" || summary?.kind === "settle";
  const writes = summary.ops.filter(({ op }) => op !== "check" && op !== "get");
  return summary.count === summary.ops.length && writes.length > 0 &&
    writes.every((step) => step.op === "put" && "key" in step && step.key.startsWith("etcd/leases/renewed/"));
}
