/** `Carillon.transact`, for an embedded node and for the client: optimistic concurrency control (docs/design/transactions.md). */
import { CarillonError } from "../../core/errors.ts";
import { formatPosition, start } from "../../core/position.ts";
import { errorFrom } from "../../core/reasons.ts";
import type * as api from "../../services/api.ts";
import { parseCount } from "../../services/call/arguments/parse.ts";
import { Resends, withResends } from "../../services/call/idempotency/resends.ts";
import { isTemporary } from "../../services/call/retry.ts";
import type { TakeSnapshot } from "../../services/dispatch/gather/snapshot.ts";
import { getMany } from "../../services/kv/get_many.ts";
import { defaultServiceLimits as limits } from "../../services/limits.ts";
import {
  contains,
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
import { type Platform, randomFraction, type Timers } from "../util/timer.ts";
import { Deadline } from "./transact_deadline.ts";
import { CommitKeys } from "./transact_keys.ts";
import {
  continuations,
  continuingIn,
  type Fate,
  lateUse,
  misuse,
  Overlaps,
  type Scope,
  within,
} from "./transact_misuse.ts";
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

interface Listing {
  readonly reverse: boolean;
  readonly keysOnly: boolean;
}

/** How a run ends. `repeated`: an earlier request with the caller's idempotency key has been applied. */
type End = "done" | "repeated" | { readonly changed: string };

type Result = api.TxnResult | "repeated";

const pauseMsMax = 2_000;
const resendMs = 100;

export async function transact<T>(
  store: Store,
  platform: Platform,
  body: (tx: api.Transaction) => T | Promise<T>,
  options: api.IdempotentOptions | undefined,
): Promise<T> {
  if (typeof body !== "function") {
    throw new CarillonError(
      "bad-request",
      "Cannot run a transaction: pass a function, or build one with txn()",
    );
  }
  const deadline = new Deadline(platform.clock, options ?? {});
  const keys = new CommitKeys(platform, options?.idempotencyKey);
  const { clock } = platform;
  const readSet = new ReadSet();
  let snapshot: Snapshot | null = null;
  for (let tries = 1;; tries++) {
    deadline.checkSignal();
    const beganAt = clock.mono();
    const run: Run = new Run(store, clock, deadline, keys, snapshot);
    let result: { readonly value: T } | { readonly thrown: unknown };
    try {
      result = { value: await run.execute(body) };
    } catch (thrown) {
      result = { thrown };
    }
    // The function may have thrown because it saw parts of two states.
    const end = "value" in result ? await run.commit() : await run.abort(result.thrown);
    if (end === "repeated") {
      await run.acknowledge();
      if ("value" in result && result.value === undefined) return result.value;
      throw keys.applied("thrown" in result ? result.thrown : undefined);
    }
    if (end === "done") {
      if ("value" in result) return result.value;
      throw result.thrown;
    }
    // Rivals collide for about as long as a run takes, which is 1 ms in one region and 300 ms between several.
    const windowMs = Math.min(pauseMsMax, Math.max(1, clock.mono() - beganAt) * 2 ** (tries - 1));
    if (!await deadline.pause(windowMs * randomFraction(platform))) throw deadline.gaveUp(tries, end.changed);
    // A commit needs the current state, so a snapshot helps only a run that commits nothing.
    snapshot = "value" in result && !run.isReadOnly ? null : await readSet.snapshotAfter(
      run.ranges,
      run.limited,
      (request) => deadline.paced(() => store.snapshot(request, deadline.forCommit())),
    );
  }
}

/** One run of the function. */
class Run implements api.JobTransaction, Scope {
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
  readonly #keys: CommitKeys;
  readonly #checks: Check[] = [];
  /** The ends of the reads in progress. */
  readonly #pending = new Set<Promise<unknown>>();
  readonly #overlaps = new Overlaps();
  /** The keys that the function has read without `tx`. */
  readonly #bypassed = new Set<string>();
  readonly #writes = new Writes();
  readonly #jobs: api.JobRef[] = [];
  /** Never committed. It makes an invalid write throw where the function makes it. */
  readonly #trial: api.Txn;
  readonly #failedReads = new Set<unknown>();
  /** The key or the lower bound that the function has asked for first. */
  #firstRead: string | null = null;
  /** A range whose snapshot was lost between two pages. */
  #lost: string | null = null;
  /** `returned`: the function has, but the commit has not begun. `unfinished`: some of its code outlasts the call, so there is none. */
  #state: "running" | "returned" | "unfinished" | "over" = "running";
  #fate: Fate = "discarded";
  /** The function's first mistake, which it cannot undo by catching the error. */
  #refusal: CarillonError | null = null;

  constructor(store: Store, clock: Timers, deadline: Deadline, keys: CommitKeys, snapshot: Snapshot | null) {
    this.#clock = clock;
    this.#snapshot = snapshot;
    this.#keys = keys;
    this.#store = store;
    this.#deadline = deadline;
    this.#trial = store.txn();
  }

  get isReadOnly(): boolean {
    return this.#writes.isEmpty;
  }

  execute<T>(body: (tx: api.Transaction) => T | Promise<T>): Promise<T> {
    return within(this, () =>
      this.#deadline.limit(body(this), async () => {
        // The reads end now too, and their errors name the cause, such as a group without a quorum.
        await Promise.all(this.#pending);
        await continuations();
        if (this.#state === "running") this.#state = "unfinished";
      }));
  }

  refuse(error: CarillonError): CarillonError | null {
    if (this.#state !== "running") return null;
    this.#refusal ??= error;
    return error;
  }

  bypass(key: api.Key): void {
    this.#bypassed.add(binaryOf(key));
  }

  get(key: api.Key): Promise<api.Entry | null> {
    return this.#track(this.#get(key));
  }

  async #get(key: api.Key): Promise<api.Entry | null> {
    const binary = binaryOf(key);
    this.#checkOpen();
    this.#firstRead ??= binary;
    // Writes that follow this call must not change its result.
    const write = this.#writes.of(binary);
    const beganAt = this.#overlaps.now;
    const needsStored = write === undefined || write.keepTtl;
    if (needsStored && !this.#entries.has(binary)) this.#entries.set(binary, this.#load(binary));
    const stored = needsStored ? await this.#entries.get(binary)! : null;
    this.#overlaps.read(binary, beganAt);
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
    this.#firstRead ??= range.from;
    const { reverse = false, keysOnly = false } = wanted;
    const limit = parseCount(wanted.limit, Infinity, Infinity, "limit");
    const beganAt = this.#overlaps.now;
    const entries = await this.#scanOwn(range, limit, { reverse, keysOnly });
    this.#overlaps.scanned(reached({ range, limit, reverse }, entries), beganAt);
    return entries;
  }

  async #scanOwn(range: KeyRange, limit: number, { reverse, keysOnly }: Listing): Promise<api.Entry[]> {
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
    { reverse, keysOnly }: Listing,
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

  /** Null if snapshots are refused: by the merge `rr`, or by a proxy. */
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
    const binary = this.#tryOn(key, (txn) => txn.increment(key, by, options), true);
    this.#writes.increment(binary, by, options?.ttlMs);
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

  multicast(groups: readonly string[], value: api.Value): void {
    this.#try((txn) => txn.multicast(groups, value));
    this.#writes.multicast(groups, value);
  }

  cancel(log: string, id: string): void {
    this.#writes.other({ addTo: this.#try((txn) => (txn as api.JobTxn).cancel(log, id)) });
  }

  done(job: api.JobRef): void {
    this.#writes.other({ addTo: this.#try((txn) => (txn as api.JobTxn).done(job)) });
    this.#jobs.push(job);
  }

  async commit(): Promise<End> {
    await this.#finish();
    if (this.isReadOnly || this.#lost !== null) return await this.#validate();
    const { isGiven } = this.#keys;
    const commit = (): Promise<Result> => this.#sendOnce(this.#withChecks(this.#writes.addTo));
    for (;;) {
      this.#fate = "sent";
      const result = await commit();
      const isRepeated = result === "repeated" || isGiven && result.ok && result.replayed === true;
      this.#fate = isRepeated || !result.ok ? "discarded" : "committed";
      if (isRepeated) return "repeated";
      if (result.ok) return "done";
      if (isGiven && await this.#fence(commit) === "repeated") return "repeated";
      this.#keys.advance();
      // A stored refusal may be that of other checks.
      if (!isGiven || !result.replayed) return this.#endOf(result);
    }
  }

  async abort(thrown: unknown): Promise<End> {
    const isAbandoned = this.#state === "unfinished";
    if (!isAbandoned) this.#state = "over";
    if (this.#refusal !== null) throw this.#refusal;
    if (isAbandoned) return "done";
    if (!this.#failedReads.has(thrown) || this.#lost !== null) return await this.#validate();
    if (!hasCode(thrown, "no-quorum", "unreachable") || this.#checks.length === 0) return "done";
    // The anchor's group may know of an earlier call. Further fences would add up over an outage, and each delays the commit.
    return await this.#fence() === "repeated" ? "repeated" : "done";
  }

  /** The transaction may have been applied for another job, and this one would then be delivered until it is a dead letter. */
  async acknowledge(): Promise<void> {
    for (const job of this.#jobs) await this.#send((txn) => (txn as api.JobTxn).done(job), {});
  }

  /** Throws `bad-request` if the function has made a mistake, or has left work behind. */
  async #finish(): Promise<void> {
    this.#state = this.#pending.size > 0 ? "unfinished" : "returned";
    await continuations();
    if (this.#state === "returned") this.#state = "over";
    if (this.#refusal !== null) throw this.#refusal;
    if (this.#state !== "over") {
      throw misuse(
        "its function returned before its reads and writes had ended",
        "Await every read and every helper, as with for…of in place of forEach(async …)",
      );
    }
    this.#deadline.checkSignal();
    const anchor = this.#anchor;
    // The commit must include its group, which a scan in reverse may not have reached.
    if (anchor !== null && !this.isReadOnly) await (this.#entries.get(anchor) ?? this.#load(anchor));
  }

  /** See transact_keys.ts. Null without a key of the caller, or without reads. */
  get #anchor(): string | null {
    return this.#keys.isGiven && this.#firstRead !== null ? this.#firstRead || "\0" : null;
  }

  /**
   * Makes the anchor's group store a refusal under the current key, unless it has a record. `refused`: sends the commit that
   * has just failed under that key.
   */
  async #fence(refused?: () => Promise<Result>): Promise<"repeated" | "fenced" | "was fenced"> {
    const anchor = this.#anchor;
    if (anchor === null) return "fenced";
    // No entry has this version.
    const result = await this.#sendOnce((txn) => txn.check(binaryBytes(anchor), formatPosition(start)))
      // A node of 0.5.0 replays a record only for the same steps.
      .catch((error) => refused && hasCode(error, "key-reused") ? refused() : Promise.reject(error));
    return result === "repeated" || result.ok ? "repeated" : result.replayed ? "was fenced" : "fenced";
  }

  /** Sends a transaction under the current key until its outcome is known. */
  async #sendOnce(build: AddTo): Promise<Result> {
    const attempts = new Resends(this.#clock);
    const options = withResends({ idempotencyKey: this.#keys.current }, attempts);
    for (let isDoubtful = false;;) {
      try {
        return await attempts.send(() => this.#send(build, options));
      } catch (error) {
        if (!(error instanceof CarillonError)) throw error;
        if (this.#keys.isGiven && error.code === "key-reused") {
          if (error.facts["replayed"] === true) return "repeated";
          if (error.outcome === "none") throw this.#keys.undecided(error);
        }
        // A lost group has the rest of the result, which is not needed here. But a strict call must wait for that group.
        const { position, replayed } = error.facts as Partial<api.TxnResult>;
        if (error.code === "no-quorum" && position !== undefined && !this.#deadline.isStrict) {
          const known = { position, ...replayed && { replayed } };
          if (error.outcome === "applied") return { ok: true, results: [], ...known };
          if (replayed && this.#keys.isGiven) return { ok: false, failed: [], ...known };
        }
        // Another call with this key is in progress. A fence writes nothing, so its own outcome is `none` even then.
        isDoubtful ||= error.outcome === "unknown" || error.code === "in-progress";
        // Running the function again could apply it twice. The same request gets the first one's result.
        const resends = isDoubtful ? isTemporary(error) : error.code === "overloaded";
        if (resends && await this.#deadline.pause(error.retryAfterMs ?? resendMs)) continue;
        if (isDoubtful) throw this.#keys.unknown(error);
        if (error.outcome === "none") this.#fate = "discarded";
        throw error;
      }
    }
  }

  async #send(build: AddTo, options: api.IdempotentOptions): Promise<api.TxnResult> {
    const txn = this.#store.txn();
    build(txn);
    return await txn.commit({ ...this.#deadline.forCommit(), ...options });
  }

  #withChecks(addWrites: AddTo): AddTo {
    return (txn) => {
      for (const check of this.#checks) check.addTo(txn, check);
      addWrites(txn);
    };
  }

  #endOf(result: api.TxnResult): End {
    if (result.ok) return "done";
    // The checks of jobs come last. Another run would not bring a lease back.
    const lost = this.#jobs[result.failed.at(-1)!.check - this.#checks.length];
    if (lost !== undefined) throw leaseLost(lost);
    return { changed: this.#checks[result.failed[0]!.check]!.name };
  }

  /** Ends a run that commits nothing. */
  async #validate(): Promise<End> {
    if (this.#lost !== null) return { changed: this.#lost };
    // One linearizable read is a transaction already, and so are all reads of one snapshot. But that read was not strict.
    if (this.#checks.length >= (this.#deadline.isStrict ? 1 : 2) && this.#hasReadCurrent) {
      const result = await this.#deadline.paced(() => this.#send(this.#withChecks(() => {}), {})).catch(
        (error: unknown) => {
          if (!(error instanceof CarillonError) || error.outcome === "none") throw error;
          throw errorFrom(error.code, {
            action: "check what a transaction has read",
            text: "its groups did not respond",
            remark: "; nothing was written",
          }, { retryable: error.retryable, cause: error });
        },
      );
      if (!result.ok) return this.#endOf(result);
    }
    // The function may have seen the writes of an earlier call. If not, they must not arrive after it has decided against them.
    for (; this.#anchor !== null; this.#keys.advance()) {
      const found = await this.#fence();
      if (found !== "was fenced") return found === "repeated" ? found : "done";
    }
    return "done";
  }

  /** Only a function that depends on an expiry time conflicts with renewals. Others may read a key with a fast heartbeat. */
  #addCheck(check: Check, entries: readonly api.Entry[], position: api.Version): void {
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
    const ended = (): boolean => this.#pending.delete(end);
    const end = reading.then(ended, ended);
    this.#pending.add(end);
    return continuingIn(this, reading);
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
  #tryOn(key: api.Key, addTo: AddTo, isIncrement = false): string {
    const binary = binaryOf(key);
    this.#try(addTo, this.#writes.has(binary) ? this.#store.txn() : this.#trial);
    if (this.#state !== "running") return binary;
    if (!isIncrement && this.#bypassed.has(binary) && !this.ranges.some((one) => contains(one, binary))) {
      throw this.refuse(misuse(
        `its function writes ${quoted(binary)}, but has read it without tx, which can lose an update`,
        "Read it with tx.get",
      ));
    }
    if (!this.#overlaps.write(binary, isIncrement)) return binary;
    throw this.refuse(misuse(
      `its function has written ${
        quoted(binary)
      }, and writes it again while it holds an older read of it, which can lose an update`,
      "Await one update of a key before the next reads it, or read it again before this write",
    ));
  }

  #checkOpen(): void {
    // The call reports this. An exception here would be an unhandled rejection, which ends the process.
    if (this.#state === "returned") this.#state = "unfinished";
    if (this.#state === "over") throw lateUse(this.#fate);
  }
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
