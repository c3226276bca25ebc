/**
 * A deterministic state machine: the same commands in the same order produce the same state and results at every
 * replica.
 */
import type { Millis } from "../../core/ids.ts";
import type { Position } from "../../core/position.ts";
import type { Reader } from "../memory/bytes.ts";
import type { Claim } from "./parking/claims.ts";
import type { CertainVote, CommitVote, Draft, PendingWrites } from "./parking/parked.ts";
import type { DataFiles } from "./store/data_files.ts";
import type { AdoptedRecords } from "./idempotency/adopted.ts";
import type { ItemLoader, Loader } from "./restore.ts";
import type { Items } from "./snapshot.ts";

/** The result of a malformed command, which changes nothing at any replica. */
export interface BadRequest {
  readonly kind: "bad-request";
}

export const badRequest: BadRequest = { kind: "bad-request" };

/** What a caller gets: the machine's result, and the position of its command in the order. */
export interface Reply<Result> {
  readonly position: Position;
  readonly result: Result;
  /** The command had already been applied at `position`. It was not applied again. */
  readonly replayed?: true;
  /** Its group is lost, and the result follows from the request. */
  readonly isImplied?: true;
}

/** Serializes results, keeping just enough to replay the response to a repeated command. */
export interface Outcomes {
  /**
   * Returns a non-empty binary string, or null if another group is to decide; the idempotency key then stays unused
   * here.
   */
  write(result: object): string | null;
  read(reader: Reader): object;
  /** Combines two groups' results of the same command. Absent if commands address a single group. */
  join?(whole: object, part: object): object;
}

/** A state that can be written to a checkpoint and restored from one. */
export interface State {
  /**
   * True if the state is empty and always has been. Checkpoints then omit it. Absent if every checkpoint must include it.
   */
  readonly isBlank?: boolean;
  /**
   * Restores from a checkpoint that omits this machine: empties it and switches to `files`. Required with `isBlank`.
   */
  clear?(position: Position, files: DataFiles): void;
  /**
   * Captures the current state, after the command at `position`. Later commands do not affect the snapshot. With `hasMetadata`, it
   * leaves out what its metadata items hold. State checks hash the whole form.
   */
  snapshot(position: Position, hasMetadata?: boolean): Items;
  /** Like `snapshot`, for the history, which is not replicated state. At most one machine of a replica has one. */
  snapshotHistory?(): Items;
  /**
   * Loads a snapshot. The machine serves its old state until the loader finishes, and snapshots in progress keep
   * reading the old state. `files` are the data files of the new state. Without `hasMetadata`, the loader adds the metadata items.
   */
  restore(position: Position, files: DataFiles, hasMetadata?: boolean): Loader | ItemLoader;
  /** Like `restore`, for checkpoint version 2, which has no data files. Absent if the layout is the same. */
  restoreOld?(position: Position, files: DataFiles): Loader;
  /**
   * Reports that compaction has moved an item from address `from` to `to`. `head` is the item's head after the
   * service number. Returns false if the machine no longer refers to the item.
   */
  moved?(head: Reader, from: number, to: number): boolean;
  /** The tags of its metadata items: see store/metadata.ts. A blank state has no live ones. */
  readonly tags?: readonly number[];
  /** Like `moved`, for a metadata item. */
  metadataMoved?(tag: number, head: Reader, from: number, to: number): boolean;
}

/** Belongs to one parked command, which is evaluated several times. Its machine may keep here what it has parsed. */
export interface Memo {
  parsed: unknown;
  readonly prepares?: boolean;
}

/** A machine without state has neither `snapshot` nor `restore`. */
export interface Machine extends Partial<State> {
  /**
   * Applies the command whose body is next in `reader`; its bytes are valid only during the call. Never throws
   * because of a command's content. `reply` is false if no caller needs the result, which may then be null. Null also
   * means that the command concerns only other groups. `isOurs` (default: `reply`) is false if the result is only
   * stored under an idempotency key; no value may be loaded for it then.
   */
  apply(position: Position, reader: Reader, reply: boolean, isOurs?: boolean): object | null;
  /** Absent if the machine's commands never carry an idempotency key. */
  readonly outcomes?: Outcomes;
  /** Idempotency records that came from other groups. They apply to all machines of the replica. */
  readonly adopted?: AdoptedRecords;
  /** KV machine only: the lost stretches of the group's history. */
  readonly losses?: { readonly all: readonly { readonly cause: string; readonly until: Position }[] };
  /** KV machine only: etcd's revision, which has a checkpoint section of its own, and adds to the claims of commands. */
  readonly revisions?: State & { claims(position: Position, claims: readonly Claim[]): readonly Claim[] };
  /** Multicast machine only: the messages for listeners, which have a checkpoint section of their own. */
  readonly retained?: State;
  /** Called instead of `apply` for a command whose idempotency key has been used before. */
  passOver?(position: Position): void;
  /**
   * The command's read and write set in this group, derived only from its bytes and position. A command without
   * claims is never parked. This and the next four methods are used by parking/.
   */
  claims?(position: Position, reader: Reader, isForSeveral: boolean, memo?: Memo): readonly Claim[];
  /**
   * Evaluates the command without applying it. `draft` holds the pending changes that precede it, or is null. Returns
   * null if the result cannot be determined. Loads values only if `loadsValues` is set.
   */
  commitVote?(
    position: Position,
    reader: Reader,
    draft: Draft | null,
    loadsValues: boolean,
    memo?: Memo,
  ): CommitVote | null;
  /**
   * The commit vote, if it is the same whichever of the pending writes take effect; otherwise null. `pending` has one
   * element for each claim, which is null for a claim on a range.
   */
  certainVote?(
    position: Position,
    reader: Reader,
    pending: readonly (PendingWrites | null)[],
    memo?: Memo,
  ): CertainVote | null;
  /** Applies a command on which all groups have voted yes. No caller waits for the result. */
  commit?(position: Position, reader: Reader, memo?: Memo): object;
  /** Records that a command with participants was aborted. Later commands may already have been applied. */
  abort?(position: Position): void;
  /** Whether the claim is on a key or a log that has moved away, so that a command with it can only vote no. */
  hasLeft?(claim: Claim): boolean;
  /** KV and log machines only: whether a subscriber waits for a parked command with this claim. */
  isWatched?(claim: Claim): boolean;
  /** KV and log machines only: they call it with the data of each new subscriber. */
  onSubscribe?: (claim: Claim) => void;
  /** KV machine only: called when a command is parked, and for each parked command of a checkpoint. */
  hold?(position: Position, claims: readonly Claim[], isRestored: boolean): void;
  /** KV machine only: false if no key of the claim has a TTL. */
  mayExpire?(claim: Claim): boolean;
  /** KV machine only: see `Replica.poll`. */
  poll?(now: Millis, unreadMs: Millis): void;
  /** KV machine only: called when a parked command is released. `act` applies its changes. */
  release?(position: Position, claims: readonly Claim[], act: () => void): void;
  /** KV machine only: called after the release, or at the end of a restore, once the parked commands are replaced too. */
  released?(claims: readonly Claim[], isRestored: boolean): void;
  /** A hash of the whole state. */
  digest(): string;
}

export function hasState<M extends Machine>(machine: M | null): machine is M & State {
  return machine?.snapshot !== undefined && machine.restore !== undefined;
}
