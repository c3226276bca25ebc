/** Maps keys to groups, using the sorted key ranges of the current topology. */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { differenceOf, firstIndex, withDifference } from "../../core/key_ranges.ts";
import { errorFrom } from "../../core/reasons.ts";
import type { KeyRange, Topology } from "../../core/topology.ts";
import { overlap } from "../machines/keys.ts";
import { rangeFrom } from "../machines/sorted_ranges.ts";
import { binaryText, textBinary } from "../memory/text.ts";

export interface Partition {
  /** Binary strings; `to` is exclusive, null for no end. */
  readonly from: string;
  readonly to: string | null;
  readonly group: GroupId;
}

/** A stored configuration also lists its moves. */
export interface MovingTopology extends Topology {
  readonly openMoves?:
    readonly (KeyRange & { readonly stage?: string; readonly isOver?: true; readonly isSourceLost?: true })[];
}

export class Partitions {
  readonly #topology: MovingTopology;
  /** The groups from which `#known` was built. The array is replaced when the topology changes. */
  #groups: Topology["groups"];
  #known: readonly Partition[];

  /** Throws `config` if two ranges overlap or one is empty. */
  constructor(topology: Topology) {
    this.#topology = topology;
    this.#groups = topology.groups;
    this.#known = updated([], [], topology.groups);
  }

  /** Ascending, without overlap; there may be gaps. */
  get #ranges(): readonly Partition[] {
    const { groups } = this.#topology;
    if (groups !== this.#groups) {
      this.#known = updated(this.#known, this.#groups, groups);
      this.#groups = groups;
    }
    return this.#known;
  }

  /** Throws `no-partition`, naming the key. */
  groupOf(key: string): GroupId {
    let low = 0;
    let high = this.#ranges.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.#ranges[middle]!.from <= key) low = middle + 1;
      else high = middle;
    }
    const range = this.#ranges[low - 1];
    if (range !== undefined && (range.to === null || key < range.to)) return range.group;
    this.checkSettled(key, `${key}\0`);
    const shown = binaryText(key);
    throw new CarillonError("no-partition", `Cannot route key ${JSON.stringify(shown)}: no group owns it`, {
      facts: { key: shown },
    });
  }

  /** Undefined if no group owns the key. */
  around(key: string): Partition | undefined {
    const ranges = this.#ranges;
    const range = ranges[rangeFrom(ranges, key)];
    return range !== undefined && range.from <= key ? range : undefined;
  }

  /** Throws `no-quorum` while keys have no owner because the source of their move was given up. */
  checkSettled(from: string, to: string | null): void {
    for (const move of this.#topology.openMoves ?? []) {
      if (!move.isSourceLost || move.stage !== "committed") continue;
      const keys = { from: textBinary(move.from), to: move.to === null ? null : textBinary(move.to) };
      if (!overlap(keys, { from, to }) || this.within(keys.from, keys.to, false).length > 0) continue;
      throw errorFrom("no-quorum", {
        action: "use these keys yet",
        text: "some are still moving from a group that was given up",
        remark: ". Nothing was changed; try again",
      }, { retryable: true });
    }
  }

  /** Like `within`, for a call that must not overlook any key. See `checkSettled`. */
  covering(from: string, to: string | null): Partition[] {
    this.checkSettled(from, to);
    return this.within(from, to, false);
  }

  /** Whether no other group owns keys of the range. */
  belongsTo({ from, to }: Omit<Partition, "group">, group: GroupId): boolean {
    return this.within(from, to, false).every((part) => part.group === group);
  }

  /** The parts of `from ≤ key < to` that belong to a group, in key order or in reverse. */
  within(from: string, to: string | null, reverse: boolean): Partition[] {
    const parts: Partition[] = [];
    const ranges = this.#ranges;
    for (let at = rangeFrom(ranges, from); at < ranges.length; at++) {
      const range = ranges[at]!;
      if (to !== null && range.from >= to) break;
      const low = range.from > from ? range.from : from;
      const high = range.to === null || to !== null && to < range.to ? to : range.to;
      if (high === null || low < high) parts.push({ from: low, to: high, group: range.group });
    }
    return reverse ? parts.reverse() : parts;
  }
}

const shared = new WeakMap<Topology, Partitions>();

/** The partitions of the users' keys. */
export function partitionsOf(topology: Topology): Partitions {
  let partitions = shared.get(topology);
  if (partitions === undefined) shared.set(topology, partitions = new Partitions(topology));
  return partitions;
}

/** Applies the difference between two versions of the groups. */
function updated(
  known: readonly Partition[],
  before: Topology["groups"],
  after: Topology["groups"],
): readonly Partition[] {
  const [olds, news] = [before, after].map((groups) => new Map(groups.map(({ id, keys }) => [id, keys])));
  const removed: Partition[] = [];
  const added: Partition[] = [];
  for (const group of new Set([...olds!.keys(), ...news!.keys()])) {
    const difference = differenceOf(olds!.get(group) ?? [], news!.get(group) ?? []);
    for (const range of difference.removed) removed.push(partitionOf(range, group));
    for (const range of difference.added) added.push(partitionOf(range, group));
  }
  added.sort((a, b) => a.from < b.from ? -1 : a.from > b.from ? 1 : 0);
  const ranges = withDifference(known, { removed, added });
  if (known.length === 0) ranges.forEach((range, at) => check(range, ranges[at + 1]));
  else {
    for (const { from } of added) {
      const at = firstIndex(ranges, (range) => range.from >= from);
      if (at > 0) check(ranges[at - 1]!, ranges[at]);
      check(ranges[at]!, ranges[at + 1]);
    }
  }
  return ranges;
}

function partitionOf({ from, to }: KeyRange, group: GroupId): Partition {
  return { from: textBinary(from), to: to === null ? null : textBinary(to), group };
}

function check(range: Partition, next: Partition | undefined): void {
  const refuse = (what: string): never => {
    throw new CarillonError("config", `Cannot use this topology: ${what}`);
  };
  const shown = ({ from }: Partition): string => JSON.stringify(binaryText(from));
  if (range.to !== null && range.to <= range.from) {
    refuse(`the key range from ${shown(range)} ends before it begins`);
  }
  if (next !== undefined && (range.to === null || next.from < range.to)) {
    refuse(`the key ranges from ${shown(range)} and from ${shown(next)} overlap`);
  }
}
