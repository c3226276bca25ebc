/** What the commands of a queue are applied to, and what they return. */
import type { Micros } from "../../../core/ids.ts";
import type { Position } from "../../../core/position.ts";
import type { LogMachine } from "../log/machine.ts";
import type { LogResult, Refusal } from "../log/outcome.ts";
import type { BadRequest } from "../machine.ts";
import type { Jobs, StoredNames } from "./jobs.ts";
import type { QueueState } from "./state.ts";

/** One log, during one command. */
export interface Target {
  readonly state: QueueState;
  readonly logs: LogMachine;
  /** The stored name. */
  readonly log: string;
  readonly jobs: Jobs;
  readonly position: Position;
}

export interface LeasedRecord {
  readonly offset: number;
  /** The number of delivery attempts, including this one. */
  readonly tries: number;
  /** See `Open`. Only a take that counts them reports them. */
  readonly crashes?: number;
  /** As of the take, since the job may end or lose its id while its record is read. */
  readonly names?: StoredNames;
}

/** A lease or delay that has not ended. `begun` is 0 for the delay of a record that was never delivered. */
export interface Running {
  readonly offset: number;
  readonly due: Micros;
  readonly begun: Micros;
}

/**
 * `lost`: another command has redelivered the record. `unknown`: the job is finished, and the consumer has forgotten how.
 * `no-dead-letter-log`: the dead-letter log is deleted or elsewhere.
 */
export type DispositionResult = "fine" | "lost" | "unknown" | "no-dead-letter-log";

export type QueueResult =
  | {
    readonly kind: "taken";
    readonly lease: number;
    readonly records: readonly LeasedRecord[];
    /** These have exhausted their attempts. The caller must dead-letter them. */
    readonly spent: readonly LeasedRecord[];
    /** The single record is delivered alone; see `isSuspect`. */
    readonly isolated?: true;
    /** It has done the work of one command, and the next take may find more. */
    readonly isPartial?: true;
  }
  /** The take may not create its consumer. Nothing was changed. */
  | { readonly kind: "no-consumer" }
  /** A take or a schedule was ordered too late, or another command has made the slot. Nothing was changed. */
  | { readonly kind: "late" }
  | { readonly kind: "settled"; readonly results: readonly DispositionResult[] }
  | { readonly kind: "forgotten"; readonly existed: boolean }
  /** `next`: the first record that has not been delivered to the consumer. */
  | { readonly kind: "sought"; readonly next: number }
  /** The requested offset is beyond the tail. */
  | { readonly kind: "past-tail"; readonly next: number }
  /** The delays are set, or the log is trimmed as far as its consumers allow. */
  | { readonly kind: "applied" }
  /** The creation, seek or deletion of a consumer has handled only some of the waiting jobs, and must be repeated. */
  | { readonly kind: "partial" }
  /** The numbers of its row. */
  | { readonly kind: "scheduled"; readonly numbers: readonly number[] }
  | { readonly kind: "too-many-schedules" }
  /** Only of old commands: the log would have more than `delayedMax` delayed records. */
  | { readonly kind: "too-many-delays" }
  /** The result of a delayed append, or of a cancellation. */
  | Extract<LogResult, { readonly kind: "appended" | "unexpected" | "deleted" }>
  | Refusal
  | BadRequest;
