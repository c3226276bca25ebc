/**
 * Reads a log at this node's replica as it grows. Nothing is buffered for a slow reader: it reads from the machine at its
 * own pace, and gets `trimmed` if the log is trimmed past its offset.
 */
import type { GroupId } from "../../core/ids.ts";
import { comparePositions, formatPosition } from "../../core/position.ts";
import type { LogRecord, Version } from "../api.ts";
import type { Context } from "../call/context.ts";
import { parseAfter } from "../call/parse.ts";
import { lostError } from "../machines/kv/losses.ts";
import { generationOf, plainName } from "../machines/log/command.ts";
import type { StoredRecord } from "../machines/log/tail_run.ts";
import { deleted, type Found, hasArrived, knownLog } from "./find.ts";
import { trimmed } from "./offsets.ts";
import { dated, OneRecord } from "./record.ts";

/** The size of a page, which is held until the reader has taken it. */
export const tailPage = { limit: 64, bytes: 64 << 10 } as const;

/** Throws `compacted` if a reader at this position may have seen records whose offsets a recovery has given to others. */
export function refuseLostRecords({ replicas }: Context, home: GroupId, name: string, after: Version): void {
  const loss = replicas.kvs.get(home)?.machine.losses.between(parseAfter(after));
  if (loss?.cause === "recovery") throw lostError(`continue reading log "${name}"`, loss);
}

/**
 * The same for a reader that comes from the cluster of a restored backup. A log of this cluster may be older than its first
 * key, so the position alone does not tell: the reader's last record must also have been written after it.
 */
export function refuseRestoredRecords(
  { replicas }: Context,
  log: Found,
  from: number,
  after: Version,
): Promise<void> | undefined {
  const position = parseAfter(after);
  const loss = replicas.kvs.get(log.home)?.machine.losses.between(position);
  const { first, next } = log.machine.extent(log.name);
  if (loss === undefined || from <= first) return;
  return Promise.resolve(from > next ? [] : log.machine.read(log.name, from - 1, 1, 1)).then(([last]) => {
    if (last !== undefined && comparePositions(last.position, position) <= 0) return;
    throw lostError(`continue reading log "${plainName(log.name)}"`, loss);
  });
}

export class LocalTail {
  readonly stop: () => void;
  readonly #context: Context;
  readonly #log: Found;

  /**
   * Null unless this node has a usable replica of the log, in the history that has the reader's position `after`. `changed`
   * is called inside `apply`, and while a replica lags.
   */
  static open(
    context: Context,
    name: string,
    { generation, after }: { readonly generation: number; readonly after: Version },
    changed: () => void,
  ): LocalTail | null {
    const log = knownLog(context, name);
    const hosted = log && context.replicas.logs.get(log.home);
    if (log === undefined || hosted === undefined || generationOf(log.name) !== generation) return null;
    const { replica, machine } = hosted;
    if (formatPosition(replica.applied) < after || replica.gaps.has(parseAfter(after))) return null;
    refuseLostRecords(context, log.home, name, after);
    const isUsable = replica.groups.every((group) => context.peers.serves(group)) &&
      replica.withheld === null &&
      !context.orderer.isUnreliable(log.home) && hasArrived(context, log) && !machine.isElsewhere(log.name);
    return isUsable ? new LocalTail(context, { ...log, ...hosted }, changed) : null;
  }

  private constructor(context: Context, log: Found, changed: () => void) {
    this.#context = context;
    this.#log = log;
    const stops = [log.machine.watch(log.name, changed), context.lagPoll.listen(changed)];
    this.stop = () => stops.forEach((stop) => stop());
  }

  /** Covers all records that have been read. */
  get position(): Version {
    return formatPosition(this.#log.replica.applied);
  }

  /** The next page, which may be empty. Null if the log has moved, or the replica lags or is behind the reader. */
  read(from: number): LogRecord[] | Promise<LogRecord[]> | null {
    const { name, replica, machine } = this.#log;
    if (machine.isDeleted(name)) throw deleted(plainName(name));
    if (machine.isElsewhere(name) || replica.groups.some((group) => this.#context.peers.lags(group))) {
      return null;
    }
    const { first, next } = machine.extent(name);
    // Another replica has served the last page.
    if (from > next) return null;
    if (from < first) throw trimmed(plainName(name), from, first);
    const stored = machine.read(name, from, tailPage.limit, tailPage.bytes);
    return stored instanceof Promise ? stored.then(this.#toRecords) : this.#toRecords(stored);
  }

  readonly #toRecords = (stored: readonly StoredRecord[]): LogRecord[] =>
    stored.map((record) => new OneRecord(dated(record, this.#context.times()), this.#context.cbor));
}
