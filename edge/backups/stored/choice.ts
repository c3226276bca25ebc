/**
 * Chooses the backup to restore. The newest is often the wrong one: a location can be shared with other clusters, and a
 * cluster continues to make backups after it has lost its data. Where the manifests prove nothing, the user must choose.
 */
import { CarillonError } from "../../../core/errors.ts";
import { extended } from "../../../core/reasons.ts";
import type { DataLoss } from "../../../services/api.ts";
import type { StoredBackup, StoredPart } from "./catalog.ts";
import { manualSeries } from "./layout.ts";

export interface Wanted {
  /** The backup that the user has named. */
  readonly name?: string | undefined;
  /** The backup for which the data is closed. `name` overrides it. */
  readonly awaited?: string | undefined;
  /** The cluster's name. Absent if any will do. */
  readonly cluster?: string | undefined;
  /** Only the cluster with this series will do. */
  readonly series?: string | undefined;
  /** The series of the cluster that is restored into, which may be a successor. */
  readonly targetSeries?: string | undefined;
  /** The target may be a test cluster, so it takes the backups of another name if there is only one. */
  readonly mayBeCopy?: boolean;
  /** Do not choose one that lacks data which an earlier one has. */
  readonly refusesGaps?: boolean;
  /** The backup from which the cluster with `series` was restored. It serves until that has one of its own. */
  readonly restoredFrom?: string | undefined;
  /** Only these groups are restored, so their parts suffice. */
  readonly groups?: readonly string[] | undefined;
  /** Their region, which identifies their part in manifests of 0.2.0. */
  readonly region?: string | undefined;
  /** `now`: the groups are down. `given-up`: their last give-up is to be undone. Absent if that is not known. */
  readonly loss?: "now" | "given-up" | undefined;
  /** As the running cluster reports them. Default: as the latest backup does. */
  readonly losses?: readonly DataLoss[] | undefined;
}

export interface Choice {
  readonly backup: StoredBackup;
  /** The newer ones, oldest first. */
  readonly skipped: readonly { readonly name: string; readonly why: string }[];
  /** The one to try if it turns out to be damaged. */
  readonly before: string | undefined;
  readonly warnings: readonly string[];
}

/** The backups of one cluster, oldest first. */
type History = readonly StoredBackup[];

/** `backups`: oldest first, and at least one. `where` names their locations. Throws `config` or `not-found`. */
export function choose(backups: History, wanted: Wanted, where: string): Choice {
  const ask = (why: string): never => {
    throw new CarillonError("config", `Cannot choose a backup in ${where}: ${why}; name one with --backup`);
  };
  const readable = backups.filter(({ parts }) => parts.length > 0);
  const history = readable.length === 0 ? backups : historyOf(readable, wanted, ask);
  const stored = history.filter((backup) => isStored(backup, wanted));
  const latest = stored.at(-1) ?? refuseIncomplete(history.at(-1)!, where);
  const { groups, loss } = wanted;
  const losses = wanted.losses ?? lossesIn(latest);
  const precedesLoss = loss === "now" ||
    groups?.every((name) => losses.some(({ cause, id }) => cause === "give-up" && id === idOf(latest, name)));
  const earlier = groups && !precedesLoss ? beforeGiveUp(stored, latest, groups, losses) : undefined;
  // A give-up under 0.2.0 has no time, and may have been restored without a record.
  const isCertain = loss !== undefined || losses.some(({ group, atMs }) => atMs && groups?.includes(group));
  if (earlier !== undefined && !isCertain && hasData(latest, wanted)) {
    ask(
      `group ${groups!.join(", ")} was given up, and has new data. The last backup before the loss is ` +
        `${described(earlier, wanted)}, and the latest is ${described(latest, wanted)}`,
    );
  }
  const last = earlier ?? latest;
  const backup = earlier || precedesLoss ? unlessEmptied(stored, last, { ...wanted, losses }, ask) : last;
  const newer = backups.slice(backups.indexOf(backup) + 1);
  // The failure may be temporary, and an older backup loses more.
  const unread = newer.findLast((one) =>
    one.failure !== undefined && (one.parts.length === 0 || history.includes(one)) && !stored.includes(one) &&
    one.atMs < (stored[stored.indexOf(backup) + 1]?.atMs ?? Infinity)
  );
  if (unread !== undefined) throw namingEarlier(unread.failure!, backup.name);
  const why = (one: StoredBackup): string =>
    stored.includes(one)
      ? "made after the loss"
      : !isStored(one, wanted) || !hasData(one)
      ? "incomplete or empty"
      : "of another cluster";
  const choice = chosen(backups, backup, wanted);
  if (wanted.refusesGaps) {
    const [gap] = [
      ...giveUps(backups, backup, wanted),
      ...stored.some((one) => hasData(one)) ? emptiness(stored, backup, wanted) : [],
    ];
    if (gap !== undefined) {
      throw new CarillonError(
        "config",
        `Cannot choose a backup in ${where}. ${gap}. To restore the latest as it is, pass --backup ${backup.name}`,
      );
    }
  }
  return {
    ...choice,
    warnings: [...choice.warnings, ...emptiness(stored, backup, wanted)],
    skipped: newer.map((one) => ({ name: one.name, why: why(one) })),
  };
}

