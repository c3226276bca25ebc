/** `Carillon.transact`, for an embedded node and for the client: optimistic concurrency control (docs/design/transactions.md). */
import { CarillonError } from "../../core/errors.ts";
import { errorFrom } from "../../core/reasons.ts";
import type * as api from "../../services/api.ts";
import { withOutcome } from "../../services/call/effects.ts";
import { refuseIdempotencyKey } from "../../services/call/idempotency/idempotency.ts";
import { parseCount } from "../../services/call/arguments/parse.ts";
import { Resends, withResends } from "../../services/call/idempotency/resends.ts";
import { isTemporary } from "../../services/call/retry.ts";
import type { TakeSnapshot } from "../../services/dispatch/gather/snapshot.ts";
import { getMany } from "../../services/kv/get_many.ts";
import { defaultServiceLimits as limits } from "../../services/limits.ts";
import {
  type KeyRange,
  parseBound,
  parseBounds,
  parseErased,
  parseKey,
} from "../../services/machines/keys.ts";
import { addedRange } from "../../services/machines/txn/ranges.ts";
import { binaryBytes, binaryString } from "../../services/memory/bytes.ts";
import { binaryText } from "../../services/memory/text.ts";
import { leaseLost } from "../../services/txn/errors.ts";
import { hasCode } from "../util/errors.ts";
import { type Platform, randomFraction, randomId, type Timers } from "../util/timer.ts";
import { warnOnce } from "../util/warnings.ts";
import { Deadline } from "./transact_deadline.ts";
import { continuations, type Fate, lateUse, Nesting, Read } from "./transact_misuse.ts";
import { leadingPart, reached, type Scan, scanAt, scanCurrent } from "./transact_scans.ts";
import { covers, ReadSet, type Snapshot } from "./transact_snapshots.ts";
import { type AddTo, entryAfter, Writes } from "./transact_writes.ts";

interface Store extends Pick<api.Session, "kv" | "txn"> {
  readonly snapshot: TakeSnapshot;
}

interface Check {
  readonly name: string;
  /** The position of the read, once the function has looked at an expiry time in its result. */
  unrenewedSince?: api.Version;
  addTo(txn: api.Txn, options: api.CheckOptions): void;
}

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
  const deadline = new Deadline(platform.clock, options ?? {});
  const nesting = new Nesting();
  try {
    return await retrying(
      store,
      (snapshot) => new Run(store, platform.clock, deadline, nesting, snapshot),
      platform,
      deadline,
      body,
    );
  } catch (error) {
    throw nesting.correct(error);
  }
}

