/**
 * How `fetch` differs in browsers. They stream a request body only over HTTP/2, if at all, and they automatically
 * resend a request of any method when a reused connection turns out to be closed.
 */

/** Only browsers have a user agent with this prefix. */
export const inBrowser: boolean = /^Mozilla\//.test(globalThis.navigator?.userAgent ?? "");

/** A new idempotency key. `crypto.randomUUID` does not exist on pages that came over plain HTTP. */
export function newIdempotencyKey(): string {
  return [...crypto.getRandomValues(new Uint32Array(4))].map((word) => word.toString(36)).join("-");
}

const { setImmediate } = globalThis as { readonly setImmediate?: (callback: () => void) => unknown };

/**
 * Calls back when the event loop has handled the events that are ready. Browsers have no cheap way to do that, and
 * workerd does not let one request use the I/O of another.
 */
export const afterTick: (callback: () => void) => void =
  setImmediate === undefined || inBrowser || globalThis.navigator?.userAgent === "Cloudflare-Workers"
    ? (callback) => queueMicrotask(callback)
    : (callback) => void setImmediate(callback);