/** The data may have been deleted on purpose, so only the user can choose another. */
function emptiness(history: History, backup: StoredBackup, wanted: Wanted): string[] {
  if (hasData(backup, wanted)) return [];
  const earlier = history.slice(0, history.indexOf(backup)).findLast((one) => hasData(one, wanted));
  const advice = earlier === undefined
    ? ""
    : `; for the last one that has some, pass --backup ${earlier.name}`;
  return [`The chosen backup ${backup.name} has no keys or logs to restore${advice}`];
}

/** `cluster.restoredFrom` may stay in the settings, so a second loss closes the new cluster for the first one's backup. */
export function checkAwaited(backups: History, { awaited, groups, targetSeries }: Wanted): void {
  if (awaited === undefined || groups !== undefined) return;
  const later = backups.findLast((one) =>
    one.isComplete && one.parts[0]!.restoredFrom === awaited &&
    (!targetSeries || seriesOf(one) !== targetSeries)
  );
  if (later === undefined) return;
  throw new CarillonError(
    "config",
    `Cannot choose a backup: the cluster is closed for ${awaited}, but one that was restored from that has made newer ` +
      `backups; for the latest, pass --backup ${later.name}`,
  );
}

/** What there is to say about a backup that has been chosen, also by the user. */
export function chosen(backups: History, backup: StoredBackup, wanted: Wanted): Choice {
  const usable = olderThan(backup, backups).filter((one) =>
    isStored(one, wanted) && !neededParts(one, wanted).some(({ damage }) => damage)
  );
  const warnings = giveUps(backups, backup, wanted);
  if (wanted.cluster !== undefined && clusterOf(backup) !== wanted.cluster) {
    warnings.push(otherCluster(clusterOf(backup), wanted.cluster));
  }
  return { backup, skipped: [], before: usable.at(-1)?.name, warnings };
}

function olderThan(backup: StoredBackup, backups: History): History {
  return backups.slice(0, backups.indexOf(backup))
    .filter((one) => one.parts.length > 0 && originOf(one) === originOf(backup));
}

function giveUps(backups: History, backup: StoredBackup, wanted: Wanted): string[] {
  const older = olderThan(backup, backups);
  const groups = wanted.groups ?? backup.parts.flatMap(({ groups = [] }) => groups.map(({ name }) => name));
  return groups.flatMap((group) => {
    const only = { groups: [group] };
    const earlier = beforeGiveUp(
      older.filter((one) => isStored(one, only)),
      backup,
      only.groups,
      lossesIn(backup),
    );
    return earlier === undefined ? [] : `Group ${group} was given up before this backup. ` +
      `Unless it was restored then, its data needs: --group ${group} --backup ${earlier.name} --existing keep`;
  });
}

