/**
 * Under `async`, each log of a state machine may lose its end. So a snapshot waits for the sync of what it covers, and a trim
 * for that of the snapshot (docs/design/journal.md#what-async-syncs). The formats are in docs/reference/state-machine-logs.md.
 */
import { mark } from "../../../core/mark.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { AppendOptions, CallOptions, Log, Value } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { beginSync, mayLoseWrites } from "../../call/ordering/synced.ts";
import { find, knownLog, listed } from "../../log/find.ts";
import type { Logs } from "../../log/logs.ts";

/** What a record says about the newest complete snapshot. Without one, both offsets are 0. */
interface Header {
  /** The offset of its first record. */
  readonly first: number;
  /** The offset of the first command that it lacks. */
  readonly next: number;
  /** This record is its last. */
  readonly completes: boolean;
}

export const snapshotsSuffix = "/snapshots";
/** A log that ends with this many other records is not a state machine's. */
const foreignRecordsMax = 100;
const newline = 10;

/**
 * Call before an append to a log of snapshots. No replica can start from a snapshot that is ahead of its commands or results.
 * A loss in the snapshot's own group takes both. Other groups sync before each record, because the writer compares its last
 * command with the log before it completes the snapshot.
 */
export async function checkSnapshotAppend(
  logs: Logs,
  name: string,
  values: readonly Value[],
  given: AppendOptions | undefined,
): Promise<void> {
  const { context } = logs;
  // These are the writer's keys. A restore copies the same records, but the logs in any order.
  if (!given?.idempotencyKey?.includes("snapshot ") || !mayLoseAny(context)) return;
  const header = headerIn(logs.parseBatch(values)[0]!.bytes);
  if (header === null) return;
  const [partition, options] = [name.slice(0, -snapshotsSuffix.length), plain(given)];
  const own = await find(context, name, options);
  await Promise.all([`${partition}/commands`, `${partition}/results`].map(async (other) => {
    const home = (await listed(context, other, options))?.home;
    if (home === undefined || home === own.home || !mayLoseWrites(context, home)) return;
    const sync = await beginSync(context, [home], options);
    if (!header.completes) return;
    const { next } = await context.anywhere.log(other).info(options);
    await sync();
    if (next >= header.next) return;
    MARK: mark?.("sync: a snapshot is refused, because what it covers is lost", true, home);
    throw errorFrom("bad-request", {
      action: `complete a snapshot of "${partition}"`,
      text: `log "${other}" ends at offset ${next}, and the snapshot at ${header.next}`,
      remark: ". Nothing was written; restart the replica",
    });
  }));
}

/** Throws `bad-request` if the log is a state machine's, and no synced snapshot replaces its records before `offset`. */
export async function checkSnapshotTrim(
  context: Context,
  name: string,
  offset: number,
  given: CallOptions | undefined,
): Promise<void> {
  const [, partition, log] = /^(.+)\/(commands|snapshots)$/.exec(name) ?? [];
  if (partition === undefined || offset === 0 || !mayLoseAny(context)) return;
  const options = plain(given);
  await find(context, name, options);
  // The log of commands is created last, so a catalog that has it has the others.
  if (log === "commands" && knownLog(context, `${partition}/results`) === undefined) return;
  const header = await syncedHeader(context, partition + snapshotsSuffix, options);
  // An empty log refuses the offset itself.
  if (header === null || header === "empty" && log === "snapshots") return;
  // A state's last command stays, since a replica that starts from it checks that.
  const needed = header === "empty" ? 0 : log === "snapshots" ? header.first : Math.max(0, header.next - 1);
  if (offset <= needed) return;
  MARK: mark?.("sync: a trim is refused, because its snapshot is missing");
  throw errorFrom("bad-request", {
    action: `trim log "${name}" to offset ${offset}`,
    text:
      `the state machine "${partition}" needs its records from offset ${needed}, since no snapshot replaces them`,
    remark: ". Nothing was trimmed; its next snapshot trims the log",
  });
}

function mayLoseAny(context: Context): boolean {
  return context.orderer.topology.groups.some(({ id }) => mayLoseWrites(context, id));
}

/** These steps are not part of the caller's write. */
function plain({ signal, timeoutMs }: CallOptions = {}): CallOptions {
  return { ...signal && { signal }, ...timeoutMs !== undefined && { timeoutMs } };
}

/** Null if there is no such log of snapshots, or its group cannot lose one. */
async function syncedHeader(
  context: Context,
  name: string,
  options: CallOptions,
): Promise<Header | "empty" | null> {
  const log = context.anywhere.log(name);
  for (let home = knownLog(context, name)?.home; home !== undefined && mayLoseWrites(context, home);) {
    const sync = await beginSync(context, [home], options);
    const [header, { group }] = [await lastHeader(log, options), await log.info(options)];
    await sync();
    const present = context.orderer.topology.groups.find((one) => one.name === group)?.id;
    if (present === home) return header;
    // The log has moved, and may have got the snapshot in its new group.
    home = present ?? home;
  }
  return null;
}

/** Null if the log is another program's. */
async function lastHeader(log: Pick<Log, "read">, options: CallOptions): Promise<Header | "empty" | null> {
  let record = (await log.read({ ...options, from: "tail-1" })).records.at(0);
  if (record === undefined) return "empty";
  for (let passed = 0; record !== undefined && passed < foreignRecordsMax; passed++) {
    const header = headerIn(record.bytes());
    if (header !== null) return header;
    const offset: number = record.offset;
    const { records } = await log.read({ ...options, from: Math.max(0, offset - 1), limit: 1, clamp: true });
    record = records.find((earlier) => earlier.offset < offset);
  }
  return null;
}

/** Null if the record is not part of a snapshot. */
function headerIn(bytes: Uint8Array): Header | null {
  try {
    const line = new TextDecoder().decode(bytes.subarray(0, Math.max(0, bytes.indexOf(newline))));
    const { writer, complete } = JSON.parse(line);
    if (typeof writer !== "string") return null;
    if (complete === null) return { first: 0, next: 0, completes: false };
    const { first, progress: { next } } = complete;
    return [first, next].every(Number.isSafeInteger)
      ? { first, next, completes: complete.writer === writer }
      : null;
  } catch {
    return null;
  }
}
