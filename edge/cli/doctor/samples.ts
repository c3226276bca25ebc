/** Parses the values that `doctor` needs from a node's `/metrics`. */

/** Taken from a histogram, so each quantile is the upper bound of its bucket. */
export interface Quantiles {
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly count: number;
}

/** Returns the latency of journal syncs; null if there were none, or if the node has no disk. */
export function syncsIn(metrics: string): Quantiles | null {
  const buckets = [
    ...metrics.matchAll(/^carillon_journal_sync_duration_seconds_bucket\{le="([^"]+)"\} (\S+)$/gm),
  ]
    .map(([, bound, total]) => ({
      ms: Number(bound === "+Inf" ? Infinity : bound) * 1_000,
      total: Number(total),
    }));
  const count = buckets.at(-1)?.total ?? 0;
  if (count === 0) return null;
  const within = (share: number): number => buckets.find(({ total }) => total >= share * count)!.ms;
  return { p50Ms: within(0.5), p99Ms: within(0.99), count };
}

export function isDiskFullIn(metrics: string): boolean {
  return /^carillon_disk_full 1$/m.test(metrics);
}

/** In Unix milliseconds; null if the node serves no TLS. */
export function certificateExpiryIn(metrics: string): number | null {
  const seconds = /^carillon_tls_certificate_expiry_timestamp_seconds (\S+)$/m.exec(metrics)?.[1];
  return seconds === undefined ? null : Number(seconds) * 1_000;
}

/** See `Times`. */
export function timeIn(metrics: string): { readonly errorMs: number; readonly shiftMs: number } {
  const ms = (name: string): number =>
    Number(new RegExp(`^carillon_clock_${name}_seconds (\\S+)$`, "m").exec(metrics)?.[1] ?? 0) * 1_000;
  return { errorMs: ms("error"), shiftMs: ms("shift") };
}
