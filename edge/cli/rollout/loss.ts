/** Recognises a loss that no wait can mend, so that a rollout names the restore instead of running into its limit. */
import type { CarillonError } from "../../../core/errors.ts";
import { errorFrom, type Reason } from "../../../core/reasons.ts";
import { reportOf } from "../../admin/node_reports.ts";
import type { ClusterConfig, Emptied, GroupConfig, QuorumLoss } from "../../cluster/document/config_view.ts";
import { outagesOf } from "../../cluster/recovery/diagnosis.ts";
import { lacksQuorum, nothingMissing } from "../../cluster/recovery/evidence.ts";
import type { Uncopied } from "../../cluster/recovery/recovery.ts";
import { shardNames } from "../../cluster/regions/owner.ts";
import { isUnrestored } from "../backup/restore_selection.ts";
import { exits } from "../command.ts";
import type { DeployNode } from "../deploy/platform.ts";
import type { Driver } from "./driver.ts";
import { allOf } from "./lock.ts";
import { type Records, type Rollout, rolloutLine } from "./rollout.ts";
import { documentIn, isDown, isUnreachable, statusesIn, type Survey, troubleOf } from "./survey.ts";
import { complaintOf, quote } from "./workspace.ts";

/** What `carillon recover` reports. */
export interface Losses {
  readonly losses: readonly QuorumLoss[];
  readonly silent?: readonly string[];
  readonly emptied?: Emptied;
  readonly uncopied?: readonly Uncopied[];
  /** Why a recovery is refused, if the missing nodes are serving. */
  readonly objection?: string;
}

/** Returns the reason if the node cannot tell yet. */
export async function lossesAt({ driver }: Rollout, via: DeployNode): Promise<Losses | string> {
  const ran = await driver.exec(via, "carillon recover --ndjson");
  const said = documentIn(ran) as Losses & { error?: { message: string; because?: Reason } } | null;
  if (ran.code === exits.precondition && said?.losses !== undefined) return said;
  const { message = complaintOf(ran), because } = said?.error ?? {};
  if (because?.kind === "has-quorum") return { losses: [], objection: because.text };
  return ["nothing-lost", "damaged"].includes(because?.kind ?? "") ? { losses: [] } : message;
}

/** The data groups that the diagnosis finds lost, each with its missing acceptors. Only the platform knows about their disks. */
function lostIn(found: Survey): { readonly group: GroupConfig; readonly missing: readonly string[] }[] {
  const { config } = found;
  if (config === null) return [];
  const outages = outagesOf({ config, reports: statusesIn(found).map(reportOf), missing: nothingMissing });
  return config.groups.flatMap((group) => {
    const loss = outages.find(({ kind, groups }) => kind !== "partition" && groups.includes(group.name));
    return loss === undefined
      ? []
      : { group, missing: loss.nodes.filter((name) => group.acceptors.includes(name)) };
  });
}

/** Throws if one of `nodes` is among so many lost machines that their group has no quorum. The cluster must have run before. */
export async function refuseLostQuorum(
  rollout: Rollout,
  found: Survey,
  nodes: readonly DeployNode[],
): Promise<void> {
  const { seen } = found;
  const away = rollout.records.nodes.filter(({ name }) =>
    isDown(seen.get(name)) || isUnreachable(seen.get(name))
  );
  for (const { group, missing } of lostIn(found)) {
    const isFatal = (lost: readonly DeployNode[]): boolean =>
      lacksQuorum(group, lost.map((node) => node.name)) && lost.some((node) => nodes.includes(node));
    const own = away.filter((node) => missing.includes(node.name));
    if (!isFatal(own)) continue;
    const kept = await allOf(
      own.map(async (node) => isDown(seen.get(node.name)) && await rollout.driver.mayHaveData(node)),
    );
    const lost = own.filter((_, index) => !kept[index]);
    if (!isFatal(lost)) continue;
    const state = lost.some((node) => isUnreachable(seen.get(node.name))) ? "empty or unreachable" : "empty";
    throw lostError(rollout, `group ${group.name} has no quorum, and the machines are ${state}`, lost);
  }
}

