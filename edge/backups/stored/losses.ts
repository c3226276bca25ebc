/** The give-ups and recoveries of a cluster. A part lists those that preceded it, which orders the two without a clock. */
import { wallBeginsAtMs } from "../../../core/ids.ts";
import { allGroups, metaId, type Topology } from "../../../core/topology.ts";
import { everyGroup, type NodeView } from "../../../core/view.ts";
import type { DataLoss } from "../../../services/api.ts";
import type { Manifest } from "./layout.ts";

/** With `view`, also the recoveries that are not finished: their groups serve before the configuration records them. */
export function lossesIn(topology: Topology, view?: NodeView): DataLoss[] {
  const givenUp = (topology.lostGroups ?? []).map(({ id, name, until, isRestored }): DataLoss => ({
    cause: "give-up",
    group: name,
    id,
    ...isRestored && { isRestored },
    ...until !== undefined && { atMs: wallBeginsAtMs + Math.floor(until / 1_000) },
  }));
  const seen = new Map((view ? everyGroup(view) : []).map((group) => [group.group, group]));
  const recovered = allGroups(topology).flatMap(({ id, name, epoch: target, forcedEpoch }): DataLoss[] => {
    const now = seen.get(id);
    const epoch = now?.acceptors.length === 1 && now.epoch > (target?.number ?? 0) ? now.epoch : forcedEpoch;
    return epoch === undefined ? [] : [{ cause: "recovery", group: id === metaId ? "" : name, id, epoch }];
  });
  return [...givenUp, ...recovered];
}

/** Whether a part that lists `known` was made after the loss. Only a group's last recovery is listed. */
export function isAfter(known: readonly DataLoss[], { cause, id, epoch = 0 }: DataLoss): boolean {
  return known.some((one) => one.cause === cause && one.id === id && (one.epoch ?? 0) >= epoch);
}

/** Whether the first part's writer knew that a group of the second was given up. */
export function supersedes(
  { losses = [] }: Pick<Manifest, "losses">,
  { groups = [] }: Pick<Manifest, "groups">,
): boolean {
  return losses.some(({ cause, id }) => cause === "give-up" && groups.some((group) => group.id === id));
}

/** Completes "before …". */
export function describeLoss({ cause, group }: DataLoss): string {
  const name = group === "" ? "the configuration group" : `group ${group}`;
  return `${name} was ${cause === "give-up" ? "given up" : "recovered"}`;
}
