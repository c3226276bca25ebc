/** Tells open streams that a replica on this node lags. They cannot notice it themselves, since it delivers nothing. */
import type { Context } from "../context.ts";

const pollMs = 1_000;

export class LagPoll {
  readonly #after: Context["after"];
  readonly #lagsAnywhere: () => boolean;
  readonly #listeners = new Set<() => void>();
  #cancel = (): void => {};

  constructor(after: Context["after"], lagsAnywhere: () => boolean) {
    this.#after = after;
    this.#lagsAnywhere = lagsAnywhere;
  }

  /** Calls back repeatedly while any replica lags, until the returned function is called. One timer serves all. */
  listen(listener: () => void): () => void {
    if (this.#listeners.size === 0) this.#pollLater();
    this.#listeners.add(listener);
    return () => {
      if (this.#listeners.delete(listener) && this.#listeners.size === 0) this.#cancel();
    };
  }

  #pollLater(): void {
    this.#cancel = this.#after(pollMs, () => {
      this.#pollLater();
      if (this.#lagsAnywhere()) { for (const listener of [...this.#listeners]) listener(); }
    });
  }
}
