/**
 * How `fetch` differs in browsers. They stream a request body only over HTTP/2, if at all, and they automatically
 * resend a request of any method when a reused connection turns out to be closed.
 */
import { later, type Platform } from "../util/timer.ts";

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

const { setImmediate } = globalThis as { readonly setImmediate?: (callback: () => void) => unknown };

/**
 * Calls back when the event loop has handled the events that are ready. Browsers have no cheap way to do that, and
 * workerd does not let one request use the I/O of another.
 */
const afterTick: (callback: () => void) => void = setImmediate === undefined || inBrowser || inWorkerd
  ? (callback) => queueMicrotask(callback)
  : (callback) => void setImmediate(callback);

/** What a client uses unless it is given a runtime. Browsers and edge platforms have all of this too. */
export const globalPlatform: Platform = {
  clock: { mono: () => performance.now(), unixMs: () => Date.now(), after: later, soon: afterTick },
  entropy: () => crypto.getRandomValues(new Uint32Array(1))[0]!,
};

const globals = globalThis as {
  readonly process?: { readonly env?: Readonly<Record<string, string | undefined>> };
};
let requests = 0;

/**
 * The options that keep a request out of Next.js's cache, which ignores `Cache-Control` and outlives a build. Null elsewhere.
 * `cache: "no-store"` would fail a static page (docs/design/calls.md).
 */
export function pastNextCache(headers: Readonly<Record<string, string>>): RequestInit | null {
  if (inBrowser || !isFetchWrapped()) return null;
  // Another wrapper may hide the mark on `fetch`. Deno would ask for permission to read the variable.
  const inNext = "__nextPatched" in fetch || Symbol.for("next-patch") in globalThis ||
    !("Deno" in globalThis) && globals.process?.env?.["NEXT_RUNTIME"];
  if (!inNext) return null;
  // `internal` is undocumented, so the cache key is unique too. Prerendering forbids random numbers and the date.
  const nonce = `${performance.timeOrigin + performance.now()}-${requests++}`;
  return { next: { internal: true }, headers: { ...headers, "x-carillon-nonce": nonce } } as RequestInit;
}
