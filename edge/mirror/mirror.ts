/** The handle of a mirror: it checks the arguments, runs the copier, and tells the program how far that has got. */
import { CarillonError } from "../../core/errors.ts";
import { extended } from "../../core/reasons.ts";
import type { Carillon, Entry, Version, WatchRange } from "../../services/api.ts";
import { every, type Platform, sleep } from "../util/timer.ts";
import { checkOptions } from "../util/check_options.ts";
import { warnOnce } from "../util/warnings.ts";
import type { Mirror, MirrorOptions, MirrorSink, MirrorStatus, SyncOptions } from "./api.ts";
import { Copier } from "./copier.ts";
import { Freshness, type Host, otherRequest, pulseMs, silenceMs, unconfirmed } from "./freshness.ts";
import { mapSink } from "./map_sink.ts";
import { onStart, type Startable, type Writer, writersOf } from "./writers.ts";

/** A write in the range arrives by itself within this time. For any other, `sync` then asks the cluster. */
const arrivalMs = 100;
/** How often a mirror checks whether one that is closing has ended. */
const closingPollMs = 10;

/** Each sink's latest mirror. A load replaces the whole copy, so two mirrors would erase each other's keys. */
const owners = new WeakMap<object, Writer>();

const stopped: MirrorStatus = { state: "stopped" };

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
  readonly #host: Host;
  readonly #freshness: Freshness;
  readonly #stop = new AbortController();
  readonly #waiters = new Set<Waiter>();
  /** What the copier has last reported. `status` checks whether it still holds. */
  #claimed: MirrorStatus = { state: "loading" };
  /** What `onStatus` has been told. */
  #reported: MirrorStatus = this.#claimed;
  /** The last `status`, which stays the same object until it changes. */
  #status: MirrorStatus = this.#claimed;
  /** Why it stops. On Workers, other requests cannot use `#stop`. */
  #ending: { readonly error: unknown; readonly isClosed: boolean } | null = null;
  #isInSink = false;
  /** The last confirmation that was requested because the copy was too old. */
  #recheck = -1;
  /** Whether the program learns of a failure. */
  #isObserved: boolean;
  #isReady = false;
  #resolveReady = (): void => {};
  #rejectReady: (error: unknown) => void = () => {};

  /** Throws `bad-request`. */
  constructor(
    platform: Platform,
    carillon: Pick<Carillon, "kv">,
    range: WatchRange,
    sink: MirrorSink | Map<string, Entry>,
    options: MirrorOptions,
    host: Host = "process",
  ) {
    checkOptions("mirror", options, { onChange: true, onStatus: true, heartbeatMs: true, signal: true });
    const { heartbeatMs = 30_000, onStatus, signal } = options;
    if (typeof carillon?.kv?.watch !== "function") throw invalid("pass the result of await open() first");
    if (!(heartbeatMs >= 100)) throw invalid(`heartbeatMs is ${heartbeatMs}, and must be at least 100`);
    this.#platform = platform;
    this.#options = options;
    this.#isObserved = onStatus !== undefined;
    this.#host = host;
    this.#freshness = new Freshness(platform.clock, host, heartbeatMs);
    this.#copier = new Copier({
      kv: carillon.kv,
      range: parseRange(range),
      sink: parseSink(sink),
      enter: (call) => {
        // A mirror that seemed frozen, but was only delayed, must not write beside its successor.
        if (owners.get(sink) !== writer) this.#abort();
        return this.#enter(call);
      },
      platform,
      now: () => this.#freshness.now(),
      heartbeatMs,
      signal: this.#stop.signal,
      onStatus: (status) => this.#report(status),
      onCommit: (changes) => {
        if (changes === null || changes.length > 0) options.onChange?.(changes);
        for (const waiter of this.#waiters) if (waiter.isReached()) waiter.end();
      },
    });
    if (owners.get(sink)?.state() === "running") {
      throw invalid("another mirror writes to this sink; close that one first, or give each its own");
    }
    const writer: Writer = { sink, state: () => this.#writerState() };
    owners.set(sink, writer);
    const lists = (sink instanceof Map ? [sink] : [sink, carillon]).map(writersOf);
    const closing = lists.flatMap((list) => [...list]).filter((other) => other.state() === "closing");
    for (const list of lists) list.add(writer);
    this.ready = new Promise((resolve, reject) =>
      [this.#resolveReady, this.#rejectReady] = [resolve, reject]
    );
    signal?.addEventListener("abort", this.#abort);
    if (signal?.aborted) this.#abort();
    // The sink and the callbacks may refer to the handle, so they are not called before it is returned.
    this.#ended = Promise.resolve().then(() => this.#run(sink, closing.splice(0))).finally(() => {
      for (const list of lists) list.delete(writer);
    });
    // A program need not await either.
    for (const promise of [this.ready, this.#ended]) promise.catch(() => {});
  }

  get done(): Promise<void> {
    this.#isObserved = true;
    return this.#ended.then();
  }

  get status(): MirrorStatus {
    const status = this.#currentStatus();
    const isSame = status.state === this.#status.state &&
      (status.state === "stalled"
        ? String(status.error) === String(this.#status.error)
        : status.error === this.#status.error);
    return isSame ? this.#status : this.#status = status;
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
      if (this.status.state === "stopped") throw this.status.error ?? closed();
      // A mirror that was only delayed has had its pulse by then.
      const cancelFrozen = clock.after(this.#freshness.frozen === null ? Infinity : arrivalMs, () => {
        const { frozen } = this.#freshness;
        if (frozen !== null) waiter.end({ error: frozen });
      });
      let needed = Infinity;
      const confirm = (): void => {
        try {
          needed = copier.confirm();
        } catch (error) {
          waiter.end({ error: this.#host === "workers" ? otherRequest(error) : error });
        }
      };
      const cancelConfirm = clock.after(after === undefined ? Infinity : arrivalMs, confirm);
      const cancelTimeout = clock.after(timeoutMs, () => {
        const { state, error } = this.status;
        const why = `it is still ${state === "live" ? "catching up" : state} after ${timeoutMs} ms`;
        waiter.end({ error: unsynced("timeout", error ? `${why} (${error.message})` : why, error) });
      });
      const cancel = (): void => waiter.end({ error: unsynced("cancelled", "the call was cancelled") });
      const waiter: Waiter = {
        isReached: () =>
          copier.confirmed >= needed || after !== undefined && (copier.position ?? "") >= after,
        end: (failure) => {
          this.#waiters.delete(waiter);
          cancelFrozen();
          cancelConfirm();
          cancelTimeout();
          signal?.removeEventListener("abort", cancel);
          return failure === undefined ? resolve() : reject(failure.error);
        },
      };
      this.#waiters.add(waiter);
      signal?.addEventListener("abort", cancel);
      if (signal?.aborted) cancel();
      else if (after === undefined) confirm();
      else if (waiter.isReached()) waiter.end();
    });
  }

  async close(): Promise<void> {
    this.#abort();
    // On Workers, `#ended` never settles if the mirror's request ends first.
    if (this.#host !== "workers") return await this.#ended.catch(() => {});
    do await sleep(this.#platform.clock, closingPollMs); while (this.#writerState() !== "ended");
    if (this.#claimed.state !== "stopped") this.#claimed = stopped;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  readonly #abort = (): void => this.#end(closed(), true);

  #end(error: unknown, isClosed: boolean): void {
    this.#ending ??= { error, isClosed };
    try {
      this.#stop.abort(this.#ending.error);
      // A call of the sink may hang. The delay lets a commit whose `onChange` has closed the mirror resolve its waiters.
      void Promise.resolve(this.#ending).then(({ error }) => this.#rejectWaiters(error));
    } catch {
      // Workers refuse this in another request. If the mirror's own still runs, its next pulse aborts.
    }
  }

  #rejectWaiters(error: unknown): void {
    this.#rejectReady(error);
    for (const waiter of this.#waiters) waiter.end({ error });
  }

  #writerState(): ReturnType<Writer["state"]> {
    if (this.#claimed.state === "stopped" || this.#freshness.frozen !== null) return "ended";
    if (this.#ending === null) return "running";
    return this.#host === "workers" && !this.#isInSink ? "ended" : "closing";
  }

  async #enter<T>(call: () => T | Promise<T>): Promise<T> {
    if (this.#ending !== null) throw this.#ending.error;
    this.#isInSink = true;
    try {
      return await call();
    } finally {
      this.#isInSink = false;
    }
  }

  /** Another sink object may wrap the same store. That is a guess, so its mirror is awaited only for a while. */
  async #copyAfter(sink: object & Startable, closing: Writer[]): Promise<never> {
    for (;; await sleep(this.#platform.clock, closingPollMs)) {
      const isLate = this.#freshness.now() >= silenceMs;
      closing = closing.filter((other) => other.state() !== "ended" && (other.sink === sink || !isLate));
      if (closing.length === 0) break;
      if (isLate && this.#claimed.state !== "stalled") {
        this.#report({
          state: "stalled",
          error: unconfirmed("the previous mirror is still in a call of the sink"),
        });
      }
    }
    sink[onStart]?.(this.#stop.signal);
    return this.#copier.run();
  }

  #pulse(): void {
    this.#freshness.pulse();
    if (this.#ending !== null) return this.#abort();
    try {
      this.#report(this.#claimed);
    } catch (error) {
      this.#end(error, false);
    }
  }

  async #run(sink: object, closing: Writer[]): Promise<void> {
    const cancelPulse = every(this.#platform.clock, pulseMs, () => this.#pulse());
    const thrown: unknown = await this.#copyAfter(sink, closing.splice(0)).catch((error: unknown) => error);
    cancelPulse();
    const isClosed = this.#ending?.isClosed === true && thrown === this.#ending.error;
    const error = thrown instanceof Error ? advised(thrown) : new Error(String(thrown), { cause: thrown });
    this.#abort();
    this.#options.signal?.removeEventListener("abort", this.#abort);
    const isServing = !isClosed && this.#isReady && this.#waiters.size === 0;
    this.#rejectWaiters(error);
    const isExpected = error instanceof CarillonError && error.code === "closed";
    if (!isExpected && !this.#isObserved) {
      // The program would otherwise keep reading a copy that never changes again.
      const stop = new Error(`A mirror has stopped: ${error.message}. To handle that, catch its "done"`, {
        cause: error,
      });
      if (isServing) void Promise.reject(stop);
      else warnOnce(stop.message);
    }
    this.#report(isClosed ? stopped : { state: "stopped", error });
    if (!isClosed) throw error;
  }

  #currentStatus(): MirrorStatus {
    const claimed = this.#claimed;
    if (claimed.state === "stopped") return claimed;
    if (this.#ending?.isClosed) return stopped;
    const { frozen } = this.#freshness;
    if (frozen !== null) return { state: "stalled", error: frozen };
    if (claimed.state !== "live") return claimed;
    const error = this.#copier.problem ?? this.#freshness.problem(this.#copier.currentAt);
    if (error === null) return claimed;
    // A long load is followed by one more confirmation, which is no outage.
    return this.#reported.state === "loading" ? this.#reported : { state: "stalled", error };
  }

  #report(claimed: MirrorStatus): void {
    if (this.#ending !== null && claimed.state !== "stopped") return;
    this.#claimed = claimed;
    const { status } = this;
    const { state, error } = status;
    if (claimed.state === "live") {
      this.#isReady = true;
      this.#resolveReady();
      if (state !== "live" && this.#copier.confirmed >= this.#recheck) this.#recheck = this.#copier.confirm();
    }
    const isNew = state !== this.#reported.state || state === "loading" && error !== this.#reported.error;
    this.#reported = status;
    if (!isNew) return;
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
