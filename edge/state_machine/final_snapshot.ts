/** The snapshot that a replica leaves when it stops, fails or yields, so that its successor needs none of its rules. */
import { CarillonError } from "../../core/errors.ts";
import { mark } from "../../core/mark.ts";
import { hasCode } from "../util/errors.ts";
import type { Machine } from "./api.ts";
import { appendNote, Condition, type Context, persistently } from "./context.ts";
import { Execution } from "./execution.ts";
import { Interruption } from "./failures.ts";
import { lastCompleted } from "./outcomes.ts";
import { type Notice, parseObject } from "./records.ts";
import { readLatest } from "./snapshots.ts";
import { Snapshotter } from "./snapshotter.ts";
import { type Cursor, start, verify } from "./start.ts";

/** An outage must not keep a replica from stopping. It is longer than a long poll. */
const requestMsMax = 6_000;
/** Callers wait meanwhile, so a silent writer is replaced sooner than usual. */
const abandonedMs = 3_000;

/**
 * Reports its failures. `state` is an offset if the machine has a part of the effects of the command there. The state before that
 * command is then rebuilt, and not committed. With `since`, the replicas that continue check the snapshot.
 */
export async function leaveSnapshot(
  shared: Context,
  machine: Machine,
  state: Cursor | number,
  since?: number,
): Promise<void> {
  const ending = new AbortController();
  const giveUp = (): void => ending.abort(new CarillonError("timeout", "the cluster does not respond"));
  const onRequest = (): () => void => shared.platform.clock.after(requestMsMax, giveUp);
  const context: Context = { ...shared, signal: ending.signal, onRequest, isEnding: true };
  try {
    const { complete } = await readLatest(context);
    const results = await persistently(context, (options) => context.logs.results.info(options));
    const last = await lastCompleted(context, complete?.progress.next ?? 0, results.next);
    // A replica that has completed a later command leaves its own.
    if (last === null || last.offset >= (typeof state === "number" ? state : state.next)) return;
    // A build that is withdrawn before its first command must leave the snapshot that the old one can read.
    if (since !== undefined && (last.version ?? Infinity) < context.version && !await isDisputed(context)) {
      return;
    }
    const cursor = typeof state === "number" ? await rebuild(context, machine, last.offset + 1) : state;
    if (cursor !== null) await take(context, machine, cursor, last.offset + 1, since);
  } catch (error) {
    if (error instanceof Interruption || hasCode(error, "closed", "trimmed")) return;
    const why = error instanceof Error ? error.message : String(error);
    const message =
      `Cannot leave a snapshot of "${context.partition}", so the next replica needs the rules of ` +
      `version ${context.version}: ${why}`;
    context.report(
      new CarillonError(error instanceof CarillonError ? error.code : "internal", message, { cause: error }),
    );
  } finally {
    giveUp();
  }
}

/** Whether another replica has said, within the commands that are kept, that it cannot replay them. */
export async function isDisputed({ logs, version: own }: Context): Promise<boolean> {
  const options = { timeoutMs: 1_000 };
  const [page, commands] = await Promise.all([
    logs.notices.read({ ...options, from: "tail-100" }),
    logs.commands.info(options),
  ]).catch(() => []);
  return page?.records.some((record) => {
    const { reason, offset = -1, version = 0 }: Partial<Notice> = parseObject(record.text());
    return offset >= commands!.first &&
      (reason === "diverged" ? version === own : reason === "version" && version > own);
  }) === true;
}

async function rebuild(context: Context, machine: Machine, until: number): Promise<Cursor | null> {
  const from = await start(context, machine, { own: null, hasWaited: true });
  const execution = new Execution(context, machine, from, { snapshotEvery: Infinity, until });
  await execution.run().catch((error: unknown) => error instanceof Interruption || Promise.reject(error));
  context.signal.throwIfAborted();
  MARK: mark?.("state machine: the state before an unfinished command is rebuilt");
  return execution.offset >= until ? execution.cursor : null;
}

async function take(
  context: Context,
  machine: Machine,
  cursor: Cursor,
  needed: number,
  since: number | undefined,
): Promise<void> {
  const { generation, position: _position, version = 0, ...progress } = cursor;
  const changed = new Condition(context.signal);
  const snapshotter = new Snapshotter(context, {
    machine,
    snapshotEvery: Infinity,
    abandonedMs,
    settle: () => Promise.resolve(progress),
    verify: async () => void await verify(context, progress, generation),
    async onComplete({ digest }) {
      if (since === undefined || digest === undefined) return;
      await appendNote(context, { note: "left", next: progress.next, digest, version, since });
    },
    wake: changed.notify,
  }, null);
  let isOver = false;
  const taken = snapshotter.request(needed).finally(() => {
    isOver = true;
    changed.notify();
  });
  taken.catch(() => {});
  try {
    while (!isOver) {
      await snapshotter.take(progress, true, undefined);
      await changed.until(() => isOver || snapshotter.isDue(progress, true));
    }
  } finally {
    await snapshotter.close(context.signal.reason);
  }
  await taken;
}
