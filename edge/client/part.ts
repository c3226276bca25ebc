/** A part of the client that may have to be downloaded first (docs/design/calls.md). */
import { errorFrom } from "../../core/reasons.ts";
import type { CallOptions, Worker, WorkOptions } from "../../services/api.ts";
import { cancelled, closed } from "../requests/failure.ts";
import { inWorkerd } from "../requests/platform.ts";
import { timeoutOf } from "./call.ts";
import type { Transport } from "./transport.ts";

type Limits = { readonly [Name in "signal" | "timeoutMs"]?: CallOptions[Name] | undefined };

export interface Part<Module> {
  /** The module, if it never needs a download. */
  readonly loaded?: Module;
  /** Runs the `work` of all calls in their order, and synchronously if the module is loaded. `limits` end the wait for it. */
  use<T>(transport: Transport, limits: Limits, work: (module: Module) => Promise<T>): Promise<T>;
}

export class LazyPart<Module> implements Part<Module> {
  readonly #name: string;
  readonly #load: () => Promise<Module>;
  #module: Module | undefined;
  #loading: Promise<Module> | undefined;
  #waiting = 0;

  constructor(name: string, load: () => Promise<Module>) {
    this.#name = name;
    this.#load = load;
  }

  async use<T>(transport: Transport, limits: Limits, work: (module: Module) => Promise<T>): Promise<T> {
    if (this.#module !== undefined && this.#waiting === 0) return work(this.#module);
    // The call itself reports an invalid signal.
    const signal = limits.signal?.addEventListener === undefined ? undefined : limits.signal;
    const deadline = transport.deadline(signal, timeoutOf(limits));
    this.#waiting++;
    try {
      this.#module = await new Promise<Module>((resolve, reject) => {
        deadline.signal.throwIfAborted();
        deadline.signal.addEventListener("abort", () => reject(deadline.reason));
        // A Worker's request must not wait for a promise of another.
        (inWorkerd ? this.#load() : this.#loading ??= this.#load()).then(resolve, reject);
      });
      // Vite resolves to nothing if the page has handled the failure.
      if (this.#module === undefined) throw new Error("the import has returned no module");
    } catch (cause) {
      if (deadline.ended === "cancelled") throw cancelled("none", cause);
      if (deadline.ended === "closed") throw closed("none");
      const isLate = deadline.ended === "timeout";
      throw errorFrom(isLate ? "timeout" : "unreachable", {
        action: `load the client's code for ${this.#name}`,
        text: isLate ? `no response in ${deadline.ms} ms` : String(cause),
        remark:
          ". Nothing was sent; try again, or reload the page, since a deployment may have replaced its files",
      }, { retryable: true, cause });
    } finally {
      deadline.clear();
      if (--this.#waiting === 0) this.#loading = undefined;
    }
    return work(this.#module);
  }
}

/** For a stream, which starts asynchronously anyway. */
export function moduleOf<Module>(
  part: Part<Module>,
  transport: Transport,
  signal: AbortSignal | undefined,
): Promise<Module> {
  return part.use(transport, { signal }, (module) => Promise.resolve(module));
}

/** The iterator that `open` returns. Several loops may share it, which a generator would serialize. */
export function iteratorIn<Module, T>(
  part: Part<Module>,
  transport: Transport,
  signal: AbortSignal | undefined,
  open: (module: Module) => AsyncIterator<T>,
): AsyncIterableIterator<T> {
  const end = { done: true, value: undefined } as const;
  let opened: AsyncIterator<T> | undefined;
  let isReturned = false;
  const next = (module: Module): Promise<IteratorResult<T>> =>
    isReturned ? Promise.resolve(end) : (opened ??= open(module)).next();
  return {
    [Symbol.asyncIterator]() {
      return this;
    },
    next: () => opened?.next() ?? (isReturned ? Promise.resolve(end) : part.use(transport, { signal }, next)),
    return(value) {
      isReturned = true;
      return opened?.return?.(value) ?? Promise.resolve(end);
    },
  };
}

/** The worker that `start` returns. If its code cannot be loaded, it stops with that error. */
export function workerIn<Module>(
  part: Part<Module>,
  transport: Transport,
  { onError = ({ message }) => transport.activities.warn(message) }: WorkOptions,
  start: (module: Module) => Worker,
): Worker {
  if (part.loaded !== undefined) return start(part.loaded);
  let worker: Worker | undefined;
  let isStopped = false;
  const stopped = part.use(
    transport,
    {},
    (module) => isStopped ? Promise.resolve() : (worker = start(module)).stopped,
  );
  stopped.catch((error: Error) => worker === undefined && !isStopped && onError(error));
  const stop: Worker["stop"] = async (options) => {
    isStopped = true;
    await worker?.stop(options);
  };
  return { stopped, stop, [Symbol.asyncDispose]: stop };
}
