/**
 * What a page downloads on first use. A call belongs here only if a later start changes nothing: it runs none of the
 * program's code synchronously, and the order of a client's writes does not depend on it.
 *
 * For example, `transact` calls its function before it returns, and the steps of `txn()` throw synchronously. cbor-x (11 kB)
 * is not deferred either, because `entry.cbor()` is synchronous. Only the browser's entry point defers parts: a dynamic
 * import fails in service workers, and stops the build of a web worker under Vite 6 and 7.
 */
import { LazyPart, type Part } from "./part.ts";

export interface Parts {
  readonly management: Part<typeof import("./management.ts")>;
  readonly locks: Part<typeof import("../../services/kv/lock.ts")>;
  readonly schedules: Part<typeof import("./schedules.ts")>;
  readonly jobs: Part<typeof import("./jobs.ts")>;
  readonly passing: Part<typeof import("./passing.ts")>;
  readonly streams: Part<typeof import("./streams.ts")>;
  readonly workers: Part<typeof import("./workers.ts")>;
}

export const lazyParts: Parts = {
  management: new LazyPart("admin, place, locate, purge and revert", () => import("./management.ts")),
  locks: new LazyPart("lock", () => import("../../services/kv/lock.ts")),
  schedules: new LazyPart("schedules and replay", () => import("./schedules.ts")),
  jobs: new LazyPart("jobs", () => import("./jobs.ts")),
  passing: new LazyPart("fetch", () => import("./passing.ts")),
  streams: new LazyPart("watch, tail and deliveries", () => import("./streams.ts")),
  workers: new LazyPart("consume", () => import("./workers.ts")),
};
