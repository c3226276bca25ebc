/** The handle of a mirror: it checks the arguments, runs the copier, and tells the program how far that has got. */
import { CarillonError } from "../../core/errors.ts";
import { extended } from "../../core/reasons.ts";
import type { Carillon, Entry, Version, WatchRange } from "../../services/api.ts";
import type { Platform } from "../util/timer.ts";
import { checkOptions, warnOnce } from "../util/warnings.ts";
import type { Mirror, MirrorOptions, MirrorSink, MirrorStatus, SyncOptions } from "./api.ts";
import { Copier } from "./copier.ts";
import { mapSink } from "./map_sink.ts";

/** A write in the range arrives by itself within this time. For any other, `sync` then asks the cluster. */
const arrivalMs = 100;

/** The stop signal of each sink's latest mirror. A load replaces the whole copy, so two mirrors would erase each other's keys. */
const owners = new WeakMap<object, AbortSignal>();

/** A pending `sync`. */
interface Waiter {
  isReached(): boolean;
  /** Without an error, the call resolves. */
  end(failure?: { readonly error: unknown }): void;
}

export class RunningMirror implements Mirror {
  readonly ready: Promise<void>;
  readonly #ended: Promise<void>;
  readonly #platform: Platform;
  readonly #options: MirrorOptions;
  readonly #copier: Copier;
  readonly #stop = new AbortController();
  readonly #waiters = new Set<Waiter>();
  #status: MirrorStatus = { state: "loading" };
  /** Whether the program learns of a failure. */
  #isObserved: boolean;
  #resolveReady = (): void => {};
  #rejectReady: (error: unknown) => void = () => {};

