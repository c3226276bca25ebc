/** Finds out what regions have lost, and how far an earlier restore has come. It changes nothing. */
import type { ClusterStatus } from "../../../../services/api.ts";
import { reportOf } from "../../../admin/node_reports.ts";
import type { ClusterConfig } from "../../../cluster/document/config_view.ts";
import { diagnose } from "../../../cluster/recovery/diagnosis.ts";
import { downNodes, type NodeReport } from "../../../cluster/recovery/evidence.ts";
import { uncopiedGroups } from "../../../cluster/recovery/recovery.ts";
import { regionOfGroup } from "../../../cluster/regions/owner.ts";
import { isUnrestored } from "../../backup/restore_selection.ts";
import type { DeployNode } from "../../deploy/platform.ts";
import { allOf } from "../lock.ts";
import { type Losses, lossesAt, regionOf, restoreLine } from "../loss.ts";
import type { Rollout } from "../rollout.ts";
import { type Survey, troubleOf } from "../survey.ts";
import { quote } from "../workspace.ts";
import { refuse, type Request } from "./request.ts";

export interface RegionLoss extends Pick<Losses, "losses"> {
  readonly found: Survey;
  /** A surviving node, and what it reports. */
  readonly via: DeployNode;
  readonly status: ClusterStatus;
  readonly config: ClusterConfig;
  /** The members to remove. */
  readonly lost: readonly string[];
  /** The nodes to invite. */
  readonly joining: readonly DeployNode[];
  /** The groups of which no copy is left. */
  readonly uncopied: readonly string[];
  /** The groups that have been given up, and not restored. */
  readonly givenUp: readonly string[];
}

export async function lossOf(
  rollout: Rollout,
  request: Request,
  regions: readonly string[],
): Promise<RegionLoss> {
  const { directory, machines } = request;
  const isInside = (node: Pick<DeployNode, "region">): boolean => regions.includes(regionOf(node));
  const found = await machines.look(rollout);
  const responds = (name: string): boolean => found.seen.get(name)?.kind === "responds";
  // Old machines that have returned know nothing of their removal.
  let via = found.responding.find((node) => !isInside(node)) ?? found.responding[0] ??
    refuse("no node responds, so the whole cluster is down", restoreLine(directory, []));
  const report = await reportAt(rollout, via);
  const { losses, emptied } = report;
  const isEmptied = (name: string): boolean =>
    emptied?.nodes.includes(name) === true && losses.every(({ by }) => by !== name);
  if (isEmptied(via.name)) {
    via = found.responding.find(({ name }) => !isEmptied(name)) ??
      refuse("no running node has data", restoreLine(directory, []));
  }
  const config = await rollout.command(["nodes", "ls"], via) as ClusterConfig;
  const { status } = found.seen.get(via.name) as { readonly status: ClusterStatus };
  if (config.restoring !== undefined && config.restoring.groups === undefined) {
    refuse("the whole cluster is waiting for its backup", restoreLine(directory, []));
  }
  const members = config.nodes.filter(({ state }) => state !== "invited");
  const away = members.filter(({ name }) => !responds(name) || isEmptied(name));
  const lost = away.filter(isInside).map(({ name }) => name);
  const doctor = `carillon rollout run --dir ${quote(directory.path)} --via ${via.name} -- doctor`;
  const running = found.responding.filter((node) => members.some(({ name }) => name === node.name));
  const reports = await reportsOf(rollout, [...new Set([via, ...running])]);
  const evidence = { config, reports, missing: { ...report, silent: report.silent ?? [] } };
  for (const { name } of members.filter(isInside)) {
    const witness = reports.find(({ reaches }) => reaches.includes(name));
    if (!responds(name) && witness !== undefined) {
      // A colleague may have restored it on another host.
      await rollout.ledger.review(rollout, { ...found, config }, { isQuiet: true });
      refuse(
        `${witness.node} is connected to ${name}, so it is not lost, although it ${
          troubleOf(found.seen.get(name))
        }`,
        doctor,
      );
    }
    if (!lost.includes(name) && report.silent?.includes(name)) {
      refuse(
        `${name} is running and may have its data, but ${via.name} cannot reach it. Connect them, or stop it`,
        doctor,
      );
    }
  }
  // The node that was asked may reach machines that this one cannot, and the reverse.
  const { kind, text } = diagnose(evidence);
  const partition = report.objection ?? (kind === "partition" && lost.length > 0 ? text : undefined);
  if (partition !== undefined) refuse(`${partition}. Connect the nodes, or stop them`, doctor);
  const down = downNodes(evidence);
  const others = away.filter((node) => !isInside(node) && (isEmptied(node.name) || down.includes(node.name)));
  if (lost.length > 0 && others.length > 0) {
    refuse(
      `the cluster also lacks ${
        others.map(({ name }) => name).join(", ")
      }, which may hold writes that no other node has. ` +
        "Start what can be started, and restore the rest together",
      request.again(
        [...new Set(others.map(regionOf))].map((region) => `--region ${quote(region)}`).join(" "),
      ),
    );
  }
  const joining: DeployNode[] = [];
  for (const region of regions) joining.push(...await joiningIn(request, region, config, lost));
  // The restore empties all lost nodes, so a group that only they have needs its backup, whatever they have reported.
  const uncopied = uncopiedGroups(config, lost, emptied && { ...emptied, nodes: [] }).map(({ name }) => name);
  const reported = uncopiedGroups(config, lost, emptied).map(({ name }) => name);
  await refuseCopies(rollout, via, uncopied.filter((name) => !reported.includes(name)), doctor);
  const isForeign = (group: string): boolean =>
    !regions.includes(regionOfGroup(config, group)?.name ?? regions[0]!);
  const givenUp = config.groups.map(({ name }) => name)
    .filter((name) => isUnrestored(config, name) && !isForeign(name) && !uncopied.includes(name));
  return { found, via, status, config, losses, lost, joining, uncopied, givenUp };
}

