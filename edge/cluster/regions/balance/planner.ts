/**
 * Decides which keys move between the shards of a region. It is pure (docs/design/scaling.md#the-balancer).
 *
 * A fill takes from as many sources as it needs, because halving the busiest shard would leave three shards at 1/2, 1/4 and 1/4.
 * Its moves are one change of the configuration; in sequence, they would need stored state to outlast the coordinator.
 */
import type { GroupId } from "../../../../core/ids.ts";
import { compareKeys, rangeAt } from "../../../../core/key_ranges.ts";
import type { KeyRange } from "../../../../core/topology.ts";
import { type Piece, Pieces, type Point, roundingError, type Rules, weightOf } from "./pieces.ts";

export interface Shard {
  readonly id: GroupId;
  readonly keys: readonly KeyRange[];
  /** A sample of its keys, and of the logs that follow them. The weights add up to their number. */
  readonly contents: readonly Point[];
  readonly index: Space;
  readonly disk: Space;
}

export interface Space {
  /** In use at the shard's fullest node, from 0 to 1. */
  readonly share: number;
  /** At its smallest node. */
  readonly bytesMax: number;
  /** What its keys need at each node. */
  readonly keyBytes: number;
}

/** The load of the region during some time. It stays valid when keys move. */
export interface Load {
  readonly points: readonly Point[];
  /** By shard: the load that follows no key. */
  readonly fixed: ReadonlyMap<GroupId, number>;
}

export interface PlannedMove extends KeyRange {
  readonly source: GroupId;
  readonly target: GroupId;
}

/** Why no move helps a shard. `full`: no other has room. `even`: the others are about as busy. */
export type Hindrance = "indivisible" | "shifting" | "full" | "even";

export type Plan =
  | { readonly kind: "move"; readonly moves: readonly PlannedMove[] }
  | { readonly kind: "stuck"; readonly shard: GroupId; readonly why: Hindrance }
  | { readonly kind: "none" };

export const windowsNeeded = 6;
export const busyAbove = 0.5;
/** The part by which a move must lower the higher pressure of its two shards. */
const gainMin = 0.1;
/** Of the target's key index and disk. */
export const roomShareMax = 0.8;
/** A shallower cut may be worse by this part. */
const tolerance = 0.04;
/** A shard with less than this part of an even share of both keys and load is filled like a new one. */
const starvedBelow = 0.25;
/** A fill by this many calls trusts them as much as the key counts. Fewer may be one client's heartbeat. */
const trustedCalls = 2_000;
/** Of the Kolmogorov-Smirnov test, at a significance of 1 %. */
const chanceDistance = 1.63;

export interface FillOptions {
  /** Its weights are calls. */
  readonly latest: Load;
  /** The number of independent samples on which it rests. Default: it is exact. */
  readonly samples?: number;
  /** The sum of the shards' shares of a core. */
  readonly cpu: number;
  /** The shards that are filled if they are starved, besides those that own no range. */
  readonly refills: readonly GroupId[];
}