  /** Throws `bad-request`. */
  constructor(
    platform: Platform,
    carillon: Pick<Carillon, "kv">,
    range: WatchRange,
    sink: MirrorSink | Map<string, Entry>,
    options: MirrorOptions,
  ) {
    checkOptions("mirror", options, { onChange: true, onStatus: true, heartbeatMs: true, signal: true });
    const { heartbeatMs = 30_000, onStatus, signal } = options;
    if (typeof carillon?.kv?.watch !== "function") throw invalid("pass the result of await open() first");
    if (!(heartbeatMs >= 100)) throw invalid(`heartbeatMs is ${heartbeatMs}, and must be at least 100`);
    this.#platform = platform;
    this.#options = options;
    this.#isObserved = onStatus !== undefined;
    this.#copier = new Copier({
      kv: carillon.kv,
      range: parseRange(range),
      sink: parseSink(sink),
      platform,
      heartbeatMs,
      signal: this.#stop.signal,
      onStatus: (status) => this.#report(status),
      onCommit: (changes) => {
        if (changes === null || changes.length > 0) options.onChange?.(changes);
        for (const waiter of this.#waiters) if (waiter.isReached()) waiter.end();
      },
    });
    if (owners.get(sink)?.aborted === false) {
      throw invalid("another mirror writes to this sink; close that one first, or give each its own");
    }
    owners.set(sink, this.#stop.signal);
    this.ready = new Promise((resolve, reject) =>
      [this.#resolveReady, this.#rejectReady] = [resolve, reject]
    );
    signal?.addEventListener("abort", this.#abort);
    if (signal?.aborted) this.#abort();
    // The sink and the callbacks may refer to the handle, so they are not called before it is returned.
    this.#ended = Promise.resolve().then(() => this.#run());
    // A program need not await either.
    for (const promise of [this.ready, this.#ended]) promise.catch(() => {});
  }

  get done(): Promise<void> {
    this.#isObserved = true;
    return this.#ended.then();
  }

  get status(): MirrorStatus {
    return this.#status;
  }

  get position(): Version | null {
    return this.#copier.position;
  }

  sync(options: SyncOptions = {}): Promise<void> {
    const [copier, { clock }] = [this.#copier, this.#platform];
    return new Promise((resolve, reject) => {
      checkOptions("mirror.sync", options, { after: true, timeoutMs: true, signal: true });
      const { after, timeoutMs = 10_000, signal } = options;
      if (after !== undefined && !(typeof after === "string" && /^[0-9a-f]{20}$/.test(after))) {
        throw unsynced("bad-position", "after is not a position; pass the version or position of a result");
      }
      if (!(timeoutMs >= 0)) {
        throw unsynced("bad-request", `timeoutMs is ${timeoutMs}, and must be a duration`);
      }
      if (this.#status.state === "stopped") throw this.#status.error ?? closed();
      let needed = after === undefined ? copier.confirm() : Infinity;
      const cancelConfirm = clock.after(
        after === undefined ? Infinity : arrivalMs,
        () => needed = copier.confirm(),
      );
      const cancelTimeout = clock.after(timeoutMs, () => {
        const { state, error } = this.#status;
        const why = `it is still ${state === "live" ? "catching up" : state} after ${timeoutMs} ms`;
        waiter.end({ error: unsynced("timeout", error ? `${why} (${error.message})` : why, error) });
      });
      const cancel = (): void => waiter.end({ error: unsynced("cancelled", "the call was cancelled") });
      const waiter: Waiter = {
        isReached: () =>
          copier.confirmed >= needed || after !== undefined && (copier.position ?? "") >= after,
        end: (failure) => {
          this.#waiters.delete(waiter);
          cancelConfirm();
          cancelTimeout();
          signal?.removeEventListener("abort", cancel);
          return failure === undefined ? resolve() : reject(failure.error);
        },
      };
      this.#waiters.add(waiter);
      signal?.addEventListener("abort", cancel);
      if (signal?.aborted) cancel();
      else if (waiter.isReached()) waiter.end();
    });
  }

  close(): Promise<void> {
    this.#abort();
    return this.#ended.catch(() => {});
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  readonly #abort = (): void => this.#stop.abort(closed());

  async #run(): Promise<void> {
    const thrown: unknown = await this.#copier.run().catch((error: unknown) => error);
    const isClosed = this.#stop.signal.aborted && thrown === this.#stop.signal.reason;
    const error = thrown instanceof Error ? advised(thrown) : new Error(String(thrown), { cause: thrown });
    this.#abort();
    this.#options.signal?.removeEventListener("abort", this.#abort);
    this.#rejectReady(error);
    for (const waiter of this.#waiters) waiter.end({ error });
    const isExpected = error instanceof CarillonError && error.code === "closed";
    if (!isExpected && !this.#isObserved) warnOnce(`a mirror has stopped: ${error.message}`);
    this.#report(isClosed ? { state: "stopped" } : { state: "stopped", error });
    if (!isClosed) throw error;
  }

  #report(status: MirrorStatus): void {
    const { state, error } = status;
    const isNew = state !== this.#status.state || state === "loading" && error !== this.#status.error;
    this.#status = status;
    if (!isNew) return;
    if (state === "live") this.#resolveReady();
    const { onStatus } = this.#options;
    if (onStatus !== undefined) onStatus(status);
    else if (error instanceof CarillonError && error.code === "bad-cursor") warnOnce(error.message);
  }
}

/** Returns a copy. A misspelled or undefined field would select all keys. */
function parseRange(range: WatchRange): WatchRange {
  const advice = "specify { key }, { prefix }, { start, end }, or {} for all keys";
  if (typeof range !== "object" || range === null || range instanceof Uint8Array) throw invalid(advice);
  const fields = Object.entries(range).filter(([, bound]) => bound !== undefined).map(([name, bound]) => {
    if (!["key", "prefix", "start", "end"].includes(name)) {
      throw invalid(`a range has no field "${name}"; ${advice}`);
    }
    if (typeof bound === "string") return [name, bound];
    if (bound instanceof Uint8Array) return [name, new Uint8Array(bound)];
    throw invalid(`the range's ${name} is neither a string nor a Uint8Array`);
  });
  const unset = ["key", "prefix"].find((name) => name in range);
  if (unset !== undefined && fields.length === 0) {
    throw invalid(`the range's ${unset} is undefined; ${advice}`);
  }
  return Object.fromEntries(fields);
}

function parseSink(sink: MirrorSink | Map<string, Entry>): MirrorSink {
  if (sink instanceof Map) return mapSink(sink);
  if (sink instanceof Promise) throw invalid("the sink is a promise; await it");
  if (typeof sink?.apply !== "function" || typeof sink.beginLoad !== "function") {
    throw invalid("the sink must be a Map, or have the methods apply and beginLoad");
  }
  if (sink.cursor !== undefined && typeof sink.cursor !== "function") {
    throw invalid("the sink's cursor must be a method that returns the stored cursor");
  }
  return sink;
}

function advised(error: Error): Error {
  if (!(error instanceof CarillonError) || error.code !== "unauthenticated") return error;
  return extended(error, {
    remark: "; a mirror outlasts its token only if open() has a token function that renews it",
  });
}

function invalid(why: string): CarillonError {
  return new CarillonError("bad-request", `Cannot start a mirror: ${why}`);
}

function closed(): CarillonError {
  return new CarillonError("closed", "Cannot wait for the mirror: it has been closed");
}

function unsynced(code: CarillonError["code"], why: string, cause?: unknown): CarillonError {
  return new CarillonError(code, `Cannot wait for the mirror: ${why}`, {
    retryable: code === "timeout",
    cause,
  });
}
