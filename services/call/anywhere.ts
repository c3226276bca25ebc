/**
 * The steps of a call that may need a second group, because a key or a log has moved. The services of one group ask for
 * them here, and dispatch/anywhere.ts decides where they run.
 */
import type { GroupId, Micros } from "../../core/ids.ts";
import type { Position } from "../../core/position.ts";
import type { CallOptions, IdempotentOptions, Log, Version } from "../api.ts";
import type { KeyRange } from "../machines/keys.ts";
import type { Arrival } from "../machines/kv/arrivals.ts";
import type { KvRange } from "../machines/kv/entries.ts";
import type { Loss } from "../machines/kv/losses.ts";
import type { Stored } from "../machines/kv/outcome.ts";
import type { Homed } from "../machines/log/command.ts";
import type { BadRequest, Reply } from "../machines/machine.ts";
import type { Content } from "../memory/content.ts";

export interface Anywhere {
  /** The entry that the key's first change in a former group replaced. */
  replaced(span: KeySpan, options: CallOptions): Promise<Replaced>;
  /** The groups that owned these keys between the position and their arrivals. Throws `compacted`. */
  formerParts(arrivals: readonly Arrival[], after: Position, options: CallOptions): Promise<FormerPart[]>;
  formerEntries(read: FormerRead, options: CallOptions): Promise<FormerEntries>;
  /** The position at which a group has applied an `add` with this idempotency key; null if it has not. Throws `compacted` for a late resend. */
  addAttempt(attempt: AddAttempt, options: CallOptions): Promise<Position | null>;
  /** Orders a command in a log's group. It must be idempotent if this node lacks that group. */
  orderForLog<R extends { readonly kind: string }>(
    command: HomeCommand,
  ): Promise<Reply<Exclude<R, BadRequest>>>;
  /**
   * For a log that its group has refused as moved. Waits until the catalog lists it anew or the move is cancelled, and
   * returns what the name refers to then. Throws `timeout`.
   */
  relocated(log: Homed, options: CallOptions | undefined): Promise<Homed | undefined>;
  /**
   * For a command with several parts, whose result does not name the log that was refused. Returns the log, or what its
   * name refers to after a deletion or move. Throws `not-found`.
   */
  checked(log: Homed, options: CallOptions | undefined): Promise<Homed>;
  /** Ends a failed job and appends its dead letter, in one transaction. Null if the attempt no longer has the job. */
  deadLetter(failure: Failure, options: CallOptions | undefined): Promise<Version | null>;
  /** The group's loss of history that covers the position, if any. */
  lossAt(group: GroupId, position: Position, what: () => string, options: CallOptions): Promise<Loss | null>;
  /** Another log than the call's own. */
  log(name: string): Pick<Log, "info" | "read">;
  /** False only if the catalog lists no log in the group. */
  mayHaveLogs(group: GroupId, what: () => string): Promise<boolean>;
}

export interface Failure {
  readonly log: string;
  readonly consumer: string;
  /** The id of the attempt. */
  readonly job: string;
  readonly failures: string;
  /** The dead letter. */
  readonly records: readonly Content[];
}

/** Keys that a group has owned, and handed over by `until`. */
export interface FormerPart {
  readonly group: GroupId;
  /** Sorted, and at least one. */
  readonly ranges: readonly KeyRange[];
  readonly until: Position;
}

export interface FormerRead extends FormerPart {
  readonly at: Position;
  /** Absent for a count. */
  readonly scan?: Omit<KvRange, keyof KeyRange>;
}

/** The entries at a position that a former owner has replaced since. */
export interface FormerEntries {
  readonly entries: Stored[];
  readonly cursor: string | null;
  /** 0 for a scan. */
  readonly count: number;
  /** See `History.firstWrite`. */
  readonly firstWrite: Position | null;
}

export interface AddAttempt {
  readonly group: GroupId;
  /** The group's part of the prefix. */
  readonly range: KeyRange;
  /** The idempotency key. */
  readonly key: string;
  readonly upTo: Position;
  /** See `Keyed.since`. */
  readonly since?: number | undefined;
}

/** The changes that one group made to a key between two positions. */
export interface KeySpan {
  readonly group: GroupId;
  readonly key: string;
  readonly after: Position;
  readonly until: Position;
}

/** Null if the key did not change. */
export type Replaced = {
  readonly entry: Stored | null;
  readonly change: Replacement | null;
} | null;

export interface Replacement {
  readonly position: Position;
  /** Of the entry that it replaced, with all renewals. */
  readonly deadline: Micros | null;
}

export interface HomeCommand {
  readonly service: number;
  readonly group: GroupId;
  readonly bytes: Uint8Array;
  readonly identity: Uint8Array;
  readonly isAdmitted?: boolean | undefined;
  readonly what: () => string;
  readonly options: IdempotentOptions | undefined;
}
