/**
 * The store, logs and transactions that callers get: they work whether or not this node has the data. The methods that
 * are written here gather from several groups, or consist of other calls. All others go to the dispatcher.
 */
import { CarillonError, restated } from "../../core/errors.ts";
import { formatPosition } from "../../core/position.ts";
import type * as api from "../api.ts";
import { clusterValueBytesMax } from "../limits.ts";
import type { Context } from "../call/context.ts";
import { Gate, gateOf } from "../call/gate.ts";
import { Partitions, partitionsOf } from "../call/partitions.ts";
import { passedByAll } from "../call/ordering/strict.ts";
import { tightened } from "../call/arguments/strict_read.ts";
import { commandsSuffix, erasedPartitionsPrefix, hashedKey } from "../erasure/hashed_keys.ts";
import { asOf, positionAt } from "../kv/as_of.ts";
import { deleteRange } from "./gather/delete_range.ts";
import { KvEntry } from "../kv/entry.ts";
import { listingPage } from "./gather/listing.ts";
import { purge } from "./gather/purge.ts";
import { gatherCount, gatherPage } from "./gather/reads.ts";
import { revert } from "./gather/revert.ts";
import { watch } from "./gather/watch.ts";
import { getTogether } from "../kv/get_many.ts";
import { list } from "../kv/list.ts";
import { takeLock } from "../kv/lock.ts";
import { parseScan } from "../kv/scan.ts";
import { parseConsumer, parseLogName } from "../log/names.ts";
import { parseBounds } from "../machines/keys.ts";
import { type CarillonCalls, carillonOperations, InvokedTxn } from "../operations/carillon.ts";
import { InvokedKv, kvOperations } from "../operations/kv.ts";
import { InvokedConsumer, InvokedLog } from "../operations/log.ts";
import { type Invoker, Runner, runOn } from "../operations/operation.ts";
import { consume, type WorkerHost } from "../queue/consume.ts";
import { takeRemotely } from "../queue/remote_take.ts";
import { work, type WorkerCalls } from "../queue/worker.ts";
import { tail } from "./gather/tail.ts";
import { Dispatcher } from "./dispatcher.ts";
import { RestoreDispatcher } from "./restore_dispatcher.ts";
import type { Subject } from "./subject.ts";
import { IncrementingKv } from "./txn/increment.ts";

export function dispatched(
  context: Context,
):
  & Pick<api.Queues, "log">
  & api.Purging
  & Pick<api.Carillon, "txn" | "logs" | "append" | "multicast">
  & Pick<CarillonCalls, "commit"> {
  const dispatcher = dispatcherOf(context, "logs");
  return {
    kv: new DispatchedKv(
      context,
      partitionsOf(context.orderer.topology),
      dispatcherOf(context, "kv"),
      gateOf(context),
    ),
    txn: () => new InvokedTxn(dispatcher, context),
    commit: (...args) => dispatcher.invoke(carillonOperations.commit, args),
    log: (name) => new DispatchedLog(context, parseLogName(name)),
    logs: (...args) => dispatcher.invoke(carillonOperations.logs, args),
    append: (...args) => dispatcher.invoke(carillonOperations.append, args),
    multicast: (...args) => dispatcher.invoke(carillonOperations.multicast, args),
  };
}

/** The store of the configuration group, which every node replicates. Null if the cluster has none. */
export function clusterKv(context: Context): api.Kv | null {
  const { topology } = context.orderer;
  if (topology.meta === undefined) return null;
  const partitions = new Partitions({ ...topology, groups: [topology.meta] });
  const limits = { ...context.limits, valueBytesMax: clusterValueBytesMax };
  // A copy would call the context's getters before their values exist.
  const widened: Context = Object.create(context, { limits: { value: limits } });
  // The node learns its cluster from this store, so it has a gate that never closes.
  return new DispatchedKv(
    context,
    partitions,
    new Runner(new IncrementingKv(widened, partitions)),
    new Gate(context),
  );
}

function dispatcherOf(context: Context, subject: Subject): Invoker {
  return context.obeysQuotas ? new Dispatcher(context, subject) : new RestoreDispatcher(context, subject);
}

class DispatchedKv extends InvokedKv {
  readonly #context: Context;
  readonly #partitions: Partitions;
  readonly #gate: Gate;

  constructor(context: Context, partitions: Partitions, invoker: Invoker, gate: Gate) {
    super(invoker);
    this.#context = context;
    this.#partitions = partitions;
    this.#gate = gate;
  }

