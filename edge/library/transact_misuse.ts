/** Detects the mistakes in a function of `transact` that would commit a wrong result. */
import { CarillonError } from "../../core/errors.ts";
import { errorFrom } from "../../core/reasons.ts";
import type { Key } from "../../services/api.ts";
import { contains, type KeyRange } from "../../services/machines/keys.ts";

export function misuse(text: string, advice: string): CarillonError {
  const remark = `; the transaction has written nothing. ${advice}`;
  return errorFrom("bad-request", { action: "commit a transaction", text, remark });
}

/** What has become of the writes of a run. */
export type Fate = "discarded" | "sent" | "committed";

const fates: Readonly<Record<Fate, string>> = {
  discarded: "and that run of the function has written nothing",
  sent: "but the rest was sent, and may have been committed without it",
  committed: "but the rest was committed without it",
};

export function lateUse(fate: Fate): CarillonError {
  return new CarillonError(
    "bad-request",
    `Cannot use a transaction after its function has returned: this call has no effect, ${fates[fate]}; ` +
      "await all of its work in the function",
  );
}

/** Enough for a result to pass through ten levels of async functions. */
const continuationTicks = 32;

/** Lets the code continue whose reads have just ended. A timer would cost a browser up to a second. */
export async function continuations(): Promise<void> {
  for (let tick = 0; tick < continuationTicks; tick++) await undefined;
}

interface KeyReads {
  /** The `Overlaps.now` of the key's last write. */
  writtenAt: number;
  /** Whether the function holds a value that it has read since. */
  isFresh: boolean;
  /** Whether it holds an older one, on which no write has been based. */
  isStale: boolean;
  /** The number of scans that these flags reflect. */
  scans: number;
}

/**
 * Finds lost updates within one run. Nothing shows which read a write is based on, so each write takes one read that began after
 * the key's last write. If there is none, but an older read is left over, the write may be based on that.
 */
export class Overlaps {
  /** The number of writes so far. */
  now = 0;
  readonly #keys = new Map<string, KeyReads>();
  readonly #scans: { readonly range: KeyRange; readonly beganAt: number }[] = [];

  read(key: string, beganAt: number): void {
    note(this.#of(key), beganAt);
  }

  scanned(range: KeyRange, beganAt: number): void {
    this.#scans.push({ range, beganAt });
  }

  /** Whether the write may undo an earlier one. An increment cannot, and is based on no read. */
  write(key: string, isIncrement: boolean): boolean {
    const reads = this.#of(key);
    for (; reads.scans < this.#scans.length; reads.scans++) {
      const { range, beganAt } = this.#scans[reads.scans]!;
      if (contains(range, key)) note(reads, beganAt);
    }
    if (isIncrement) reads.isStale ||= reads.isFresh;
    else if (reads.isStale && !reads.isFresh) return true;
    reads.isFresh = false;
    reads.writtenAt = ++this.now;
    return false;
  }

  #of(key: string): KeyReads {
    let reads = this.#keys.get(key);
    if (reads === undefined) {
      this.#keys.set(key, reads = { writtenAt: 0, isFresh: false, isStale: false, scans: 0 });
    }
    return reads;
  }
}

function note(reads: KeyReads, beganAt: number): void {
  if (reads.isFresh || beganAt < reads.writtenAt) reads.isStale = true;
  else reads.isFresh = true;
}

/** One run of a function. */
export interface Scope {
  /** Fails the run with this error, and returns it. Null if its function has ended. */
  refuse(error: CarillonError): CarillonError | null;
  /** Notes a read without `tx`, which no check covers. */
  bypass(key: Key): void;
}

/** The part of `AsyncLocalStorage` that is used here. */
interface Storage {
  run<T>(store: Scope, work: () => T): T;
  getStore(): Scope | undefined;
}

interface Host {
  readonly process?: {
    getBuiltinModule?(name: string): { readonly AsyncLocalStorage: new () => Storage } | undefined;
  };
}

/** Undefined until its first use, and null in a runtime without one, such as a browser. */
let storage: Storage | null | undefined;
/** Replaces the storage where it is certain whose code runs: before the function's first `await`, and right after a read. */
let current: Scope | undefined;
let running = 0;

/** The run whose function is making the present call. */
export function currentScope(): Scope | undefined {
  return running === 0 ? undefined : storage?.getStore() ?? current;
}

/** For a write that bypasses `tx`. Null unless the function of a `transact` makes it, which then fails too. */
export function refusalInside(label: string): CarillonError | null {
  return currentScope()?.refuse(misuse(
    `its function calls ${label}, which would commit on its own, once in every run`,
    "Write through tx and pass that to helpers, or make this call before or after the transaction",
  )) ?? null;
}

export async function within<T>(scope: Scope, body: () => Promise<T>): Promise<T> {
  if (storage === undefined) {
    const hooks = (globalThis as Host).process?.getBuiltinModule?.("node:async_hooks");
    storage = hooks === undefined ? null : new hooks.AsyncLocalStorage();
  }
  running++;
  try {
    return await (storage === null ? asCurrent(scope, body) : storage.run(scope, body));
  } finally {
    running--;
  }
}

function asCurrent<T>(scope: Scope, body: () => T): T {
  current = scope;
  try {
    return body();
  } finally {
    current = undefined;
  }
}

/** Without a storage, only the code that awaits the result runs between the two microtasks. */
export function continuingIn<T>(scope: Scope, reading: Promise<T>): Promise<T> {
  if (storage !== null) return reading;
  return new Promise((resolve, reject) =>
    reading.then((result) => {
      queueMicrotask(() => current = scope);
      resolve(result);
      queueMicrotask(() => current = undefined);
    }, reject)
  );
}
