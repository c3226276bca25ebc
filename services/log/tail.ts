/**
 * Reads a log at this node's replica as it grows. Nothing is buffered for a slow reader: it reads from the machine at its
 * own pace, and gets `trimmed` if the log is trimmed past its offset.
 */
import type { GroupId } from "../../core/ids.ts";
import { formatPosition } from "../../core/position.ts";
import type { LogRecord, Version } from "../api.ts";
import type { Context } from "../call/context.ts";
import { parseAfter } from "../call/arguments/parse.ts";
import { generationOf, plainName } from "../machines/log/command.ts";
import type { StoredRecord } from "../machines/log/tail_run.ts";
import { deleted, type Found, hasArrived, knownLog } from "./find.ts";
import { trimmed } from "./offsets.ts";
import { dated, OneRecord } from "./record.ts";
import { refuseLostRecords } from "./reused_offsets.ts";

/** The size of a page, which is held until the reader has taken it. */
export const tailPage = { limit: 64, bytes: 64 << 10 } as const;

export interface TailReader {
  /** Whether these groups are to be read on this node now. */
  readsHere(groups: readonly GroupId[]): boolean;
  /** Called inside `apply`, and while a replica lags. */
  readonly changed: () => void;
}

export class LocalTail {
  readonly stop: () => void;
  readonly #context: Context;
  readonly #log: Found;
  readonly #reader: TailReader;

  /** Null unless this node has a usable replica of the log, in the history that has the reader's position `after`. */
  static open(
    context: Context,
    name: string,
    { generation, after }: { readonly generation: number; readonly after: Version },
    reader: TailReader,
  ): LocalTail | null {
    const log = knownLog(context, name);
    const hosted = log && context.replicas.logs.get(log.home);
    if (log === undefined || hosted === undefined || generationOf(log.name) !== generation) return null;
    const { replica, machine } = hosted;
    if (formatPosition(replica.applied) < after || replica.gaps.has(parseAfter(after))) return null;
    refuseLostRecords(context, log.home, name, after);
    const isUsable = reader.readsHere(replica.groups) &&
      replica.trust === "valid" && hasArrived(context, log) && !machine.isElsewhere(log.name);
    return isUsable ? new LocalTail(context, { ...log, ...hosted }, reader) : null;
  }

  private constructor(context: Context, log: Found, reader: TailReader) {
    const { changed } = reader;
    this.#context = context;
    this.#log = log;
    this.#reader = reader;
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
    if (machine.isElsewhere(name) || !this.#reader.readsHere(replica.groups)) return null;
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
