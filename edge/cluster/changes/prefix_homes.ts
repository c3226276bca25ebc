/**
 * The plans of `place` and `locate`. Their caller may have rights on one prefix only, so no result or refusal names
 * other keys.
 */
import type { GroupId } from "../../../core/ids.ts";
import { covers, overlapsAny, ownerOf } from "../../../core/key_ranges.ts";
import { mark } from "../../../core/mark.ts";
import { groupName, type GroupSpec } from "../../../core/topology.ts";
import type { Home, Located, Placed } from "../../../services/api.ts";
import { leavesRegion } from "../../../services/erasure/residency.ts";
import { areShards } from "../../../services/erasure/residency.ts";
import { selectionsOverlap } from "../../../services/log/selection.ts";
import { type ClusterDocument, isActive, type MoveJob, movesOf } from "../document/document.ts";
import { jobsAwaiting } from "./blocked_jobs.ts";
import { canMoveLogs, logsMustWait, startLogMoves } from "./log_moves.ts";
import { type MoveRequest, queueJob, sourcesOf } from "./move_jobs.ts";
import { prefixRange } from "../document/prefixes.ts";
import { overlap } from "../document/ranges.ts";
import { quote, quoted, refuse } from "../document/refusals.ts";
import { intoRegion, withPinsReleased } from "./regions/targets.ts";
import { withPlacedPrefix } from "../regions/placed.ts";
import { isGlobal, policyOf } from "../document/policy.ts";

export interface Wish {
  readonly prefix: string;
  readonly region: string;
  readonly keepHistory: boolean;
  /** The groups that have logs with the prefix. */
  readonly homes: readonly GroupId[];
}

/** Throws `bad-request` if the prefix cannot be placed there. */
export function planPlacement(
  document: ClusterDocument,
  { prefix, region, keepHistory, homes }: Wish,
): { readonly request: MoveRequest; readonly placed: Placed } {
  const range = prefixRange(prefix);
  const named = targetOf(document, region);
  const policy = policyOf(document, named.id);
  const asked = { ...range, target: named.name, keepsGlobal: true, logs: { prefix, homes } } as const;
  const request = policy === undefined ? asked : intoRegion(document, policy, asked);
  const target = document.groups.find(({ name }) => name === request.target)!;
  const locate = `locate ${prefix.startsWith("-") ? "-- " : ""}${quoted(prefix)}`;
  const global = document.groups.find(({ id }) => id === globalGroupOf(document));
  if (global !== undefined && covers(global.keys, range)) {
    const text = `the keys with prefix ${quote(prefix)} are global, which only an operator can undo`;
    refuse(text, "global ls", { kind: "global-prefix" });
  }
  const sources = sourcesOf(document, request);
  const fixed = sources.find(({ id, restoring }) =>
    homes.includes(id) && restoring === undefined && !canMoveLogs(document, id, target.id)
  );
  if (fixed !== undefined) {
    refuse(
      `logs cannot move from group ${fixed.name} to ${target.name}, because another group spans one of them`,
      "groups ls",
    );
  }
  // Earlier moves may take the keys through further groups first.
  const holders = [
    ...sources.filter(({ keys }) => overlapsAny(keys, range)).map(({ id }) => id),
    ...destinationsOf(document, prefix).filter((id) => id !== target.id && id !== global?.id),
  ];
  const endsHistory = holders.some((id) => leavesRegion(document, id, target.id));
  if (endsHistory && keepHistory) {
    refuse(
      `moving the keys with prefix ${quote(prefix)} to ${quote(region)} would end their history`,
      locate,
      { kind: "ends-history" },
    );
  }
  const from = sources.map((group) => homeOf(document, group));
  return { request, placed: { prefix, ...homeOf(document, target), from, endsHistory } };
}

/** Starts the job of a planned placement, if it needs one, and tells the balancer of the prefix. */
export function withPlacement(document: ClusterDocument, request: MoveRequest): ClusterDocument {
  const next = queueJob(request)(document);
  const target = document.groups.find(({ name }) => name === request.target)!;
  if (next !== document) return withPlacedPrefix(withPinsReleased(next, request, target.id), request.from);
  // Without shards, a prefix that is in place costs no write.
  return request.keepsShards && document.version > 0 ? withPlacedPrefix(next, request.from) : next;
}

export interface Obstacle {
  readonly blockedBy: readonly string[];
  readonly text: string;
}

/** Names the `lost` groups that the job of a prefix waits for. The caller may not know that its owner is involved. */
export function obstacleOf(
  document: ClusterDocument,
  prefix: string,
  id: number,
  lost: readonly GroupId[],
): Obstacle | undefined {
  const job = document.moveJobs?.find((one) => one.id === id && one.from === prefix);
  const groups = document.groups.filter((group) =>
    lost.includes(group.id) && jobsAwaiting(document, group.id).has(id)
  );
  if (job === undefined || groups.length === 0) return undefined;
  const sentences = groups.map((group) => {
    const { region } = homeOf(document, group);
    const name = region === group.name ? region : `${group.name} in ${region}`;
    return `It waits for group ${name}, which ${
      overlapsAny(group.keys, job) ? "owns the prefix now and " : ""
    }has no quorum`;
  });
  return { blockedBy: groups.map(({ name }) => name), text: sentences.join(". ") };
}

