/** Detects two mistakes in a function of `transact`: a read that it has not waited for, and a nested call. */
import { CarillonError } from "../../core/errors.ts";
import { reworded } from "../../core/reasons.ts";
import { warnOnce } from "../util/warnings.ts";

/** A read that knows whether any code waits for its result. `await` calls the `then` of a subclass. */
export class Read<T> extends Promise<T> {
  static override readonly [Symbol.species]: PromiseConstructor = Promise;
  #isAwaited = false;
  /** The results of its `catch`, which pass its value on. */
  readonly #derived: { readonly isAwaited: boolean }[] = [];

  get isAwaited(): boolean {
    return this.#isAwaited || this.#derived.some(({ isAwaited }) => isAwaited);
  }

  override then<A = T, B = never>(
    onValue?: ((value: T) => A | PromiseLike<A>) | null,
    onError?: ((error: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    this.#isAwaited ||= typeof onValue === "function";
    const result = super.then(onValue, onError);
    if (this.#isAwaited) return result;
    const derived = new Read<A | B>((resolve, reject) => void result.then(resolve, reject));
    this.#derived.push(derived);
    return derived;
  }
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

/** The part of `AsyncLocalStorage` that is used here. */
interface Storage {
  run<T>(store: Nesting, work: () => T): T;
  getStore(): Nesting | undefined;
  disable(): void;
}

interface Host {
  readonly process?: {
    getBuiltinModule?(name: string): { readonly AsyncLocalStorage: new () => Storage } | undefined;
  };
}

/** Undefined until its first use, and null in a runtime without one, such as a browser. */
let storage: Storage | null | undefined;
let running = 0;

/** One call of `transact`, and what the calls inside its function have committed. */
export class Nesting {
  readonly #outer: Nesting | null;
  #isRunning = false;
  #innerCommits = 0;

  constructor() {
    const outer = storage?.getStore();
    this.#outer = outer !== undefined && outer.#isRunning ? outer : null;
    if (this.#outer === null) return;
    warnOnce(
      "transact is nested in another transact: it commits on its own, and again each time the outer function is " +
        "retried; pass the outer tx instead",
    );
  }

  async run<T>(body: () => T | Promise<T>): Promise<T> {
    if (storage === undefined) {
      const hooks = (globalThis as Host).process?.getBuiltinModule?.("node:async_hooks");
      storage = hooks === undefined ? null : new hooks.AsyncLocalStorage();
    }
    if (storage === null) return await body();
    this.#isRunning = true;
    running++;
    try {
      return await storage.run(this, body);
    } finally {
      this.#isRunning = false;
      if (--running === 0) disable(storage);
    }
  }

  /** This call has written, or may have. */
  noteCommit(): void {
    for (let outer = this.#outer; outer !== null; outer = outer.#outer) outer.#innerCommits++;
  }

  /** An error must not report that nothing was written if a nested call has committed. */
  correct(error: unknown): unknown {
    const nestedCommits = this.#innerCommits;
    if (nestedCommits === 0 || !(error instanceof CarillonError) || error.outcome !== "none") return error;
    return reworded(error, {
      remark: `; its own writes were not applied, but those of ${nestedCommits} nested transact ` +
        `${nestedCommits === 1 ? "call" : "calls"} may have been, and a repeat would apply them again`,
    }, { outcome: "unknown", retryable: false, facts: { nestedCommits } });
  }
}

/** Before Node 24, an enabled storage slows down every promise of the process. */
function disable(storage: Storage): void {
  try {
    storage.disable();
  } catch {
    // workerd does not implement it, and has no such cost.
  }
}
