/** Puts the reports of `onStalled` between the items of a stream, for a reader that is in another process. */
import type { Stall } from "../api.ts";

export type Stalled = { readonly kind: "stalled" } & Stall;

export class StallRelay {
  #wake: (stall: Stall | null) => void = () => {};

  /** A report is dropped unless the reader is waiting. Reports are repeated, so none needs to be kept. */
  readonly onStalled = (stall: Stall): void => this.#wake(stall);

  async *between<T>(items: AsyncIterable<T>): AsyncGenerator<T | Stalled> {
    const iterator = items[Symbol.asyncIterator]();
    let isPending = false;
    const settled = (): void => {
      isPending = false;
      this.#wake(null);
    };
    try {
      for (;;) {
        const next = iterator.next();
        isPending = true;
        next.then(settled, settled);
        while (isPending) {
          const stall = await new Promise<Stall | null>((resolve) => this.#wake = resolve);
          if (stall !== null) yield { kind: "stalled", ...stall };
        }
        const { done, value } = await next;
        if (done) return;
        yield value;
      }
    } finally {
      // A generator's `return` waits for its pending `next`.
      iterator.return?.().catch(() => {});
    }
  }
}
