/** Reads the list of logs for a backup, from whichever group holds it, and confirms the list of groups. */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { groupName, metaId, nextGroupOf, type Topology } from "../../core/topology.ts";
import type { Context } from "../call/context.ts";
import { partitionsOf } from "../call/partitions.ts";
import { ready } from "../call/ready.ts";
import type { Replica } from "../replica/replica.ts";
import type { BackupOptions } from "./backup.ts";
import type { MovingEntries } from "./copies.ts";
import { incomplete, partialAdvice, what } from "./errors.ts";
import { listedIn, type ListedLogs } from "./logs.ts";
import { reach } from "./reach.ts";
import type { GroupView } from "./view.ts";

/** How long a partial backup waits for the configuration group. */
const catalogMs = 2_000;

/** Null at a node without a catalog. */
export function listedNow(context: Context): ListedLogs | null {
  const { catalogs, firstGroup = 0 } = context.replicas;
  const catalog = catalogs.get(hasArrived(context) ? metaId : firstGroup);
  return catalog === undefined ? null : listedIn(context, catalog.machine, true);
}

/** Null unless the replica is the first group's, and still holds the catalog. */
export function activeCatalogIn(context: Context, replica: Replica): ListedLogs | null {
  const catalog = context.replicas.catalogs.get(replica.home);
  const isActive = catalog?.replica === replica && !catalog.machine.hasMoved && !hasArrived(context);
  return isActive ? listedIn(context, catalog.machine, false) : null;
}

/** Whether this node's catalog has every log created so far. If so, its topology has every group too. */
export async function confirmCatalog(context: Context, options: BackupOptions): Promise<boolean> {
  const { replicas } = context;
  if (replicas.firstGroup === undefined) return true;
  if (!replicas.catalogs.has(metaId) || !await confirmGroups(context, options, "logs")) return false;
  return hasArrived(context) || replicas.catalogs.get(replicas.firstGroup)?.machine.hasMoved === true;
}

/**
 * Adopts the current configuration. If that fails, it returns false for a partial backup, and otherwise throws. `listed`:
 * what the backup needs the configuration group for.
 */
export async function confirmGroups(
  context: Context,
  given: BackupOptions,
  listed: "logs" | "groups",
): Promise<boolean> {
  const own = context.replicas.catalogs.get(metaId);
  if (own === undefined) return true;
  const { partial, timeoutMs = catalogMs } = given;
  const options = { ...given, ...partial && { timeoutMs: Math.min(timeoutMs, catalogMs) } };
  const absence = await reach(
    context,
    own.replica,
    options,
    (mine) => ready(context, own.replica, mine, what),
  );
  if (absence !== null) {
    if (partial) return false;
    const text = `the configuration group, which lists the ${listed}, does not respond`;
    throw incomplete("no-quorum", { kind: "backup-waits", text });
  }
  try {
    // The topology follows that replica late, for example after a restart. Keys may have moved to a group that it lacks.
    for (const adopt of context.adopters) await adopt();
    return true;
  } catch (cause) {
    if (partial) return false;
    throw new CarillonError(
      "unreachable",
      `Cannot make a whole backup: this node cannot apply the cluster's configuration (${
        (cause as Error).message
      }), and may not know every group; use another node, or ${partialAdvice}`,
      { retryable: true, facts: { partial: true }, cause },
    );
  }
}

/**
 * Whether data has left the views for a group that the topology may lack. A group gets keys only from another, and logs
 * from another or through the catalog.
 */
export function mayLackGroups(
  topology: Topology,
  views: readonly GroupView[],
  listedGroups: readonly string[],
): boolean {
  const names = new Set(topology.groups.map(({ name }) => name));
  const moving = views.flatMap(({ keys }) => keys.moving);
  const arriving = new Set(moving.filter(({ isComing }) => isComing).map(({ number }) => number));
  const partitions = partitionsOf(topology);
  const isUnexplained = (view: GroupView, { from, to, isComing, number }: MovingEntries): boolean =>
    !isComing && !arriving.has(number) &&
    partitions.within(from, to, false).some(({ group }) => groupName(topology, group) === view.group);
  const isNew = (id: GroupId | undefined): boolean => id !== undefined && id >= nextGroupOf(topology);
  return listedGroups.some((group) => !names.has(group)) ||
    views.some((view) =>
      view.keys.moving.some((range) => isUnexplained(view, range)) ||
      isNew(view.logs?.lastOther)
    );
}

function hasArrived({ replicas }: Context): boolean {
  return replicas.catalogs.get(metaId)?.machine.hasMoved === true;
}
