/** The keys of a share, as a replica checks them against its machine. */
import type { GroupId } from "../../core/ids.ts";
import { firstIndex } from "../../core/key_ranges.ts";
import type { Position } from "../../core/position.ts";
import type { Context } from "../call/context.ts";
import { type KeyRange, overlap, within } from "../machines/keys.ts";
import type { Arrival } from "../machines/kv/arrivals.ts";
import type { KvMachine } from "../machines/kv/machine.ts";
import type { Moves } from "../machines/kv/moves.ts";
import { rangeFrom } from "../machines/sorted_ranges.ts";
import { rangesIn, type Share, type ShareRanges } from "./shares.ts";

/** Of all ranges of a group, those that its machine has handed over or is still receiving. */
const unsettled = new WeakMap<
  readonly KeyRange[],
  { readonly moves: Moves; readonly revision: number; readonly ranges: readonly KeyRange[] }
>();

export class OwnedKeys {
  readonly group: GroupId;
  readonly bounds: KeyRange;
  /** Other groups own keys within the bounds. */
  readonly hasGaps: boolean;
  readonly #share: Omit<ShareRanges, "digest">;

  private constructor(group: GroupId, { from, to }: KeyRange, share: ShareRanges | null) {
    this.group = group;
    this.bounds = { from, to };
    this.hasGaps = share !== null;
    this.#share = share ?? { ranges: [this.bounds] };
  }

  /** Null if the share has a digest, and this node's topology gives another. */
  static of(context: Context, group: GroupId, share: Share): OwnedKeys | null {
    if (share.digest === undefined) return new OwnedKeys(group, share, null);
    const found = rangesIn(context, group, share);
    return found.digest === share.digest ? new OwnedKeys(group, share, found) : null;
  }

  /** Sorted. */
  get ranges(): readonly KeyRange[] {
    return this.#share.ranges;
  }

  has(key: string): boolean {
    return isAmong(this.ranges, key);
  }

  /** The parts of the range that are owned. */
  within(range: KeyRange): KeyRange[] {
    return partsAmong(this.ranges, range);
  }

  /** The range from its first owned key on, or in reverse up to its last. Null if it has none. */
  trim(range: KeyRange, reverse: boolean): KeyRange | null {
    const { ranges } = this;
    const { from, to } = range;
    if (to !== null && to <= from) return null;
    const next = reverse
      ? ranges[firstIndex(ranges, (one) => to !== null && one.from >= to) - 1]
      : ranges[rangeFrom(ranges, from)];
    if (next === undefined || !overlap(next, range)) return null;
    return within(range, reverse ? { from: "", to: next.to } : { from: next.from, to: null });
  }

  /** A key that the group has handed over; null if there is none. */
  leftIn({ moves }: KvMachine): string | null {
    if (moves.isEmpty) return null;
    for (const range of this.#unsettled(moves)) {
      const key = moves.leftOf(range);
      if (key !== null) return key;
    }
    return null;
  }

  /** Whether the group is still receiving some of the keys. */
  areComingIn({ moves }: KvMachine): boolean {
    return !moves.isEmpty && this.#unsettled(moves).some((range) => moves.areComing(range));
  }

  /** The arrivals of the keys after the position, oldest first. They may include other keys. */
  arrivalsIn({ moves, history }: KvMachine, after: Position): readonly Arrival[] {
    if (moves.isEmpty) return [];
    return history.arrivals.after(after, [this.bounds]).filter((one) => this.trim(one, false) !== null);
  }

  #unsettled(moves: Moves): readonly KeyRange[] {
    const { all } = this.#share;
    if (all === undefined) return this.ranges;
    let known = unsettled.get(all);
    if (known?.moves !== moves || known.revision !== moves.revision) {
      const ranges = all.filter((range) => moves.leftOf(range) !== null || moves.areComing(range));
      unsettled.set(all, known = { moves, revision: moves.revision, ranges });
    }
    return partsAmong(known.ranges, this.bounds);
  }
}

export function isAmong(sorted: readonly KeyRange[], key: string): boolean {
  const next = sorted[rangeFrom(sorted, key)];
  return next !== undefined && next.from <= key;
}

/** The parts of the range that the sorted ranges have. */
export function partsAmong(sorted: readonly KeyRange[], range: KeyRange): KeyRange[] {
  const parts: KeyRange[] = [];
  for (let at = rangeFrom(sorted, range.from); at < sorted.length && overlap(sorted[at]!, range); at++) {
    parts.push(within(sorted[at]!, range));
  }
  return parts;
}
