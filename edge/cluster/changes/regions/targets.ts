/** Which shard gets the keys and logs that are sent to a region, and the pins of those that an operator sends to a shard. */
import type { GroupId } from "../../../../core/ids.ts";
import { overlapsAny, ownerOf, rangeAt, withoutRange, withRange } from "../../../../core/key_ranges.ts";
import { groupName, type GroupSpec, type KeyRange } from "../../../../core/topology.ts";
import { isPlacedLikeKey } from "../../../../services/log/placement.ts";
import type { LogSelection } from "../../../../services/log/selection.ts";
import { Hash } from "../../../../services/memory/hash.ts";
import type { Change } from "../../document/change.ts";
import { type ClusterDocument, isActive, movesOf } from "../../document/document.ts";
import { cancelMoves, splitKeys } from "../keys.ts";
import { cancelLogMoves, startLogMoves } from "../log_moves.ts";
import { type MoveRequest, startJob, type StartMoves } from "../move_jobs.ts";
import { prefixRange } from "../../document/prefixes.ts";
import { overlap } from "../../document/ranges.ts";
import { groupNamed } from "../../document/refusals.ts";
import { openShards, policyOf, type RegionPolicy, shardsOf } from "../../document/policy.ts";
import { unitOf } from "../../regions/together.ts";

/** In a region with shards, the request leaves what is in any of them, and takes the rest to one. */
export function intoRegion(
  document: ClusterDocument,
  policy: RegionPolicy,
  request: MoveRequest,
): MoveRequest {
  if (policy.shards === undefined) return request;
  const { name } = shardFor(document, policy, request, request.logs?.homes ?? []);
  return { ...request, target: name, keepsShards: true };
}

/**
 * An operator's move. One to a region releases the pins of its keys, and one to a shard pins them there. Without `pins`,
 * a region's name means its first shard.
 */
export function byOperator(pins: boolean): StartMoves {
  return (request) => (document) => {
    const region = pins ? shardedRegion(document, request.target) : undefined;
    if (region !== undefined) {
      return withPin(startJob(intoRegion(document, region, request))(document), request);
    }
    const target = shardNamed(document, request.target);
    const next = startJob({ ...request, target: target.name })(document);
    return withPin(next, request, pins ? target.id : undefined);
  };
}

/** The same for logs, which are in `homes`. Those with a slash would otherwise return to the shard of their name. */
export function logsByOperator(
  selection: LogSelection,
  homes: readonly GroupId[],
  name: string,
  pins: boolean,
): Change {
  return (document) => {
    const range = rangeOf(selection);
    const region = pins ? shardedRegion(document, name) : undefined;
    const target = region ? shardFor(document, region, range, homes) : shardNamed(document, name);
    const sources = homes.filter((home) => region === undefined || !shardsOf(region).includes(home));
    const next = startLogMoves(selection, sources, target.name)(document);
    const policy = policyOf(document, target.id);
    // A prefix without a slash, such as `fra`, would pin keys that have nothing to do with these logs.
    if (!pins || policy === undefined || !isPlacedLikeKey(range.from)) return next;
    // Keys with these names stay where they are, and so do their pins in other regions.
    return withPin(next, range, region ? undefined : target.id, policy.name);
  };
}

/** A split always means one group, and pins what it moves there. */
export function splitByOperator(key: string, name: string): Change {
  return (document) => {
    const target = shardNamed(document, name);
    const next = splitKeys(key, target.name)(document);
    const { to } = rangeAt(ownerOf(document.groups, key)!.keys, key)!;
    return withPin(next, { from: key, to }, target.id);
  };
}

/** Cancels the moves to a group, or to any shard of a region, and releases the pins that they have set. */
export function cancelByOperator(range: KeyRange, name: string): Change {
  return (document) => {
    const open = [...movesOf(document).filter(isActive), ...document.moveJobs ?? []];
    const targets = targetsNamed(document, name, open.filter((move) => overlap(move, range)));
    const next = targets.reduce((next, { name }) => cancelMoves(range.from, range.to, name)(next), document);
    const hasEnded = (id: number): boolean => !next.moveJobs?.some((job) => job.id === id);
    return (document.moveJobs ?? []).filter(({ id, source }) => source === undefined && hasEnded(id))
      .reduce((next, job) => withPin(next, job), next);
  };
}

