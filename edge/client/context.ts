/**
 * Keeps the caller's asynchronous context for work that something else starts. A program's `send`, `fetch` or token
 * function may take the user from that context. Browsers lack `AsyncLocalStorage`, but wherever it exists, an async
 * function resumes in the context in which it was called.
 */
import { Activities } from "../../services/call/activities.ts";

export type InContext = <T>(work: () => T | Promise<T>) => Promise<T>;

/** Returns a function that runs work in the current context, in order. */
export function currentContext(): InContext {
  const queue: (() => Promise<void>)[] = [];
  let wake = (): void => {};
  void (async () => {
    for (;;) {
      await new Promise<void>((resolve) => wake = resolve);
      while (queue.length > 0) void queue.shift()!();
    }
  })();
  return (work) =>
    new Promise((resolve, reject) => {
      queue.push(() => (async () => await work())().then(resolve, reject));
      wake();
    });
}

/** Makes a stream connect and reconnect in the current context, not that of its reader. Returns the same object. */
export function keepingContext<S extends AsyncIterator<unknown>>(stream: S): S {
  const inContext = currentContext();
  const [next, end] = [stream.next.bind(stream), stream.return!.bind(stream)];
  return Object.assign(stream, {
    next: () => inContext(next),
    return: (value?: unknown) => inContext(() => end(value)),
  });
}

/** Releases each lock or lease in the context of its holder, not in that of the caller of `close`. */
export class CallersActivities extends Activities {
  readonly #needsContext: () => boolean;

  constructor(warn: (message: string) => void, needsContext: () => boolean) {
    super(warn);
    this.#needsContext = needsContext;
  }

  override add(end: () => Promise<void> | void): () => void {
    if (!this.#needsContext()) return super.add(end);
    const inContext = currentContext();
    return super.add(() => inContext(end));
  }
}
