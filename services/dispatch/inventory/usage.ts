/** Adds up what prefixes use in their groups. It finds those without the configuration group's quorum, which spans regions. */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { groupById, hasGroup } from "../../../core/topology.ts";
import type { Amounts, Largest, LargestOptions, Usage, UsageOptions } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { partitionsOf } from "../../call/partitions.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { followingRedirects, keysMoving } from "../../call/peers/redirects.ts";
import { measureUsage, regionOfUsage } from "../../call/quotas/measure.ts";
import { parsePattern } from "../../call/quotas/rules.ts";
import { readable } from "../../call/reads/blocked.ts";
import { ready } from "../../call/ready.ts";
import { areShards } from "../../erasure/residency.ts";
import { stepwise } from "../../call/pacing/stepwise.ts";
import { haveLeft, owns } from "../../kv/owner.ts";
import { type Share, sharesOf } from "../../kv/shares.ts";
import { parseRange, prefixEnd } from "../../machines/keys.ts";
import { logsClaim, rangeClaim } from "../../machines/parking/claims.ts";
import { binaryText, textBinary } from "../../memory/text.ts";
import { headOf } from "../../operations/tenants.ts";
import {
  largestIn,
  type Measured,
  measureEach,
  type Measuring,
  pausing,
  type Ranking,
  topOf,
} from "./matches.ts";
import { callOptionsOf, listedLogs, Survey } from "./survey.ts";

interface Part extends Measured {
  readonly group: GroupId;
}

interface Asked extends Measuring {
  readonly prefix: string;
  readonly shares: readonly Share[];
  /** `logMoves` at the caller. Null if it does not matter. */
  readonly moves: number | null;
  readonly isLocal: boolean;
}

/** Each group names this many more than are wanted, since a prefix in several groups may be the largest in none. */
const extraCandidates = 50;

const measuring = (): string => "measure this prefix";
const listing = (): string => "list the largest prefixes";

export async function usageOf(
  context: Context,
  text: string,
  given: UsageOptions,
  withLogs: boolean,
): Promise<Usage> {
  const range = parseRange({ prefix: text }, context.limits);
  const [prefix, options, isLocal] = [range.from, callOptionsOf(given), given.local === true];
  return await followingRedirects(context, measuring, options, async () => {
    partitionsOf(context.orderer.topology).checkSettled(range.from, range.to);
    const moves = withLogs && !isLocal ? await logMoves(context, prefix) : null;
    const parts = Array.from(await groupsOf(context, prefix, withLogs), async ([group, shares]) => {
      const asked = { group, prefix, shares, moves, withLogs, isLocal };
      return {
        group,
        prefix,
        ...await context.peers.call(prefixCall, [group], asked, {
          what: measuring,
          options,
          avoidsLag: !isLocal,
        }),
      };
    });
    return summed(context, prefix, await Promise.all(parts), withLogs);
  });
}

/** The first round finds candidates, and the second completes those that are in several groups. */
export async function largestMatches(
  context: Context,
  text: string,
  options: LargestOptions,
  withLogs: boolean,
): Promise<Largest> {
  const { by = "bytes", limit = 20, storedAt } = options;
  const pattern = textBinary(parsePattern(text));
  const survey = new Survey(context, listing, options);
  const groups = storedBy(
    context,
    [...(await groupsOf(context, headOf(pattern), withLogs)).keys()],
    storedAt,
  );
  const ranking = { by, limit: limit + extraCandidates };
  const found = await Promise.all(
    groups.map(async (group) =>
      await survey.ask(largestCall, group, { group, withLogs, pattern, ...ranking }) ?? []
    ),
  );
  const sums = Array.from(
    Map.groupBy(found.flat(), ({ prefix }) => prefix),
    ([prefix, parts]) => ({ prefix, ...sumOf(parts) }),
  );
  const candidates = topOf(sums, ranking).map(({ prefix }) => prefix);
  const parts = await Promise.all(groups.map(async (group, at): Promise<Part[]> => {
    const known = new Map(found[at]!.map((one) => [one.prefix, one]));
    const prefixes = found[at]!.length < ranking.limit
      ? []
      : candidates.filter((prefix) => !known.has(prefix));
    const more = prefixes.length === 0
      ? []
      : await survey.ask(prefixesCall, group, { group, withLogs, prefixes }) ?? [];
    return [...known.values(), ...more].map((one) => ({ ...one, group }));
  }));
  const byPrefix = Map.groupBy(parts.flat(), ({ prefix }) => prefix);
  const all = candidates.map((prefix) => summed(context, prefix, byPrefix.get(prefix)!, withLogs));
  return { prefixes: topOf(all, { by, limit }), unavailable: survey.unavailable };
}

