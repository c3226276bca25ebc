/** Reads the list of logs for a backup, from whichever group holds it. */
import { CarillonError } from "../../core/errors.ts";
import { groupName, metaId } from "../../core/topology.ts";
import type { Context } from "../call/context.ts";
import { ready } from "../call/ready.ts";
import type { Replica } from "../replica/replica.ts";
import type { BackupOptions } from "./backup.ts";
import { partialAdvice, what } from "./errors.ts";
import { type Listed, listedIn } from "./logs.ts";
import { reach } from "./reach.ts";

/** How long a partial backup waits for the configuration group. */
const catalogMs = 2_000;

/** Empty at a node without a catalog. */
export function listedNow(context: Context): readonly Listed[] {
  const { catalogs, firstGroup = 0 } = context.replicas;
  const catalog = catalogs.get(hasArrived(context) ? metaId : firstGroup);
  if (catalog === undefined) return [];
  return listedIn(context, catalog.machine).map((log) => {
    const { moved } = catalog.machine.find(log.name)!;
    return moved === undefined
      ? log
      : { ...log, origin: groupName(context.orderer.topology, moved.origin), moves: moved.count };
  });
}

/** Null unless the replica is the first group's, and still holds the catalog. */
export function activeCatalogIn(context: Context, replica: Replica): readonly Listed[] | null {
  const catalog = context.replicas.catalogs.get(replica.home);
  const isActive = catalog?.replica === replica && !catalog.machine.hasMoved && !hasArrived(context);
  return isActive ? listedIn(context, catalog.machine) : null;
}

/** Whether this node's catalog has every log created so far. If so, its topology has every group too. */
export async function confirmCatalog(context: Context, given: BackupOptions): Promise<boolean> {
  const { replicas } = context;
  if (replicas.firstGroup === undefined) return true;
  const own = replicas.catalogs.get(metaId);
  if (own === undefined) return false;
  const { partial, timeoutMs = catalogMs } = given;
  const options = { ...given, ...partial && { timeoutMs: Math.min(timeoutMs, catalogMs) } };
  const absence = await reach(
    context,
    own.replica,
    options,
    (mine) => ready(context, own.replica, mine, what),
  );
  if (absence === null) {
    // The topology follows that replica late, for example after a restart. Keys may have moved to a group that it lacks.
    for (const adopt of context.adopters) await adopt();
    return hasArrived(context) || replicas.catalogs.get(replicas.firstGroup)?.machine.hasMoved === true;
  }
  if (partial) return false;
  throw new CarillonError(
    "no-quorum",
    `Cannot make a whole backup: the configuration group, which lists the logs, does not respond; ${partialAdvice}`,
    { retryable: true, facts: { partial: true } },
  );
}

function hasArrived({ replicas }: Context): boolean {
  return replicas.catalogs.get(metaId)?.machine.hasMoved === true;
}
