/** `Carillon.transact`, for an embedded node and for the client: optimistic concurrency control (decision 0137). */
import { CarillonError } from "../core/errors.ts";
import type * as api from "../services/api.ts";
import { checkDuration } from "../services/call/duration.ts";
import { withOutcome } from "../services/call/effects.ts";
import { refuseIdempotencyKey } from "../services/call/idempotency.ts";
import { parseCount } from "../services/call/parse.ts";
import { getMany } from "../services/kv/get_many.ts";
import { defaultServiceLimits as limits } from "../services/limits.ts";
import {
  type KeyRange,
  overlap,
  parseBound,
  parseBounds,
  parseErased,
  parseKey,
} from "../services/machines/keys.ts";
import { addedRange } from "../services/machines/txn/ranges.ts";
import { binaryBytes, binaryString } from "../services/memory/bytes.ts";
import { binaryText } from "../services/memory/text.ts";
import { type Platform, randomFraction, randomId, type Timers } from "./timer.ts";

type Store = Pick<api.Session, "kv" | "txn">;

/** Three times that of one call, which leaves time to learn the outcome of a commit that has timed out. */
const defaultTimeoutMs = 30_000;
const pauseMsMax = 2_000;
const resendMs = 100;

/** As `Operation.refusesKey`. */
export const transactRefusesKey = [
  "run a transaction function",
  "each of its commits gets a key of its own",
] as const;

export async function transact<T>(
  store: Store,
  platform: Platform,
  body: (tx: api.Transaction) => T | Promise<T>,
  options: api.CallOptions | undefined,
): Promise<T> {
  if (typeof body !== "function") {
    throw new CarillonError(
      "bad-request",
      "Cannot run a transaction: pass a function, or build one with txn()",
    );
  }
  refuseIdempotencyKey(options, ...transactRefusesKey);
  const { clock } = platform;
  const deadline = new Deadline(clock, options ?? {});
  for (let tries = 1;; tries++) {
    const beganAt = clock.mono();
    const run = new Run(store, deadline);
    let result: { readonly value: T } | { readonly thrown: unknown };
    try {
      result = { value: await body(run) };
    } catch (thrown) {
      result = { thrown };
    }
    // The function may have thrown because it saw parts of two states.
    const conflict = "value" in result
      ? await run.commit(randomId(platform))
      : await run.abort(result.thrown);
    if (conflict === null) {
      if ("value" in result) return result.value;
      throw result.thrown;
    }
    // Rivals collide for about as long as a run takes, which is 1 ms in one region and 300 ms between several.
    const windowMs = Math.min(pauseMsMax, Math.max(1, clock.mono() - beganAt) * 2 ** (tries - 1));
    if (!await deadline.pause(windowMs * randomFraction(platform))) throw deadline.gaveUp(tries, conflict);
  }
}

/** One run of the function. Its methods that end it resolve to what has changed since it was read, or null. */
class Run implements api.Transaction {
  readonly #store: Store;
  readonly #deadline: Deadline;
  readonly #entries = new Map<string, Promise<api.Entry | null>>();
  readonly #checks: { readonly name: string; readonly addTo: (txn: api.Txn) => void }[] = [];
  readonly #writes: ((txn: api.Txn) => void)[] = [];
  readonly #written: KeyRange[] = [];
  /** Never committed. It makes an invalid write throw where the function makes it. */
  readonly #trial: api.Txn;
  readonly #failedReads = new Set<unknown>();
  /** A range whose snapshot was lost between two pages. */
  #lost: string | null = null;
  #isOver = false;

  constructor(store: Store, deadline: Deadline) {
    this.#store = store;
    this.#deadline = deadline;
    this.#trial = store.txn();
  }

  async get(key: api.Key): Promise<api.Entry | null> {
    const range = rangeOfKey(key);
    this.#checkReadable(range);
    const { from: binary } = range;
    if (!this.#entries.has(binary)) this.#entries.set(binary, this.#load(binary));
    return await this.#entries.get(binary)!;
  }

  async #load(binary: string): Promise<api.Entry | null> {
    const key = binaryBytes(binary);
    const entry = await this.#read((options) => this.#store.kv.get(key, { ...options, ...current }));
    this.#checks.push({ name: quoted(binary), addTo: (txn) => txn.check(key, entry) });
    return entry;
  }

