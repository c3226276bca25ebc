/**
 * The pieces that could leave a shard: the head or the tail of its keys, from an existing boundary to a permitted cut.
 * Cuts lie between sampled keys, so every piece's weights are known.
 */
import { compareKeys, indexFrom, rangeAt } from "../../../../core/key_ranges.ts";
import type { KeyRange } from "../../../../core/topology.ts";
import { allWithin } from "../../document/ranges.ts";
import { mayCut, type Rules } from "../together.ts";

export type { Rules };

/** A sampled key, and how much it stands for. */
export interface Point {
  readonly key: string;
  readonly weight: number;
}

/** The keys of one shard within the range. Other groups may own some in between. */
export interface Piece extends KeyRange {
  /** For each series of points. */
  readonly weights: readonly number[];
  readonly cost: number;
}

interface Cut {
  readonly key: string | null;
  /** 0 for a boundary that exists. Otherwise one more than the slashes that the keys on both sides share. */
  readonly depth: number;
  /** For each series, the weight before the cut. */
  readonly sums: readonly number[];
}

/** A shard may have a range for each of many tenants, and planning must not stall the node. */
const anchorsMax = 8;
export const roundingError = 1e-9;

export class Pieces {
  /** For each series, the weight of all keys of the shard. */
  readonly totals: readonly number[];
  /** The cuts of each stretch between pinned ranges. */
  readonly #stretches: Cut[][] = [];

  constructor(rules: Rules, keys: readonly KeyRange[], series: readonly (readonly Point[])[]) {
    const { pinned = [] } = rules;
    const points = series
      .flatMap((all, at) => all.filter(({ key }) => rangeAt(keys, key)).map((point) => ({ ...point, at })))
      .sort((a, b) => compareKeys(a.key, b.key));
    const sums = series.map(() => 0);
    const cut = (key: string | null, depth: number): void => {
      if (key === null || mayCut(rules, key)) this.#stretches.at(-1)!.push({ key, depth, sums: [...sums] });
    };
    let open: { readonly pin: number; readonly end: string | null; last: string } | null = null;
    for (const { key, weight, at } of points) {
      const pin = rangeAt(pinned, key) === undefined ? indexFrom(pinned, key) : -1;
      if (open !== null && open.pin !== pin) {
        cut(open.end, 0);
        open = null;
      }
      if (open === null && pin >= 0) {
        const owned = allWithin(keys, { from: pinned[pin - 1]?.to ?? "", to: pinned[pin]?.from ?? null });
        this.#stretches.push([]);
        cut(owned[0]!.from, 0);
        open = { pin, end: owned.at(-1)!.to, last: key };
      } else if (open !== null && open.last !== key) {
        const { from } = rangeAt(keys, key)!;
        if (compareKeys(open.last, from) < 0) cut(from, 0);
        else cut(...boundaryBetween(open.last, key));
        open.last = key;
      }
      sums[at]! += weight;
    }
    if (open !== null) cut(open.end, 0);
    this.totals = sums;
  }

  /** For each series, the greatest weight that cannot be divided. */
  get indivisible(): readonly number[] {
    const cuts = this.#stretches.flat();
    const steps = [this.totals.map(() => 0), ...cuts.map(({ sums }) => sums), this.totals];
    return this.totals.map((_, at) =>
      steps.reduce((most, sums, i) => Math.max(most, sums[at]! - (steps[i - 1]?.[at] ?? 0)), 0)
    );
  }

  /**
   * Of the pieces whose cost is within `tolerance` of the least, the one with the shallowest cut. `costOf` returns
   * Infinity for a piece that must not move, and must not keep its argument.
   */
  best(costOf: (weights: readonly number[]) => number, tolerance: number): Piece | null {
    const byDepth = new Map<number, Piece>();
    const weights = [...this.totals];
    const consider = (first: Cut, last: Cut): void => {
      for (let at = 0; at < weights.length; at++) weights[at] = last.sums[at]! - first.sums[at]!;
      const cost = costOf(weights);
      const depth = Math.max(first.depth, last.depth);
      if (!(cost + roundingError < (byDepth.get(depth)?.cost ?? Infinity))) return;
      byDepth.set(depth, { from: first.key!, to: last.key, weights: [...weights], cost });
    };
    for (const cuts of this.#stretches) {
      // Tails come first, so that on a tie the first shard keeps the head of the key space.
      for (const anchor of anchorsOf(cuts).reverse()) {
        for (let at = anchor - 1; at >= 0; at--) consider(cuts[at]!, cuts[anchor]!);
        for (let at = anchor + 1; at < cuts.length; at++) consider(cuts[anchor]!, cuts[at]!);
      }
    }
    const pieces = [...byDepth].sort(([a], [b]) => a - b).map(([, piece]) => piece);
    const least = Math.min(...pieces.map(({ cost }) => cost));
    return pieces.find(({ cost }) => cost <= least + tolerance) ?? null;
  }
}

/** The indexes of the outermost cuts, and of some boundaries between them. */
function anchorsOf(cuts: readonly Cut[]): number[] {
  const all = cuts.flatMap(({ depth }, at) => depth === 0 || at === 0 || at === cuts.length - 1 ? at : []);
  if (all.length <= anchorsMax) return all;
  return Array.from(
    { length: anchorsMax },
    (_, i) => all[Math.round(i * (all.length - 1) / (anchorsMax - 1))]!,
  );
}

/** The shortest key after `before` that is not after `key`. Every region stores it, so it should reveal little. */
function boundaryBetween(before: string, key: string): [key: string, depth: number] {
  let shared = 0;
  while (before[shared] === key[shared]) shared++;
  const length = shared + (key.codePointAt(shared)! > 0xffff ? 2 : 1);
  return [key.slice(0, length), key.slice(0, shared).split("/").length];
}

/** At most `max` of the points, in key order, with the same total and nearly the same weight before each key. */
export function thinned(points: readonly Point[], max: number): Point[] {
  const step = weightOf(points) / max;
  const kept: Point[] = [];
  let sum = 0;
  let steps = 0;
  for (const { key, weight } of points.toSorted((a, b) => compareKeys(a.key, b.key))) {
    sum += weight;
    const more = Math.round(sum / step) - steps;
    if (!(more > 0)) continue;
    steps += more;
    kept.push({ key, weight: more * step + (kept.at(-1)?.key === key ? kept.pop()!.weight : 0) });
  }
  return kept;
}

export function weightOf(points: readonly Pick<Point, "weight">[]): number {
  return points.reduce((sum, { weight }) => sum + weight, 0);
}
