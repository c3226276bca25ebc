/** Summaries of samples. */
export function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}

/** Returns 0 for no values. */
export function mean(values: readonly number[]): number {
  return sum(values) / Math.max(values.length, 1);
}

/** Of an even number of values, returns the lower of the two in the middle. */
export function median(values: readonly number[]): number {
  return percentile(values, 0.5);
}

/** Returns the nearest-rank percentile for a `share` from 0 to 1. NaN is a missing value, and the result if all are. */
export function percentile(values: readonly number[], share: number): number {
  const known = values.filter((value) => !Number.isNaN(value)).sort((a, b) => a - b);
  return known[Math.max(0, Math.ceil(known.length * share) - 1)] ?? NaN;
}
