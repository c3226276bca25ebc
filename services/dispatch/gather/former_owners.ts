/**
 * Finds the groups that owned some keys at an earlier position. History stays with the group that made it, and each group
 * records where its keys came from, so this follows those records backwards from today's owners.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { comparePositions, formatPosition, latest, type Position } from "../../../core/position.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { hasGroup } from "../../../core/topology.ts";
import type { CallOptions } from "../../api.ts";
import type { FormerPart } from "../../call/anywhere.ts";
import { executed } from "../../call/reads/blocked.ts";
import type { Context } from "../../call/context.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { keysMoving } from "../../call/peers/redirects.ts";
import { passed } from "../../call/ready.ts";
import { untilSourcesKnown } from "../../kv/before_move.ts";
import { readingBeforeMoves } from "../../kv/moved_past.ts";
import { OwnedKeys, partsAmong } from "../../kv/owned_keys.ts";
import { haveLeft } from "../../kv/owner.ts";
import type { GroupShare, Share } from "../../kv/shares.ts";
import type { Arrival } from "../../machines/kv/arrivals.ts";
import { hullOf } from "../../machines/kv/erased.ts";
import type { KvMachine } from "../../machines/kv/machine.ts";
import { rangeClaim } from "../../machines/parking/claims.ts";
import { RangeSet } from "../../machines/sorted_ranges.ts";
import { positionOf } from "./reads.ts";

export interface FormerOwners {
  readonly groups: readonly GroupId[];
  /** No other group changed the keys up to this position. */
  readonly until: Position;
}

const rangesPerRequest = 1_000;

const what = (): string => "watch these keys";

/**
 * Returns null if none of today's `parts` has arrived after the position. Throws `compacted`, or a redirect. `renewals`: the
 * watch starts again at every move, because only that makes the target report the deadlines of the keys that arrive.
 */
export async function formerOwners(
  context: Context,
  parts: readonly GroupShare[],
  after: Position,
  options: CallOptions,
  renewals: boolean,
): Promise<FormerOwners | null> {
  // Any owner may give its keys away next, so the result holds only up to a position that all have passed as owners.
  const now = await positionOf(context, parts, options, what);
  const groups = new Set<GroupId>();
  const moves: { readonly target: GroupId; readonly at: Position }[] = [];
  const trace = async (group: GroupId, shares: readonly Share[], leftAt?: Position): Promise<Arrival[]> => {
    const ranges = shares.flatMap((share) => ownedKeys(context, group, share).ranges);
    const asked = { group, ranges: shares, after, upTo: leftAt ?? now, isOwner: leftAt === undefined };
    const calling = { what, options, avoidsLag: true };
    const arrivals = (await context.peers.call(arrivalsCall, [group], asked, calling))
      .flatMap((arrival) => partsAmong(ranges, arrival).map((range) => ({ ...arrival, ...range })));
    await untilSourcesKnown(context, arrivals, what, options);
    for (const { source, at } of arrivals) {
      if (source === null || !hasGroup(context.orderer.topology, source)) throw notFollowed(at);
      moves.push({ target: group, at });
    }
    const arrived = new RangeSet(arrivals);
    if (!ranges.every((range) => arrived.covers(range))) groups.add(group);
    return arrivals;
  };
  // Each round asks every group once, however many tenants have moved.
  let round = Array.from(Map.groupBy(parts, ({ group }) => group), ([group, own]) => trace(group, own));
  while (round.length > 0) {
    const arrivals = (await Promise.all(round)).flat();
    round = partsOf(arrivals).map(({ group, ranges, until }) => trace(group, ranges, until));
  }
  if (moves.length === 0) return null;
  // The former owners are read for all keys of the watch, so moves between them need no new start.
  const until = moves.filter(({ target }) => renewals || !groups.has(target))
    .reduce((first, { at }) => comparePositions(at, first) < 0 ? at : first, now);
  return { groups: [...groups].sort((a, b) => a - b), until: latest(after, until) };
}

/**
 * All groups that have owned the keys of the arrivals since the position. A group's parts do not overlap. Each round asks
 * every group once, however many tenants have moved. Throws `compacted`.
 */
