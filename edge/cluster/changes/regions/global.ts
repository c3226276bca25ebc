/**
 * Makes prefixes global, and undoes that. Global data has a policy like a region's, but without a home, so the same
 * planner and keeper place its group. These changes are safe to repeat.
 */
import type { GroupId, NodeId } from "../../../../core/ids.ts";
import type { GroupSpec, KeyRange } from "../../../../core/topology.ts";
import type { Change } from "../../document/change.ts";
import { type ClusterDocument, isMoving } from "../../document/document.ts";
import { checkLearnersMutable } from "../learners.ts";
import { canMoveLogs } from "../log_moves.ts";
import { startJob, type StartMoves } from "../move_jobs.ts";
import { prefixRange } from "../../document/prefixes.ts";
import { allWithin, contains, overlap } from "../../document/ranges.ts";
import { groupNamed, quote, quoted, refuse } from "../../document/refusals.ts";
import type { GlobalRemoval, NewGlobal } from "../../regions/arguments.ts";
import { groupOf, removeRegion, withGroup, withPolicy, withPrefix } from "./changes.ts";
import {
  defaultPrefix,
  globalGroup,
  globalPolicy,
  isGlobal,
  policyOf,
  shardsOf,
} from "../../document/policy.ts";
import type { Incarnations } from "./shards.ts";

/** `homes`: the groups that have logs with the prefix. `incarnations`: those of the reachable nodes. */
export function addGlobal(
  prefix: string,
  { group: named }: NewGlobal,
  homes: readonly GroupId[],
  incarnations: Incarnations,
  start: StartMoves = startJob,
): Change {
  return (document, down = []) => {
    const declared = document.regions?.some(isGlobal)
      ? document
      : withGlobal(document, named, incarnations, down);
    const policy = declared.regions!.find(isGlobal)!;
    const group = groupOf(declared, policy);
    if (policy.successor !== undefined) {
      refuse("the group for global data is being removed", "global ls", { kind: "being-removed" });
    }
    if (named !== undefined && groupNamed(declared, named) !== group) {
      refuse(`global data is already in group ${quote(group.name)}`, `global add ${quoted(prefix)}`);
    }
    return withPrefix(declared, policy, prefix, homes, start);
  };
}

/** `homes`: the groups that have logs with the prefix. The last prefix takes the group with it. */
export function removeGlobal(
  prefix: string,
  { to, keepGroup = false }: GlobalRemoval,
  homes: readonly GroupId[] = [],
  start: StartMoves = startJob,
): Change {
  return (document) => {
    const policy = document.regions?.find(isGlobal);
    if (policy === undefined) return document;
    const group = groupOf(document, policy);
    const range = prefixRange(prefix);
    const isLast = group.keys.every((owned) => contains(range, owned));
    if (keepGroup && (to !== undefined || !isLast)) {
      refuse("the group can be kept only with all its keys", "global remove --keep-group");
    }
    if (keepGroup) return removeRegion(policy.name, { keepGroup })(document);
    if (isMoving(document, group.id) && isLast && policy.successor === undefined) {
      refuse("global keys or logs are still moving; retry when that move is complete", "keys ls", {
        kind: "move-in-progress",
        subject: group.name,
      });
    }
    if (!isLast && !group.keys.some((owned) => overlap(owned, range))) return document;
    if (isLast && policy.successor !== undefined && to === undefined) return document;
    // Only parts of the prefix may be global.
    const parts = allWithin(group.keys, range);
    const [target, ...more] = to === undefined
      ? new Set((parts.length > 0 ? parts : [range]).map((part) => homeOf(document, group, part)))
      : [groupNamed(document, to)];
    const policyOfTarget = target && policyOf(document, target.id);
    if (
      more.some((one) =>
        !policyOfTarget || one === undefined || policyOf(document, one.id) !== policyOfTarget
      )
    ) {
      refuse(
        "these keys belong in several groups; remove one prefix at a time, or name a region with --to",
        "global ls",
      );
    }
    if (target === undefined || target === group) {
      refuse("the keys and logs need another group to move to", "global remove --keep-group");
    }
    if (isLast) return removeRegion(policy.name, { to: target.name }, [], start)(document);
    // A group that cannot take logs may still take the keys of a prefix that has none.
    const withLogs = homes.includes(group.id) || canMoveLogs(document, group.id, target.id);
    const logs = withLogs ? { prefix, homes: [group.id] } : undefined;
    return start({ ...range, source: group.id, target: target.name, logs })(document);
  };
}

/** Takes over the named group or one called `global`, or else adds that. */
function withGlobal(
  document: ClusterDocument,
  named: string | undefined,
  incarnations: Incarnations,
  down: readonly NodeId[],
): ClusterDocument {
  const { groups, regions = [] } = document;
  if (named === undefined && groups.every(({ name }) => name !== globalGroup)) {
    const grown = withGroup(document, globalPolicy, incarnations, globalGroup);
    return { ...grown, regions: [...regions, { ...globalPolicy, group: grown.groups.at(-1)!.id }] };
  }
  const group = groupNamed(document, named ?? globalGroup);
  checkLearnersMutable(document, group);
  const owner = policyOf(document, group.id)?.name;
  if (owner !== undefined) {
    refuse(
      `group ${quote(group.name)} belongs to region ${
        quote(owner)
      }; --group names another one for global data`,
      "groups ls",
    );
  }
  const policy = { ...globalPolicy, group: group.id };
  return withPolicy({ ...document, regions: [...regions, policy] }, policy, down);
}

/** Where keys would be if they had never been global: in the region that they name, or with the keys around them. */
function homeOf(document: ClusterDocument, global: GroupSpec, { from, to }: KeyRange): GroupSpec | undefined {
  const { groups, regions = [] } = document;
  const others = groups.filter((group) =>
    group !== global && group.spans.length === 0 && group.closed === undefined &&
    policyOf(document, group.id)?.successor === undefined &&
    policyOf(document, group.id)?.emptying !== group.id
  );
  const region = regions.find(({ name }) => from.startsWith(defaultPrefix(name)));
  const surrounds = ({ keys }: GroupSpec): boolean =>
    keys.some((range) => range.to === from) && keys.some((range) => range.from === to);
  // Of a region's shards, the one with the keys before these adds no boundary.
  const own = others.filter(({ id }) => region !== undefined && shardsOf(region).includes(id));
  return own.find(({ keys }) => keys.some((range) => range.to === from)) ??
    own.find(({ id }) => id === region!.group) ?? others.find(surrounds) ?? others[0];
}
