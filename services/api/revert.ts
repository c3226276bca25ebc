/** The types of `Kv.revert`. */
import type { CallOptions, Version } from "./common.ts";

/** `timeoutMs` applies to each read and transaction of the revert. */
export interface RevertOptions extends CallOptions {
  /** Reports the changes without making them. */
  readonly dryRun?: boolean;
  /** Accepts a prefix that ends inside a name, such as `tenant/4`, although it also covers `tenant/42/`. */
  readonly insist?: boolean | undefined;
  /** Returns after one step, which writes up to 1 000 keys, with a `cursor` if more may follow. */
  readonly paged?: boolean;
  /** The `cursor` of the previous step. It carries the position, so "10m ago" does not move. */
  readonly cursor?: string;
}

/** What a revert has done or, in a dry run, would do. With `paged`, what one step has done. */
export interface Reverted {
  /** The position whose state is restored. Pass it as `to` to repeat or complete this revert. */
  readonly to: Version;
  /** Its time, in Unix milliseconds. Absent with `cluster.merge = "rr"`. */
  readonly toAtMs?: number;
  /** The position at which the revert began. Reverting to it undoes the revert. */
  readonly from: Version;
  /** The position of its last transaction, or else `from`. */
  readonly position: Version;
  /** The number of keys with each action. */
  readonly restored: number;
  readonly recreated: number;
  readonly deleted: number;
  readonly skipped: number;
  /** With more than one, the revert is not atomic. */
  readonly transactions: number;
  /** The first 1 000 keys that differ, in order. With `paged`, all keys of the step. */
  readonly changes: readonly RevertedKey[];
  /** Null if the revert is complete. */
  readonly cursor: string | null;
}

export interface RevertedKey {
  readonly key: string;
  readonly keyBytes: Uint8Array;
  /** The key had another value and is `restored`, was deleted and is `recreated`, or was created and is `deleted`. */
  readonly action: "restored" | "recreated" | "deleted" | "skipped";
  /**
   * Why it is `skipped`: it was `written` during a revert of several transactions, its old entry would have `expired` by
   * now, or it belongs to a `lock` or an etcd `lease`.
   */
  readonly reason?: "written" | "expired" | "lock" | "lease";
}
