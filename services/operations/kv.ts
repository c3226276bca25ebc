/** The operations of the key-value store. */
import type * as api from "../api.ts";
import type { PurgingKv as Kv } from "../api.ts";
import { lockPrefix } from "../kv/lock_prefix.ts";
import { type ArgsOf, type Invoker, type Operations, operationsOf, type ResultOf } from "./operation.ts";
import { call, defined, flag, idempotent, isIdempotent, type Known, read, signal } from "./options.ts";

export const bounds: Known<api.KeyBounds> = { prefix: true, start: true, end: true };
const range: Known<api.WatchRange> = { ...bounds, key: true };
export const deletedRange: Known<api.DeletedRange> = { ...range, everything: true };

const kvRead: Known<api.KvReadOptions> = { ...read, at: true };
const liveRead: Known<api.LiveReadOptions> = { ...kvRead, live: true };
const expiring: Known<api.LastingOptions> = { ...idempotent, ttlMs: true };
const replacing: Known<api.ReplacingOptions> = {
  ...expiring,
  keepTtl: (value, call) =>
    value === undefined || value === false ? null : `${call} takes only keepTtl: false. An update or a ` +
      "compare-and-set keeps the TTL without the option, and txn().put takes keepTtl: true",
};
const watching: Known<api.RenewalWatchOptions> = {
  after: true,
  signal,
  onStalled: true,
  onReconnect: true,
  renewals: true,
};
const conditional: Known<api.WriteOptions> = {
  ...idempotent,
  ifVersion: defined(
    "ifVersion: undefined, so the write is unconditional; to require that the key is as you read it, " +
      "pass { ifEntry: entry }, which also accepts null",
  ),
  ifEntry: true,
};
const scan: Known<api.ScanOptions> = {
  ...liveRead,
  ...bounds,
  limit: true,
  cursor: true,
  reverse: true,
  keysOnly: true,
};

const reads = { right: "read", effect: "read" } as const;
const writes = { right: "write", effect: "write" } as const;
const puts = { ...writes, scope: "key", isOneCommand: true } as const;

export const kvOperations: Operations<Kv> = operationsOf<Kv>("kv.", {
  get: { ...reads, scope: "key", parameters: ["key"], options: kvRead },
  // It consists of gets, which are authorized and dispatched separately.
  getMany: { ...reads, scope: () => ({}), parameters: ["other"], options: liveRead },
  read: { ...reads, verb: "get", scope: "key", parameters: ["key"], options: kvRead },
  put: { ...puts, verb: "put", parameters: ["key", "value"], options: { ...conditional, ...replacing } },
  insert: { ...puts, verb: "insert", parameters: ["key", "value"], options: expiring },
  update: { ...puts, verb: "update", parameters: ["key", "value"], options: replacing },
  add: { ...writes, verb: "add", scope: "prefix", parameters: ["key", "value"], options: expiring },
  delete: {
    ...writes,
    verb: "delete",
    deletes: true,
    scope: "key",
    parameters: ["key"],
    options: conditional,
  },
  increment: { ...writes, verb: "increment", scope: "key", parameters: ["key", "by"], options: expiring },
  renew: {
    right: "write",
    effect: "repeatable",
    verb: "renew",
    isRenewal: true,
    scope: "key",
    parameters: ["key", "version", "ttlMs"],
    options: call,
    refusesKey: ["renew", isIdempotent],
  },
  deleteRange: {
    ...writes,
    isStepwise: true,
    deletes: true,
    scope: erased,
    parameters: [deletedRange],
    options: { ...call, paged: true, insist: flag },
    refusesKey: ["delete a range of keys", "a retry would also delete keys written since"],
  },
  revert: {
    ...writes,
    isStepwise: true,
    deletes: true,
    scope: erased,
    parameters: [deletedRange, "moment"],
    options: { ...call, dryRun: flag, paged: true, cursor: true, insist: flag },
    refusesKey: ["revert keys", "a revert to a position is safe to repeat"],
  },
  purge: {
    right: "purge",
    isStepwise: true,
    effect: "repeatable",
    deletes: true,
    scope: erased,
    parameters: [deletedRange],
    options: { ...call, insist: flag },
    refusesKey: ["purge keys", "a purge is safe to repeat"],
  },
  lock: {
    right: "write",
    effect: "ongoing",
    scope: (name) => ({ prefix: lockPrefix(name) }),
    parameters: ["other"],
    options: { ttlMs: true, waitMs: true, signal, note: true, onError: true },
  },
  scan: { ...reads, verb: "scan", scope: scanned, parameters: [], options: scan },
  list: { ...reads, isStream: true, scope: scanned, parameters: [], options: scan },
  count: { ...reads, verb: "count", scope: scanned, parameters: [], options: { ...kvRead, ...bounds } },
  watch: {
    ...reads,
    isStream: true,
    scope: (range) => range,
    parameters: [range],
    options: watching,
  },
});