export function cancelLogsByOperator(selection: LogSelection, name: string, source?: string): Change {
  return (document) =>
    targetsNamed(document, name, document.logMoves ?? [])
      .reduce((next, target) => cancelLogMoves(selection, target.name, source)(next), document);
}

/** The group of that name, or those shards of the region that some of the moves fill. */
function targetsNamed(
  document: ClusterDocument,
  name: string,
  moves: readonly { readonly target: GroupId }[],
): GroupSpec[] {
  const region = shardedRegion(document, name);
  const filled = (region ? openShards(document, region) : [])
    .filter(({ id }) => moves.some(({ target }) => target === id));
  return filled.length > 0 ? filled : [shardNamed(document, name)];
}

/** The choice depends only on the arguments, so a repeated request finds its job, and a dry run predicts it. */
function shardFor(
  document: ClusterDocument,
  policy: RegionPolicy,
  range: KeyRange,
  logHomes: readonly GroupId[],
): GroupSpec {
  const open = openShards(document, policy);
  const unit = unitOf(policy, range.from);
  const related = [range, ...unit === null ? [] : [prefixRange(unit)]];
  const jobs = (document.moveJobs ?? []).filter(({ source }) => source === undefined);
  const usable = open.filter(({ restoring }) => restoring === undefined);
  // The balancer gives a shard without ranges a whole share, and would not if it had one tenant.
  const filled = usable.filter(({ keys }) => keys.length > 0 || policy.balance === false);
  const choices = filled.length > 0 ? filled : usable.length > 0 ? usable : open;
  const after = range.to === null ? undefined : ownerOf(open, range.to);
  return open.find(({ id }) =>
    jobs.some((job) => job.target === id && related.some((one) => overlap(job, one)))
  ) ??
    open.find(({ keys }) => related.some((one) => overlapsAny(keys, one))) ??
    open.find(({ id }) => logHomes.includes(id)) ??
    // Filling a hole removes two boundaries.
    (after?.keys.some(({ to }) => to === range.from)
      ? after
      : choices[new Hash().text(unit ?? range.from).integer() % choices.length]!);
}

function shardedRegion({ regions }: ClusterDocument, name: string): RegionPolicy | undefined {
  return regions?.find((policy) => policy.name === name && policy.shards !== undefined);
}

/** The first shard has its region's name, so `fra.1` names it alone. */
function shardNamed(document: ClusterDocument, name: string): GroupSpec {
  const isAlias = name.endsWith(".1") && document.groups.every((group) => group.name !== name);
  const region = isAlias ? shardedRegion(document, name.slice(0, -2)) : undefined;
  return groupNamed(document, region ? groupName(document, region.group) : name);
}

/** Pins the range in the region of `shard`, and releases it in the others. `only`: the one region to change. */
function withPin(
  document: ClusterDocument,
  { from, to }: KeyRange,
  shard?: GroupId,
  only?: string,
): ClusterDocument {
  const regions = document.regions?.map((policy) => {
    if (policy.name !== (only ?? policy.name)) return policy;
    const { pinned: before = [], ...rest } = policy;
    const isTarget = policy.shards !== undefined && shard !== undefined && shardsOf(policy).includes(shard);
    const pinned = (isTarget ? withRange : withoutRange)(before, { from, to });
    return pinned === before ? policy : pinned.length === 0 ? rest : { ...rest, pinned };
  });
  return regions?.some((policy, at) => policy !== document.regions![at])
    ? { ...document, regions }
    : document;
}

/** A prefix that leaves a region loses its pins there. */
export function withPinsReleased(
  document: ClusterDocument,
  range: KeyRange,
  target: GroupId,
): ClusterDocument {
  const home = policyOf(document, target);
  return (document.regions ?? []).filter((policy) => policy !== home && policy.pinned !== undefined)
    .reduce((next, { name }) => withPin(next, range, undefined, name), document);
}

function rangeOf(selection: LogSelection): KeyRange {
  return "prefix" in selection
    ? prefixRange(selection.prefix)
    : { from: selection.name, to: `${selection.name}\0` };
}
