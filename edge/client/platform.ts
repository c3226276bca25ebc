/**
 * How `fetch` differs in browsers. They stream a request body only over HTTP/2, if at all, and they automatically
 * resend a request of any method when a reused connection turns out to be closed.
 */

/** Only browsers have a user agent with this prefix. */
export const inBrowser: boolean = /^Mozilla\//.test(globalThis.navigator?.userAgent ?? "");

/** There, a request may not use the timers, signals or I/O of another, and they all end with their request. */
export const inWorkerd: boolean = globalThis.navigator?.userAgent === "Cloudflare-Workers" ||
  "WebSocketPair" in globalThis;

/** The source text of a built-in `fetch`: native code, Node's, or Deno's. Any other counts as a wrapper, which is safe. */
const builtInFetch =
  /^function fetch\(\) \{\s*\[native code\]|internal\/deps\/undici|lazyUndici\(\)|lazyFetch\(\)|mainFetch\(/;
let lastFetch: unknown;
let isWrapper = true;

/** Whether the program has replaced the global `fetch`, even before this module was loaded. */
export function isFetchWrapped(): boolean {
  const current = globalThis.fetch;
  if (current !== lastFetch) {
    lastFetch = current;
    // Bound functions and Bun's mocks are native code too.
    isWrapper = current?.name !== "fetch" || "mock" in current ||
      !builtInFetch.test(Function.prototype.toString.call(current));
  }
  return isWrapper;
}

/** A new idempotency key. `crypto.randomUUID` does not exist on pages that came over plain HTTP. */
export function newIdempotencyKey(): string {
  return [...crypto.getRandomValues(new Uint32Array(4))].map((word) => word.toString(36)).join("-");
}

const { setImmediate } = globalThis as { readonly setImmediate?: (callback: () => void) => unknown };

/**
 * Calls back when the event loop has handled the events that are ready. Browsers have no cheap way to do that, and
 * workerd does not let one request use the I/O of another.
 */
export const afterTick: (callback: () => void) => void = setImmediate === undefined || inBrowser || inWorkerd
  ? (callback) => queueMicrotask(callback)
  : (callback) => void setImmediate(callback);
