/** Describes what a partial backup omits. */
import { overlapping } from "../../core/key_ranges.ts";
import { groupName, type Topology } from "../../core/topology.ts";
import type { KeyRange } from "../machines/keys.ts";
import { plainName } from "../machines/log/command.ts";
import { type NamedKey, namedKey } from "../memory/text.ts";
import { keysOf, logOf } from "../machines/parking/claims.ts";
import { partitionsOf } from "../call/partitions.ts";
import { type Cut, writtenBy } from "./parked.ts";
import { sortedRanges } from "./copies.ts";
import type { GroupView } from "./view.ts";

/** From `start` up to, but not including, `end`. Without `end`, up to the last key. */
export interface MissingKeys {
  /** The group that the topology assigns them to. */
  readonly group: string;
  readonly start: NamedKey;
  readonly end?: NamedKey;
}

export interface Undecided {
  /** The names of the groups that the commands wait for, where known. */
  readonly by: readonly string[];
  readonly keys: readonly (NamedKey & { readonly group: string })[];
  readonly ranges: readonly MissingKeys[];
  readonly logs: Missing["logs"];
}

export interface Missing {
  /** Names of the groups that could not be reached. */
  readonly groups: readonly string[];
  readonly keys: readonly MissingKeys[];
  readonly logs: readonly { readonly name: string; readonly group: string }[];
  /**
   * Keys and logs that are saved without the effects of undecided commands, which other groups may have
   * applied. Absent if there are none.
   */
  readonly undecided?: Undecided;
  /** The catalog was unreachable too, so logs unknown to this node are neither saved nor listed. */
  readonly unlistedLogs?: true;
}

export type Lack = Pick<Missing, "groups" | "undecided" | "unlistedLogs">;

/** Null if nothing is missing. */
export function lackOf(
  groups: readonly string[],
  undecided: Undecided | null,
  isListed: boolean,
): Lack | null {
  if (groups.length === 0 && isListed && undecided === null) return null;
  return { groups, ...undecided && { undecided }, ...!isListed && { unlistedLogs: true } };
}

/**
 * Returns the key ranges that the views may lack. `copies`: the moving ranges omitted from each view. `topology` must be
 * from before the position: a view shows which keys have left its group, but not which will arrive. `mayLackGroups`: it
 * has not been confirmed, so keys may have left for a group that this node does not know.
 */
export function missingKeys(
  topology: Topology,
  copies: ReadonlyMap<GroupView, readonly KeyRange[]>,
  mayLackGroups: boolean,
): readonly MissingKeys[] {
  const views = [...copies.keys()];
  const isWhole = topology.groups.every(({ name, spans }) =>
    spans.length > 0 || views.some(({ group }) => group === name)
  );
  if (isWhole && !mayLackGroups) return [];
  const omitted = new Map(views.map((view) => [view, sortedRanges(copies.get(view)!)]));
  return partitionsOf(topology).within("", null, false).flatMap((partition) => {
    const group = topology.groups.find(({ id }) => id === partition.group)!.name;
    const view = views.find((one) => one.group === group);
    // Keys that a group has handed over may be in a missing group.
    const lacking = view === undefined ? [partition] : overlapping(omitted.get(view)!, partition);
    return lacking.map(({ from, to }) => {
      const end = to === null || partition.to !== null && partition.to < to ? partition.to : to;
      const start = namedKey(from > partition.from ? from : partition.from);
      return { group, start, ...end !== null && { end: namedKey(end) } };
    });
  });
}

/** Returns null if the views include every command. */
export function undecidedIn(topology: Topology, cuts: readonly Cut[]): Undecided | null {
  const commands = cuts.flatMap(({ undecided }) => undecided);
  if (commands.length === 0) return null;
  const claims = cuts.flatMap(({ view: { group }, undecided }) => {
    const distinct = new Map(undecided.flatMap(writtenBy).map((claim) => [JSON.stringify(claim), claim]));
    return Array.from(
      distinct.values(),
      (claim) => ({ group, claim, range: keysOf(claim), log: logOf(claim) }),
    );
  });
  return {
    by: [...new Set(commands.flatMap(({ blockedBy }) => blockedBy ?? []))].map((id) =>
      groupName(topology, id)
    ),
    keys: claims.flatMap(({ group, claim, range }) =>
      range && claim.to === null ? [{ ...namedKey(range.from), group }] : []
    ),
    ranges: claims.flatMap(({ group, claim, range }) =>
      range && claim.to !== null
        ? [{ group, start: namedKey(range.from), ...range.to !== null && { end: namedKey(range.to) } }]
        : []
    ),
    logs: claims.flatMap(({ group, log }) => log === null ? [] : [{ name: plainName(log), group }]),
  };
}

export function unionOf(all: readonly Undecided[]): Undecided | null {
  return all.length === 0 ? null : {
    by: [...new Set(all.flatMap(({ by }) => by))],
    keys: all.flatMap(({ keys }) => keys),
    ranges: all.flatMap(({ ranges }) => ranges),
    logs: all.flatMap(({ logs }) => logs),
  };
}
