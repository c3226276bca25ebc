/** The options of every call of the library, for the checks of check.ts. The same for an embedded node and a client. */
import type * as api from "../../services/api.ts";
import type { ConnectOptions } from "../client.ts";
import { copyOfOperand, copyOfOptions } from "../copies.ts";
import { asksForDryRun, checking, checkOptions, defined, type Known, warnOnce } from "./check.ts";

/** The options that a method takes as its parameter number `At`. */
type OptionsOf<M extends (...parameters: never[]) => unknown, At extends number> = Known<
  NonNullable<Parameters<M>[At]>
>;

const call: Known<api.CallOptions> = { signal: true, timeoutMs: true, strict: true };
const idempotent: Known<api.IdempotentOptions> = { ...call, idempotencyKey: true };
const read: Known<api.ReadOptions> = { ...call, consistency: true, after: true };

const expiring: Known<api.LastingOptions> = { ...idempotent, ttlMs: true };
const conditional: Known<api.WriteOptions> = {
  ...idempotent,
  ifVersion: defined(
    "ifVersion: undefined, so the write is unconditional; to require that the key is as you read it, " +
      "pass { ifEntry: entry }, which also accepts null",
  ),
  ifEntry: true,
};
const put = { ...conditional, ...expiring };
const kvRead: Known<api.KvReadOptions> = { ...read, at: true };
const bounds = { prefix: true, start: true, end: true } as const;
const scan: Known<api.ScanOptions> = {
  ...kvRead,
  ...bounds,
  limit: true,
  cursor: true,
  reverse: true,
  keysOnly: true,
};
const range: Known<api.WatchRange> = { ...bounds, key: true };
const deleted: Known<api.DeletedRange> = { ...range, everything: true };
const watch: Known<api.WatchOptions> = { after: true, signal: true };
const lock: Known<api.LockOptions> = { ttlMs: true, waitMs: true, signal: true, note: true, onError: true };

const checkedKv = checking<api.Kv>("kv.", {
  get: { takes: [null, kvRead] },
  getMany: { takes: [null, kvRead] },
  read: { takes: [null, kvRead] },
  put: { takes: [null, null, put], effect: "writes" },
  insert: { takes: [null, null, expiring], effect: "writes" },
  update: { takes: [null, null, expiring], effect: "writes" },
  add: { takes: [null, null, expiring], effect: "writes" },
  increment: { takes: [null, null, expiring], effect: "writes" },
  renew: { takes: [null, null, null, call], effect: "writes", returns: warnIfNotRenewed },
  delete: { takes: [null, conditional], effect: "deletes" },
  deleteRange: { takes: [deleted, call], effect: "deletes" },
  lock: { takes: [null, lock] },
  scan: { takes: [scan] },
  list: { takes: [scan] },
  count: { takes: [{ ...kvRead, ...bounds }] },
  watch: { takes: [range, watch] },
});

/** The two hottest calls are written out, so that the engine can inline them. */
function withDirectCalls(kv: api.Kv): api.Kv {
  const checked = checkedKv(kv);
  return {
    ...checked,
    get(key, options) {
      if (options !== undefined) checkOptions("kv.get", options, kvRead);
      return kv.get(copyOfOperand(key), copyOfOptions(options, kvRead));
    },
    put(key, value, options) {
      if (asksForDryRun(options)) return checked.put(key, value, options);
      if (options !== undefined) checkOptions("kv.put", options, put);
      return kv.put(copyOfOperand(key), copyOfOperand(value), copyOfOptions(options, put));
    },
  };
}

async function warnIfNotRenewed(renewal: Promise<api.RenewResult>): Promise<api.RenewResult> {
  const result = await renewal;
  if (result.ok && !result.renewed) {
    warnOnce("kv.renew did nothing, because the key has no TTL; to give it one, put it again with { ttlMs }");
  }
  return result;
}

const ttl: OptionsOf<api.Txn["put"], 2> = { ttlMs: true };

const checkedTxn = checking<api.Txn>("txn.", {
  check: { takes: [] },
  checkValue: { takes: [] },
  checkRange: { takes: [bounds] },
  deleteRange: { takes: [deleted, {}], effect: "adds-deletion" },
  add: { takes: [null, null, { ...ttl, suffix: true }], effect: "prepares" },
  put: { takes: [null, null, ttl], effect: "prepares" },
  delete: { takes: [null, {}], effect: "adds-deletion" },
  increment: { takes: [null, null, ttl], effect: "prepares" },
  sum: { takes: [null, null, ttl], effect: "prepares" },
  min: { takes: [null, null, {}], effect: "prepares" },
  max: { takes: [null, null, {}], effect: "prepares" },
  append: { takes: [null, null, {}], effect: "prepares" },
  get: { takes: [null, {}] },
  list: { takes: [null, null, {}] },
  commit: { takes: [idempotent], effect: "writes" },
});

