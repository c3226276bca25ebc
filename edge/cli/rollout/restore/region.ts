/**
 * Restores lost regions while the others serve. The cluster removes their nodes, and closes the groups of which it has no copy.
 * New nodes join under the old names. The data follows only when its group is back on them.
 */
import { CarillonError } from "../../../../core/errors.ts";
import type { Selection } from "../../../backups/restore/restore.ts";
import { parseName } from "../../../backups/stored/layout.ts";
import type { ClusterConfig, GroupConfig } from "../../../cluster/document/config_view.ts";
import { isPlaced, regionOfGroup } from "../../../cluster/regions/owner.ts";
import { joinPath, readTextIfThere } from "../../../runtime/system.ts";
import { lacksSome, selectionOf, selectsData } from "../../backup/restore_selection.ts";
import { pendingButMoves } from "../../cluster/cluster.ts";
import { refuseLastCopies, regionOf, restoreLine } from "../loss.ts";
import { announceMove, currentBeside } from "../replace.ts";
import { isMerged, type Roles, rolesToKeep, setSavedRoles } from "../roles.ts";
import type { Rollout } from "../rollout.ts";
import { isUnreachable, reaches } from "../survey.ts";
import { namesOf, up } from "../up.ts";
import { quote } from "../workspace.ts";
import type { Verified } from "./backups.ts";
import { lossOf, type RegionLoss } from "./region_loss.ts";
import {
  checkRelease,
  refuse,
  refuseHolders,
  refuseReturned,
  type Request,
  type Rest,
  untilOpen,
} from "./request.ts";

/** By group. */
type Sources = ReadonlyMap<string, Verified>;

/** Null if there is nothing more to do. `isEmpty`: groups without a copy continue without a backup. */
export async function restoreRegions(
  rollout: Rollout,
  request: Request,
  regions: readonly string[],
  isEmpty: boolean,
): Promise<Rest | null> {
  const { machines } = request;
  const loss = await lossOf(rollout, request, regions);
  const { found, config, lost, joining, uncopied, givenUp } = loss;
  const saved = await request.directory.savedRoles();
  if (saved.length + lost.length + joining.length + givenUp.length === 0) {
    return nothingLost(rollout, request, regions, config);
  }
  await rollout.ledger.review(rollout, { ...found, config }, { isQuiet: true });
  await checkPossible(request, regions, loss);
  await machines.check(rollout, joining);
  await checkRelease(rollout, request, loss.via);
  const replaced = joining.filter(({ name }) => lost.includes(name));
  await refuseHolders(rollout, request, found, replaced);
  if (givenUp.length > 0 && !request.discards) {
    const removed = joining.filter(({ name }) =>
      config.nodes.every((node) => node.name !== name) && !isUnreachable(found.seen.get(name))
    );
    await refuseLastCopies(rollout, removed, request.again("--discard"));
  }
  const sources: Sources = isEmpty ? new Map() : await sourcesOf(rollout, request, regions, loss);
  const roles = await rolesToKeep(request.directory, config, {
    lost,
    joining: joining.map(({ name }) => name),
    former: new Map(
      givenUp.map((group) => [
        group,
        sources.get(group)?.head.layout?.groups.find(({ name }) => name === group),
      ]),
    ),
  });
  const emptied = isEmpty ? [...uncopied, ...givenUp] : [];
  const plan = planOf(await machines.describe(rollout, found, joining), loss, sources, roles, emptied);
  if (!await request.confirm(rollout, plan)) return null;

  await rollout.driver.check?.([loss.via]);
  const moved = joining.find((node) => machines.moved.has(node.name) && (!node.isInvited || node.isRebuilt));
  const current = moved === undefined ? [] : await currentBeside(rollout, moved);
  await refuseReturned(rollout, request, found, replaced);
  await request.directory.saveRoles(roles);
  await removeLost(rollout, request, loss, sources);
  if (emptied.length > 0) await rollout.command(["backup", "open", "--group", emptied.join()], loss.via);
  await machines.move();
  return async (next) => {
    const nodes = next.records.nodes.filter(({ name }) => joining.some((node) => node.name === name));
    if (nodes.length > 0) await up(next, { nodes, isRestoring: true });
    else await next.lookAlone();
    if (moved !== undefined) {
      await announceMove(
        next,
        nodes.find(({ name }) => name === moved.name)!,
        current,
      );
    }
    await setSavedRoles(next);
    await fill(next, request, regions, sources);
    next.say(`${regions.join(", ")} ${regions.length === 1 ? "is" : "are"} restored, and open`);
  };
}

function nothingLost(
  rollout: Rollout,
  { directory }: Request,
  regions: readonly string[],
  config: ClusterConfig,
): null {
  const wasRestored = (region: string): boolean =>
    directory.rebuilt.some((name) =>
      config.nodes.some((node) => node.name === name && node.region === region)
    );
  if (!regions.every(wasRestored)) {
    refuse(
      `all nodes of ${regions.join(", ")} are running, and nothing is lost`,
      "carillon backup restore --help",
    );
  }
  rollout.say(`${regions.join(", ")} was restored before, and has lost nothing since; nothing was changed`);
  return null;
}