export function otherCluster(source: string, target: string): string {
  return `This is a backup of cluster "${source}", not of "${target}"`;
}

export function namingEarlier(error: CarillonError, before: string | undefined): CarillonError {
  if (before === undefined) return error;
  return extended(error, { remark: `; for the one before it, pass --backup ${before}` });
}

/** The parts that have the wanted groups. */
export function neededParts({ parts }: StoredBackup, { groups, region }: Wanted): readonly StoredPart[] {
  if (groups === undefined) return parts;
  return parts.filter((part) =>
    part.groups?.some(({ name }) => groups.includes(name)) ??
      (part.parts.length === 1 || [region, ...groups.map((name) => `group.${name}`)].includes(part.part))
  );
}

function historyOf(backups: History, wanted: Wanted, ask: (why: string) => never): History {
  const { cluster, series, targetSeries, restoredFrom } = wanted;
  const all = [...new Set(backups.map(originOf))].map((id) => backups.filter((one) => originOf(one) === id));
  const latest = (histories: readonly History[]): string =>
    histories.map((history) => described(history.findLast(({ isComplete }) => isComplete) ?? history.at(-1)!))
      .join(" and ");
  const isCopy = wanted.mayBeCopy && new Set(backups.map(clusterOf)).size === 1;
  const named = all.filter(([first]) => isCopy || clusterOf(first!) === (cluster ?? clusterOf(first!)));
  if (named.length === 0) {
    const others = [...new Set(backups.map((one) => `"${clusterOf(one)}"`))].join(", ");
    ask(`it has none of cluster "${cluster}", only of ${others}, such as ${latest(all)}`);
  }
  if (series !== undefined) {
    const own = named.flat().filter((one) => seriesOf(one) === series);
    const source = backups.filter(({ name }) => name === restoredFrom);
    if (source.length > 0 && !own.some((one) => isStored(one, wanted))) return source;
    return own.length > 0 ? own : ask(`it has none of this cluster's series ${series}, but ${latest(named)}`);
  }
  const withData = named.filter((history) => history.some((one) => hasData(one)));
  const left = withData.filter((history) => !withData.some((other) => succeeds(other, history)));
  if (left.length > 1) {
    ask(
      `it has backups of ${left.length} clusters, such as one that was lost and its successor. ` +
        `Their latest are ${latest(left)}`,
    );
  }
  const history = left[0] ?? named.at(-1)!;
  const target = backups.find((one) => one.series === targetSeries);
  if (
    target !== undefined && seriesOf(history[0]!) && !history.includes(target) && outlives(history, target)
  ) {
    ask(`${latest([history])} is of a cluster that has been running at the same time as this one`);
  }
  return left.length === 0 ? history : history.filter((one) => one.series !== manualSeries || hasData(one));
}

/** Whether the cluster of `later` has replaced that of `history`. A copy, such as for tests, runs beside its source. */
function succeeds(later: History, history: History): boolean {
  const complete = later.filter(({ isComplete }) => isComplete);
  if (later === history || complete.length === 0) return false;
  if (seriesOf(history[0]!) === undefined) {
    // 0.2.0 did not record whose backup was saved by hand. Beside newer scheduled ones, that does not matter.
    const { destination, cluster } = history[0]!.parts[0]!;
    const isBeside = complete.at(-1)!.parts.some((part) =>
      part.destination === destination && part.cluster === cluster
    );
    if (isBeside && !outlives(history, complete.at(-1)!)) return true;
  }
  const first = complete.find(({ parts }) => history.some(({ name }) => name === parts[0]!.restoredFrom));
  return first !== undefined && !outlives(history, first);
}

function outlives(history: History, other: StoredBackup): boolean {
  return history.some(({ isComplete, atMs }) => isComplete && atMs > other.atMs);
}

