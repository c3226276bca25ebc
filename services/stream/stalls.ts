/** Puts the reports of `onStalled` between the items of a stream, for a reader that is in another process. */
import type { Stall } from "../api.ts";

export type Stalled = { readonly kind: "stalled" } & Stall;

export class StallRelay {
  #wake: (stall: Stall | null) => void = () => {};

  /** A report is dropped unless the reader is waiting. Reports are repeated, so none needs to be kept. */
  readonly onStalled = (stall: Stall): void => this.#wake(stall);

  /** No generator, which would keep its last item alive on V8. */
  between<T>(items: AsyncIterable<T>): AsyncIterableIterator<T | Stalled> {
    const iterator = items[Symbol.asyncIterator]();
    let next: Promise<IteratorResult<T>> | null = null;
    let isPending = false;
    const settled = (): void => {
      isPending = false;
      this.#wake(null);
    };
    return {
      next: async () => {
        if (next === null) {
          isPending = true;
          (next = iterator.next()).then(settled, settled);
        }
        const stall = isPending ? await new Promise<Stall | null>((resolve) => this.#wake = resolve) : null;
        if (stall !== null) return { done: false, value: { kind: "stalled", ...stall } };
        const result = next;
        next = null;
        return await result;
      },
      return() {
        // A generator's `return` waits for its pending `next`.
        iterator.return?.().catch(() => {});
        return Promise.resolve({ done: true, value: undefined });
      },
      [Symbol.asyncIterator]() {
        return this;
      },
    };
  }
}