/** The unfinished job of an earlier request. `id` is 0 if its response was lost. The job of another prefix is never returned. */
export function earlierJob(
  document: ClusterDocument,
  { from, to, target }: MoveRequest,
  id: number,
): MoveJob | undefined {
  return document.moveJobs?.findLast((job) =>
    job.from === from && job.to === to && job.source === undefined &&
    (id === 0 ? groupName(document, job.target) === target : job.id === id)
  );
}

/** `logHomes`: the groups that have logs with the prefix. */
export function locationOf(document: ClusterDocument, prefix: string, logHomes: readonly GroupId[]): Located {
  const range = prefixRange(prefix);
  const global = globalGroupOf(document);
  const groups = document.groups.filter(({ id, keys }) => logHomes.includes(id) || overlapsAny(keys, range));
  const homes = groups.filter(({ id }) => id !== global).map((group) => homeOf(document, group));
  const [region = null, ...others] = new Set(homes.map((home) => home.region));
  const logsMoving = (document.logMoves ?? []).filter(({ source, target, selection, isLast }) =>
    !isLast && !areShards(document, source, target) && logHomes.includes(source) &&
    selectionsOverlap(selection, { prefix })
  );
  const target = destinationsOf(document, prefix).at(-1) ?? logsMoving.at(-1)?.target;
  const next = document.groups.find(({ id }) => id === target);
  return {
    prefix,
    region: others.length === 0 ? region : null,
    homes,
    hasGlobalData: homes.length < groups.length,
    movingTo: next === undefined ? null : homeOf(document, next).region,
  };
}

/**
 * Lets a new log follow its key, if that has left the log's group. Returns null while other moves are in the way.
 * See `PrefixPlacer.checkNewLog`.
 */
export function withLogAtKey(
  document: ClusterDocument,
  name: string,
  home: GroupId,
  lost: readonly GroupId[] = [],
): ClusterDocument | null {
  const owner = ownerOf(document.groups, name);
  // Only a job can have missed the log.
  if (document.moveJobsStarted === undefined || owner === undefined || owner.id === home) return document;
  if (!canMoveLogs(document, home, owner.id)) return document;
  if (logsMustWait(document, { name }, [home], owner.id, lost)) return null;
  MARK: mark?.("job: has missed a new log", true, home);
  return startLogMoves({ name }, [home], owner.name)(document);
}

/** The targets of the unfinished moves and jobs of these keys, in the order in which they get them. */
function destinationsOf(document: ClusterDocument, prefix: string): GroupId[] {
  const range = prefixRange(prefix);
  const hasKeys = (group: GroupId): boolean =>
    document.groups.some(({ id, keys }) => id === group && overlapsAny(keys, range));
  const jobs = (document.moveJobs ?? []).filter(({ next, to, source }) =>
    next !== undefined && overlap({ from: next, to }, range) && (source === undefined || hasKeys(source))
  );
  // A move between the shards of a region changes nothing for the holder of a prefix.
  return [...movesOf(document).filter((move) => isActive(move) && overlap(move, range)), ...jobs]
    .filter(({ source, target }) => source === undefined || !areShards(document, source, target))
    .map(({ target }) => target);
}

/** Whether all that has been located is where `place` should have put it. */
export function hasArrived(document: ClusterDocument, { homes }: Located, { group }: Placed): boolean {
  const idOf = (name: string): GroupId => document.groups.find((one) => one.name === name)?.id ?? -1;
  return homes.length > 0 &&
    homes.every((home) => home.group === group || areShards(document, idOf(home.group), idOf(group)));
}

/** A region takes precedence over a group of the same name. A shard stands for its region. */
function targetOf(document: ClusterDocument, name: string): GroupSpec {
  const { groups, regions = [] } = document;
  const open = groups.filter(({ id, spans, closed }) => {
    const policy = policyOf(document, id);
    return spans.length === 0 && closed === undefined && (!policy || !isGlobal(policy) && !policy.successor);
  });
  const { group: id, successor } = regions.find((policy) => policy.name === name) ?? {};
  const target = open.find((group) => id === undefined ? group.name === name : group.id === id);
  if (target !== undefined) return target;
  const names = [...new Set(open.map((group) => policyOf(document, group.id)?.name ?? group.name))];
  refuse(
    `${quote(name)} cannot be the home of a prefix; the choices are ${names.join(", ")}`,
    "regions ls",
    successor === undefined
      ? { kind: "not-a-home" }
      : { kind: "leaving-target", subject: name, facts: { region: name } },
  );
}

function homeOf(document: ClusterDocument, { id, name, acceptors }: GroupSpec): Home {
  const region = policyOf(document, id)?.name ??
    document.nodes.find((node) => node.id === acceptors[0])?.region;
  return { region: region ?? "", group: name };
}

function globalGroupOf({ regions }: ClusterDocument): GroupId | undefined {
  return regions?.find(isGlobal)?.group;
}