async function checkPossible(
  { directory, machines }: Request,
  regions: readonly string[],
  loss: RegionLoss,
): Promise<void> {
  const { config, lost, losses, joining, uncopied, givenUp } = loss;
  const dir = `--dir ${quote(directory.path)}`;
  const staying = [...machines.moved.keys()].find((name) => joining.every((node) => node.name !== name));
  if (staying !== undefined) {
    refuse(`--host names ${staying}, which is not lost`, "carillon rollout replace --help");
  }
  const hasSurvivors = regions.every((region) =>
    config.nodes.some((node) => node.region === region && !lost.includes(node.name))
  );
  if (
    lost.length === 1 && hasSurvivors && losses.length + uncopied.length + givenUp.length === 0 &&
    !directory.rebuilt.includes(lost[0]!)
  ) {
    refuse(
      `only ${lost[0]} is lost, and every group has a quorum`,
      `carillon rollout replace ${lost[0]} ${dir}`,
    );
  }
  const tied = config.groups.find((group) =>
    uncopied.includes(group.name) && (config.merge !== "ts" || isMerged(config, group))
  );
  if (tied !== undefined) {
    refuse(
      `group ${tied.name} is merged with others, so only the whole cluster can be restored`,
      `carillon rollout restore ${dir} --discard`,
    );
  }
  const manifest = directory.platform === "kubernetes"
    ? await readTextIfThere(joinPath(directory.path, "nodes.yaml"))
    : null;
  if (manifest?.split(/^kind: StatefulSet/m).slice(1).some((set) => !set.includes(".invitation"))) {
    refuse(
      "nodes.yaml is from an earlier release, whose pods take no invitation",
      `carillon deploy kubernetes --out ${quote(directory.path)} --force`,
    );
  }
}

async function sourcesOf(
  rollout: Rollout,
  request: Request,
  regions: readonly string[],
  loss: RegionLoss,
): Promise<Sources> {
  const { config, status, uncopied, givenUp } = loss;
  const sources = new Map<string, Verified>();
  // Groups that were lost together get one snapshot, which keeps their transactions whole.
  const awaitedBy = (group: string): string | undefined =>
    config.groups.find(({ name }) => name === group)!.restoring;
  // So do shards that wait for the same backup, of which one may well be empty.
  const earlier = Map.groupBy(
    givenUp,
    (group) => `${regionOfGroup(config, group)?.name ?? group} ${awaitedBy(group) ?? group}`,
  );
  for (const groups of [uncopied, ...earlier.values()].filter(({ length }) => length > 0)) {
    const awaited = awaitedBy(groups[0]!);
    const backup = await request.backups.find(rollout, {
      groups,
      region: regionOfGroup(config, groups[0]!)?.name ?? regions[0],
      series: status.backup?.series,
      restoredFrom: config.restoredFrom,
      loss: groups === uncopied ? "now" : "given-up",
      losses: status.backup?.losses,
      name: awaited !== undefined && parseName(awaited) !== null ? awaited : undefined,
    });
    const lacking = groups.find((group) => backup.head.missing?.groups.includes(group));
    if (lacking !== undefined) {
      refuse(`backup ${backup.name} lacks group ${lacking}`, "carillon backup ls --help");
    }
    const lostGroups = config.groups.filter(({ name }) => groups.includes(name));
    await rollout.during(checkCovers(request, regions, lostGroups, backup));
    const { layout } = backup.head;
    for (const group of groups) {
      const before = layout?.groups.find(({ name }) => name === group)?.learners;
      const wasHere = layout?.nodes.some(({ name, region }) =>
        before?.includes(name) && regions.includes(region)
      );
      if (groups === uncopied || isPlaced(config, group) || before === undefined || wasHere) {
        sources.set(group, backup);
      }
    }
  }
  return sources;
}

/** The node that writes the data would notice only after the old nodes are gone, or not at all. */
async function checkCovers(
  { backups, directory, again }: Request,
  regions: readonly string[],
  groups: readonly GroupConfig[],
  backup: Verified,
): Promise<void> {
  const names = groups.map(({ name }) => name);
  const ranges = groups.flatMap(({ keys }) => keys);
  const { missing } = backup.head;
  if (!backups.isPartial && missing !== undefined && lacksSome(missing, ranges, () => false)) {
    refuse(
      `backup ${backup.name} lacks ${missing.groups.join(", ") || "some data"}, which had keys of group ${
        names.join(", ")
      }`,
      again("--partial"),
    );
  }
  // The last backup before the loss may well be empty. One that the operator has chosen is then a mistake.
  if (!backups.isChosen) return;
  const { hasKey } = selectionOf({ ranges, logs: [] });
  const hasLog: Selection["hasLog"] = ({ name, group }) =>
    names.includes(group) || hasKey(new TextEncoder().encode(name));
  if (await selectsData(backup, { hasKey, hasLog })) return;
  refuse(
    `backup ${backup.name} has no key or log of group ${
      names.join(", ")
    }. Choose one from before the loss, or continue without the data`,
    `${restoreLine(directory, regions)} --empty`,
  );
}