/** The regions whose machines neither the operator nor a node can reach, and without which a group has no quorum. */
export function deadRegions(found: Survey): string[] {
  const needed = lostIn(found).flatMap(({ group, missing }) => {
    const dead = missing.filter((name) => isUnreachable(found.seen.get(name)));
    return lacksQuorum(group, dead) ? dead : [];
  });
  return [...new Set(found.config?.nodes.filter(({ name }) => needed.includes(name)).map(regionOf))];
}

/** Throws if some of `nodes` have started empty, and their group cannot give them its data. */
export async function refuseEmptied(
  rollout: Rollout,
  { responding, seen }: Survey,
  nodes: readonly DeployNode[],
): Promise<void> {
  if (responding.every(({ name }) => troubleOf(seen.get(name)) === null)) return;
  const report = await lossesAt(rollout, responding[0]!);
  if (typeof report === "string") return;
  const emptied = report.emptied?.nodes ?? [];
  const missing = [
    ...report.losses.map((loss) => loss.missing),
    ...report.uncopied?.map(({ holders }) => holders) ?? [],
  ];
  // A node that is still starting may bring the quorum back.
  const stuck = missing.filter((names) =>
    names.every((name) => emptied.includes(name) || seen.get(name)?.kind === "absent")
  );
  const lost = rollout.records.nodes.filter(({ name }) =>
    emptied.includes(name) && stuck.flat().includes(name)
  );
  if (lost.some((node) => nodes.includes(node))) {
    throw lostError(rollout, "they have started empty, and no quorum has their data", lost);
  }
}

/** Throws if retiring these nodes of a region that was given up may delete its data. `next`: the command that accepts that. */
export async function refuseLastCopies(
  { driver }: Rollout,
  nodes: readonly DeployNode[],
  next: string,
): Promise<void> {
  if (driver.keepsRetiredData) return;
  const held = await allOf(nodes.map((node) => driver.mayHaveData(node)));
  const names = nodes.filter((_, index) => held[index]).map(({ name }) => name);
  if (names.length === 0) return;
  throw errorFrom("check-failed", {
    action: `delete the volumes of ${names.join(", ")}`,
    text: "they may have the only copy of data that was given up",
    remark: ". No node was changed. Copy them first if you need it",
    next,
  });
}

/** Whether no machine has a node's data. The first that has ends the search. */
export async function isBlank(driver: Driver, nodes: readonly DeployNode[]): Promise<boolean> {
  for (const node of nodes) {
    const hasNone = driver.stateOf(node).then(async (state) =>
      state !== "running" && !await driver.mayHaveData(node)
    );
    if (!await hasNone.catch(() => false)) return false;
  }
  return true;
}

/** A warning for data that is closed, or that was given up and never restored. */
export function unrestored(records: Records, config: ClusterConfig | null): string[] {
  if (config?.restoring !== undefined && config.restoring.groups === undefined) {
    return [`the cluster is closed to applications until it is restored: ${restoreLine(records, [])}`];
  }
  return unrestoredRegions(config).map((name) =>
    `the data of ${name} was given up; to bring it back: ${restoreLine(records, [name])}`
  );
}

export function unrestoredRegions(config: ClusterConfig | null): string[] {
  return (config?.regions ?? []).filter((region) =>
    shardNames(region).some((group) => isUnrestored(config!, group))
  ).map(({ name }) => name);
}

export function regionOf({ region = "local" }: Pick<DeployNode, "region">): string {
  return region;
}

/** Without `regions`, the command for the whole cluster. */
export function restoreLine(records: Pick<Records, "path">, regions: readonly string[]): string {
  const flags = [...new Set(regions)].map((region) => ` --region ${quote(region)}`).join("");
  return rolloutLine(records, `restore${flags}`);
}

function lostError({ records }: Rollout, reason: string, lost: readonly DeployNode[]): CarillonError {
  return errorFrom("check-failed", {
    action: `bring back ${lost.map(({ name }) => name).join(", ")}`,
    text: reason,
    remark: ". Unless their disks return, they need a restore",
    next: restoreLine(records, lost.map(regionOf)),
  });
}
