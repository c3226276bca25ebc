/** Counts how many observed values fall into each bucket, for Prometheus histograms. */

export interface HistogramView {
  /** The upper bound of each bucket but the last. */
  readonly bounds: readonly number[];
  /** One for each bound, and one for values above the last bound. Not cumulative. */
  readonly counts: ArrayLike<number>;
  readonly sum: number;
}

/** Seconds, from 100 µs for a read in memory to 10 s for a request that times out. */
const secondsBuckets: readonly number[] = [
  0.0001,
  0.00025,
  0.0005,
  0.001,
  0.0025,
  0.005,
  0.01,
  0.025,
  0.05,
  0.1,
  0.25,
  0.5,
  1,
  2.5,
  5,
  10,
];

export class Histogram implements HistogramView {
  readonly bounds: readonly number[];
  readonly counts: Float64Array;
  sum = 0;

  constructor(bounds: readonly number[] = secondsBuckets) {
    this.bounds = bounds;
    this.counts = new Float64Array(bounds.length + 1);
  }

  observe(value: number): void {
    let at = 0;
    while (at < this.bounds.length && value > this.bounds[at]!) at++;
    this.counts[at]! += 1;
    this.sum += value;
  }

  /** A copy, which later values do not change. */
  view(): HistogramView & { readonly count: number } {
    const { bounds, counts, sum } = this;
    return { bounds, counts: [...counts], sum, count: counts.reduce((total, one) => total + one) };
  }
}
