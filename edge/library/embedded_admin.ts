/** `admin` of an embedded node. It adds what a remote caller gets from its transport: timeouts, cancellation and outcomes. */
import { CarillonError } from "../../core/errors.ts";
import { checkDuration } from "../../services/call/arguments/duration.ts";
import { carrying, Effects } from "../../services/call/effects.ts";
import { type Admin, type AdminOptions, type AdminService, changeTimeoutMs } from "../admin/api.ts";
import { adminCalls, type AdminMethod, optionsAt } from "../admin/calls.ts";
import { createIssuer } from "../admin/issuers.ts";
import type { Timers } from "../util/timer.ts";
import { validated } from "./validated_admin.ts";

/** `monitoring` supplies the results that only the node's HTTP API produces. */
export function embeddedAdmin(
  service: AdminService,
  monitoring: Omit<Admin, keyof AdminService>,
  isClosed: () => boolean,
  nowMs: () => number,
  clock: Timers,
): Admin {
  const checkOpen = (): void => {
    if (isClosed()) throw new CarillonError("closed", "Cannot administer the cluster: this node is closed");
  };
  const own: Partial<Admin> = {
    createIssuer: (name, terms, options) => createIssuer(service, name, terms, options!, nowMs()),
    readiness: monitoring.readiness,
    metrics: monitoring.metrics,
  };
  const methods = { ...service, ...own } as unknown as Record<
    AdminMethod,
    (...given: unknown[]) => Promise<unknown>
  >;
  const calls = (Object.keys(adminCalls) as AdminMethod[]).map((
    method,
  ) => [method, async (...given: unknown[]) => {
    checkOpen();
    const at = optionsAt(method);
    return await bounded(
      clock,
      given[at] ?? {},
      (options) => methods[method](...given.slice(0, at), options),
    );
  }]);
  return validated({
    ...Object.fromEntries(calls) as Admin,
    async *followEvents(options) {
      checkOpen();
      yield* service.followEvents(options);
    },
    async *backup(options) {
      checkOpen();
      yield* monitoring.backup(options);
    },
  });
}

/**
 * Rejects as soon as the caller cancels or the time is up. `run` sees the same abort, so it proposes nothing afterwards,
 * and the outcome that is reported at that moment stays true.
 */
function bounded<O extends AdminOptions, T>(
  clock: Timers,
  options: O,
  run: (options: O) => Promise<T>,
): Promise<T> {
  const { signal } = options;
  const timeoutMs = checkDuration(options.timeoutMs ?? changeTimeoutMs, "timeoutMs", { minMs: 1 });
  const effects = new Effects();
  const stop = new AbortController();
  return new Promise((resolve, reject) => {
    const fail = (error: unknown): void => {
      cleanUp();
      reject(effects.correct(error));
      stop.abort();
    };
    const onAbort = (): void =>
      fail(
        new CarillonError("cancelled", "Cannot finish this request: the caller cancelled it", {
          cause: signal!.reason,
        }),
      );
    const cancelTimer = clock.after(timeoutMs, () =>
      fail(
        new CarillonError("timeout", `Cannot finish this request within ${timeoutMs} ms`, {
          retryable: true,
        }),
      ));
    const cleanUp = (): void => {
      cancelTimer();
      signal?.removeEventListener("abort", onAbort);
    };
    if (signal?.aborted) return onAbort();
    signal?.addEventListener("abort", onAbort);
    run(carrying({ ...options, signal: stop.signal }, effects)).then(resolve, fail).finally(cleanUp);
  });
}
