/** Checks the creation of a log. Every node has the catalog, so it counts the logs of a whole region by itself. */
import type { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { Context } from "../context.ts";
import { waitingOf } from "../memory/new_keys.ts";
import { partitionsOf } from "../partitions.ts";
import { regionOfUsage } from "./measure.ts";
import { type Check, type Demand, releaseFailed, reserveLater, tryReserve } from "./verdict.ts";

/** Calls `create` unless a quota refuses the log. One that exists passes, since programs create their logs at every start. */
export async function createWithinQuotas<T>(
  context: Context,
  log: Pick<Demand, "name" | "group" | "purpose">,
  check: Omit<Check, "demands">,
  create: () => Promise<T>,
): Promise<T> {
  const isNew = (): boolean => context.replicas.catalog().machine.find(log.name) === undefined;
  // A dead-letter log must be in the group of its queue.
  const misplaced = log.purpose === undefined && isNew() &&
    refusalOfRegion(context, log.name, log.group, check.what);
  if (misplaced) {
    await check.catchUp(waitingOf(check.options));
    if (isNew()) throw misplaced;
  }
  const demands = (): readonly Demand[] => isNew() ? [{ ...log, logs: 1 }] : [];
  const verdict = tryReserve(context, demands());
  const release = typeof verdict === "function"
    ? verdict
    : await reserveLater(context, { ...check, demands }, verdict, null);
  const created = create();
  created.then(release, (error: CarillonError) => releaseFailed(context, error, release));
  return await created;
}

function refusalOfRegion(
  { quotas, orderer: { topology } }: Context,
  name: string,
  home: GroupId,
  what: () => string,
): CarillonError | null {
  const prefix = quotas.rules.matches(name).findLast(({ limits }) => limits.localLogs)?.prefix;
  const owner = partitionsOf(topology).around(name)?.group;
  if (prefix === undefined || owner === undefined) return null;
  const region = regionOfUsage(topology, owner);
  if (region === regionOfUsage(topology, home)) return null;
  return errorFrom("forbidden", {
    kind: "quota",
    subject: prefix,
    action: what(),
    text: `the quota of "${prefix}" keeps its logs in region ${region}`,
    remark: "; nothing was written",
    next: `carillon log create ${name}`,
  }, { facts: { prefix, quota: "localLogs", region } });
}