/** A cursor only narrows the range. Other fields are not bounds of a scan, so they must not narrow what is authorized. */
function scanned({ prefix, start, end }: api.KeyBounds = {}): api.WatchRange {
  return { prefix, start, end } as api.WatchRange;
}

function erased(range: api.DeletedRange | api.WatchRange): api.WatchRange {
  const isEverything = (range as { readonly everything?: true } | null)?.everything === true;
  return isEverything ? {} : range as api.WatchRange;
}

/** A `Kv` whose calls go to an invoker. */
export class InvokedKv implements Kv {
  readonly #invoker: Invoker;

  constructor(invoker: Invoker) {
    this.#invoker = invoker;
  }

  get(...args: ArgsOf<Kv, "get">): ResultOf<Kv, "get"> {
    return this.#invoker.invoke(kvOperations.get, args);
  }

  getMany(...args: ArgsOf<Kv, "getMany">): ResultOf<Kv, "getMany"> {
    return this.#invoker.invoke(kvOperations.getMany, args);
  }

  read(...args: ArgsOf<Kv, "read">): ResultOf<Kv, "read"> {
    return this.#invoker.invoke(kvOperations.read, args);
  }

  put(...args: ArgsOf<Kv, "put">): ResultOf<Kv, "put"> {
    return this.#invoker.invoke(kvOperations.put, args);
  }

  insert(...args: ArgsOf<Kv, "insert">): ResultOf<Kv, "insert"> {
    return this.#invoker.invoke(kvOperations.insert, args);
  }

  update(...args: ArgsOf<Kv, "update">): ResultOf<Kv, "update"> {
    return this.#invoker.invoke(kvOperations.update, args);
  }

  add(...args: ArgsOf<Kv, "add">): ResultOf<Kv, "add"> {
    return this.#invoker.invoke(kvOperations.add, args);
  }

  increment(...args: ArgsOf<Kv, "increment">): ResultOf<Kv, "increment"> {
    return this.#invoker.invoke(kvOperations.increment, args);
  }

  renew(...args: ArgsOf<Kv, "renew">): ResultOf<Kv, "renew"> {
    return this.#invoker.invoke(kvOperations.renew, args);
  }

  delete(...args: ArgsOf<Kv, "delete">): ResultOf<Kv, "delete"> {
    return this.#invoker.invoke(kvOperations.delete, args);
  }

  deleteRange(...args: ArgsOf<Kv, "deleteRange">): ResultOf<Kv, "deleteRange"> {
    return this.#invoker.invoke(kvOperations.deleteRange, args);
  }

  revert(...args: ArgsOf<Kv, "revert">): ResultOf<Kv, "revert"> {
    return this.#invoker.invoke(kvOperations.revert, args);
  }

  purge(...args: ArgsOf<Kv, "purge">): ResultOf<Kv, "purge"> {
    return this.#invoker.invoke(kvOperations.purge, args);
  }

  lock(...args: ArgsOf<Kv, "lock">): ResultOf<Kv, "lock"> {
    return this.#invoker.invoke(kvOperations.lock, args);
  }

  scan(...args: ArgsOf<Kv, "scan">): ResultOf<Kv, "scan"> {
    return this.#invoker.invoke(kvOperations.scan, args);
  }

  list(...args: ArgsOf<Kv, "list">): ResultOf<Kv, "list"> {
    return this.#invoker.invoke(kvOperations.list, args);
  }

  count(...args: ArgsOf<Kv, "count">): ResultOf<Kv, "count"> {
    return this.#invoker.invoke(kvOperations.count, args);
  }

  watch(...args: ArgsOf<Kv, "watch">): ResultOf<Kv, "watch"> {
    return this.#invoker.invoke(kvOperations.watch, args);
  }
}
