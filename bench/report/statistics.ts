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

export function geometricMean(values: readonly number[]): number {
  return Math.exp(mean(values.map(Math.log)));
}

/** The 97.5th percentile of Student's t distribution, for 1 to 9 degrees of freedom. */
const studentT = [12.706, 4.303, 3.182, 2.776, 2.571, 2.447, 2.365, 2.306, 2.262];

/** The geometric mean of two or more independent ratios, and its 95 % confidence interval. */
export function ratioInterval(ratios: readonly number[]): { ratio: number; low: number; high: number } {
  const ratio = geometricMean(ratios);
  const freedom = ratios.length - 1;
  const variance = sum(ratios.map((one) => Math.log(one / ratio) ** 2)) / freedom;
  // Beyond the table, this approximation is within 0.01.
  const factor = Math.exp(
    (studentT[freedom - 1] ?? 1.96 + 2.6 / freedom) * Math.sqrt(variance / ratios.length),
  );
  return { ratio, low: ratio / factor, high: ratio * factor };
}
