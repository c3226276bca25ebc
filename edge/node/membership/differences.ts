/** Compares a configuration file with the cluster's own record, which applies instead of it. */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { compareKeys, type KeyRange, normalized, rangeAt } from "../../../core/key_ranges.ts";
import { groupById, groupName, type GroupSpec, hasGroup, type Topology } from "../../../core/topology.ts";
import { learnersOf } from "../../cluster/changes/learners.ts";
import type { ClusterInput } from "../../cluster/regions/input.ts";
import {
  policyOf,
  type RegionalTopology,
  type RegionPolicy,
  shardsOf,
  titleOf,
} from "../../cluster/document/policy.ts";

const shownMax = 3;
const otherMerge = "the cluster has another merge";
const noNode = "the cluster has no node";

/**
 * Null if the file agrees. It may omit nodes, groups and settings, since those may have been added at run time. `input`: the file as
 * it is written. Without it, all of `file` counts as written.
 */
export function differenceNotice(
  file: RegionalTopology,
  input: ClusterInput | undefined,
  record: RegionalTopology,
): string | null {
  const found = differences(file, input, record);
  if (found.length === 0) return null;
  const more = found.length > shownMax ? `; and ${found.length - shownMax} more` : "";
  const remedy = found[0] === otherMerge
    ? "The merge is fixed. To update the file, run"
    : found[0]!.startsWith(noNode)
    ? 'To add a node, run "carillon nodes invite NAME"; to update the file,'
    : 'To apply the file, run "carillon config apply FILE"; to update it,';
  return `The configuration file differs from the cluster's configuration, which applies: ${
    found.slice(0, shownMax).join("; ")
  }${more}. ${remedy} "carillon config export"`;
}

/** Whether a node that has started with `file` cannot adopt `record`, because its merges or its replicas' files would differ. */
export function needsRestart(file: Topology, record: Topology): boolean {
  const spansOf = ({ groups }: Topology, id: GroupId): string =>
    groups.filter(({ spans }) => spans.includes(id)).map(({ id }) => id).sort().join();
  return JSON.stringify(file.order) !== JSON.stringify(record.order) ||
    file.groups.some(({ id, name }) =>
      hasGroup(record, id) && (groupName(record, id) !== name || spansOf(file, id) !== spansOf(record, id))
    );
}

function differences(
  file: RegionalTopology,
  input: ClusterInput | undefined,
  record: RegionalTopology,
): string[] {
  // A standalone node is named after its machine.
  const nodes = file.nodes.length === 1 ? [] : file.nodes;
  const policies = (file.regions ?? []).flatMap((policy) => {
    const stored = record.regions?.find(({ name }) => name === policy.name);
    if (stored === undefined) return `the cluster has no policy for ${titleOf(policy)}`;
    const written = input && (input.regions?.find(({ name }) => name === policy.name) ?? input.global ?? {});
    const owned = normalized(
      record.groups.flatMap(({ id, keys }) => shardsOf(stored).includes(id) ? keys : []),
    );
    const hasKeys = groupById(file, policy.group).keys.every((range) => hasEnds(owned, range));
    // A file that lists no keys has the default prefix, and the cluster may have chosen another.
    const field = Reflect.get(written ?? {}, "prefixes") === undefined ? "keys" : "prefixes";
    return changed(titleOf(policy), { ...termsOf(policy), [field]: true }, {
      ...termsOf(stored),
      [field]: hasKeys,
    }, written);
  });
  // The cluster chooses the roles and keys of a policy's groups.
  const groups = file.groups.filter(({ id }) => policyOf(file, id) === undefined).flatMap((group) => {
    const written = input?.groups?.find(({ name }) => name === group.name);
    if (input !== undefined && written === undefined) return [];
    const stored = record.groups.find(({ name }) => name === group.name);
    if (stored === undefined) return `the cluster has no group "${group.name}"`;
    return changed(`group "${group.name}"`, settingsOf(file, group), settingsOf(record, stored), written);
  });
  return [
    ...JSON.stringify(file.order) === JSON.stringify(record.order) ? [] : [otherMerge],
    ...nodes.filter(({ name }) => record.nodes.every((node) => node.name !== name))
      .map(({ name }) => `${noNode} "${name}"`),
    ...policies,
    ...groups,
  ];
}

/** Tenants that were placed elsewhere leave holes in a range, but an edit of prefixes or bounds shows at its ends. */
function hasEnds(owned: readonly KeyRange[], { from, to }: KeyRange): boolean {
  const reachesEnd = (range: KeyRange): boolean =>
    to === null
      ? range.to === null
      : compareKeys(range.from, to) < 0 && (range.to === null || compareKeys(to, range.to) <= 0);
  return rangeAt(owned, from) !== undefined && owned.some(reachesEnd);
}

type Settings = Readonly<Record<string, unknown>>;

function changed(subject: string, own: Settings, stored: Settings, written: object = own): string[] {
  const names = Object.keys(own).filter((name) =>
    Reflect.get(written, name) !== undefined && JSON.stringify(own[name]) !== JSON.stringify(stored[name])
  );
  return names.length === 0 ? [] : [`${subject} differs in ${names.join(", ")}`];
}

function settingsOf({ nodes }: Topology, group: GroupSpec): Settings {
  const { acceptors, q1, q2, shape, keys } = group;
  const names = (ids: readonly NodeId[]): string[] =>
    nodes.filter(({ id }) => ids.includes(id)).map(({ name }) => name).sort();
  return {
    ...nodes.length > 1 && { acceptors: names(acceptors), learners: names(learnersOf(group)) },
    q1,
    q2,
    shape,
    keys: keys.map(({ from, to }) => [from, to]),
  };
}

function termsOf(policy: RegionPolicy): Settings {
  const { survive, replicas, localReads, shards, spares, together, replaceAfterMs: replaceAfter, balance } =
    policy;
  return {
    survive,
    replicas: [replicas].flat().sort(),
    localReads,
    shards,
    spares,
    together,
    replaceAfter,
    balance,
  };
}
