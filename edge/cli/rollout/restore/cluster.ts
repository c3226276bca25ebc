/** Restores a lost cluster: a new one starts closed to applications, and gets the backup's layout, data and credentials. */
import { CarillonError } from "../../../../core/errors.ts";
import { extended, reasonOf } from "../../../../core/reasons.ts";
import type { ClusterStatus } from "../../../../services/api.ts";
import { parseName } from "../../../backups/stored/layout.ts";
import type { ClusterConfig } from "../../../cluster/document/config_view.ts";
import { exits } from "../../command.ts";
import { addedFile } from "../../deploy/files.ts";
import type { DeployNode } from "../../deploy/platform.ts";
import { regionOf, restoreLine, unrestoredRegions } from "../loss.ts";
import { areWaitingEmpty } from "../cluster_id.ts";
import { type Rollout, rolloutLine } from "../rollout.ts";
import { statusesIn, type Survey, troubleOf } from "../survey.ts";
import { namesOf, up } from "../up.ts";
import { quote } from "../workspace.ts";
import type { Verified } from "./backups.ts";
import {
  checkRelease,
  refuse,
  refuseHolders,
  refuseReturned,
  type Request,
  type Rest,
  untilOpen,
} from "./request.ts";
import { successorOf } from "./successor.ts";

/** Null if there is nothing more to do. */
export async function restoreCluster(
  rollout: Rollout,
  request: Request,
  layout: "exact" | "restore",
): Promise<Rest | null> {
  const { directory, machines } = request;
  const { nodes } = directory;
  const found = await machines.look(rollout);
  // Nodes that a platform has started on empty volumes are no cluster, and `cluster.id` keeps them from becoming one.
  const statuses = await directory.clusterId() !== undefined && areWaitingEmpty(found)
    ? []
    : statusesIn(found);
  const open = statuses.filter((status) => !isClosed(status));
  const backup = open.length === 0
    ? await lastBackup(rollout, request)
    : await overRunning(rollout, request, found, open);
  if (backup === null) return null;
  const source = found.config === null ? directory.restoredFrom : found.config.restoredFrom;
  // A cluster that has made the backup has been open.
  const isClosedByHand = statuses.some((status) =>
    isClosed(status) &&
    (status.restoring!.backup !== source ||
      backup.series !== undefined && status.backup?.series === backup.series)
  );
  if (open.length === 0 && isClosedByHand && !request.discards) {
    refuse(
      "the cluster is running, and was closed by hand, so it may have data. --discard replaces that with the backup",
      `${rolloutLine(directory, "run")} -- doctor`,
    );
  }
  await rollout.ledger.review(rollout, found, { isQuiet: true });
  checkFits(request, backup, layout);
  await machines.check(rollout, nodes);
  await checkRelease(rollout, request, machines.target(nodes[0]!));

  // A platform may also have started the nodes again after a later loss, closed for the backup of the earlier one.
  const continues = statuses.length > 0 && machines.moved.size === 0 &&
    !nodes.some(({ isRebuilt }) => isRebuilt) &&
    statuses.every((status) => isClosed(status) && status.restoring!.backup === backup.name) &&
    !request.discards;
  if (!continues) await refuseHolders(rollout, request, found, nodes);
  const rewrite = await successorOf(directory, backup.name);
  const { at, credentials } = backup.head;
  const isAgreed = await request.confirm(rollout, [
    ...backup.description,
    ...continues ? ["continue an interrupted restore"] : [
      ...await machines.describe(rollout, found, nodes),
      `start a new cluster on ${namesOf(nodes)}, with new node keys, and closed to applications`,
      "give it the settings and the root token of this directory, which must be your latest copy",
    ],
    "restore the layout and the data, then open the cluster",
    credentials === undefined
      ? "warning: the backup has no credentials, so stored tokens and issuers must be created again"
      : `bring back the stored credentials, even if they were revoked since: ${
        credentials.map(({ name }) => name).join(", ") || "none"
      }`,
    `LOSE all writes since ${at}${
      open.length > 0 || isClosedByHand ? ", including all that the running nodes have" : ""
    }`,
  ]);
  if (!isAgreed) return null;
  if (!continues) {
    const probe = await directory.nodeWithKey();
    if (probe !== undefined) await rollout.driver.check?.([machines.target(probe)], { isEmpty: true });
    await refuseReturned(rollout, request, found, nodes);
    await machines.empty(rollout, found, nodes);
    rollout.say(
      `writing new node keys to ${directory.path}; commit it afterwards, and update your copies of its secrets`,
    );
    await rewrite();
    await machines.move();
  } else await directory.setClusterId(undefined);
  return (next) => fill(next, request, backup, layout);
}

async function fill(rollout: Rollout, request: Request, backup: Verified, layout: string): Promise<void> {
  await up(rollout, { isRestoring: true });
  const { config, responding: [via] } = await rollout.lookAlone(() => rollout.records.nodes);
  // Nodes that were down may have brought back a cluster that is in use.
  if (config === null || !isClosed(config) || config.restoring!.backup !== backup.name) {
    throw new CarillonError(
      "check-failed",
      `Cannot write the data: the cluster is not closed for backup ${backup.name}`,
    );
  }
  await request.backups.write(rollout, backup, via!, ["--layout", layout, "--credentials", "add"]).catch(
    (error: unknown) => {
      // In a new, closed cluster, the precondition that can fail is the layout. A repetition would fail in the same way.
      if (
        !(error instanceof CarillonError) || layout !== "exact" || error.facts["exit"] !== exits.precondition
      ) throw error;
      throw extended(error, {
        remark: ". To get the data, accept the differences",
        next: request.again("--layout restore"),
      });
    },
  );
  await untilOpen(rollout);
  rollout.say(`the cluster is restored to ${backup.head.at}, and open`);
}

