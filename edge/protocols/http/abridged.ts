/** Shortens the lists of key ranges in a status, a configuration or a usage report, for clients that poll them. */
import type { KeyRange } from "../../../core/topology.ts";
import type { RangeUsage } from "../../admin/results.ts";

interface Owner {
  readonly keys: readonly KeyRange[];
}

interface Listing {
  readonly groups?: readonly Owner[];
  readonly regions?: readonly Owner[];
  readonly global?: Owner;
  readonly ranges?: readonly RangeUsage[];
}

/** A list that was shortened gets `rangeCount` beside it. */
export function abridged(result: Listing, rangesMax: number | undefined): object {
  if (rangesMax === undefined) return result;
  const { groups, regions, global, ranges = [] } = result;
  const first = (owner: Owner): object =>
    owner.keys.length <= rangesMax
      ? owner
      : { ...owner, keys: owner.keys.slice(0, rangesMax), rangeCount: owner.keys.length };
  return {
    ...rangesMax === 0 && "moves" in result ? withoutMoves(result) : result,
    ...groups && { groups: groups.map(first) },
    ...regions && { regions: regions.map(first) },
    ...global && { global: first(global) },
    ...ranges.length > rangesMax && { ranges: busiest(ranges, rangesMax), rangeCount: ranges.length },
  };
}

/** Does not read them, which would describe each. `pending` is never empty, so that no poll takes a change for complete. */
function withoutMoves(config: object): object {
  const names = Object.keys(config).filter((name) =>
    !["moves", "logMoves", "moveJobs", "pending", "pendingReasons"].includes(name)
  );
  const text = "changes in progress are not listed, because the request has Carillon-Ranges-Max: 0";
  return {
    ...Object.fromEntries(names.map((name) => [name, config[name as keyof object]])),
    pending: [text],
    pendingReasons: [{ kind: "not-listed", text }],
  };
}

/** By calls, and then by size. They keep their order. */
function busiest(ranges: readonly RangeUsage[], count: number): readonly RangeUsage[] {
  const sorted = ranges.toSorted((a, b) =>
    b.reads + b.writes - a.reads - a.writes || (b.bytes ?? 0) - (a.bytes ?? 0)
  );
  const kept = new Set(sorted.slice(0, count));
  return ranges.filter((range) => kept.has(range));
}
