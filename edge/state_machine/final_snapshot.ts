/**
 * The final snapshot, which a replica takes when it stops, fails, or hands over to a higher version. Its successor then
 * has no commands to replay, and so does not need the old code.
 */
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

/**
 * The time limit of each request, so that an outage cannot keep a replica from stopping. It exceeds the duration of a
 * long poll.
 */
const requestMsMax = 6_000;
/** Callers are waiting, so another replica's stalled snapshot is considered abandoned sooner than usual. */
const abandonedMs = 3_000;

/**
 * Takes the final snapshot, if one is needed. Failures are reported rather than thrown.
 *
 * `state` is the cursor of the machine's state, or an offset if that state is unusable, for example because the command
 * there is half applied. The state before that offset is then rebuilt, without a commit. With `since`, a `left` note is
 * appended, so that the remaining replicas compare their states with the snapshot.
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
    // No snapshot is needed if the newest has every completed command. If another replica has completed a later command
    // than this state has, that replica will take the final snapshot.
    if (last === null || last.offset >= (typeof state === "number" ? state : state.next)) return;
    // A new version that is stopped before its first command must not replace the snapshot that the old version can
    // read.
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

/**
 * Whether a notice shows that another replica cannot replay the commands still in the log: one of this version has
 * diverged, or a higher version waits for a snapshot.
 */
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