/** The survey may be from before the nodes noticed the loss, so they are asked again. */
async function reportsOf(rollout: Rollout, nodes: readonly DeployNode[]): Promise<NodeReport[]> {
  const seen = await allOf(nodes.map((node) => rollout.lookAt(node)));
  return seen.flatMap((one) => one.kind === "responds" ? reportOf(one.status) : []);
}

async function reportAt(rollout: Rollout, via: DeployNode): Promise<Losses> {
  let report: Losses | string = "";
  await rollout.until("the cluster knows what it has lost", async () => {
    report = await lossesAt(rollout, via);
    return typeof report === "string" ? report : null;
  }, via);
  return report as unknown as Losses;
}

/** A node that has lost one group may have another. Or it has lost that too, and has yet to report it. */
async function refuseCopies(
  rollout: Rollout,
  via: DeployNode,
  groups: readonly string[],
  next: string,
): Promise<void> {
  if (groups.length === 0) return;
  await rollout.until("the nodes have reported which groups they have lost", async () => {
    const { losses, emptied } = await reportAt(rollout, via);
    const seen = await rollout.lookAt(via);
    if (seen.kind !== "responds") refuse(`${via.name} ${troubleOf(seen)}`, next);
    for (const group of groups) {
      const holder = losses.find((loss) => loss.group === group)?.by ??
        seen.status.groups.find(({ name }) => name === group)?.coordinator;
      if (holder) {
        refuse(`${holder} still has the data of group ${group}, which the restore would delete`, next);
      }
    }
    const unreported = groups.find((group) => !emptied?.groups.includes(group));
    return unreported === undefined
      ? null
      : `a node may still have the data of group ${unreported}. If it has stopped, run this again; otherwise try: ${next}`;
  });
}

/** A node that was removed on purpose stays out, unless its region has no other. */
async function joiningIn(
  { directory }: Request,
  region: string,
  config: ClusterConfig,
  lost: readonly string[],
): Promise<DeployNode[]> {
  const own = directory.nodes.filter((node) => regionOf(node) === region);
  const joining: DeployNode[] = [];
  for (const node of own) {
    const state = config.nodes.find(({ name }) => name === node.name)?.state;
    const isAwaited = state === undefined && node.isInvited && !await directory.hasInvitation(node.name);
    if (isAwaited || state === "invited" || lost.includes(node.name) && state !== "leaving") {
      joining.push(node);
    }
  }
  return joining.length === 0 && config.nodes.every((node) => node.region !== region) ? own : joining;
}