  getMany(keys: readonly api.Key[]): Promise<(api.Entry | null)[]> {
    return getMany({ get: (key) => this.get(key), read: this.#store.kv.read }, keys, undefined);
  }

  async scan(wanted: api.TransactionScan = {}): Promise<api.Entry[]> {
    let range = parseBounds(wanted, limits);
    this.#checkReadable(range);
    const { reverse = false, keysOnly = false } = wanted;
    const limit = parseCount(wanted.limit, Infinity, Infinity, "limit");
    const name = `the range from ${quoted(range.from)}`;
    const entries: api.Entry[] = [];
    const next = async (state: api.ScanOptions): Promise<api.Page> => {
      const scan = { ...boundsOf(range), reverse, keysOnly, ...state };
      const some = Math.min(limit - entries.length, limits.pageItemsMax);
      const page = await this.#read((options) => this.#store.kv.scan({ ...options, ...scan, limit: some }));
      entries.push(...page.entries);
      return page;
    };
    let { cursor, position } = await next(current);
    try {
      while (cursor !== null && entries.length < limit) ({ cursor } = await next({ cursor, at: position }));
    } catch (error) {
      if (error instanceof CarillonError && error.code === "compacted") this.#lost = name;
      throw error;
    }
    // The keys beyond the limit have no effect on the result.
    if (entries.length === limit) {
      const last = binaryString(entries.at(-1)!.keyBytes);
      if (reverse) range = { from: last, to: range.to };
      else if (last.length < limits.keyBytesMax) range = { from: range.from, to: `${last}\0` };
    }
    this.#checks.push({ name, addTo: (txn) => txn.checkRange(boundsOf(range), position) });
    return entries;
  }

  put(...args: Parameters<api.Transaction["put"]>): void {
    this.#write(rangeOfKey(args[0]), (txn) => txn.put(...args));
  }

  delete(key: api.Key): void {
    this.#write(rangeOfKey(key), (txn) => txn.delete(key));
  }

  deleteRange(range: api.DeletedRange): void {
    this.#write(parseErased(range, limits), (txn) => txn.deleteRange(range));
  }

  add(...args: Parameters<api.Transaction["add"]>): void {
    this.#write(addedRange(parseBound(args[0], limits.keyBytesMax)), (txn) => txn.add(...args));
  }

  increment(...args: Parameters<api.Transaction["increment"]>): void {
    this.#write(rangeOfKey(args[0]), (txn) => txn.increment(...args));
  }

  append(log: string, value: api.Value): void {
    this.#write(null, (txn) => txn.append(log, value));
  }

  async commit(idempotencyKey: string): Promise<string | null> {
    this.#isOver = true;
    if (this.#writes.length === 0 || this.#lost !== null) return await this.#validate();
    // A read that the function has not awaited may still add a check, and a resend must be the same request.
    const checks = [...this.#checks];
    for (let isDoubtful = false;;) {
      try {
        const txn = this.#store.txn();
        for (const { addTo } of checks) addTo(txn);
        for (const addTo of this.#writes) addTo(txn);
        const result = await txn.commit({ ...this.#deadline.forCommit(), idempotencyKey });
        return result.ok ? null : checks[result.failed[0]!.check]!.name;
      } catch (error) {
        if (!(error instanceof CarillonError)) throw error;
        isDoubtful ||= error.outcome === "unknown";
        // Running the function again could apply it twice. The same request gets the first one's result.
        const resends = isDoubtful
          ? error.retryable || error.code === "unreachable" || error.code === "timeout"
          : error.code === "overloaded";
        if (resends && await this.#deadline.pause(error.retryAfterMs ?? resendMs)) continue;
        throw isDoubtful ? withOutcome(error, "unknown") : error;
      }
    }
  }

  async abort(thrown: unknown): Promise<string | null> {
    this.#isOver = true;
    return this.#failedReads.has(thrown) ? this.#lost : await this.#validate();
  }

  async #validate(): Promise<string | null> {
    // One linearizable read is a transaction already.
    if (this.#checks.length < 2 || this.#lost !== null) return this.#lost;
    const txn = this.#store.txn();
    for (const { addTo } of this.#checks) addTo(txn);
    const result = await txn.commit(this.#deadline.forCommit()).catch((error: unknown) => {
      if (!(error instanceof CarillonError) || error.outcome === "none") throw error;
      const message =
        "Cannot check what a transaction has read: its groups did not respond; nothing was written";
      throw new CarillonError(error.code, message, { retryable: error.retryable, cause: error });
    });
    return result.ok ? null : this.#checks[result.failed[0]!.check]!.name;
  }

  async #read<T>(read: (options: api.CallOptions) => Promise<T>): Promise<T> {
    try {
      return await read(this.#deadline.forRead());
    } catch (error) {
      this.#failedReads.add(error);
      throw error;
    }
  }

  #write(range: KeyRange | null, addTo: (txn: api.Txn) => void): void {
    this.#checkOpen();
    addTo(this.#trial);
    this.#writes.push(addTo);
    if (range !== null) this.#written.push(range);
  }

  #checkReadable(range: KeyRange): void {
    this.#checkOpen();
    const written = this.#written.find((one) => overlap(one, range));
    if (written === undefined) return;
    throw new CarillonError(
      "bad-request",
      `Cannot read ${
        quoted(written.from)
      } after writing it: a transaction writes only when its function has ` +
        "returned, so read first",
    );
  }

  #checkOpen(): void {
    if (!this.#isOver) return;
    throw new CarillonError(
      "bad-request",
      "Cannot use a transaction after its function has returned: await all of its work in the function",
    );
  }
}

/** The time and the signal of the whole call. */
class Deadline {
  readonly #clock: Timers;
  readonly #options: api.CallOptions;
  readonly #timeoutMs: number;
  readonly #endsAt: number;

  constructor(clock: Timers, options: api.CallOptions) {
    this.#clock = clock;
    this.#options = options;
    this.#timeoutMs = checkDuration(options.timeoutMs ?? defaultTimeoutMs, "timeoutMs", { minMs: 1 });
    this.#endsAt = clock.mono() + this.#timeoutMs;
  }

  forRead(): api.CallOptions {
    const { signal } = this.#options;
    const leftMs = Math.ceil(this.#endsAt - this.#clock.mono());
    if (leftMs > 0) return { timeoutMs: Math.min(leftMs, limits.timeoutMs), ...signal && { signal } };
    throw new CarillonError(
      "timeout",
      `Cannot finish a transaction within ${this.#timeoutMs} ms; nothing was written`,
      {
        retryable: true,
      },
    );
  }

  forCommit(): api.CallOptions {
    return { ...this.forRead(), ...this.#options.strict && { strict: true } };
  }

  /** Resolves to whether the call may continue. It does not wait if no time would be left. */
  async pause(ms: number): Promise<boolean> {
    const { signal } = this.#options;
    if (this.#clock.mono() + ms >= this.#endsAt || signal?.aborted) return false;
    await new Promise<void>((resolve) => {
      const end = (): void => {
        cancel();
        signal?.removeEventListener("abort", end);
        resolve();
      };
      const cancel = this.#clock.after(ms, end);
      signal?.addEventListener("abort", end);
    });
    return this.#clock.mono() < this.#endsAt && !signal?.aborted;
  }

  gaveUp(tries: number, conflict: string): CarillonError {
    if (this.#options.signal?.aborted) {
      return new CarillonError(
        "cancelled",
        "Cannot finish a transaction: it was cancelled; nothing was written",
      );
    }
    return new CarillonError(
      "timeout",
      `Cannot commit a transaction within ${this.#timeoutMs} ms: each of its ${tries} runs met a conflict, the last ` +
        `on ${conflict}; nothing was written, so try again, or use increment, which does not conflict`,
      { retryable: true, facts: { tries } },
    );
  }
}

/** Also in a session, where reads are weaker by default. */
const current = { consistency: "linearizable" } as const;

function rangeOfKey(key: api.Key): KeyRange {
  const from = parseKey(key, limits.keyBytesMax);
  return { from, to: `${from}\0` };
}

function boundsOf({ from, to }: KeyRange): api.KeyBounds {
  return { ...from !== "" && { start: binaryBytes(from) }, ...to !== null && { end: binaryBytes(to) } };
}

function quoted(binary: string): string {
  return JSON.stringify(binaryText(binary));
}
