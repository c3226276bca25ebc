/** Finds the point from which a replica applies commands: its own cursor, the newest snapshot, or the initial state. */
import { CarillonError } from "../../core/errors.ts";
import { mark } from "../../core/mark.ts";
import type { LogInfo } from "../../services/api.ts";
import { hasCode } from "../util/errors.ts";
import { warnOnce } from "../util/warnings.ts";
import type { Machine } from "./api.ts";
import type { History } from "./commands.ts";
import { type Context, persistently, withHeartbeats } from "./context.ts";
import {
  explainLoss,
  Interruption,
  machineFailed,
  notReproduced,
  outrun,
  rolledBack,
  unusableLogs,
} from "./failures.ts";
import { saveInitialState } from "./initial_state.ts";
import { digestOfItems, itemsOf, listItems } from "./items.ts";
import { isNatural } from "./notes.ts";
import { digestOf, isProgress, parseObject, type Progress } from "./records.ts";
import { type Acceptance, type Latest, type Manifest, readChunks, readLatest } from "./snapshots.ts";

/** A state, and the history that it belongs to. */
export interface Cursor extends Progress, History {
  /** The version of the code that saved the state. Absent means 0. */
  readonly version?: number;
}

export interface Origin {
  /** The cursor of the machine's current state. Null if the replica cannot continue from that state. */
  readonly own: Cursor | null;
  /** The machine still has the initial state that the program gave it. */
  readonly isFresh?: boolean;
  /** The replica has already waited as a standby, so it may restore the snapshot of a higher version. */
  readonly hasWaited?: boolean;
  /** The replicas of a higher version are presumed dead, so this one takes over. */
  readonly takesOver?: boolean;
  /** Called before the snapshot with this progress replaces the machine's state. */
  readonly beforeRestore?: (progress: Progress) => Promise<void>;
}

export interface Start {
  readonly cursor: Cursor;
  readonly snapshot: Manifest | null;
  readonly results: LogInfo;
  /** The end of the log of commands. */
  readonly tail: number;
  /** An operator's decision for this replica's version. */
  readonly accepted: Acceptance | undefined;
  /** The state was restored from a snapshot, and a durable machine has yet to commit it. */
  readonly isRestored: boolean;
}

const restartsPerReport = 3;
const beginning: Progress = { next: 0, bytes: 0, last: "" };

export function formatCursor(partition: string, cursor: Cursor): string {
  return JSON.stringify({ v: cursor.version || cursor.rules ? 2 : 1, partition, ...cursor });
}

/** Throws `bad-cursor`. */
export function parseCursor(partition: string, text: string): Cursor {
  const { v, partition: own, ...cursor } = parseObject(String(text));
  const isValid = (v === 1 || v === 2) && typeof cursor["position"] === "string" &&
    isNatural(cursor["version"] ?? 0) && isProgress(cursor);
  if (isValid && own === partition) return cursor as unknown as Cursor;
  const why = isValid ? `is that of "${own}"` : "is not one that `commit` was given";
  throw new CarillonError(
    "bad-cursor",
    `Cannot serve "${partition}": the machine's cursor ${why}. Give the replica its own store, or an empty one`,
  );
}

/** Loads a state into the machine. Throws an `Interruption` if the replica must first wait as a standby. */
export async function start(context: Context, machine: Machine, origin: Origin): Promise<Start> {
  const { logs, partition, version } = context;
  const { own } = origin;
  const known = await readLatest(context);
  // Never resume from a store that a higher version has written, because nothing could verify that this code
  // understands it.
  const isResumed = own !== null && await isContinued(context, own) && (own.version ?? 0) <= version &&
    !isOvertaken(context, own, known);
  const [cursor, latest] = isResumed ? [own, known] : await load(context, machine, origin, known);
  const [results, { next: tail }] = await Promise.all([
    persistently(context, (options) => logs.results.info(options)),
    persistently(context, (options) => logs.commands.info(options)),
  ]);
  if (results.next < cursor.next) {
    throw unusableLogs(
      partition,
      `its results end at offset ${results.next}, and its state at ${cursor.next}`,
    );
  }
  const snapshot = latest.complete;
  const accepted = latest.accepted?.version === version ? latest.accepted : undefined;
  return { cursor, snapshot, results, tail, accepted, isRestored: !isResumed && snapshot !== null };
}

/**
 * Checks that the command log has the last command that a state includes. Throws `trimmed` if that record is trimmed,
 * and a `rolled-back` error if the log has a different history.
 */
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
  // Check for a rollback by position instead. A state with commands that the log has lost must not be silently replaced
  // by a snapshot.
  const terms = { from: "tail-1", limit: 1, consistency: "session", after: own.position } as const;
  await persistently(context, (options) => context.logs.commands.read({ ...options, ...terms }))
    .catch((error: unknown) => Promise.reject(explainLoss(context.partition, error)));
  return false;
}