/** The last backup of a predecessor of one of the groups that has not been restored. A give-up changes the id. */
function beforeGiveUp(
  history: History,
  later: StoredBackup,
  groups: readonly string[],
  losses: readonly DataLoss[],
): StoredBackup | undefined {
  const isRestored = (id: number): boolean => losses.some((loss) => loss.id === id && loss.isRestored);
  // A region that shrinks and grows again uses the name of a shard twice. Its give-ups are always recorded.
  const wasLost = (name: string, id: number): boolean =>
    id < idOf(later, name) &&
    (!/\.\d+$/.test(name) || losses.some((loss) => loss.cause === "give-up" && loss.id === id));
  return history.findLast((backup) =>
    groups.some((name) => wasLost(name, idOf(backup, name)) && !isRestored(idOf(backup, name)))
  );
}

/** The last backup before a loss may be from between an earlier give-up and its restore, and so lack the restored data. */
function unlessEmptied(
  history: History,
  last: StoredBackup,
  wanted: Wanted,
  ask: (why: string) => never,
): StoredBackup {
  const { groups = [], losses = [] } = wanted;
  const then = lossesIn(last);
  const open = then.filter(({ group, atMs, isRestored }) => groups.includes(group) && atMs && !isRestored);
  const earlier = beforeGiveUp(history, last, open.map(({ group }) => group), then);
  if (earlier === undefined) return last;
  if (!hasData(last, wanted)) return unlessEmptied(history, earlier, wanted, ask);
  const since = open.find(({ id }) => losses.some((loss) => loss.id === id && loss.isRestored));
  return since === undefined ? last : ask(
    `group ${since.group} was given up before, and has no backup since it was restored or opened. ` +
      `${earlier.name} has its data from before that give-up, and ${last.name} only what was written afterwards`,
  );
}

function lossesIn({ parts }: StoredBackup): readonly DataLoss[] {
  return parts.flatMap(({ losses = [] }) => losses);
}

/** NaN if it is not known. */
function idOf({ parts }: StoredBackup, group: string): number {
  return parts.flatMap(({ groups = [] }) => groups).find(({ name }) => name === group)?.id ?? NaN;
}

/** Whether all that is wanted was stored. Later damage does not count: the user must agree to an older backup. */
function isStored(backup: StoredBackup, wanted: Wanted): boolean {
  const needed = neededParts(backup, wanted);
  const hasGroups = needed.length > 0 &&
    wanted.groups?.every((name) =>
      needed.some((part) => part.groups?.some((one) => one.name === name) ?? true)
    );
  // The keys of a group that is newer than the backup are in the other parts.
  const parts = hasGroups ? needed : backup.missing.length === 0 ? backup.parts : [];
  return parts.length > 0 && !parts.some(({ partial }) => partial);
}

function refuseIncomplete(latest: StoredBackup, where: string): never {
  const { name, missing, failure } = latest;
  throw failure ?? new CarillonError(
    "not-found",
    `Cannot find a complete backup in ${where}: the latest, ${name}, lacks ${
      missing.join(", ") || "some data"
    }; ` +
      `name the locations of all regions, or accept the loss with --backup ${name} --partial`,
  );
}

/** Equal for the backups of one cluster. One without a schedule has no series, and is known by its destination. */
function originOf(backup: StoredBackup): string {
  return `${clusterOf(backup)} ${seriesOf(backup) ?? backup.parts[0]!.destination.name}`;
}

function clusterOf({ parts }: StoredBackup): string {
  return parts[0]!.cluster;
}

function seriesOf({ series, parts }: StoredBackup): string | undefined {
  return series === manualSeries ? parts[0]!.series : series;
}

function hasData(backup: StoredBackup, wanted: Wanted = {}): boolean {
  return neededParts(backup, wanted).some(({ keys, logs }) => keys + logs > 0);
}

function described(backup: StoredBackup, wanted: Wanted = {}): string {
  const keys = neededParts(backup, wanted).reduce((sum, { keys }) => sum + keys, 0);
  const source = backup.parts[0]?.restoredFrom;
  return `${backup.name} (keys: ${keys}${source ? `; its cluster was restored from ${source}` : ""})`;
}