const leasing = { leaseMs: true, maxTries: true, failures: true } as const;
const take: Known<api.TakeOptions> = { ...call, ...leasing, limit: true, waitMs: true, generation: true };
const consume: Known<api.ConsumeOptions> = { ...leasing, batch: true, onError: true, signal: true };
const seek: Known<api.SeekOptions> = { ...call, unfinished: true, delays: true };
const settlement: Known<api.Settlement> = {
  ...call,
  done: true,
  retry: true,
  afterMs: true,
  release: true,
  extend: true,
  leaseMs: true,
  fail: true,
  reason: true,
  failures: true,
};

const checkedConsumer = checking<api.Consumer>("consumer.", {
  take: { takes: [take], effect: "writes" },
  settle: { takes: [settlement], effect: "writes" },
  info: { takes: [read] },
  seek: { takes: [null, seek], effect: "deletes" },
  forget: { takes: [call], effect: "deletes" },
});

// A retention rejects unknown names itself.
const create: OptionsOf<api.Log["create"], 0> = {
  ...call,
  group: true,
  retention: true,
  consumers: true,
  first: true,
};
const append: Known<api.AppendOptions> = {
  ...idempotent,
  appendedAtMs: true,
  generation: true,
  delayMs: true,
  expect: defined(
    "expect: undefined, so the append is unconditional; pass an offset, or leave the option out",
  ),
};
const logRead: Known<api.LogReadOptions> = {
  ...read,
  from: true,
  limit: true,
  bytes: true,
  generation: true,
  clamp: true,
  waitMs: true,
};
const tail: OptionsOf<api.Log["tail"], 0> = { from: true, generation: true, signal: true };

const checkedLog = checking<api.Log>("log.", {
  create: { takes: [create], effect: "writes" },
  retain: { takes: [null, call], effect: "deletes" },
  delete: { takes: [idempotent], effect: "deletes" },
  info: { takes: [read] },
  append: { takes: [null, append], effect: "writes" },
  appendAll: { takes: [null, append], effect: "writes" },
  read: { takes: [logRead] },
  tail: { takes: [tail] },
  trim: { takes: [null, { ...idempotent, generation: true }], effect: "deletes" },
  delay: { takes: [null, call], effect: "writes" },
  consume: { takes: [null, consume] },
  consumer: { takes: [null, {}], effect: "prepares", returns: checkedConsumer },
  consumers: { takes: [read] },
});

const logs: Known<api.LogsOptions> = { ...read, limit: true, cursor: true };
const appendToSeveral: OptionsOf<api.Carillon["append"], 2> = idempotent;
const multicast: OptionsOf<api.Carillon["multicast"], 2> = idempotent;
const deliveries: OptionsOf<api.Carillon["deliveries"], 1> = { after: true, signal: true, onBegin: true };

type TopLevel = Omit<api.Carillon, "kv" | "fetch" | "close" | typeof Symbol.asyncDispose>;

const checkedTopLevel = checking<TopLevel>("", {
  log: { takes: [null, {}], effect: "prepares", returns: checkedLog },
  txn: { takes: [{}], effect: "prepares", returns: checkedTxn },
  logs: { takes: [logs] },
  append: { takes: [null, null, appendToSeveral], effect: "writes" },
  multicast: { takes: [null, null, multicast], effect: "writes" },
  deliveries: { takes: [null, deliveries] },
  status: { takes: [call] },
});

/** Makes every call of this Carillon check its options. Returns the same object. */
export function withWarnings<T extends api.Carillon>(carillon: T): T {
  Object.assign(carillon, checkedTopLevel(carillon));
  return Object.defineProperty(carillon, "kv", { value: withDirectCalls(carillon.kv) });
}

const connect: Known<ConnectOptions> = {
  token: true,
  ca: true,
  quietMs: true,
  send: true,
  onClose: true,
  batch: true,
  nearest: true,
  backOff: true,
};

export function checkConnectOptions(options: unknown): void {
  checkOptions("open(url)", options, connect);
}
