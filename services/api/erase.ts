/** Erasing everything under a prefix, such as a tenant's. */
import type { Reason } from "../../core/reasons.ts";

/** A method of the handle that `open` returns, besides those of `Carillon`. */
export interface PrefixErasing {
  /**
   * Deletes the keys, logs, queues and state machines whose names begin with `prefix`, and purges their history. **It cannot be
   * undone.** It needs the right `erase`, and a prefix that ends with `/` or `:`. What is written during the call may stay, and
   * nothing that is written after it is deleted. Once it has begun, the cluster finishes it even if the caller or a node fails.
   */
  erase(prefix: string, options?: EraseOptions): Promise<Erased>;
}

export interface EraseOptions {
  readonly signal?: AbortSignal | undefined;
  /** How long to wait for the deletion. Default 30 000. */
  readonly timeoutMs?: number | undefined;
  /** Checks the call and counts, without deleting anything. */
  readonly dryRun?: boolean | undefined;
  /** Allows a prefix that may cover several tenants, such as `tenant/`. */
  readonly severalTenants?: boolean | undefined;
  /** Afterwards returns the empty prefix to the region of the keys around it. It also needs the right `place`. */
  readonly unplace?: boolean | undefined;
  /** For an hour, a call with the same key and prefix only returns the result, and deletes nothing more. */
  readonly idempotencyKey?: string | undefined;
}

/** The result of `erase`. */
export interface Erased {
  readonly prefix: string;
  /** The number of keys when it began. */
  readonly keys: number;
  /** The number of logs when it began, including those of queues and state machines. */
  readonly logs: number;
  /** What was written meanwhile, and still exists. Stop the writers, and erase again. */
  readonly left: { readonly keys: number; readonly logs: number };
  /** Some or all of the prefix is global. That part is erased too. */
  readonly hasGlobalData: boolean;
  /** The region to which `unplace` has returned the prefix; null if its placement stays. */
  readonly returnedTo: string | null;
  /** The id for `erasure`, which tells when the values have left all disks. Null in a dry run. */
  readonly erasure: string | null;
  /**
   * The partitions of state machines outside the prefix that have an unfinished command with one under it, if there are any.
   * It names up to 100, and only those whose logs the caller may read or manage.
   */
  readonly partners?: readonly string[];
  /** Present if the erase affects others than the tenant. */
  readonly warnings?: readonly Reason[];
}
