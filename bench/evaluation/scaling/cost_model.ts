/** A node's CPU time as a linear function of its work, fitted to measurements. */
import { sum } from "../../report/statistics.ts";

/**
 * `seconds` is always 1, for the fixed cost. `calls` and `transactions` count at the node that a client calls, and `parts`
 * of transactions at each replica. A packet is a datagram or a write to a stream. Packets and their kilobytes count at
 * the sender and at the receiver.
 */
export const units = ["seconds", "calls", "transactions", "parts", "packets", "kilobytes"] as const;
export type Unit = typeof units[number];

/** What one node does in a second. */
export type Work = Readonly<Record<Unit, number>>;
/** CPU seconds for each unit. */
export type Costs = Readonly<Record<Unit, number>>;

export interface Observation {
  readonly work: Work;
  /** The share of a core. */
  readonly cpu: number;
}

export function noWork(): Record<Unit, number> {
  return Object.fromEntries(units.map((unit) => [unit, 0])) as Record<Unit, number>;
}

export function cpuOf(costs: Costs, work: Work): number {
  return sum(units.map((unit) => costs[unit] * work[unit]));
}

/** The root mean square of the relative errors, from ratios of predicted to measured CPU time. */
export function errorOf(ratios: readonly number[]): number {
  return Math.sqrt(sum(ratios.map((ratio) => (ratio - 1) ** 2)) / ratios.length);
}

/** Minimizes `errorOf` with costs that are not negative, by coordinate descent. */
export function fit(observations: readonly Observation[]): Costs {
  const costs = noWork();
  const columns = units.map((unit) => observations.map(({ work, cpu }) => work[unit] / cpu));
  const residuals = observations.map(() => 1);
  for (let sweep = 0; sweep < 20_000; sweep++) {
    for (const [index, unit] of units.entries()) {
      const column = columns[index]!;
      const norm = sum(column.map((value) => value * value));
      if (norm === 0) continue;
      const step = Math.max(-costs[unit], sum(column.map((value, at) => value * residuals[at]!)) / norm);
      costs[unit] += step;
      column.forEach((value, at) => residuals[at]! -= step * value);
    }
  }
  return costs;
}
