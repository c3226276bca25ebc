/**
 * Notifies all requests when their client closes. It is not an AbortSignal, because Node warns about more than ten
 * listeners on one.
 */
export class Closing {
  readonly #ends = new Set<() => void>();
  closed = false;

  /** Whether the client has no call, stream or probe. */
  get isIdle(): boolean {
    return this.#ends.size === 0;
  }

  /** Calls `end` when the client closes, or immediately if it is closed. */
  add(end: () => void): void {
    if (this.closed) end();
    else this.#ends.add(end);
  }

  delete(end: () => void): void {
    this.#ends.delete(end);
  }

  close(): void {
    this.closed = true;
    const ends = [...this.#ends];
    this.#ends.clear();
    for (const end of ends) end();
  }
}
