/**
 * Sessions, for an embedded node and for the client (docs/design/reads.md). A session is the latest position in the results of its
 * calls. Its reads pass that on in the option `session`, which services/call/reads/freshness.ts serves.
 */
import { CarillonError } from "../../core/errors.ts";
import { formatPosition, start } from "../../core/position.ts";
import type * as api from "../../services/api.ts";
import type { ClientOrder } from "../../services/call/ordering/client_order.ts";
import { parseAfter } from "../../services/call/arguments/parse.ts";
import type { Pausing } from "../../services/call/pacing/rate_pacer.ts";
import { isStrictRead } from "../../services/call/arguments/strict_read.ts";
import type { TakeSnapshot } from "../../services/dispatch/gather/snapshot.ts";
import { getTogether } from "../../services/kv/get_many.ts";
import { list } from "../../services/kv/list.ts";
import { carillonOperations } from "../../services/operations/carillon.ts";
import { InvokedKv } from "../../services/operations/kv.ts";
import { InvokedConsumer, InvokedLog } from "../../services/operations/log.ts";
import { callOn, type Invoker, type Operation, optionsIn } from "../../services/operations/operation.ts";
import type { Platform } from "../util/timer.ts";
import { transact } from "./transact.ts";

/** What a session passes its calls to. */
export interface Calls extends Omit<api.Session, "transact" | "sessionToken"> {
  readonly snapshot: TakeSnapshot;
  readonly callers?: Callers & Pausing;
  /** That of an embedded node. */
  readonly clientOrder?: Pick<ClientOrder, "followSession" | "withEnd">;
  readonly samples?: Samples;
}

/** How an embedded node's balancer learns of the calls (edge/access/key_samples.ts). */
interface Samples {
  readonly isSharded: boolean;
  note(operation: Operation, args: unknown[], result: Promise<unknown>, timer: undefined, log: string): void;
}

/** How the client keeps the parts of a call with their caller (docs/design/calls.md). */
interface Callers {
  together<T>(start: () => T): T;
  owned<S extends AsyncIterator<unknown>>(stream: S): S;
  /** The writes that `start` makes before it returns are ordered after the token. */
  inSession<T>(token: string, start: () => T): T;
}

const oneCaller: Callers = {
  together: (start) => start(),
  owned: (stream) => stream,
  inSession: (_, start) => start(),
};

/** `node` and `client`: the session of a handle that `open` returns, which only its `session` reads use. `user`: all reads use it by default. */
type Kind = "node" | "client" | "user";

const empty: string = formatPosition(start);

export class TrackedSession implements api.Session {
  readonly kv: api.PurgingKv;
  readonly #calls: Calls;
  readonly #platform: Platform;
  readonly #state: State;
  readonly #invoker: Invoker;

