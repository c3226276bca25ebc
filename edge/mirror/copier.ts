/**
 * Brings a sink up to date, and keeps it so (docs/design/services.md#mirrors). A load reads pages while a watch already runs, and
 * writes both to a new copy. Each page is at least as recent as the changes before it, so the copy is exact once the watch has
 * passed the last page.
 *
 * Pages `at` one position would need the history to outlast the load, and a move would end them. A watch's initial entries cannot
 * be resumed. Loading into the committed copy would show readers a mixture. `sync` opens a new watch, because the response to
 * `requestProgress` looks like any other `caught-up`.
 */
import { CarillonError } from "../../core/errors.ts";
import { mark } from "../../core/mark.ts";
import type { Entry, Kv, KvReadOptions, Page, ScanOptions, Version, WatchRange } from "../../services/api.ts";
import { Backoff, isTemporary, policies } from "../../services/call/retry.ts";
import type { Platform } from "../util/timer.ts";
import type { MirrorChange, MirrorSink, MirrorStatus } from "./api.ts";
import { digestOf, formatCursor, parseCursor, untrusted, type Witness } from "./cursor.ts";
import { type Batch, Follower } from "./follower.ts";
import { checkCopy, loadReasonOf, type Startable } from "./writers.ts";

/** The sink waits this long at most for a new witness. */
const witnessTimeoutMs = 2_000;

export interface Copying {
  readonly kv: Kv;
  readonly range: WatchRange;
  readonly sink: MirrorSink & Startable;
  /** Makes a call of the sink, or throws if the mirror has been stopped. */
  readonly enter: <T>(call: () => T | Promise<T>) => Promise<T>;
  readonly platform: Platform;
  readonly now: () => number;
  readonly heartbeatMs: number;
  readonly signal: AbortSignal;
  readonly onStatus: (status: MirrorStatus) => void;
  /** `changes` is null after a load. */
  readonly onCommit: (changes: readonly MirrorChange[] | null) => void;
}

/** The sink has to be loaded again. A class of its own, because a sink that uses Carillon may throw `compacted` too. */
class Stale extends Error {
  declare readonly cause: CarillonError;
}

export class Copier {
  /** The position of the sink's committed copy. Null while that is unknown, or may be of another history. */
  position: Version | null = null;
  /** The committed copy includes every write that completed before the `confirm` that returned this number. */
  confirmed = -1;
  /** It also includes every write that completed before this time of `Copying.now`. */
  currentAt = -Infinity;
  readonly #given: Copying;
  readonly #backoff: Backoff;
  readonly #digest: string;
  #follower: Follower | null = null;
  #requested = 0;
  /** Our latest request that the follower has yet to confirm, with its number there, for each such number. */
  readonly #requests = new Map<number, number>();
  /** An entry of the copy that is being written. Undefined if none is known, and null if the copy is empty. */
  #witness: Witness | null | undefined = null;
  /** Why the current load was needed. */
  #reason: CarillonError | undefined;
  #wake = (): void => {};

