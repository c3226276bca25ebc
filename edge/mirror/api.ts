/** The interface of mirrors. */
import type { Entry, Renewal, Version } from "../../services/api.ts";

/**
 * What a sink has to apply, in this order. A `delete` or `renew` may name a key that the sink lacks during a load; ignore it
 * then.
 */
export type MirrorChange =
  | { readonly kind: "put"; readonly entry: Entry }
  | { readonly kind: "delete"; readonly key: string; readonly keyBytes: Uint8Array }
  | Renewal;

/**
 * Where a mirror keeps its copy. The mirror makes one call at a time, and waits for its promise. If a call throws, the mirror
 * stops with that error.
 */
export interface MirrorSink {
  /** Returns the cursor that was last committed, if any. Called once. Without it, every start loads the whole range. */
  cursor?(): string | null | undefined | Promise<string | null | undefined>;
  /**
   * Commits the changes and the cursor atomically. They are one or more whole transactions, or none if only the cursor has
   * advanced.
   */
  apply(changes: readonly MirrorChange[], cursor: string): void | Promise<void>;
  /** Starts a new, empty copy beside the committed one. Discard whatever an earlier load has left. */
  beginLoad(): MirrorLoad | Promise<MirrorLoad>;
}

/** A copy that is being loaded. It is inconsistent until `commit`, so readers must not see it. It may be abandoned. */
export interface MirrorLoad {
  /** Applies a page of entries, or changes that were made during the load. This need not be atomic or durable. */
  write(changes: readonly MirrorChange[]): void | Promise<void>;
  /** Atomically replaces the committed copy and its cursor. */
  commit(cursor: string): void | Promise<void>;
}

export interface MirrorOptions {
  /** Called after each commit that has changed the sink, with the changes; with null after a load. */
  readonly onChange?: (changes: readonly MirrorChange[] | null) => void;
  /** Called when the state changes, and when a new load begins. */
  readonly onStatus?: (status: MirrorStatus) => void;
  /** How often the mirror confirms that it is still current. Default 30 000, at least 100. */
  readonly heartbeatMs?: number;
  /** Stops the mirror, like `close`. */
  readonly signal?: AbortSignal;
}

export interface MirrorStatus {
  /**
   * - `loading`: it loads the range, or catches up from the sink's cursor.
   * - `live`: it follows the changes, and the sink has every write that is older than `heartbeatMs` plus five seconds.
   * - `stalled`: it cannot reach a node or a group, has fallen behind, or was suspended. The sink is consistent, but may be stale.
   * - `stopped`: it was closed, or has failed.
   */
  readonly state: "loading" | "live" | "stalled" | "stopped";
  /** Why it is stalled, has failed, or has to load the range again. */
  readonly error?: Error;
}

export interface SyncOptions {
  /** The position or version that a write has returned. The call then waits only for that write, and usually needs no request. */
  readonly after?: Version;
  /** The call throws `timeout` after this long. Default 10 000; `Infinity` outlasts an outage. */
  readonly timeoutMs?: number;
  readonly signal?: AbortSignal;
}

/** A running mirror. */
export interface Mirror extends AsyncDisposable {
  /** Resolves when the mirror has caught up for the first time. Rejects if it stops before. */
  readonly ready: Promise<void>;
  /** Resolves when the mirror has been closed, and rejects with the error if it has failed. */
  readonly done: Promise<void>;
  /** The current state. */
  readonly status: MirrorStatus;
  /** The sink equals the range at this position. Null until the mirror has loaded it, or has checked the sink's cursor. */
  readonly position: Version | null;
  /** Waits until the sink reflects every write that completed before this call. Do not await it inside the sink. */
  sync(options?: SyncOptions): Promise<void>;
  /**
   * Stops the mirror. Resolves once the sink's last call has ended, so do not await it inside the sink. Never throws. The next
   * mirror of the sink may be started immediately, and waits for that call.
   */
  close(): Promise<void>;
}