/** Rule 1: gives one empty shard an even share, from those that have the most. */
export function planFill(rules: Rules, shards: readonly Shard[], options: FillOptions): Plan {
  const { latest, refills } = options;
  const contents = shards.map((shard) => weightOf(shard.contents));
  const calls = shards.map((shard) => loadOf(shard, latest));
  const trust = trustIn(shards, sum(calls), options);
  const weigh = (keys: number, load: number): number =>
    (1 - trust) * keys / (sum(contents) || 1) + trust * load / (sum(calls) || 1);
  const all = shards.map((shard, at) => ({ shard, weight: weigh(contents[at]!, calls[at]!) }));
  const targets = all.filter(({ shard, weight }, at) =>
    shard.keys.length === 0 ||
    refills.includes(shard.id) && weight < starvedBelow / shards.length && isStarved(contents[at]!, contents)
  ).sort((a, b) => Math.sign(a.shard.keys.length) - Math.sign(b.shard.keys.length));
  if (targets.length === 0) return { kind: "none" };
  const sources = all.filter((one) => !targets.includes(one))
    .map((one) => ({
      ...one,
      pieces: new Pieces(rules, one.shard.keys, [one.shard.contents, latest.points]),
    }))
    .filter(({ pieces, weight }) =>
      pieces.best(([keys, load]) => isPart(weigh(keys!, load!), weight) ? 0 : Infinity, 0) !== null
    )
    .sort((a, b) => b.weight - a.weight);
  // The weight at which the targets and the sources above it would all end.
  let level = 0;
  for (let count = 1; count <= sources.length && sources[count - 1]!.weight > level; count++) {
    level = weightOf([...targets, ...sources.slice(0, count)]) / (targets.length + count);
  }
  for (const target of targets) {
    let { shard: filled, weight: has } = target;
    const moves: PlannedMove[] = [];
    for (const { shard, weight, pieces } of sources) {
      const wanted = Math.min(level - has, weight - level);
      if (wanted < tolerance * level) continue;
      const piece = pieces.best(([keys, load]) => {
        const moved = weigh(keys!, load!);
        const fits = isPart(moved, weight - target.weight) &&
          spaceOf(receiving(filled, shard, keys! / (pieces.totals[0] || 1))) < roomShareMax;
        return fits ? Math.abs(moved - wanted) : Infinity;
      }, tolerance * level);
      if (piece === null || moves.length > 0 && piece.cost >= wanted) continue;
      moves.push(moveOf(piece, shard, filled));
      has += weigh(piece.weights[0]!, piece.weights[1]!);
      filled = receiving(filled, shard, piece.weights[0]! / (pieces.totals[0] || 1));
    }
    // A shard that stayed starved would be filled again and again.
    const isEnough = filled.keys.length === 0 || has >= 2 * starvedBelow * level;
    if (moves.length > 0 && isEnough) return { kind: "move", moves };
  }
  const { shard } = targets[0]!;
  if (shard.keys.length > 0) return { kind: "none" };
  return { kind: "stuck", shard: shard.id, why: sources.length === 0 ? "indivisible" : "full" };
}

/** `counts`: the keys of all shards. */
export function isStarved(count: number, counts: readonly number[]): boolean {
  return count < starvedBelow * sum(counts) / counts.length;
}

/** Rules 2 and 3: relieves the shard with the highest pressure that a move can help, by the idlest that can. `windows`: in cores, oldest first. */
export function planRelief(
  rules: Rules,
  shards: readonly Shard[],
  windows: readonly Load[],
  threshold: number = busyAbove,
): Plan {
  if (windows.length < windowsNeeded) return { kind: "none" };
  const all = shards.map((shard): Loaded => {
    const cpu = windows.map((window) => loadOf(shard, window));
    return { ...shard, cpu, pressure: Math.max(spaceOf(shard), Math.min(...cpu)) };
  }).sort((a, b) => b.pressure - a.pressure);
  let stuck: Plan = { kind: "none" };
  for (const source of all.filter(({ pressure }) => pressure > threshold)) {
    const others = all.filter((one) => one !== source).reverse();
    let built: Pieces | undefined;
    const pieces = (): Pieces =>
      built ??= new Pieces(rules, source.keys, [source.contents, ...windows.map(({ points }) => points)]);
    const best = (firstWindow: number, shareMax: number): PlannedMove | undefined => {
      for (const target of others.filter((one) => couldRelieve(one, source, firstWindow))) {
        const piece = pieces().best(reliefCost(source, target, pieces(), firstWindow, shareMax), tolerance);
        if (piece !== null) return moveOf(piece, source, target);
      }
    };
    const move = best(0, roomShareMax);
    if (move !== undefined) return { kind: "move", moves: [move] };
    if (stuck.kind !== "none") continue;
    const why = best(0, Infinity) || others.every((one) => spaceOf(one) >= roomShareMax)
      ? "full"
      : best(windows.length - 1, roomShareMax)
      ? "shifting"
      : others.some((one) => one.pressure < (1 - 2 * gainMin) * source.pressure) &&
          isIndivisible(source, pieces())
      ? "indivisible"
      : "even";
    stuck = { kind: "stuck", shard: source.id, why };
  }
  return stuck;
}

export function loadOf({ id, keys }: Pick<Shard, "id" | "keys">, { points, fixed }: Load): number {
  return weightOf(points.filter(({ key }) => rangeAt(keys, key))) + (fixed.get(id) ?? 0);
}

interface Loaded extends Shard {
  /** In each window. */
  readonly cpu: readonly number[];
  /** The least of all windows. */
  readonly pressure: number;
}

