/** Limits on what the keys and logs under a prefix may use. */

/** The limits of a prefix, in each region. A field that is absent sets none. */
export interface Quota {
  /** The number of keys, including those of locks and counters. */
  readonly keys?: number | undefined;
  /** The size of keys, values and log records. History does not count. */
  readonly bytes?: number | undefined;
  /** The bytes of a replica's memory that keys, TTLs, logs, consumers and unfinished jobs take. */
  readonly keyMemory?: number | undefined;
  /** The number of logs, including queues and dead-letter logs. */
  readonly logs?: number | undefined;
  /** How many separate parts of the prefix may be placed in one region. The whole prefix can always move. */
  readonly ranges?: number | undefined;
  /** A new log must be in the region that has the key of its name. */
  readonly localLogs?: boolean | undefined;
}

/** A quota for each prefix that matches a pattern. */
export interface QuotaRule extends Quota {
  /** A prefix that ends with a slash. A segment that is only an asterisk matches any one segment. */
  readonly pattern: string;
}
