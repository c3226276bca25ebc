/** Finds the point from which a replica applies commands: its own cursor, the newest snapshot, or the beginning. */
import { CarillonError } from "../../core/errors.ts";
import { mark } from "../../core/mark.ts";
import type { Log, LogInfo, LogSettings } from "../../services/api.ts";
import { hasCode } from "../util/errors.ts";
import type { Machine } from "./api.ts";
import type { History } from "./commands.ts";
import { type Context, persistently } from "./context.ts";
import { explainLoss, machineFailed, outrun, rolledBack, unusableLogs } from "./failures.ts";
import { itemsOf } from "./items.ts";
import { digestOf, parseObject, type Progress } from "./records.ts";
import { type Manifest, readChunks, readLatest } from "./snapshots.ts";

/** A state, and the history that it belongs to. */
export interface Cursor extends Progress, History {}

export interface Start {
  readonly cursor: Cursor;
  readonly snapshot: Manifest | null;
  readonly results: LogInfo;
  /** The machine has been given a snapshot, which a durable one has yet to commit. */
  readonly isRestored: boolean;
}

const restartsPerReport = 3;
const beginning: Progress = { next: 0, bytes: 0, last: "" };

/** An existing partition needs only its own region. Callers can append once the last log exists. */
export async function ensureLogs({ logs, partition, signal }: Context): Promise<void> {
  const ensure = (log: Log, settings: LogSettings): Promise<LogInfo> =>
    log.info({ signal }).catch((error: unknown) =>
      hasCode(error, "not-found") ? log.create({ ...settings, signal }) : Promise.reject(error)
    );
  const [snapshots] = await Promise.all([
    ensure(logs.snapshots, {}),
    ensure(logs.results, { retention: { bytes: 64 << 20 } }),
    ensure(logs.notices, { retention: { records: 100 } }),
  ]);
  for (const { name, retention } of [snapshots, await ensure(logs.commands, {})]) {
    if (retention === undefined) continue;
    throw new CarillonError(
      "exists-differently",
      `Cannot serve "${partition}": log "${name}" has a retention policy, which would delete what replicas need; ` +
        `remove it: carillon log retain ${name} --everything`,
    );
  }
}

export function formatCursor(partition: string, cursor: Cursor): string {
  return JSON.stringify({ v: 1, partition, ...cursor });
}

/** Throws `bad-cursor`. */
export function parseCursor(partition: string, text: string): Cursor {
  const { v, partition: own, next, bytes, last, generation, position } = parseObject(String(text));
  const isValid = v === 1 && typeof next === "number" && typeof bytes === "number" &&
    typeof last === "string" &&
    typeof position === "string";
  if (isValid && own === partition) {
    return { next, bytes, last, position, generation: generation as number | undefined };
  }
  const why = isValid ? `is that of "${own}"` : "is not one that `commit` was given";
  throw new CarillonError("bad-cursor", `Cannot serve "${partition}": the machine's cursor ${why}`);
}

/** `own`: the cursor of the machine's state, unless it has none that can be continued. */
export async function start(context: Context, machine: Machine, own: Cursor | null): Promise<Start> {
  const { logs, partition } = context;
  const resumed = own !== null && await isContinued(context, own) ? own : null;
  const [cursor, snapshot] = resumed === null
    ? await load(context, machine)
    : [resumed, (await readLatest(context)).complete];
  const results = await persistently(context, (options) => logs.results.info(options));
  if (results.next < cursor.next) {
    throw unusableLogs(
      partition,
      `its results end at offset ${results.next}, and its state at ${cursor.next}`,
    );
  }
  return { cursor, snapshot, results, isRestored: resumed === null && snapshot !== null };
}

/** Throws `trimmed` if the log no longer reaches back to the state, and another error if it is not that state's log. */
export async function verify(
  context: Context,
  { next, last }: Progress,
  generation: number | undefined,
): Promise<History> {
  const { logs: { commands }, partition } = context;
  const terms = { from: Math.max(0, next - 1), limit: 1, generation };
  const page = await persistently(context, (options) => commands.read({ ...options, ...terms }))
    .catch((error: unknown) => Promise.reject(explainLoss(partition, error)));
  if (next > 0 && digestOf(page.records[0]?.text() ?? "") !== last) {
    throw rolledBack(
      partition,
      `its log does not have the command that it has applied at offset ${next - 1}`,
    );
  }
  return { generation: page.generation, position: page.position };
}

async function isContinued(context: Context, own: Cursor): Promise<boolean> {
  try {
    await verify(context, own, own.generation);
    return true;
  } catch (error) {
    if (!hasCode(error, "trimmed")) throw error;
  }
  MARK: mark?.("state machine: a cursor is older than the log");
  // A snapshot must not silently replace a state that has lost commands.
  const terms = { from: "tail-1", limit: 1, consistency: "session", after: own.position } as const;
  await persistently(context, (options) => context.logs.commands.read({ ...options, ...terms }))
    .catch((error: unknown) => Promise.reject(explainLoss(context.partition, error)));
  return false;
}

async function load(context: Context, machine: Machine): Promise<[Cursor, Manifest | null]> {
  const { partition } = context;
  for (let { complete } = await readLatest(context), restarts = 0;;) {
    const progress = complete?.progress ?? beginning;
    try {
      const history = await verify(context, progress, undefined).catch((error: unknown) => {
        if (!hasCode(error, "compacted")) throw error;
        throw unusableLogs(partition, "its snapshot is from another history than its commands");
      });
      if (complete !== null) await restore(context, machine, complete);
      return [{ ...progress, ...history }, complete];
    } catch (error) {
      if (!hasCode(error, "trimmed")) throw error;
      MARK: mark?.("state machine: a snapshot is replaced while it is read");
      const newer = (await readLatest(context)).complete;
      if (newer?.writer === complete?.writer) {
        throw unusableLogs(partition, `records that no snapshot replaces were trimmed (${error.message})`);
      }
      complete = newer;
      if (++restarts % restartsPerReport === 0) context.report(outrun(partition, restarts));
    }
  }
}

async function restore(context: Context, machine: Machine, manifest: Manifest): Promise<void> {
  const reading: { failure?: { readonly error: unknown } } = {};
  async function* chunks(): AsyncGenerator<Uint8Array> {
    try {
      yield* readChunks(context, manifest);
    } catch (error) {
      reading.failure = { error };
      throw error;
    }
  }
  const items = itemsOf(chunks());
  let isIterated = false;
  const iterate = (): AsyncIterator<unknown> => {
    isIterated = true;
    // Without `return`, a loop that ends after the last item leaves the rest to be checked here.
    return { next: () => items.next() };
  };
  try {
    await machine.restore({ [Symbol.asyncIterator]: iterate });
    if (!(await items.next()).done) throw new Error("it has returned before the last item; use `for await`");
  } catch (error) {
    const isMisused = error instanceof TypeError && !isIterated;
    const what = isMisused ? "`restore`, which must read its items with `for await`," : "`restore`";
    if (reading.failure === undefined) throw machineFailed(context.partition, what, error);
  }
  // The machine may have caught this.
  if (reading.failure !== undefined) throw reading.failure.error;
  MARK: mark?.("state machine: a snapshot is restored");
}