/** The groups that own some of its keys, with their shares, and those that have some of its logs. */
async function groupsOf(context: Context, prefix: string, withLogs: boolean): Promise<Map<GroupId, Share[]>> {
  const { topology } = context.orderer;
  const shares = sharesOf(context, partitionsOf(topology), { from: prefix, to: prefixEnd(prefix) });
  const groups = new Map<GroupId, Share[]>(Map.groupBy(shares, ({ group }) => group));
  for await (const logs of stepwise(context, withLogs ? listedLogs(context, prefix) : [])) {
    for (const { home } of logs) if (!groups.has(home) && hasGroup(topology, home)) groups.set(home, []);
  }
  return groups;
}

/**
 * How often the prefix's logs have moved, including the moves that `source` is finishing. Nodes that differ in this would
 * count a log twice, or not at all.
 */
async function logMoves(context: Context, prefix: string, source?: GroupId): Promise<number> {
  let moves = 0;
  for await (const logs of stepwise(context, listedLogs(context, prefix))) {
    for (const { name, home, moved } of logs) {
      moves += (moved?.count ?? 0) +
        Number(home === source && context.replicas.log(home).machine.isElsewhere(name));
    }
  }
  return moves;
}

function storedBy(
  { orderer: { topology } }: Context,
  groups: GroupId[],
  name: string | undefined,
): GroupId[] {
  if (name === undefined) return groups;
  const node = topology.nodes.find((node) => node.name === name);
  if (node === undefined) {
    throw new CarillonError("bad-request", `Cannot ${listing()}: there is no node ${JSON.stringify(name)}`);
  }
  return groups.filter((id) => hasGroup(topology, id) && groupById(topology, id).learners.includes(node.id));
}

function summed(
  { orderer: { topology }, quotas }: Context,
  prefix: string,
  parts: readonly Part[],
  withLogs: boolean,
): Usage {
  const regionOf = ({ group }: { readonly group: GroupId }): string => regionOfUsage(topology, group);
  const stored = Map.groupBy(parts.filter(({ group }) => hasGroup(topology, group)), regionOf);
  const owned = Map.groupBy(partitionsOf(topology).within(prefix, prefixEnd(prefix), false), regionOf);
  const regions = Array.from(new Set([...stored.keys(), ...owned.keys()]), (region) => ({
    region,
    ...sumOf(stored.get(region) ?? []),
    // As for the quota, a boundary between two shards divides nothing.
    ranges: (owned.get(region) ?? []).filter((range, at, all) => {
      const before = all[at - 1];
      return before?.to !== range.from || !areShards(topology, before.group, range.group);
    }).length,
  }));
  const limits = quotas.rules.of(prefix)?.limits;
  return {
    prefix: binaryText(prefix),
    ...sumOf(regions),
    regions: regions.sort((a, b) => a.region < b.region ? -1 : 1),
    quota: limits === undefined ? null : { ...limits },
    ...!withLogs && { omitsLogs: true },
  };
}

function sumOf(parts: readonly Partial<Amounts>[]): Amounts {
  const sum = (name: keyof Amounts): number =>
    Math.round(parts.reduce((sum, one) => sum + (one[name] ?? 0), 0));
  return {
    keys: sum("keys"),
    bytes: sum("bytes"),
    keyMemory: sum("keyMemory"),
    logs: sum("logs"),
    ranges: sum("ranges"),
  };
}

const prefixCall = peerCall(
  "usage.prefix",
  async (
    context,
    { group, prefix, shares, moves, withLogs, isLocal }: Asked,
    options,
  ) => {
    const reading = { ...options, consistency: isLocal ? "local" : "linearizable" } as const;
    const claims = [
      rangeClaim({ from: prefix, to: prefixEnd(prefix) }),
      ...withLogs ? [logsClaim(prefix)] : [],
    ];
    for (
      const replica of new Set([context.replicas.kv(group).replica, context.replicas.log(group).replica])
    ) {
      await ready(context, replica, reading, measuring);
      // A multi-group command is acknowledged before it is executed.
      for (const claim of claims) await readable(context, replica, claim, reading, measuring);
    }
    const amounts = await measureUsage(context, group, prefix, withLogs, pausing(context, options));
    if (!owns(context, group, shares) || haveLeft(context, group, shares)) throw keysMoving(measuring());
    if (moves !== null && moves !== await logMoves(context, prefix, group)) throw keysMoving(measuring());
    return amounts;
  },
);

const largestCall = peerCall(
  "usage.largest",
  async (context, asked: Measuring & Ranking & { pattern: string }, options) => {
    await ready(
      context,
      context.replicas.kv(asked.group).replica,
      { ...options, consistency: "local" },
      listing,
    );
    return await largestIn(context, asked, options);
  },
);

const prefixesCall = peerCall(
  "usage.prefixes",
  async (context, asked: Measuring & { prefixes: string[] }, options) => {
    const all: Measured[] = [];
    await measureEach(context, asked, asked.prefixes, options, (one) => all.push(one));
    return all.filter(({ keys, logs }) => keys + logs > 0);
  },
);