  constructor(given: Copying) {
    this.#given = given;
    this.#backoff = new Backoff(given.platform, policies.mirror);
    this.#digest = digestOf(given.range);
    given.signal.addEventListener("abort", () => this.#wake());
  }

  /** Why the watch is not current. `onStatus` reports that only between two calls of the sink. */
  get problem(): Error | null {
    return this.#follower?.problem ?? null;
  }

  /** See `confirmed`. */
  confirm(): number {
    this.#requested++;
    if (this.#follower !== null) this.#requests.set(this.#follower.confirm(), this.#requested);
    return this.#requested;
  }

  /** Ends only by throwing, also when the signal aborts. */
  async run(): Promise<never> {
    for (let isFirst = true;; isFirst = false) {
      try {
        if (!isFirst || !await this.#resume()) await this.#load();
        await this.#follow();
      } catch (error) {
        if (!(error instanceof Stale)) throw error;
        MARK: mark?.("mirror: loads again", error.cause.code === "compacted");
        [this.position, this.#reason] = [null, error.cause];
        this.#given.onStatus({ state: "loading", error: error.cause });
      } finally {
        this.#follower?.stop();
        this.#follower = null;
      }
      await this.#backoff.pause(this.#reason!, this.#given.signal);
    }
  }

  /** Returns false if the sink has nothing to resume from. */
  async #resume(): Promise<boolean> {
    const { sink, enter } = this.#given;
    const text = await enter(() => sink.cursor?.());
    if (text === undefined || text === null) return false;
    const { position, witness } = await this.#read(() => Promise.resolve(parseCursor(text, this.#digest)));
    if (witness === null) return false;
    const entry = await this.#read(() => this.#entryAt(witness.keyBytes, position));
    if (entry?.version !== witness.version) {
      throw new Stale("", { cause: untrusted("it belongs to another cluster, or to history that was lost") });
    }
    MARK: mark?.("mirror: resumes from a cursor");
    [this.position, this.#witness] = [position, witness];
    this.#watchAfter(position);
    return true;
  }

  /** Also null if the cluster itself has not got that far, and may never: the position is then another cluster's. */
  async #entryAt(key: Uint8Array, at: Version): Promise<Entry | null> {
    const { kv, signal } = this.#given;
    try {
      return await kv.get(key, { at, signal });
    } catch (error) {
      const isBehind = error instanceof CarillonError && error.code === "behind";
      if (isBehind && (await kv.read(key, { consistency: "linearizable", signal })).position < at) {
        return null;
      }
      throw error;
    }
  }

  async #load(): Promise<void> {
    const { sink, enter, onCommit } = this.#given;
    let page = await this.#read(() => this.#page({ consistency: "linearizable" }));
    const load = await enter(() => sink.beginLoad());
    if (typeof load?.write !== "function" || typeof load.commit !== "function") {
      throw new CarillonError(
        "bad-request",
        "Cannot load the mirror: the sink's beginLoad must return the methods write and commit",
      );
    }
    const write = async (changes: readonly MirrorChange[]): Promise<void> => {
      this.#noteWitness(changes);
      if (changes.length > 0) await enter(() => load.write(changes));
    };
    this.#witness = null;
    const follower = this.#watchAfter(page.position);
    /** The confirmation that covers all pages. The first page alone is a snapshot. */
    let needed = 0;
    for (let isCaughtUp = false;;) {
      await write(page.entries.map((entry) => ({ kind: "put", entry })));
      const { cursor } = page;
      if (cursor === null) break;
      // Until the watch has caught up, another group may still order a write before the first page's position.
      do {
        const batch: Batch | null = isCaughtUp ? this.#take() : await this.#next(false);
        if (batch === null) break;
        MARK: mark?.("mirror: changes arrive between two pages", batch.changes.length > 0);
        await write(batch.changes);
        isCaughtUp = batch.confirmed >= 0;
      } while (!isCaughtUp);
      page = await this.#read(() => this.#page({ consistency: "linearizable" }, { cursor }));
      if (page.cursor === null) needed = follower.confirm();
    }
    for (;;) {
      const batch = await this.#next(false);
      await write(batch.changes);
      if (batch.confirmed < needed) continue;
      const cursor = await this.#cursorAt(batch.position);
      await enter(() => load.commit(cursor));
      this.#committed(batch);
      return onCommit(null);
    }
  }

  async #follow(): Promise<never> {
    const { sink, enter, onCommit } = this.#given;
    for (this.#reason = undefined;;) {
      const batch = await this.#next(true);
      if (batch.changes.length > 0 || batch.position !== this.position) {
        this.#noteWitness(batch.changes);
        const cursor = await this.#cursorAt(batch.position);
        await enter(() => sink.apply(batch.changes, cursor)).catch(loadOrStop);
      } else if (sink[checkCopy] !== undefined) await enter(() => sink[checkCopy]!()).catch(loadOrStop);
      this.#committed(batch);
      onCommit(batch.changes);
    }
  }

  #watchAfter(position: Version): Follower {
    const { kv, range, platform, now, heartbeatMs } = this.#given;
    this.#requests.clear();
    this.#requests.set(0, this.#requested);
    const wake = (): void => this.#wake();
    const given = { kv, range, clock: platform.clock, now, backoff: this.#backoff, heartbeatMs, wake };
    return this.#follower = new Follower(given, position);
  }

  #committed({ position, confirmed, currentAt }: Batch): void {
    [this.position, this.currentAt] = [position, currentAt];
    for (const [number, request] of this.#requests) {
      if (number > confirmed) break;
      this.confirmed = request;
      this.#requests.delete(number);
    }
  }