async function retrying<T>(
  store: Store,
  newRun: (snapshot: Snapshot | null) => Run,
  platform: Platform,
  deadline: Deadline,
  body: (tx: api.Transaction) => T | Promise<T>,
): Promise<T> {
  const { clock } = platform;
  const readSet = new ReadSet();
  let snapshot: Snapshot | null = null;
  for (let tries = 1;; tries++) {
    deadline.checkSignal();
    const beganAt = clock.mono();
    const run = newRun(snapshot);
    let result: { readonly value: T } | { readonly thrown: unknown };
    try {
      result = { value: await run.execute(body) };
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
    // A commit needs the current state, so a snapshot helps only a run that commits nothing.
    snapshot = "value" in result && !run.isReadOnly ? null : await readSet.snapshotAfter(
      run.ranges,
      run.limited,
      (request) => deadline.paced(() => store.snapshot(request, deadline.forCommit())),
    );
  }
}

/** One run of the function. Its methods that end it resolve to what has changed since it was read, or null. */
class Run implements api.JobTransaction {
  /** What it has asked to read. */
  readonly ranges: KeyRange[] = [];
  /** The whole ranges of the scans that have ended at their limit. */
  readonly limited: KeyRange[] = [];
  readonly #store: Store;
  readonly #clock: Timers;
  readonly #deadline: Deadline;
  readonly #snapshot: Snapshot | null;
  /** Whether some read was not served from the snapshot. */
  #hasReadCurrent = false;
  readonly #entries = new Map<string, Promise<api.Entry | null>>();
  readonly #nesting: Nesting;
  readonly #checks: Check[] = [];
  /** The reads in progress, each with a promise of its end. */
  readonly #pending = new Map<Read<unknown>, Promise<unknown>>();
  readonly #writes = new Writes();
  readonly #jobs: api.JobRef[] = [];
  /** Never committed. It makes an invalid write throw where the function makes it. */
  readonly #trial: api.Txn;
  readonly #failedReads = new Set<unknown>();
  /** A range whose snapshot was lost between two pages. */
  #lost: string | null = null;
  /** `returned`: the function has, but the commit has not begun. `unfinished`: some of its code outlasts the call, so there is none. */
  #state: "running" | "returned" | "unfinished" | "over" = "running";
  #fate: Fate = "discarded";
  #checksRenewals = true;

  constructor(store: Store, clock: Timers, deadline: Deadline, nesting: Nesting, snapshot: Snapshot | null) {
    this.#clock = clock;
    this.#snapshot = snapshot;
    this.#nesting = nesting;
    this.#store = store;
    this.#deadline = deadline;
    this.#trial = store.txn();
  }

  get isReadOnly(): boolean {
    return this.#writes.isEmpty;
  }

  execute<T>(body: (tx: api.Transaction) => T | Promise<T>): Promise<T> {
    return this.#nesting.run(() =>
      this.#deadline.limit(body(this), async () => {
        // The reads end now too, and their errors name the cause, such as a group without a quorum.
        await Promise.all(this.#pending.values());
        await continuations();
        if (this.#state === "running") this.#state = "unfinished";
      })
    );
  }

  get(key: api.Key): Promise<api.Entry | null> {
    return this.#track(this.#get(key));
  }

  async #get(key: api.Key): Promise<api.Entry | null> {
    const binary = binaryOf(key);
    this.#checkOpen();
    // Writes that follow this call must not change its result.
    const write = this.#writes.of(binary);
    const needsStored = write === undefined || write.keepTtl;
    if (needsStored && !this.#entries.has(binary)) this.#entries.set(binary, this.#load(binary));
    const stored = needsStored ? await this.#entries.get(binary)! : null;
    return write === undefined ? stored : entryAfter(binary, write, stored, { nowMs: this.#clock.unixMs() });
  }

  async #load(binary: string): Promise<api.Entry | null> {
    const key = binaryBytes(binary);
    const range = { from: binary, to: `${binary}\0` };
    const read = (state: api.KvReadOptions): ReturnType<api.Kv["read"]> =>
      this.#read((options) => this.#store.kv.read(key, { ...options, ...state }));
    this.ranges.push(range);
    const { entry, position } = await this.#readRange(range, (at) => read({ at }), () => read(current));
    const check: Check = { name: quoted(binary), addTo: (txn, options) => txn.check(key, entry, options) };
    this.#addCheck(check, entry === null ? [] : [entry], position);
    return entry;
  }

  getMany(keys: readonly api.Key[]): Promise<(api.Entry | null)[]> {
    return this.#track(getMany({ get: (key) => this.#get(key), read: this.#store.kv.read }, keys, undefined));
  }

  scan(wanted: api.TransactionScan = {}): Promise<api.Entry[]> {
    return this.#track(this.#scan(wanted));
  }

  async #scan(wanted: api.TransactionScan): Promise<api.Entry[]> {
    const range = parseBounds(wanted, limits);
    this.#checkOpen();
    const { reverse = false, keysOnly = false } = wanted;
    const limit = parseCount(wanted.limit, Infinity, Infinity, "limit");
    const [writes, parts] = [this.#writes.within(range), this.#writes.remainsOf(range)];
    // Each own deletion may hide one stored entry.
    const needed = limit + [...writes.values()].filter(({ value }) => value === null).length;
    let stored: api.Entry[] = [];
    for (const part of reverse ? parts.reverse() : parts) {
      const left = needed - stored.length;
      if (left > 0) stored = stored.concat(await this.#scanStored(part, left, { reverse, keysOnly }));
    }
    if (writes.size === 0) return stored;
    const byKey = new Map(stored.map((entry) => [binaryString(entry.keyBytes), entry]));
    const keys = [...new Set([...byKey.keys(), ...writes.keys()])]
      .filter((key) => writes.get(key)?.value !== null).sort();
    const shown = { nowMs: this.#clock.unixMs(), keysOnly };
    return (reverse ? keys.reverse() : keys).slice(0, limit).map((key) => {
      const [write, entry = null] = [writes.get(key), byKey.get(key)];
      return (write === undefined ? entry : entryAfter(key, write, entry, shown))!;
    });
  }

  async #scanStored(
    range: KeyRange,
    limit: number,
    { reverse, keysOnly }: { readonly reverse: boolean; readonly keysOnly: boolean },
  ): Promise<api.Entry[]> {
    const name = `the range from ${quoted(range.from)}`;
    const page: Scan["page"] = (part, state) =>
      this.#read((options) =>
        this.#store.kv.scan({ ...options, ...boundsOf(part), reverse, keysOnly, ...state })
      );
    const scan = { range, limit, reverse, page };
    const index = this.ranges.push(range) - 1;
    const part = leadingPart(scan, this.#snapshot?.ranges ?? []) ?? range;
    const { entries, position } = await this.#readRange(limit === Infinity ? range : part, async (at) => {
      const scanned = await scanAt({ ...scan, range: part }, at);
      return scanned.entries.length === limit || covers([part], range) ? scanned : null;
    }, () =>
      scanCurrent(scan, (part) => this.#positionOf(part)).catch((error: unknown) => {
        if (hasCode(error, "compacted")) this.#lost = name;
        throw error;
      }));
    range = this.ranges[index] = reached(scan, entries);
    if (range !== scan.range) this.limited.push(scan.range);
    const check: Check = {
      name,
      addTo: (txn, options) => txn.checkRange(boundsOf(range), position, options),
    };
    this.#addCheck(check, entries, position);
    return entries;
  }

  /** Null if snapshots are refused: by an earlier release, the merge `rr`, or a proxy. */
  #positionOf(range: KeyRange): Promise<api.Version | null> {
    return this.#read((options) => this.#store.snapshot({ ranges: [range], optional: [] }, options))
      .then(({ position }) => position, (error: unknown) => {
        if (error instanceof CarillonError && (!error.retryable || error.code === "joining")) return null;
        throw error;
      });
  }

  /** Reads from the snapshot if that covers the range, is still retained and suffices, and otherwise the current state. */
  async #readRange<T>(
    range: KeyRange,
    readAt: (position: api.Version) => Promise<T | null>,
    readCurrent: () => Promise<T>,
  ): Promise<T> {
    const snapshot = this.#snapshot;
    if (snapshot !== null && covers(snapshot.ranges, range)) {
      try {
        const result = await readAt(snapshot.position);
        if (result !== null) return result;
      } catch (error) {
        if (!hasCode(error, "compacted", "behind")) throw error;
      }
    }
    this.#hasReadCurrent = true;
    return await readCurrent();
  }

  put(key: api.Key, value: api.Value, options?: api.PutOptions): void {
    this.#writes.put(this.#tryOn(key, (txn) => txn.put(key, value, options)), value, options ?? {});
  }

  delete(key: api.Key): void {
    this.#writes.delete(this.#tryOn(key, (txn) => txn.delete(key)));
  }

  increment(...[key, by, options]: Parameters<api.Transaction["increment"]>): void {
    this.#writes.increment(this.#tryOn(key, (txn) => txn.increment(key, by, options)), by, options?.ttlMs);
  }

  deleteRange(range: api.DeletedRange): void {
    this.#writes.deleteRange(parseErased(range, limits), this.#try((txn) => txn.deleteRange(range)));
  }

  add(...args: Parameters<api.Transaction["add"]>): void {
    const added = addedRange(parseBound(args[0], limits.keyBytesMax));
    this.#writes.other({ added, addTo: this.#try((txn) => txn.add(...args)) });
  }

  append(...args: Parameters<api.Transaction["append"]>): void {
    this.#writes.other({ addTo: this.#try((txn) => txn.append(...args)) });
  }

  cancel(log: string, id: string): void {
    this.#writes.other({ addTo: this.#try((txn) => (txn as api.JobTxn).cancel(log, id)) });
  }

  done(job: api.JobRef): void {
    this.#writes.other({ addTo: this.#try((txn) => (txn as api.JobTxn).done(job)) });
    this.#jobs.push(job);
  }

  async commit(idempotencyKey: string): Promise<string | null> {
    await this.#finish();
    if (this.isReadOnly || this.#lost !== null) return await this.#validate();
    this.#fate = "sent";
    const attempts = new Resends(this.#clock);
    const options = withResends({ idempotencyKey }, attempts);
    for (let isDoubtful = false;;) {
      try {
        const conflict = await attempts.send(() => this.#send(this.#writes.addTo, options));
        this.#fate = conflict === null ? "committed" : "discarded";
        if (conflict === null) this.#nesting.noteCommit();
        return conflict;
      } catch (error) {
        if (!(error instanceof CarillonError)) throw error;
        isDoubtful ||= error.outcome === "unknown";
        // Running the function again could apply it twice. The same request gets the first one's result.
        const resends = isDoubtful ? isTemporary(error) : error.code === "overloaded";
        if (resends && await this.#deadline.pause(error.retryAfterMs ?? resendMs)) continue;
        if (isDoubtful || error.outcome === "applied") this.#nesting.noteCommit();
        else this.#fate = "discarded";
        if (!isDoubtful) throw error;
        throw withOutcome(error, "unknown");
      }
    }
  }

  async abort(thrown: unknown): Promise<string | null> {
    if (this.#state === "unfinished") return null;
    this.#state = "over";
    return this.#failedReads.has(thrown) ? this.#lost : await this.#validate();
  }

  /**
   * Waits for the reads that some code still awaits. Throws `bad-request` if that code then uses `tx`, since it is part of
   * the transaction. Otherwise the function has only read ahead.
   */
  async #finish(): Promise<void> {
    this.#state = "returned";
    if (this.#pending.size > 0) {
      warnOnce(
        "a function of transact has returned while a read is pending; code that waits for a read can no longer use tx, " +
          "and delays the commit",
      );
    }
    // After one read, the code may await another that was started earlier.
    for (;;) {
      const pending = [...this.#pending];
      await continuations();
      const awaited = pending.filter(([read]) => read.isAwaited).map(([, end]) => end);
      if (awaited.length === 0 || this.#state !== "returned") break;
      await Promise.all(awaited);
    }
    const isFinished = this.#state === "returned";
    this.#state = isFinished ? "over" : "unfinished";
    if (isFinished) return this.#deadline.checkSignal();
    throw errorFrom("bad-request", {
      action: "commit a transaction",
      text: "its function returned before its reads and writes had ended",
      remark:
        "; nothing was written, so await them all, as with for…of or Promise.all in place of forEach(async …)",
    });
  }

  async #send(
    addWrites: AddTo,
    options: api.IdempotentOptions,
  ): Promise<string | null> {
    const txn = this.#store.txn();
    const checksRenewals = this.#checksRenewals && this.#checks.some((check) => "unrenewedSince" in check);
    for (const check of this.#checks) check.addTo(txn, checksRenewals ? check : {});
    addWrites(txn);
    try {
      const result = await txn.commit({ ...this.#deadline.forCommit(), ...options });
      if (result.ok) return null;
      // The checks of jobs come last. Another run would not bring a lease back.
      const lost = this.#jobs[result.failed.at(-1)!.check - this.#checks.length];
      if (lost !== undefined) throw leaseLost(lost);
      return this.#checks[result.failed[0]!.check]!.name;
    } catch (error) {
      if (!checksRenewals || !isFromEarlierRelease(error)) throw error;
      warnOnce("transact cannot detect a concurrent renewal of a TTL until all nodes run 0.3.0 or later");
      this.#checksRenewals = false;
      return await this.#send(addWrites, options);
    }
  }

  async #validate(): Promise<string | null> {
    // One linearizable read is a transaction already, and so are all reads of one snapshot. But that read was not strict.
    const checksMin = this.#deadline.isStrict ? 1 : 2;
    if (this.#checks.length < checksMin || !this.#hasReadCurrent || this.#lost !== null) return this.#lost;
    return await this.#deadline.paced(() => this.#send(() => {}, {})).catch((error: unknown) => {
      if (!(error instanceof CarillonError) || error.outcome === "none") throw error;
      throw errorFrom(error.code, {
        action: "check what a transaction has read",
        text: "its groups did not respond",
        remark: "; nothing was written",
      }, { retryable: error.retryable, cause: error });
    });
  }

  /** Only a function that depends on an expiry time conflicts with renewals. Others may read a key with a fast heartbeat. */
  #addCheck(check: Check, entries: readonly api.Entry[], position: api.Version): void {
    // No write depends on a read that ends after the function. Its check would add a group to the commit, or change a resend.
    if (this.#state !== "running" && !(this.#state === "returned" && this.isReadOnly)) return;
    this.#checks.push(check);
    for (const entry of entries) {
      const { expiresAtMs } = entry;
      if (expiresAtMs === undefined) continue;
      Object.defineProperty(entry, "expiresAtMs", {
        get(): number {
          check.unrenewedSince = position;
          return expiresAtMs;
        },
      });
    }
  }

  #track<T>(reading: Promise<T>): Promise<T> {
    const read = new Read<T>((resolve, reject) => void reading.then(resolve, reject));
    const end = (): boolean => this.#pending.delete(read);
    this.#pending.set(read, reading.then(end, end));
    return read;
  }

  async #read<T>(read: (options: api.CallOptions) => Promise<T>): Promise<T> {
    try {
      return await this.#deadline.paced(() => read(this.#deadline.forRead()));
    } catch (error) {
      this.#failedReads.add(error);
      throw error;
    }
  }

  /** Validates a write. */
  #try(addTo: AddTo, txn: api.Txn = this.#trial): AddTo {
    this.#checkOpen();
    addTo(txn);
    return addTo;
  }

  /** Validates a write to one key, which counts only once towards the limits. Returns the key as a binary string. */
  #tryOn(key: api.Key, addTo: AddTo): string {
    const binary = binaryOf(key);
    this.#try(addTo, this.#writes.has(binary) ? this.#store.txn() : this.#trial);
    return binary;
  }

  #checkOpen(): void {
    // The call reports this. An exception here would be an unhandled rejection, which ends the process.
    if (this.#state === "returned") this.#state = "unfinished";
    if (this.#state === "over") throw lateUse(this.#fate);
  }
}

/** Whether a check for renewals was refused by such a node, or because the cluster still has one. */
function isFromEarlierRelease(error: unknown): boolean {
  return error instanceof CarillonError && error.outcome === "none" &&
    (error.facts["field"] === "unrenewedSince" || error.code === "joining" && "nodes" in error.facts);
}

/** Also in a session, where reads are weaker by default. */
const current = { consistency: "linearizable" } as const;

function binaryOf(key: api.Key): string {
  return parseKey(key, limits.keyBytesMax);
}

function boundsOf({ from, to }: KeyRange): api.KeyBounds {
  return { ...from !== "" && { start: binaryBytes(from) }, ...to !== null && { end: binaryBytes(to) } };
}

function quoted(binary: string): string {
  return JSON.stringify(binaryText(binary));
}
