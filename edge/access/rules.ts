/**
 * The intent of every method of `Service`: which rights it needs and which data it touches. The guarded methods are
 * generated from these tables, and the compiler rejects a table that lacks a method.
 */
import type { Consumer, DeletedRange, Kv, Log, ScanOptions, WatchRange } from "../../services/api.ts";
import { lockPrefix } from "../../services/kv/lock.ts";
import type { AdminService } from "../admin/api.ts";
import {
  type Intent,
  onCatalog,
  onGroups,
  onKey,
  onLogs,
  onQueue,
  onRange,
  readKind,
  toAdminister,
  toBackUp,
  toIdentify,
  toInspectAccess,
  toObserve,
  toReadCommands,
  toReadRanges,
  toRevoke,
} from "./intents.ts";
import type { ServiceCalls } from "./service.ts";

type Rule<Arguments extends unknown[]> = (...args: Arguments) => Intent;

/**
 * A rule takes `Subject` and then the arguments of its method. A member that returns neither a promise nor a stream
 * can have no rule: it has to be guarded by hand, in `guarded.ts`.
 */
export type Rules<T, Subject extends unknown[] = []> = {
  readonly [Name in keyof T]-?: T[Name] extends (...args: infer A) => Promise<unknown>
    ? Rule<[...Subject, ...A]>
    : T[Name] extends (...args: infer A) => AsyncIterable<unknown>
      ? { readonly stream: Rule<[...Subject, ...A]> }
    : never;
};

/** The index of the options of a method whose intent `waits`. */
export function waitOptionsAt(method: string): number {
  return method === "lock" ? 1 : 0;
}

/** `getMany` consists of gets, which pass the boundary separately. */
export const kvRules: Rules<Omit<Kv, "getMany">> = {
  get: (key, options) => onKey(key, readKind(options)),
  read: (key, options) => onKey(key, readKind(options)),
  put: (key) => onKey(key, "write"),
  insert: (key) => onKey(key, "write"),
  update: (key) => onKey(key, "write"),
  add: (prefix) => onRange({ prefix }, "write"),
  increment: (key) => onKey(key, "write"),
  renew: (key) => onKey(key, "write"),
  delete: (key) => onKey(key, "cleanup"),
  deleteRange: toDeleteRange,
  lock: (name) => ({ ...onRange({ prefix: lockPrefix(name) }, "write"), waits: true }),
  scan: toScan,
  list: { stream: toScan },
  count: toScan,
  watch: { stream: (range) => onRange(range, "read") },
};

/** A cursor only narrows the range. Other fields are not bounds of a scan, so they must not narrow what is authorized. */
export function toScan(options: ScanOptions = {}): Intent {
  const { prefix, start, end } = options;
  return onRange({ prefix, start, end } as WatchRange, readKind(options));
}

export function toDeleteRange(range: DeletedRange): Intent {
  const isEverything = (range as { readonly everything?: true } | null)?.everything === true;
  return onRange(isEverything ? {} : range as WatchRange, "cleanup");
}

export const logRules: Rules<Omit<Log, "name" | "consumer">, [log: string]> = {
  create: (log) => onLogs([log], "manage", "write"),
  retain: (log) => onLogs([log], "manage", "cleanup"),
  delete: (log) => onLogs([log], "manage", "cleanup"),
  trim: (log) => onLogs([log], "manage", "cleanup"),
  delay: (log) => onLogs([log], "manage", "write"),
  append: (log) => onLogs([log], "append", "write"),
  appendAll: (log) => onLogs([log], "append", "write"),
  info: (log, options) => onLogs([log], "read", readKind(options)),
  read: (log, options) => ({ ...onLogs([log], "read", readKind(options)), waits: Boolean(options?.waitMs) }),
  tail: { stream: (log) => onLogs([log], "read", "read") },
  consumers: (log, options) => onLogs([log], "read", readKind(options)),
  consume: { stream: (log, _, options) => onQueue(log, options?.failures) },
};

export const consumerRules: Rules<Omit<Consumer, "name">, [log: string]> = {
  take: (log, options) => ({ ...onQueue(log, options?.failures), waits: Boolean(options?.waitMs) }),
  settle: (log, settlement) => onQueue(log, settlement?.failures),
  seek: (log) => onQueue(log),
  forget: (log) => onQueue(log),
  info: (log, options) => onLogs([log], "read", readKind(options)),
};

export const serviceRules: Rules<ServiceCalls> = {
  logs: (options) => onCatalog(readKind(options)),
  append: (logs) => onLogs(logs, "append", "write"),
  multicast: (groups) => onGroups(groups, "send"),
  deliveries: { stream: (groups) => onGroups(groups, "listen") },
  commands: { stream: toReadCommands },
  linearizablePosition: toReadRanges,
  backup: () => toBackUp,
  status: () => toObserve,
  telemetry: () => toObserve,
};

export const adminRules: Rules<AdminService> = {
  config: () => toObserve,
  recoveryStatus: () => toObserve,
  links: () => toObserve,
  events: () => toObserve,
  followEvents: { stream: () => toObserve },
  inviteNode: () => toAdminister,
  removeNode: () => toAdminister,
  replaceNode: () => toAdminister,
  drainNode: () => toAdminister,
  undrainNode: () => toAdminister,
  addRegion: () => toAdminister,
  setRegion: () => toAdminister,
  removeRegion: () => toAdminister,
  addGroup: () => toAdminister,
  setGroup: () => toAdminister,
  removeGroup: () => toAdminister,
  moveKeys: () => toAdminister,
  cancelMoves: () => toAdminister,
  moveLogs: () => toAdminister,
  cancelLogMoves: () => toAdminister,
  splitKeys: () => toAdminister,
  mergeKeys: () => toAdminister,
  forceRecovery: () => toAdminister,
  finishRecovery: () => toAdminister,
  whoami: () => toIdentify,
  credentials: () => toInspectAccess,
  writes: () => toInspectAccess,
  audit: () => toInspectAccess,
  createToken: () => toAdminister,
  importCredentials: () => toAdminister,
  revokeCredential: () => toRevoke,
};