  /** Waits for a batch, and reports the status meanwhile. */
  async #next(isLoaded: boolean): Promise<Batch> {
    const { signal, platform } = this.#given;
    for (;;) {
      signal.throwIfAborted();
      this.#report(this.#follower!.problem, isLoaded && !this.#requests.has(0));
      // `onStatus` may have closed the mirror.
      signal.throwIfAborted();
      const batch = this.#take();
      if (batch !== null) return batch;
      await new Promise<void>((resolve) => this.#wake = resolve);
      // The events that have arrived together make one commit.
      await new Promise<void>((resolve) => platform.clock.soon(resolve));
    }
  }

  #take(): Batch | null {
    try {
      return this.#follower!.take();
    } catch (error) {
      throw staleOr(error);
    }
  }

  #report(problem: Error | null, isLive = false): void {
    const { onStatus } = this.#given;
    if (problem !== null) onStatus({ state: "stalled", error: problem });
    else {onStatus(
        isLive ? { state: "live" } : { state: "loading", ...this.#reason && { error: this.#reason } },
      );}
  }

  /** Repeats a read until it succeeds. */
  async #read<T>(read: () => Promise<T>): Promise<T> {
    const { signal } = this.#given;
    for (;;) {
      signal.throwIfAborted();
      let result: T;
      try {
        result = await read();
      } catch (error) {
        signal.throwIfAborted();
        if (!isTemporary(error, policies.mirror)) throw staleOr(error);
        this.#report(error);
        await this.#backoff.pause(error, signal);
        continue;
      }
      this.#report(null);
      return result;
    }
  }

  async #page(state: KvReadOptions, paging: ScanOptions = {}): Promise<Page> {
    const { kv, range: { key, ...bounds }, signal } = this.#given;
    if (key === undefined) return await kv.scan({ ...bounds, ...state, ...paging, signal });
    const { entry, position } = await kv.read(key, { ...state, signal });
    return { entries: entry === null ? [] : [entry], cursor: null, position };
  }

  #noteWitness(changes: readonly MirrorChange[]): void {
    if (this.#given.sink.cursor === undefined) return;
    let witness = this.#witness;
    for (const change of changes) {
      if (change.kind === "put") witness = change.entry;
      else if (change.kind === "delete" && witness && isSame(change.keyBytes, witness.keyBytes)) {
        witness = undefined;
      }
    }
    this.#witness = witness && { keyBytes: witness.keyBytes, version: witness.version };
  }

  /** A cursor without a witness only costs a load if it is the last before a restart, so a failed search is not repeated here. */
  async #cursorAt(position: Version): Promise<string> {
    if (this.#witness === undefined) {
      // The last key tends to be the newest, and so to stay longest.
      const search = { limit: 1, keysOnly: true, reverse: true };
      this.#witness = await this.#page({ at: position, timeoutMs: witnessTimeoutMs }, search).then(
        ({ entries }) => entries[0] ?? null,
        () => undefined,
      );
    }
    return formatCursor({ position, witness: this.#witness ?? null }, this.#digest);
  }
}

/** A value that the sink refuses may have been replaced since, and a load has only the current ones. */
function loadOrStop(error: unknown): never {
  const why = loadReasonOf(error);
  throw why === undefined ? error : new Stale("", { cause: untrusted(why) });
}

function staleOr(error: unknown): unknown {
  const isStale = error instanceof CarillonError &&
    (error.code === "compacted" || error.code === "bad-cursor");
  return isStale ? new Stale("", { cause: error }) : error;
}

function isSame(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && a.every((byte, at) => byte === b[at]);
}
