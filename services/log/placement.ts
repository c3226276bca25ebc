/** Chooses the group of a log whose creator names none. */
import type { GroupId } from "../../core/ids.ts";
import type { GroupSpec, Topology } from "../../core/topology.ts";
import type { Context } from "../call/context.ts";
import { partitionsOf } from "../call/partitions.ts";

/**
 * A name with a slash is placed like the key of that name. Other names are not: programs rely on the logs that they
 * create at one node sharing a group near that node, for example a queue and its dead-letter log.
 */
export function defaultGroup(context: Context, name: string): GroupId {
  const { topology } = context.orderer;
  if (!isPlacedLikeKey(name)) return nearest(context);
  const partitions = partitionsOf(topology);
  return partitions.around(name)?.group ?? nearest(context);
}

export function isPlacedLikeKey(name: string): boolean {
  return name.includes("/");
}

/** A topology with the policies of its regions, as far as they matter here. */
interface Regional extends Topology {
  readonly regions?: readonly {
    readonly name: string;
    readonly group: GroupId;
    readonly shards?: unknown;
    readonly moreGroups?: readonly GroupId[];
    readonly emptying?: GroupId;
  }[];
}

/** A group in which this node is an acceptor, since the writers are probably here; preferably one with a coordinator. */
function nearest({ orderer, replicas }: Context): GroupId {
  const { regions, nodes }: Regional = orderer.topology;
  const home = nodes.find(({ id }) => id === orderer.self)?.region;
  const policy = regions?.find(({ name, shards }) => name === home && shards !== undefined);
  // A spare votes nowhere, and an acceptor of a shard that is being emptied soon will not.
  const isForeign = (id: GroupId): boolean =>
    policy !== undefined &&
    (id === policy.emptying || id !== policy.group && !policy.moreGroups?.includes(id));
  // The group for global data comes last, since it would copy the log to every region.
  const rank = ({ id, acceptors }: GroupSpec): number =>
    (orderer.hasGlobalData(id) ? 4 : 0) + (isForeign(id) ? 2 : 0) +
    (acceptors.includes(orderer.self) ? 0 : 1);
  const ordinary = orderer.topology.groups.filter(({ spans, closed }) =>
    spans.length === 0 && closed === undefined
  );
  const bestRank = Math.min(...ordinary.map(rank));
  const best = ordinary.filter((group) => rank(group) === bestRank);
  const available = best.find(({ id, restoring }) =>
    restoring === undefined && orderer.coordinatorOf(id) !== 0
  );
  return (available ?? best[0])?.id ?? replicas.firstCatalog().replica.home;
}