export async function formerParts(
  context: Context,
  arrivals: readonly Arrival[],
  after: Position,
  options: CallOptions,
): Promise<FormerPart[]> {
  const traced: (readonly Arrival[])[] = [];
  for (let round = arrivals; round.length > 0;) {
    await untilSourcesKnown(context, round, readingBeforeMoves, options);
    const lost = round.findLast(({ source }) =>
      source === null || !hasGroup(context.orderer.topology, source)
    );
    if (lost !== undefined) throw notTraced(after, lost);
    traced.push(round);
    const earlier = await Promise.all(
      partsOf(round).map(async ({ group, ranges, until }) => {
        const asked = { group, ranges, after, upTo: until, isOwner: false };
        const calling = { what: readingBeforeMoves, options, avoidsLag: true };
        return (await context.peers.call(arrivalsCall, [group], asked, calling))
          .flatMap((arrival) => partsAmong(ranges, arrival).map((range) => ({ ...arrival, ...range })));
      }),
    );
    round = earlier.flat();
  }
  return partsOf(traced.flat());
}

/** By source, in parts that fit a request. */
function partsOf(arrivals: readonly Arrival[]): FormerPart[] {
  return [...Map.groupBy(arrivals, ({ source }) => source!)].flatMap(([group, own]) => {
    const { ranges } = new RangeSet(own);
    const until = own.map(({ at }) => at).reduce(latest);
    return Array.from(
      { length: Math.ceil(ranges.length / rangesPerRequest) },
      (_, at) => ({ group, ranges: ranges.slice(at * rangesPerRequest, (at + 1) * rangesPerRequest), until }),
    );
  });
}

function ownedKeys(context: Context, group: GroupId, share: Share): OwnedKeys {
  const keys = OwnedKeys.of(context, group, share);
  if (keys === null) throw keysMoving(what());
  return keys;
}

interface Asked {
  readonly group: GroupId;
  readonly ranges: readonly Share[];
  readonly after: Position;
  readonly upTo: Position;
  /** The group must still own the ranges. Otherwise it had handed them over by `upTo`. */
  readonly isOwner: boolean;
}

const arrivalsCall = peerCall(
  "arrivals",
  async (context, { group, ranges, after, upTo, isOwner }: Asked, options): Promise<readonly Arrival[]> => {
    const { replica, machine } = context.replicas.kv(group);
    await passed(context, replica, upTo, options, what);
    await executed(context, replica, rangeClaim(hullOf(ranges)), upTo, options, what);
    const arrivals = machine.history.arrivals.after(after, ranges);
    if (!isOwner) {
      const earlier = arrivals.filter(({ at }) => comparePositions(at, upTo) < 0);
      return [...earlier, ...repeatedHandOvers(machine, ranges, upTo)];
    }
    if (haveLeft(context, group, ranges)) throw keysMoving(what());
    return arrivals;
  },
);

/**
 * A recovery repeats a hand-over without naming the source, but a mover before 0.4.0 may leave the name in the target. The
 * history then ends at the arrival all the same. If the recovery came after the arrival, it has announced its loss instead.
 */
function repeatedHandOvers({ moves, losses }: KvMachine, ranges: readonly Share[], at: Position): Arrival[] {
  if (losses.after(at) !== undefined) return [];
  return ranges.flatMap((range) => moves.foreignIn(range))
    .filter(({ number, source }) => number !== undefined && source === undefined)
    .map(({ from, to }) => ({ from, to, at, source: null }));
}

function notTraced(position: Position, { at, source }: Arrival): CarillonError {
  const oldest = formatPosition(at);
  const why = `keys moved to another group at ${oldest}, and ` +
    (source === null ? "their earlier history cannot be traced" : "their former group has been removed");
  return errorFrom("compacted", {
    kind: "history-ended",
    action: `read at position ${formatPosition(position)}`,
    text: why,
    remark: "; retry at a newer position",
  }, { facts: { oldest } });
}

function notFollowed(arrival: Position): CarillonError {
  const oldest = formatPosition(arrival);
  const why = `its keys have moved to another group, and their changes up to ${oldest} are not available`;
  return new CarillonError("compacted", `Cannot continue this watch: ${why}`, { facts: { oldest } });
}