  override get(key: api.Key, options?: api.KvReadOptions): Promise<api.Entry | null> {
    if (options?.at === undefined) return super.get(key, options);
    return asOf(this.#context, options, (options) => super.get(key, options));
  }

  override read(key: api.Key, options?: api.KvReadOptions): ReturnType<api.Kv["read"]> {
    if (options?.at === undefined) return super.read(key, options);
    return asOf(this.#context, options, (options) => super.read(key, options));
  }

  override getMany(keys: readonly api.Key[], options?: api.LiveReadOptions): Promise<(api.Entry | null)[]> {
    return getTogether(this, keys, options);
  }

  override deleteRange(range: api.DeletedRange, options?: api.DeleteRangeOptions): Promise<api.RangeDeleted> {
    const gathered: Pick<api.Kv, "deleteRange"> = {
      deleteRange: (range, options) =>
        this.#gate.pass(
          () => "delete these keys",
          options,
          (options) => deleteRange(this.#context, this.#partitions, range, options),
        ),
    };
    return runOn(gathered, kvOperations.deleteRange, [range, options]);
  }

  override revert(...args: Parameters<api.Kv["revert"]>): Promise<api.Reverted> {
    const context = this.#context;
    const newTxn = (): api.Txn => new InvokedTxn(dispatcherOf(context, "logs"), context);
    const gathered: Pick<api.Kv, "revert"> = {
      revert: (...args) =>
        this.#gate.pass(
          () => "revert these keys",
          args[2],
          (options) => revert(context, this, newTxn, args[0], args[1], options),
        ),
    };
    return runOn(gathered, kvOperations.revert, args);
  }

  override purge(...args: Parameters<api.PurgingKv["purge"]>): Promise<api.Purged> {
    const gathered: Pick<api.PurgingKv, "purge"> = {
      purge: (...args) =>
        this.#gate.pass(
          () => "purge these keys",
          args[1],
          (options) => purge(this.#context, args[0], options),
        ),
    };
    return runOn(gathered, kvOperations.purge, args);
  }

  override async lock(name: string, options?: api.LockOptions): Promise<api.Lock> {
    const { after, activities } = this.#context;
    return await takeLock(this, after, name, options, undefined, activities);
  }

  override scan(options?: api.ScanOptions): Promise<api.Page> {
    // The configuration group's readers are internal, and need no snapshot.
    if (this.#partitions !== partitionsOf(this.#context.orderer.topology)) return this.#scan(options);
    return this.#gate.pass(
      () => "scan",
      options ?? {},
      (options) => listingPage(this.#context, options, (options) => this.#scan(options)),
    );
  }

  async #scan(options?: api.ScanOptions): Promise<api.Page> {
    const scan = parseScan(options, this.#context.limits);
    const { entries, cursor, position } = await gatherPage(
      this.#context,
      this.#partitions,
      scan,
      tightened(options),
    );
    await passedByAll(this.#context, position, "none", () => "scan", options);
    return {
      entries: entries.map((entry) => new KvEntry(entry, this.#context)),
      cursor,
      position: formatPosition(position),
    };
  }

  override list(options?: api.ScanOptions): AsyncIterable<api.Entry> {
    return list(this, options);
  }

  override count(options?: api.CountOptions): Promise<api.Counted> {
    return this.#gate.pass(() => "count keys", options, (options) => this.#count(options));
  }

  async #count(options?: api.CountOptions): Promise<api.Counted> {
    const range = parseBounds(options ?? {}, this.#context.limits);
    const counted = await asOf(
      this.#context,
      options,
      (options) => gatherCount(this.#context, this.#partitions, range, tightened(options)),
    );
    await passedByAll(this.#context, counted.position, "none", () => "count keys", options);
    return { count: counted.count, position: formatPosition(counted.position) };
  }

  override watch(range: api.WatchRange, options?: api.WatchOptions): api.Watch {
    if (options?.after !== undefined) {
      options = { ...options, after: positionAt(this.#context, options.after) };
    }
    return watch(this.#context, this.#partitions, this.#gate, range, options);
  }
}

class DispatchedLog extends InvokedLog {
  readonly #context: Context;

  constructor(context: Context, name: string) {
    super(name, dispatcherOf(context, { log: name }));
    this.#context = context;
  }

  consumer(name: string): api.Consumer {
    return new DispatchedConsumer(this.#context, this.name, name);
  }

  /** Tells a state machine's replica, which may read only its own logs, that `erase` has deleted them. */
  override info(...args: Parameters<api.Log["info"]>): Promise<api.LogInfo> {
    if (!this.name.endsWith(commandsSuffix)) return super.info(...args);
    return super.info(...args).catch(async (error: unknown) => {
      if (!(error instanceof CarillonError) || error.code !== "not-found") throw error;
      const key = hashedKey(erasedPartitionsPrefix, this.name);
      const { signal, timeoutMs, consistency } = args[0] ?? {};
      const options = {
        ...signal && { signal },
        ...timeoutMs !== undefined && { timeoutMs },
        ...consistency === "local" && { consistency },
      };
      const isErased = Boolean(await clusterKv(this.#context)?.get(key, options));
      throw isErased ? restated(error, error.message, { facts: { isErased } }) : error;
    });
  }

  override tail(options?: api.TailOptions): AsyncIterable<api.LogRecord> {
    return tail(this.#context, this, options);
  }

  override consume(consumer: string, options: api.ConsumeOptions = {}): AsyncIterableIterator<api.LeasedJob> {
    return consume(this.consumer(consumer), this.name, options, hostOf(this.#context));
  }

  work(...[consumer, handler, options]: Parameters<api.Queue["work"]>): api.Worker {
    const own = this.consumer(consumer);
    const calls: WorkerCalls = {
      take: (wanted) => own.take(wanted),
      settle: (settlement) => own.settle(settlement),
      jobs: (wanted) => this.jobs(wanted),
    };
    return work(calls, this.name, handler, options ?? {}, hostOf(this.#context));
  }
}

class DispatchedConsumer extends InvokedConsumer {
  readonly #context: Context;
  readonly #log: string;

  constructor(context: Context, log: string, name: string) {
    super(name, dispatcherOf(context, { log, consumer: parseConsumer(name) }));
    this.#log = log;
    this.#context = context;
  }

  override async take(options?: api.TakeOptions): Promise<api.Taken> {
    const taken = await this.#take(options);
    for (const job of taken.jobs) Object.assign(job, { log: this.#log, consumer: this.name });
    return taken;
  }

  #take(options?: api.TakeOptions): Promise<api.Taken> {
    if (!this.#context.peers.isNeeded || options?.signal === undefined) return super.take(options);
    return takeRemotely(
      { take: (one) => super.take(one), settle: (one) => this.settle(one) },
      options,
      this.#context,
    );
  }
}

function hostOf({ platform, mono, activities, requests }: Context): WorkerHost {
  return {
    platform,
    mono,
    activities,
    get isClosed() {
      return requests.closed;
    },
  };
}
