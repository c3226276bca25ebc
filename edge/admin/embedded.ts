/** `admin` of an embedded node. It adds what a remote caller gets from its transport: timeouts, cancellation and outcomes. */
import { CarillonError } from "../../core/errors.ts";
import { checkDuration } from "../../services/call/duration.ts";
import { carrying, Effects } from "../../services/call/effects.ts";
import type { Timers } from "../timer.ts";
import { type Admin, type AdminOptions, type AdminService, changeTimeoutMs } from "./api.ts";
import { createIssuer } from "./issuers.ts";
import { validated } from "./validate.ts";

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
  const call = async <O extends AdminOptions, T>(
    options: O | undefined,
    run: (options: O) => Promise<T>,
  ): Promise<T> => {
    checkOpen();
    return await bounded(clock, options ?? {} as O, run);
  };
  return validated({
    config: (options) => call(options, (o) => service.config(o)),
    inviteNode: (name, options) => call(options, (o) => service.inviteNode(name, o)),
    removeNode: (name, options) => call(options, (o) => service.removeNode(name, o)),
    replaceNode: (name, by, options) => call(options, (o) => service.replaceNode(name, by, o)),
    drainNode: (name, options) => call(options, (o) => service.drainNode(name, o)),
    undrainNode: (name, options) => call(options, (o) => service.undrainNode(name, o)),
    addRegion: (name, region, options) => call(options, (o) => service.addRegion(name, region, o)),
    setRegion: (name, update, options) => call(options, (o) => service.setRegion(name, update, o)),
    removeRegion: (name, removal, options) => call(options, (o) => service.removeRegion(name, removal, o)),
    addGroup: (name, roles, options) => call(options, (o) => service.addGroup(name, roles, o)),
    setGroup: (name, update, options) => call(options, (o) => service.setGroup(name, update, o)),
    removeGroup: (name, options) => call(options, (o) => service.removeGroup(name, o)),
    moveKeys: (group, range, options) => call(options, (o) => service.moveKeys(group, range, o)),
    cancelMoves: (group, range, options) => call(options, (o) => service.cancelMoves(group, range, o)),
    moveLogs: (group, logs, options) => call(options, (o) => service.moveLogs(group, logs, o)),
    cancelLogMoves: (group, logs, options) => call(options, (o) => service.cancelLogMoves(group, logs, o)),
    splitKeys: (key, group, options) => call(options, (o) => service.splitKeys(key, group, o)),
    mergeKeys: (key, options) => call(options, (o) => service.mergeKeys(key, o)),
    recoveryStatus: (options) => call(options, (o) => service.recoveryStatus(o)),
    forceRecovery: (lost, options) => call(options, (o) => service.forceRecovery(lost, o)),
    finishRecovery: (lost, options) => call(options, (o) => service.finishRecovery(lost, o)),
    whoami: (options) => call(options, (o) => service.whoami(o)),
    credentials: (options) => call(options, (o) => service.credentials(o)),
    audit: (options) => call(options, (o) => service.audit(o)),
    createToken: (name, terms, options) => call(options, (o) => service.createToken(name, terms, o)),
    createIssuer: (name, terms, options) =>
      call(options, (o) => createIssuer(service, name, terms, o, nowMs())),
    importCredentials: (credentials, options) =>
      call(options, (o) => service.importCredentials(credentials, o)),
    revokeCredential: (name, options) => call(options, (o) => service.revokeCredential(name, o)),
    links: (options) => call(options, (o) => service.links(o)),
    writes: (options) => call(options, (o) => service.writes(o)),
    events: (options) => call(options, (o) => service.events(o)),
    readiness: (options) => call(options, (o) => monitoring.readiness(o)),
    metrics: (options) => call(options, (o) => monitoring.metrics(o)),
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