/** Running nodes are survivors, a healthy cluster, or one that was started empty after the loss. Null if it was restored. */
async function overRunning(
  rollout: Rollout,
  request: Request,
  { config, seen, responding }: Survey,
  open: readonly ClusterStatus[],
): Promise<Verified | null> {
  const { directory, backups, discards } = request;
  const members = config?.nodes.filter(({ state }) => state !== "invited") ?? directory.nodes;
  const lost = [
    ...members.filter(({ name }) => seen.get(name)?.kind !== "responds").map(regionOf),
    ...unrestoredRegions(config),
  ];
  const unwell = members.filter(({ name }) => troubleOf(seen.get(name)) !== null).map(regionOf);
  const strangers = responding.filter(({ name }) => members.every((node) => node.name !== name)).map(
    regionOf,
  );
  const troubled = [lost, unwell, strangers].find((regions) => regions.length > 0);
  if (troubled !== undefined && discards) {
    const backup = await lastBackup(rollout, request);
    const { restoredFrom } = config ?? directory;
    if (restoredFrom === undefined || backups.isNamed && backup.name !== restoredFrom) return backup;
    // This may be the command that has restored it, repeated while a node is down.
    const how = backup.name === restoredFrom ? "stop all its nodes first" : `add --backup ${backup.name}`;
    refuse(
      `the cluster was already restored from backup ${restoredFrom}, and is open on ${
        namesOf(responding)
      }. Only to replace it again, ${how}`,
      `${rolloutLine(directory, "run")} -- doctor`,
    );
  }
  if (troubled !== undefined) {
    refuse(
      `the cluster is not lost, because it runs on ${open.map(({ node }) => node).join(", ")}. ` +
        "A restore of regions keeps their data; --discard replaces it with the backup",
      restoreLine(directory, troubled),
    );
  }
  const done = (): null => {
    rollout.say(
      `the cluster was restored from backup ${config!.restoredFrom}, and is healthy; nothing was changed`,
    );
    return null;
  };
  if (config?.restoredFrom !== undefined && !backups.isChosen) return done();
  const healthy = (): never =>
    refuse(
      "all nodes are ready, and there is no backup of an earlier cluster, so nothing is lost",
      "carillon backup restore --help",
    );
  const series = open.find(({ backup }) => backup?.series)?.backup?.series;
  const backup = await lastBackup(rollout, request, series).catch((error: unknown) => {
    const reason = reasonOf(error);
    if (reason?.kind === "no-backup" && reason.subject === undefined && !backups.isChosen) healthy();
    throw error;
  });
  if (backup.name === config?.restoredFrom) return done();
  if (series !== undefined && backup.series === series) healthy();
  if (discards || await isEmpty(rollout, responding[0]!)) return backup;
  refuse(
    `a healthy cluster is running, and has data. Only if it was started empty after a loss, replace it with backup ${backup.name}. ` +
      `To keep its writes, first run "carillon rollout run --dir ${
        quote(directory.path)
      } -- backup save - > since.carillon"`,
    request.again(backups.isChosen ? "--discard" : `--discard --backup ${backup.name}`),
  );
}

/** `running`: the series of a cluster that was started after the loss. */
function lastBackup(rollout: Rollout, { backups, directory }: Request, running?: string): Promise<Verified> {
  const source = parseName(directory.restoredFrom ?? "");
  return backups.find(rollout, {
    considers({ series: named, parts: [part] }) {
      const series = part?.series ?? named;
      // Every cluster since this directory's last restore has `restoredFrom`. That restore has passed over the others.
      const isPassedOver = source !== null && part !== undefined && part.restoredFrom === undefined &&
        named !== source.series;
      return series !== running && !isPassedOver;
    },
  });
}

function checkFits({ directory, backups, again }: Request, { name, head }: Verified, layout: string): void {
  if (head.missing !== undefined && !backups.isPartial) {
    refuse(`backup ${name} lacks ${head.missing.groups.join(", ") || "some data"}`, again("--partial"));
  }
  if (backups.isChosen && head.keys + head.logs === 0) {
    refuse(`backup ${name} has no key or log. Choose one from before the loss`, "carillon backup ls --help");
  }
  if (layout !== "exact") return;
  const anywhere = again("--layout restore");
  if (head.layout === undefined) refuse(`backup ${name} does not record the regions of its data`, anywhere);
  const absent = head.layout.regions?.flatMap(({ storedIn }) => storedIn)
    .find((region) => !directory.nodes.map(regionOf).includes(region));
  if (absent === undefined) return;
  refuse(
    `backup ${name} has data in ${absent}. List nodes of that region in ${addedFile}, or let the data change its region`,
    anywhere,
  );
}

function isClosed({ restoring }: Pick<ClusterStatus | ClusterConfig, "restoring">): boolean {
  return restoring !== undefined && restoring.groups === undefined;
}

async function isEmpty({ driver }: Rollout, via: DeployNode): Promise<boolean> {
  const lists = [
    await driver.exec(via, "carillon kv ls --limit 1"),
    await driver.exec(via, "carillon log ls"),
  ];
  return lists.every(({ code, stdout }) => code === 0 && stdout.trim() === "");
}