/** Whether even a perfect cut would gain enough. This spares a busy node the search when all shards are busy. */
function couldRelieve(target: Loaded, source: Loaded, firstWindow: number): boolean {
  return source.cpu.every((cpu, at) =>
    at < firstWindow || (cpu + target.cpu[at]!) / 2 <= (1 - gainMin) * Math.max(cpu, spaceOf(source))
  );
}

/** A piece costs the pair's higher pressure after the move ÷ that of the source before it, in the worst window. */
function reliefCost(
  source: Loaded,
  target: Loaded,
  { totals }: Pieces,
  firstWindow: number,
  shareMax: number,
): (weights: readonly number[]) => number {
  const after = (own: Space, moved: Space, part: number): number =>
    own.share + part * moved.keyBytes / own.bytesMax;
  return (weights) => {
    const part = weights[0]! / (totals[0] || 1);
    const filled = Math.max(after(target.index, source.index, part), after(target.disk, source.disk, part));
    if (filled >= shareMax) return Infinity;
    const left = Math.max(after(source.index, source.index, -part), after(source.disk, source.disk, -part));
    let worst = 0;
    for (let at = firstWindow; at < source.cpu.length; at++) {
      const load = weights[at + 1]!;
      const higher = Math.max(source.cpu[at]! - load, target.cpu[at]! + load, filled, left);
      worst = Math.max(worst, higher / Math.max(source.cpu[at]!, spaceOf(source)));
      if (worst > 1 - gainMin) return Infinity;
    }
    return worst;
  };
}

/** Whether most of its pressure comes from something that cannot be divided. */
function isIndivisible(source: Loaded, pieces: Pieces): boolean {
  const [cpu, moving] = [source.cpu.at(-1)!, pieces.totals.at(-1)!];
  const part = cpu >= spaceOf(source)
    ? Math.max(pieces.indivisible.at(-1)!, cpu - moving) / cpu
    : pieces.indivisible[0]! / (pieces.totals[0] || 1);
  return part > 0.5;
}

/** How far a fill follows the calls rather than the keys, from 0 to 1. */
function trustIn(
  shards: readonly Shard[],
  calls: number,
  { latest, samples = Infinity, cpu }: FillOptions,
): number {
  const held = shards.map(({ index, disk }) =>
    Math.max(index.keyBytes / index.bytesMax, disk.keyBytes / disk.bytesMax)
  );
  if (calls === 0 || sum(held) > Math.max(cpu, gainMin)) return 0;
  // Key counts are exact, so the calls count only as far as chance does not explain their difference.
  const distance = distanceOf(shards.flatMap(({ contents }) => contents), latest.points, calls);
  const chance = chanceDistance / Math.sqrt(samples);
  return distance <= chance ? 0 : (1 - (chance / distance) ** 2) * calls / (calls + trustedCalls);
}

/** The greatest difference between the shares of the keys and of all `calls` that lie before some key. */
function distanceOf(contents: readonly Point[], points: readonly Point[], calls: number): number {
  const keys = weightOf(contents) || 1;
  const steps = [
    ...contents.map(({ key, weight }) => ({ key, weight: weight / keys })),
    ...points.map(({ key, weight }) => ({ key, weight: -weight / calls })),
  ].sort((a, b) => compareKeys(a.key, b.key));
  let [difference, greatest] = [0, 0];
  for (const { weight } of steps) greatest = Math.max(greatest, Math.abs(difference += weight));
  return greatest;
}

/** The target after this part of the source's keys has arrived. */
export function receiving(target: Shard, source: Shard, part: number): Shard {
  const plus = (own: Space, { keyBytes }: Space): Space => ({
    ...own,
    share: own.share + part * keyBytes / own.bytesMax,
  });
  return { ...target, index: plus(target.index, source.index), disk: plus(target.disk, source.disk) };
}

export function spaceOf({ index, disk }: Shard): number {
  return Math.max(index.share, disk.share);
}

/** Neither nothing nor all, in spite of rounding. */
function isPart(part: number, whole: number): boolean {
  return part > roundingError && part < whole - roundingError;
}

function moveOf({ from, to }: Piece, source: Shard, target: Shard): PlannedMove {
  return { from, to, source: source.id, target: target.id };
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}
