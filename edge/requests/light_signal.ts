/**
 * A stand-in for `AbortController`, which is slow to create and to listen to on Node. Its signal has only what our own
 * clients use, so it must reach neither `fetch` nor a program's code.
 */

export function newLightController(): AbortController {
  return new LightController() as unknown as AbortController;
}

class LightController {
  readonly signal: this = this;
  aborted = false;
  reason: unknown;
  #listeners: (() => void)[] = [];

  abort(reason: unknown = new DOMException("This operation was aborted", "AbortError")): void {
    if (this.aborted) return;
    this.aborted = true;
    this.reason = reason;
    while (this.#listeners.length > 0) this.#listeners.shift()!();
  }

  addEventListener(_: "abort", listener: () => void): void {
    this.#listeners.push(listener);
  }

  removeEventListener(_: "abort", listener: () => void): void {
    this.#listeners = this.#listeners.filter((other) => other !== listener);
  }
}
