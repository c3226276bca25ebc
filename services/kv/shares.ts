/**
 * A group's share of a key range (docs/design/reads.md#many-ranges). It may consist of a range for each of many tenants, so
 * a request names only its bounds and a digest. The replica finds the ranges in its own topology.
 */
import type { GroupId } from "../../core/ids.ts";
import { firstIndex } from "../../core/key_ranges.ts";
import { groupById, type GroupSpec, hasGroup, metaId } from "../../core/topology.ts";
import type { Context } from "../call/context.ts";
import { type Partitions, partitionsOf } from "../call/partitions.ts";
import { type KeyRange, within } from "../machines/keys.ts";
import { Hash } from "../memory/hash.ts";
import { textBinary } from "../memory/text.ts";

export interface Share extends KeyRange {
  /** Of the group's ranges within the bounds. Absent if it owns all these keys. */
  readonly digest?: number | undefined;
}

export interface GroupShare extends Share {
  readonly group: GroupId;
}

/** Binary strings, sorted. */
export interface ShareRanges {
  readonly ranges: readonly KeyRange[];
  readonly digest: number;
  /** For a large share, all ranges of the group. The array lasts until they change. */
  readonly all?: readonly KeyRange[];
}

/** A share of at most this many ranges needs no table, which would be rebuilt after every move of any tenant. */
const directMax = 64;
const digestModulus = 2 ** 52;

/** The shares of the groups that own some of the keys, in the order of their first keys. */
export function sharesOf(context: Context, partitions: Partitions, { from, to }: KeyRange): GroupShare[] {
  const shares: GroupShare[] = [];
  for (const { id: group, keys } of groupsOf(context, partitions)) {
    const [start, end] = indexesOf(keys, { from, to });
    if (start === end) continue;
    const bounds = within({ from: textBinary(keys[start]!.from), to: binaryRange(keys[end - 1]!).to }, {
      from,
      to,
    });
    shares.push(
      end - start === 1 ? { ...bounds, group } : { ...bounds, group, digest: resolve(keys, bounds).digest },
    );
  }
  return shares.sort((a, b) => a.from < b.from ? -1 : 1);
}

/** Like `sharesOf`, for a call that must not overlook any key. See `Partitions.checkSettled`. */
export function coveringShares(context: Context, partitions: Partitions, range: KeyRange): GroupShare[] {
  partitions.checkSettled(range.from, range.to);
  return sharesOf(context, partitions, range);
}

/** The beginning of the range, or its end, in which no group has more than `count` ranges. */
export function leadingPart(
  context: Context,
  partitions: Partitions,
  range: KeyRange,
  count: number,
  reverse: boolean,
): KeyRange {
  let { from, to } = range;
  for (const { keys } of groupsOf(context, partitions)) {
    if (keys.length <= count) continue;
    const [start, end] = indexesOf(keys, { from, to });
    if (end - start <= count) continue;
    if (reverse) from = textBinary(keys[end - count - 1]!.to!);
    else to = textBinary(keys[start + count]!.from);
  }
  return { from, to };
}

/** The group's ranges within the bounds, by this node's topology. */
export function rangesIn({ orderer: { topology } }: Context, group: GroupId, bounds: KeyRange): ShareRanges {
  return resolve(
    group === metaId || hasGroup(topology, group) ? groupById(topology, group).keys : [],
    bounds,
  );
}

/** The whole range around a key of the group. */
export function rangeAround({ orderer }: Context, group: GroupId, key: string): KeyRange {
  const { keys } = groupById(orderer.topology, group);
  return binaryRange(keys[indexesOf(keys, { from: key, to: null })[0]]!);
}

/** The store of the configuration group has its own key space. */
function groupsOf({ orderer: { topology } }: Context, partitions: Partitions): readonly GroupSpec[] {
  return partitions === partitionsOf(topology) ? topology.groups : [topology.meta!];
}

/** From the first of the topology's ranges that overlaps the bounds to just after the last. */
function indexesOf(keys: GroupSpec["keys"], { from, to }: KeyRange): [start: number, end: number] {
  if (to !== null && to <= from) return [0, 0];
  const start = firstIndex(keys, (range) => range.to === null || from < textBinary(range.to));
  return [start, to === null ? keys.length : firstIndex(keys, (range) => textBinary(range.from) >= to)];
}

function resolve(keys: GroupSpec["keys"], bounds: KeyRange): ShareRanges {
  const [start, end] = indexesOf(keys, bounds);
  if (end - start <= directMax) {
    const ranges = keys.slice(start, end).map((range) => within(binaryRange(range), bounds));
    return { ranges, digest: ranges.reduce(added, 0) };
  }
  const { all, sums } = tableOf(keys);
  const [first, last] = [within(all[start]!, bounds), within(all[end - 1]!, bounds)];
  const inner = (sums[end - 1]! + digestModulus - sums[start + 1]!) % digestModulus;
  let ranges: KeyRange[] | undefined;
  return {
    get ranges(): readonly KeyRange[] {
      if (ranges !== undefined) return ranges;
      ranges = all.slice(start, end);
      [ranges[0], ranges[ranges.length - 1]] = [first, last];
      return ranges;
    },
    digest: added(added(inner, first), last),
    all,
  };
}

interface Table {
  readonly all: readonly KeyRange[];
  /** For each index, the digest of the ranges before it. */
  readonly sums: Float64Array;
}

const tables = new WeakMap<GroupSpec["keys"], Table>();

function tableOf(keys: GroupSpec["keys"]): Table {
  const known = tables.get(keys);
  if (known !== undefined) return known;
  const table = { all: keys.map(binaryRange), sums: new Float64Array(keys.length + 1) };
  table.all.forEach((range, at) => table.sums[at + 1] = added(table.sums[at]!, range));
  tables.set(keys, table);
  return table;
}

function added(digest: number, { from, to }: KeyRange): number {
  return (digest + new Hash().text(from).text(to ?? "").integer() % digestModulus) % digestModulus;
}

function binaryRange({ from, to }: KeyRange): KeyRange {
  return { from: textBinary(from), to: to === null ? null : textBinary(to) };
}