  constructor(calls: Calls, platform: Platform, kind: Kind, token: string = empty) {
    this.#calls = calls;
    this.#platform = platform;
    this.#state = new State(kind, token, calls);
    this.#invoker = new Tracker(calls, this.#state);
    this.kv = new TrackedKv(calls.kv, this.#state, calls.callers);
  }

  /** Throws `bad-position`. */
  session(token?: string | null): api.Session {
    if (token) parseAfter(token);
    return new TrackedSession(this.#calls, this.#platform, "user", token || empty);
  }

  sessionToken(): string {
    return this.#state.token;
  }

  log(name: string): api.Queue {
    return new TrackedLog(this.#calls.log(name), this.#state);
  }

  txn(): api.NewTxn {
    const txn: api.Txn = this.#calls.txn();
    const { commit } = txn;
    txn.commit = (options) => this.#state.write((options) => commit.call(txn, options), options);
    return txn;
  }

  transact<T>(body: (tx: api.Transaction) => T | Promise<T>, options?: api.IdempotentOptions): Promise<T> {
    // Reads at a position do not advance the session, so the snapshot does.
    const snapshot: TakeSnapshot = (...args) => this.#calls.snapshot(...args).then(this.#state.observe);
    return transact({ kv: this.kv, txn: () => this.txn(), snapshot }, this.#platform, body, options);
  }

  logs(...args: Parameters<Calls["logs"]>): ReturnType<Calls["logs"]> {
    return this.#invoker.invoke(carillonOperations.logs, args);
  }

  append(...args: Parameters<Calls["append"]>): ReturnType<Calls["append"]> {
    return this.#invoker.invoke(carillonOperations.append, args);
  }

  multicast(...args: Parameters<Calls["multicast"]>): ReturnType<Calls["multicast"]> {
    return this.#invoker.invoke(carillonOperations.multicast, args);
  }
}

/** The fields of a result that hold a position. */
interface Positioned {
  readonly position?: api.Version;
  readonly version?: api.Version;
}

class State {
  readonly kind: Kind;
  readonly samples: Samples | undefined;
  token: string;
  /** The token with which the session began. The node or the client has seen every later position itself. */
  readonly #given: string;
  readonly #calls: Calls;

  constructor(kind: Kind, token: string, calls: Calls) {
    this.kind = kind;
    this.samples = calls.samples;
    this.token = this.#given = token;
    this.#calls = calls;
  }

  /** Orders a write after the session's earlier calls, which another process may have made. */
  write<T>(
    start: (options: api.CallOptions | undefined) => Promise<T>,
    options: api.CallOptions | undefined,
    isStepwise = false,
  ): Promise<T> {
    if (this.#given === empty) return start(options).then(this.observe, this.#failed);
    const { callers = oneCaller, clientOrder } = this.#calls;
    const following = clientOrder?.followSession(
      parseAfter(this.#given),
      () => options?.timeoutMs ?? Infinity,
    );
    const ending = following === undefined || isStepwise ? options : clientOrder!.withEnd(options);
    const run = (): Promise<T> => start(ending);
    return (following?.then(run) ?? callers.inSession(this.#given, run)).then(this.observe, this.#failed);
  }

  /** A write that was applied without its results has its position in the error. */
  readonly #failed = (error: unknown): never => {
    if (error instanceof CarillonError && error.outcome === "applied") this.observe(error.facts);
    throw error;
  };

  readonly observe = <T>(result: T): T => {
    if (Array.isArray(result)) result.forEach(this.observe);
    else {
      const position = (result as Positioned | null)?.position ?? (result as Positioned | null)?.version;
      if (position !== undefined && position > this.token) this.token = position;
    }
    return result;
  };

  /** Whether a read with these options has to reflect the session, and need not reflect more. */
  covers(options: api.KvReadOptions | undefined): boolean {
    if (options?.at !== undefined) return false;
    if (options?.session !== undefined) {
      return options.consistency === undefined && options.after !== undefined;
    }
    if (options?.consistency === "session") return options.after === undefined;
    return this.kind === "user" && options?.consistency === undefined;
  }

  /** The consistency is left out, so that a node that ignores the token reads linearizably. */
  optionsFor(options: api.ReadOptions | undefined): api.ReadOptions {
    const { consistency: _, ...rest } = options ?? {};
    const token = rest.session ?? this.token;
    // The client sends `after` only with a consistency.
    const session = rest.after !== undefined && rest.after > token ? rest.after : token;
    if (session !== empty || rest.session !== undefined) return { ...rest, session };
    return rest.maxStalenessMs === undefined ? { ...rest, consistency: "session" } : rest;
  }
}

/** A read of the past may be ahead of the present, and a `local` one should cost nothing more. */
function isOutside(options: api.KvReadOptions | undefined): boolean {
  return options?.consistency === "local" && options.strict !== true || options?.at !== undefined;
}

class Tracker implements Invoker {
  readonly #target: object;
  readonly #state: State;
  readonly #log: string;

  /** `log`: the log that the target belongs to. */
  constructor(target: object, state: State, log: string = "") {
    this.#target = target;
    this.#state = state;
    this.#log = log;
  }

  invoke<Args extends unknown[], Result>(operation: Operation<Args, Result>, args: Args): Result {
    const { effect, isStream, parameters } = operation;
    if (isStream || effect === "ongoing") return callOn(this.#target, operation, args);
    const options = optionsIn<api.KvReadOptions>(operation, args);
    if (effect !== "read") {
      const start = (ending: api.CallOptions | undefined): Promise<unknown> => {
        if (ending !== options) args[parameters.length] = ending;
        return this.#call(operation, args);
      };
      return this.#state.write(start, options, operation.isStepwise) as Result;
    }
    if (isOutside(options)) return this.#call(operation, args) as Result;
    if (!isStrictRead(options) && this.#state.covers(options)) {
      args[parameters.length] = this.#state.optionsFor(options);
    }
    return this.#call(operation, args).then(this.#state.observe) as Result;
  }

  #call(operation: Operation, args: unknown[]): Promise<unknown> {
    const result = callOn<Promise<unknown>>(this.#target, operation, args);
    const { samples } = this.#state;
    if (samples?.isSharded) samples.note(operation, args, result, undefined, this.#log);
    return result;
  }
}

/** These results lack the position of the read, so they are made of calls that have it. */
class TrackedKv extends InvokedKv {
  readonly #callers: Callers;
  readonly #pausing: Pausing | undefined;

  constructor(kv: api.Kv, state: State, callers: Calls["callers"]) {
    super(new Tracker(kv, state));
    this.#callers = callers ?? oneCaller;
    this.#pausing = callers;
  }

  override get(key: api.Key, options?: api.KvReadOptions): Promise<api.Entry | null> {
    if (isOutside(options)) return super.get(key, options);
    return this.read(key, options).then(({ entry }) => entry);
  }

  override getMany(keys: readonly api.Key[], options?: api.LiveReadOptions): Promise<(api.Entry | null)[]> {
    if (isOutside(options)) return super.getMany(keys, options);
    return this.#callers.together(() => getTogether(this, keys, options, this.#pausing));
  }

  override list(options?: api.ScanOptions): AsyncIterable<api.Entry> {
    if (isOutside(options)) return super.list(options);
    return this.#callers.owned(list(this, options, this.#pausing));
  }
}

class TrackedLog extends InvokedLog {
  readonly #log: api.Log;
  readonly #state: State;

  constructor(log: api.Log, state: State) {
    super(log.name, new Tracker(log, state, log.name));
    this.#log = log;
    this.#state = state;
  }

  consumer(name: string): api.Consumer {
    const consumer = this.#log.consumer(name);
    return new InvokedConsumer(consumer.name, new Tracker(consumer, this.#state, this.name));
  }

  work(...args: Parameters<api.Queue["work"]>): api.Worker {
    return (this.#log as api.Queue).work(...args);
  }
}