function planOf(
  onMachines: readonly string[],
  loss: RegionLoss,
  sources: Sources,
  roles: Roles,
  emptied: readonly string[],
): string[] {
  const { config, lost, joining, losses, givenUp } = loss;
  return [
    ...new Set([...sources.values()].flatMap(({ description }) => description)),
    ...sources.size + emptied.length === 0 ? ["use no backup, because every group has a surviving copy"] : [],
    ...lost.length > 0 ? [`remove the old ${lost.join(", ")} from the cluster`] : [],
    ...onMachines,
    ...joining.length > 0 ? [`invite and start ${namesOf(joining)}, with new node keys`] : [],
    ...roles.map((words) => `run: carillon groups set ${words.join(" ")}`),
    ...losses.map(({ group, by }) =>
      group === ""
        ? `continue the configuration from its copy on ${by}; tokens that were revoked just before the loss may work again`
        : `continue group ${group} from its copy on ${by}, and LOSE the last writes that had not reached it`
    ),
    ...[...sources].flatMap(([group, { name, head }]) => [
      ...config.groups.filter((one) => one.name === group && (one.restoring ?? name) !== name).map((
        { restoring },
      ) =>
        `warning: group ${group} was closed for backup ${restoring}; keys that were already restored from that one keep their values`
      ),
      `keep group ${group} closed to applications until its data is back; credentials stay as they are`,
      ...givenUp.includes(group) && !config.restoring?.groups?.includes(group)
        ? [
          `keep what was written to ${group} since it was given up; keys that were deleted since then return`,
        ]
        : [],
      `LOSE the writes to group ${group} between ${head.at} and its loss`,
    ]),
    ...emptied.map((group) => `LOSE all keys, logs and queues that group ${group} had`),
  ];
}

async function removeLost(
  rollout: Rollout,
  { directory, machines }: Request,
  loss: RegionLoss,
  sources: Sources,
): Promise<void> {
  const { found, via, config, lost, joining, uncopied, givenUp } = loss;
  // Once they are removed, only the directory tells them from nodes that were removed on purpose.
  await directory.setRebuilt([...new Set([...directory.rebuilt, ...joining.map(({ name }) => name)])]);
  for (const { name } of joining) await directory.saveInvitation(name, null);
  // A recovery would keep nodes that run empty, and with them the keys of the old machines.
  const running = joining.filter(({ name }) =>
    lost.includes(name) && found.seen.get(name)!.kind === "responds"
  );
  await machines.empty(rollout, found, running);
  if (lost.length > 0) {
    await rollout.until("the cluster has lost contact with them", async () => {
      const sighting = await rollout.lookAt(via);
      const late = running.find(({ name }) => reaches(sighting, name));
      return late === undefined ? null : `${via.name} is connected to ${late.name}`;
    });
    rollout.say(`removing the old ${lost.join(", ")} from the cluster`);
    const backup = sources.get(uncopied[0] ?? "");
    await rollout.command([
      ...["recover", "--lose", lost.join(), "--force"],
      ...uncopied.length > 0 ? ["--give-up", uncopied.join()] : [],
      ...backup === undefined ? [] : ["--restoring", backup.name],
    ], via);
  }
  for (const [group, { name }] of sources) {
    if (!givenUp.includes(group) || config.groups.find((one) => one.name === group)!.restoring === name) {
      continue;
    }
    rollout.say(`closing group ${group}`);
    await rollout.command(["backup", "close", name, "--group", group], via);
  }
  // The earlier recovery may have been interrupted before its repair.
  if (lost.length === 0) await rollout.command(["recover", "--repair"], via);
  await machines.empty(rollout, found, joining.filter((node) => !running.includes(node)));
}

async function fill(
  rollout: Rollout,
  { backups }: Request,
  regions: readonly string[],
  sources: Sources,
): Promise<void> {
  const home = rollout.records.nodes.filter((node) => regions.includes(regionOf(node)));
  let groups: readonly GroupConfig[] = [];
  await rollout.until(`the groups are back in ${regions.join(", ")}`, async () => {
    const { config } = await rollout.look();
    if (config === null) return "no node reports the cluster's members";
    groups = config.groups.filter(({ name }) => sources.has(name));
    const away = groups.find(({ acceptors }) => !home.some(({ name }) => acceptors.includes(name)));
    return pendingButMoves(config)[0] ??
      (away === undefined ? null : `group ${away.name} is on ${away.acceptors.join(", ")}`);
  });
  for (const { name, acceptors, restoring } of groups) {
    const backup = sources.get(name)!;
    if (restoring !== backup.name) {
      throw new CarillonError(
        "check-failed",
        `Cannot write the data: group ${name} is not closed for backup ${backup.name}`,
      );
    }
    await backups.write(rollout, backup, home.find((node) => acceptors.includes(node.name))!, [
      "--group",
      name,
    ]);
  }
  await untilOpen(rollout, [...sources.keys()]);
}