/**
 * Whether the replica must restore the newest snapshot rather than resume from its older store. An accepted replay can
 * change effects, so it must not cover commands that the snapshot already includes.
 */
function isOvertaken(context: Context, own: Cursor, { accepted, complete }: Latest): boolean {
  return accepted?.version === context.version && own.next < (complete?.progress.next ?? 0);
}

async function load(
  context: Context,
  machine: Machine,
  origin: Origin,
  known: Latest,
): Promise<[Cursor, Latest]> {
  const { logs, partition, version } = context;
  for (let latest = known, restarts = 0;;) {
    const { complete } = latest;
    const isFresh = origin.isFresh === true && restarts === 0;
    const progress = complete?.progress ?? beginning;
    try {
      const history = await verify(context, progress, undefined).catch((error: unknown) => {
        if (!hasCode(error, "compacted")) throw error;
        throw unusableLogs(partition, "its snapshot is from another history than its commands");
      });
      if (complete !== null) {
        const writer = complete.version ?? 0;
        const isAccepted = latest.accepted?.version === version;
        const isReadable = isAccepted || (progress.readableFrom ?? 0) <= version;
        if (writer > version && !(origin.hasWaited && isReadable)) {
          throw new Interruption({ at: progress.next - 1, version: writer });
        }
        await origin.beforeRestore?.(progress);
        const adopting = adopt(context, machine, complete, { isFresh, isAccepted });
        await (version > 0 ? withHeartbeats(context, progress.next, adopting) : adopting);
        return [{ ...progress, ...history }, latest];
      }
      if (!isFresh) throw new Interruption({ at: -1, version });
      // Code without a version has completed commands here, and left no snapshot. Replay them without saving an initial
      // state, because its replicas could not read that snapshot, and must be able to continue until the switch.
      if (version > 0 && (await persistently(context, (options) => logs.results.info(options))).next > 0) {
        latest = await readLatest(context);
        if (latest.complete === null) return [{ ...beginning, ...history }, latest];
        continue;
      }
      const initial = { ...beginning, rules: version, readableFrom: machine.readableFrom ?? version };
      const saved = await saveInitialState(context, machine, initial);
      if (saved !== "lost") return [{ ...initial, ...history }, { ...latest, complete: saved }];
      latest = await readLatest(context);
    } catch (error) {
      if (!hasCode(error, "trimmed")) throw error;
      MARK: mark?.("state machine: a snapshot is replaced while it is read");
      latest = await readLatest(context);
      if (latest.complete?.writer === complete?.writer) {
        throw unusableLogs(partition, `records that no snapshot replaces were trimmed (${error.message})`);
      }
      if (++restarts % restartsPerReport === 0) context.report(outrun(partition, restarts));
    }
  }
}

/** Restores a snapshot, and checks that the machine then serializes to the same items. */
async function adopt(
  context: Context,
  machine: Machine,
  manifest: Manifest,
  { isFresh, isAccepted }: { readonly isFresh: boolean; readonly isAccepted: boolean },
): Promise<void> {
  const { partition, version } = context;
  const { version: writer = 0, digest } = manifest;
  const isReproduced = async (): Promise<boolean> => await digestOfItems(await listItems(machine)) === digest;
  if (version === 0 && writer === 0) {
    // For compatibility, code without a version only gets a warning: its `restore` may be faulty but unused, and its
    // items may differ for equal states.
    const isInitial = isFresh && digest !== undefined;
    if (isInitial && await isReproduced().catch(() => false)) return;
    await restore(context, machine, manifest);
    if (isInitial && !await isReproduced().catch(() => true)) {
      warnOnce(
        `after \`restore\`, a replica of "${partition}" lists other items than the initial state had; \`restore\` must replace the whole state`,
      );
    }
    return;
  }
  await restore(context, machine, manifest);
  if (writer < version || isAccepted) return;
  const listed = await listItems(machine).then(digestOfItems)
    .catch((error: unknown) => Promise.reject(machineFailed(partition, "`snapshot`", error)));
  if (listed !== digest) throw notReproduced(context, writer);
}

async function restore(
  context: Context,
  machine: Machine,
  manifest: Manifest,
): Promise<void> {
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
    // The iterator has no `return`, so a loop that breaks early does not close it, and the check below can see whether
    // items remain.
    return { next: () => items.next() };
  };
  try {
    await machine.restore({ [Symbol.asyncIterator]: iterate }, manifest.version ?? 0);
    if (!(await items.next()).done) throw new Error("it has returned before the last item; use `for await`");
  } catch (error) {
    const isMisused = error instanceof TypeError && !isIterated;
    const what = isMisused ? "`restore`, which must read its items with `for await`," : "`restore`";
    if (reading.failure === undefined) throw machineFailed(context.partition, what, error);
  }
  // Throw a failed read even if the machine's `restore` has caught it.
  if (reading.failure !== undefined) throw reading.failure.error;
  MARK: mark?.("state machine: a snapshot is restored");
}
