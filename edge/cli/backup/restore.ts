/** carillon backup restore: restores a backup into a running cluster of any topology. */
import { CarillonError, restated } from "../../../core/errors.ts";
import { errorFrom, extended } from "../../../core/reasons.ts";
import type { Carillon } from "../../../services/api.ts";
import { overlap } from "../../../services/machines/keys.ts";
import { counterKey } from "../../../services/machines/kv/etcd_layout.ts";
import { binaryBytes } from "../../../services/memory/bytes.ts";
import type { CarillonWithAdmin, Credential } from "../../admin/api.ts";
import type { Head } from "../../backups/file/content.ts";
import { refusePartial } from "../../backups/file/missing.ts";
import { describeConsumers } from "../../backups/restore/consumer_report.ts";
import { dryKv } from "../../backups/restore/dry_run.ts";
import { advancingCounter } from "../../backups/restore/etcd_counter.ts";
import type { Joined } from "../../backups/restore/parts.ts";
import { some } from "../../backups/restore/plan.ts";
import { Restore, type RestoreOptions } from "../../backups/restore/restore.ts";
import { retriesOn } from "../../backups/restore/retry.ts";
import { shardsOfLogs } from "../../backups/restore/shards.ts";
import { writeEntries, writeSingly, type Written } from "../../backups/restore/write_entries.ts";
import { otherCluster } from "../../backups/stored/choice.ts";
import { parseName } from "../../backups/stored/layout.ts";
import { rangeText } from "../../cluster/changes/keys.ts";
import { prefixRange } from "../../cluster/document/prefixes.ts";
import type { NewEntry } from "../../formats/entries.ts";
import { count } from "../../util/units.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withRestoringNode } from "../connect.ts";
import { interruptible } from "../io/interruptible.ts";
import { Progress } from "../io/progress.ts";
import { type Input, withInput } from "./locations.ts";
import { announceRestore, checkCluster } from "./restore_check.ts";
import { type CredentialsMode, hasRevoked, neverHad, restoreCredentials } from "./restore_credentials.ts";
import { quotaModeOf, restoreQuotas } from "./restore_quotas.ts";
import {
  checkPlacement,
  type LayoutMode,
  type LayoutRequest,
  omittedChanges,
  restoreLayout,
} from "./restore_layout.ts";
import { neededOf, refuseNothing, selection, selectsData } from "./restore_selection.ts";
import {
  finishRestore,
  hasIdentityOf,
  predates,
  recordsLoss,
  type Target,
  targetOf,
  wantedBy,
} from "./restore_target.ts";
import { noteMissing } from "./save.ts";

export function restore(call: Call): Promise<number> {
  return withInput(
    call,
    (input) => restoreFrom(call, input),
    () =>
      withRestoringNode(
        call,
        async (carillon) => ({
          ...wantedBy(call, await targetOf(call, carillon)),
          refusesGaps: call.text("group") === undefined,
        }),
      ),
  );
}

export async function restoreFrom(
  call: Call,
  input: Input,
): Promise<number> {
  const { name } = input;
  const request = requestOf(call);
  // A suggested command needs these too, or it would restore something else.
  const flags = ["identity", "endpoint", "prefix", "layout", "credentials"].flatMap((name) =>
    [call.text(name) ?? call.all(name)].flat().flatMap((value) => [`--${name}`, value])
  );
  // By then, another scheduled backup may be the latest.
  if (name !== undefined) flags.push("--backup", name);
  flags.push(...["insist", "dry-run"].filter((name) => call.on(name)).map((name) => `--${name}`));
  try {
    return await withRestoringNode(call, (carillon) => restoreInto(call, carillon, input, request, flags));
  } catch (error) {
    const onlyGroup = call.text("group");
    if (!(error instanceof CarillonError)) throw error;
    throw restated(error, error.message, {
      facts: {
        ...request.partial && { partial: true },
        ...onlyGroup && { onlyGroup },
        ...flags.length > 0 && { flags },
      },
    });
  }
}

interface Request {
  readonly existing: "keep" | "replace" | undefined;
  readonly layout: LayoutMode | undefined;
  readonly credentials: CredentialsMode | undefined;
  readonly partial: boolean;
}

function requestOf(call: Call): Request {
  const layout = call.choice("layout", ["restore", "exact", "keep"]);
  const hasGroup = call.text("group") !== undefined;
  if (hasGroup && call.text("prefix") !== undefined) call.fail("give --group or --prefix, not both");
  if (hasGroup && (layout ?? "keep") !== "keep") {
    call.fail("--group restores into the layout that the cluster has");
  }
  return {
    existing: call.choice("existing", ["keep", "replace"]),
    layout: hasGroup ? "keep" : layout,
    credentials: call.choice("credentials", ["add", "replace", "skip"]),
    partial: call.on("partial"),
  };
}

/** Layout first, so that no value touches a disk in another region. Credentials last, so that no application starts early. */
async function restoreInto(
  call: Call,
  carillon: CarillonWithAdmin,
  input: Input,
  request: Request,
  flags: string[],
): Promise<number> {
  // A damaged file is refused before anything is written. A pipe can be read only once.
  const backup = await verified(call, input);
  const { head } = backup;
  const target = await targetOf(call, carillon);
  const { awaited, status: { cluster } } = target;
  const source = head.layout?.cluster ?? cluster;
  if (input.files && source !== cluster) await call.output.note(`! ${otherCluster(source, cluster)}`);
  const only = await selection(call, carillon, backup);
  if (input.files && !head.joined && only === undefined) await noteGivenUp(call, head);
  const { missing } = only ?? head;
  if (!request.partial && missing) refusePartial({ missing });
  const prefix = call.text("prefix");
  const group = call.text("group");
  const series = parseName(input.name ?? "")?.series;
  const isOwn = series !== undefined && series === target.status.backup?.series;
  // Unless the closed data was in use, it is from an earlier attempt, so the same command resumes.
  const resumes = awaited !== undefined &&
    (target.config?.restoredFrom === awaited || target.givenUp.includes(group ?? "") ||
      !isOwn && !await predates(call, carillon, target, head));
  const isAwaited = awaited !== undefined && prefix === undefined &&
    awaited === (input.name ?? head.joined?.backup);
  const existing = request.existing ?? (isAwaited && resumes ? "keep" : undefined);
  const isSomething = isAwaited || only === undefined && asksForSettings(request, head) ||
    Boolean(only?.problems.size) || await selectsData(backup, only);
  const isCopy = source !== cluster && only === undefined && !recordsLoss(target);
  const onNothing = (): Promise<void> =>
    isCopy ? call.output.note("! This backup has no key or log") : refuseNothing(call);
  if (isSomething === false) await onNothing();

  let probe: Promise<string | null> | undefined;
  // With --existing, a group that is down must not stop the restore of the others.
  const found = (): Promise<string | null> =>
    probe ??= someData(call, carillon).catch((error) =>
      existing ? "that of a group that is down" : Promise.reject(error)
    );
  const isInUse = async (): Promise<boolean> => !resumes && await found() !== null;
  const layoutRequest: LayoutRequest = {
    saved: head.layout,
    ranges: only?.ranges,
    logs: backup.logs?.filter((log) => only?.hasLog(log) ?? true),
    mode: request.layout,
    mayHaveData: existing !== undefined,
    hasData: isInUse,
  };
  const savedCredentials = request.credentials === undefined && only === undefined
    ? head.credentials ?? []
    : [];
  const omissions = isOwn
    ? []
    : await omissionsOf(call, carillon, target, head, layoutRequest, savedCredentials);
  if (omissions.length > 0 || existing === undefined && await found() !== null) {
    flags.push(...omissions.flatMap(({ flags }) => flags));
    const where = prefix === undefined ? "" : " with this prefix";
    throw errorFrom("check-failed", {
      kind: "has-data",
      action: "restore into this cluster",
      text: `it has data${where}, such as ${await found()}`,
      remark: ["; nothing was written", ...omissions.map(({ text }) => text)].join(". "),
    }, { facts: existing === "replace" ? { replaces: true } : {} });
  }
  if (source !== cluster && !isAwaited && !call.on("insist")) {
    if (await isInUse()) {
      throw errorFrom("check-failed", {
        action: `restore a backup of cluster "${source}" into "${cluster}"`,
        text: `that has data, such as ${await found()}`,
        remark: "; nothing was written. Check the backup and the URL. If both are right, add --insist",
      });
    }
    // The command that resumes this one finds data.
    flags.push("--insist");
  }
  // In a cluster that is in use, a credential that is absent may have been revoked.
  const addsCredentials = savedCredentials.length > 0 && !await isInUse() &&
    !await hasRevoked(call, carillon.admin, savedCredentials);
  if (addsCredentials) flags.push("--credentials", "add");
  const quotaMode = await quotaModeOf(head, request.credentials, only === undefined, isInUse);
  const layout = await interruptible(call, "the restore", async () => {
    if (group !== undefined) return await checkPlacement(call, carillon, head, group);
    const touched = target.config?.groups.filter(({ name, keys }) =>
      target.lost.includes(name) &&
      (prefix === undefined || keys.some((range) => overlap(range, prefixRange(prefix))))
    );
    for (const { name } of touched ?? []) await checkPlacement(call, carillon, head, name);
    return await restoreLayout(call, carillon, layoutRequest);
  });
  const isEmpty = existing === undefined ||
    awaited !== undefined && only === undefined && await found() === null;
  const isDry = call.on("dry-run");
  if (!isDry) await announceRestore(call, carillon, head, isEmpty && prefix === undefined);
  // `rollout restore` sends only the head, to learn what a group needs, and then restores what it can.
  const isHeadOnly = isDry && head.joined !== undefined && group !== undefined;
  const restoring = isHeadOnly ? null : await restoreData(call, carillon, backup, {
    keep: existing !== "replace",
    isEmpty,
    only,
    homes: layout.homes,
    shardOf:
      group === undefined && [head.layout, target.config].some(keepsTogether) && target.config !== undefined
        ? shardsOfLogs(await carillon.admin.config(timeoutOf(call)))
        : undefined,
  });
  for (const [name, problem] of only?.problems ?? []) restoring?.problems.set(name, problem);
  if (isSomething === undefined && restoring?.problems.size === 0) {
    const { keys, logs, existing, ended } = restoring.counts;
    if (keys + logs + existing + ended === 0) await onNothing();
  }
  await noteMissing(call, missing);
  await noteStale(call, backup);
  const mode = addsCredentials ? "add" : request.credentials ?? (only === undefined ? "report" : "skip");
  const quotas = await restoreQuotas(call, carillon.admin, head, quotaMode);
  const credentials = await restoreCredentials(call, carillon.admin, head, mode);
  const { changes, relocations, differences } = layout;
  const settings = {
    ...changes.length + relocations.length + differences.length > 0 &&
      { layout: { changes, relocations, differences } },
    ...credentials && { credentials },
    ...quotas && { quotas },
  };
  if (restoring?.problems.size === 0) {
    if (!isDry) await checkCluster(call, carillon.admin, (group) => isTarget(call, carillon, group));
    await finishRestore(call, carillon, target, head);
  }
  if (restoring !== null) return await report(call, restoring, { ...missing && { missing }, ...settings });
  const needed = head.joined && only && neededOf(only, backup);
  if (call.output.format !== "text") await call.output.json({ dryRun: true, ...settings, needed });
  else await call.output.note("Nothing was changed (dry run)");
  return exits.fine;
}

function keepsTogether(layout: Head["layout"]): boolean {
  return layout?.regions?.some(({ policy }) => policy?.together !== undefined) ?? false;
}

/** Then a backup without data is of use too. */
function asksForSettings({ layout = "keep", credentials = "skip" }: Request, head: Head): boolean {
  return layout !== "keep" && Boolean(head.layout?.version) ||
    credentials !== "skip" && Boolean(head.credentials?.length || head.quotas?.length);
}

/**
 * What a cluster with data would not get back, and the flags that restore it. A cluster that is older than the backup has
 * its layout and credentials on purpose. So may one that shows no sign of a loss, such as a test cluster.
 */
async function omissionsOf(
  call: Call,
  carillon: CarillonWithAdmin,
  target: Target,
  head: Head,
  layout: LayoutRequest,
  credentials: readonly Credential[],
): Promise<readonly { readonly text: string; readonly flags: readonly string[] }[]> {
  const mayBeLost = recordsLoss(target) || hasIdentityOf(target, head);
  // Without --existing, the restore is refused anyway.
  if (!mayBeLost && layout.mayHaveData) return [];
  const changes = await omittedChanges(call, carillon, target.config, layout);
  if (changes.length + credentials.length === 0 || !await layout.hasData()) return [];
  if (await predates(call, carillon, target, head)) return [];
  // Its layout may be a later state of the backup's, which a pasted command must not undo.
  const mayBeNewer = (target.config?.version ?? 0) > (head.layout?.version ?? 0);
  const keepsLayout = mayBeNewer && layout.mayHaveData && !recordsLoss(target);
  const omissions = changes.length === 0 || keepsLayout ? [] : [{
    text: `Its layout is not the backup's: --layout restore will ${
      some(changes)
    }; --layout keep may store data in other regions`,
    flags: ["--layout", "restore", ...mayBeNewer && !call.on("dry-run") ? ["--dry-run"] : []],
  }];
  if (credentials.length === 0 || !await neverHad(call, carillon.admin, credentials)) return omissions;
  const names = some(credentials.map(({ name }) => name));
  return [...omissions, {
    text:
      `It lacks the backup's credentials: --credentials add restores ${names}; --credentials skip does not`,
    // A pasted command must not make production's tokens work at a test cluster.
    flags: mayBeLost ? ["--credentials", "add"] : [],
  }];
}

/** `overwrites`: how many of the keys exist. Only a dry run reads them. */
type Restored = Restore & { readonly overwrites: number };

async function restoreData(
  call: Call,
  carillon: Carillon,
  backup: Joined,
  { keep, isEmpty, only, homes, shardOf }: Pick<RestoreOptions, "keep" | "only" | "homes" | "shardOf"> & {
    readonly isEmpty: boolean;
  },
): Promise<Restored> {
  const [options, dryRun, withRetries] = [timeoutOf(call), call.on("dry-run"), retriesOn(call.runtime)];
  const { groups } = await carillon.status(options);
  const progress = new Progress(call, backup.head.bytes);
  let overwrites = 0;
  const kv = dryKv(
    async (key) => !isEmpty && await withRetries(() => carillon.kv.get(key, options)) !== null,
    () => overwrites++,
  );
  const write = (entries: readonly NewEntry[], keep: boolean): Promise<Written> =>
    dryRun
      ? writeSingly({ kv }, entries, { keep }, call.clock.unixMs)
      : writeEntries(carillon, entries, { keep, platform: call.runtime, ...options });
  const restoring: Restore = new Restore(carillon, {
    keep,
    partial: true,
    only,
    homes,
    shardOf,
    groups: groups.filter(({ spans }) => spans.length === 0).map(({ name }) => name),
    // Without the counter in the selection, other etcd keys may be in use.
    writeEntries: isEmpty && (only?.hasKey(binaryBytes(counterKey)) ?? true)
      ? advancingCounter(carillon, write)
      : (entries) => write(entries, keep),
    withRetries,
    dryRun,
    ...options,
    onProgress() {
      const { keys, records, bytes } = restoring.counts;
      return progress.show(`${keys} keys, ${records} records`, bytes);
    },
  });
  try {
    await interruptible(call, "the restore", () => restoring.run(backup.sections()));
  } catch (error) {
    throw dryRun ? error : stopped(error, restoring, keep);
  } finally {
    await progress.clear();
  }
  return Object.assign(restoring, { overwrites });
}

async function isTarget(call: Call, carillon: CarillonWithAdmin, group: string): Promise<boolean> {
  const prefix = call.text("prefix");
  if (prefix === undefined) return group === (call.text("group") ?? group);
  const options = timeoutOf(call);
  const [{ groups }, logs] = await Promise.all([
    carillon.admin.config(options),
    carillon.logs({ consistency: "local", ...options }),
  ]);
  return logs.some((log) => log.group === group && log.name.startsWith(prefix)) ||
    groups.some(({ name, keys }) =>
      name === group && keys.some((range) => overlap(range, prefixRange(prefix)))
    );
}

/** A file cannot name the earlier backup that has the data, as a location does. */
async function noteGivenUp({ output }: Call, { layout }: Head): Promise<void> {
  for (const { name, untilMs, isRestored } of layout?.lostGroups ?? []) {
    if (isRestored || untilMs === undefined) continue;
    await output.note(
      `! Group ${name} was given up before this backup. For its earlier data, restore an older backup ` +
        `with --group ${name} --existing keep`,
    );
  }
}

async function noteStale({ output }: Call, { staleKeys }: Joined): Promise<void> {
  if (!staleKeys?.numbers.size) return;
  const { numbers, ranges } = staleKeys;
  const where = ranges.length === 0 ? "" : `: ${ranges.map(rangeText).join(", ")}`;
  await output.note(
    `! The backup has ${
      count(numbers.size, "stale value")
    } from a group that had missed a move, which a restore skips. ` +
      `It may still bring back keys that were deleted after that move${where}`,
  );
}

async function verified(call: Call, input: Input): Promise<Joined> {
  const progress = new Progress(call, 0);
  try {
    return await input.verify((name, bytes) => progress.show(`verifying ${name}`, bytes));
  } finally {
    await progress.clear();
  }
}

/** Names a key or log, within `--prefix`. It guards against mixing the data of two clusters by mistake. */
async function someData(call: Call, carillon: Carillon): Promise<string | null> {
  const options = timeoutOf(call);
  const prefix = call.text("prefix");
  const [page, logs] = await Promise.all([
    carillon.kv.scan({ limit: 2, keysOnly: true, ...prefix !== undefined && { prefix }, ...options }),
    carillon.logs({ ...prefix === undefined && { limit: 1 }, ...options }),
  ]);
  const entry = page.entries.find(({ key }) => key !== counterKey);
  if (entry !== undefined) return `key ${JSON.stringify(entry.key)}`;
  const log = logs.find(({ name }) => name.startsWith(prefix ?? ""));
  return log === undefined ? null : `log "${log.name}"`;
}

/** Adds the progress so far to the error. */
function stopped(error: unknown, { counts: { keys, records } }: Restore, keep: boolean): unknown {
  if (!(error instanceof CarillonError)) {
    return error;
  }
  const { code } = error;
  const done = `${count(keys, "key")} and ${count(records, "record")} were written before`;
  return extended(error, { remark: `; ${done}` }, {
    outcome: keys + records === 0 ? error.outcome : code === "cancelled" ? "applied" : "unknown",
    // The repeated command needs the same flags, or it would keep the remaining keys unchanged.
    facts: { keys, records, ...(keep ? {} : { replaces: true }) },
  });
}

async function report(
  call: Call,
  { counts, problems, consumers, overwrites }: Restored,
  settings: object,
): Promise<number> {
  const [{ output }, isDry] = [call, call.on("dry-run")];
  const [restored, skipped] = isDry ? ["would restore", "would skip"] : ["restored", "skipped"];
  const { keys, records, logs, existing, ended, trimmed } = counts;
  const written = `${count(keys, "key")}, and ${count(records, "record")}`;
  for (const line of describeConsumers(consumers, isDry)) await output.note(line);
  const changed = consumers.length > 0 && { consumers };
  if (problems.size > 0) {
    const text = [...problems.values()].join("; ");
    const facts = { logs: [...problems.keys()], keys, records, existing, ...changed };
    if (isDry) {
      const remark = `. Everything else would be restored: ${written}; nothing was changed (dry run)`;
      throw errorFrom("exists-differently", { action: "restore every log", text, remark }, { facts });
    }
    throw new CarillonError("exists-differently", `${text}. Everything else was restored: ${written}`, {
      outcome: "applied",
      facts,
    });
  }
  if (output.format !== "text") {
    const others = Object.entries({ overwrites, ended, trimmed }).filter(([, number]) => number > 0);
    await output.json({
      ...isDry && { dryRun: true },
      keys,
      logs,
      records,
      existing,
      ...Object.fromEntries(others),
      ...changed,
      ...settings,
    });
    return exits.fine;
  }
  await output.note([
    `${restored} ${written} in ${count(logs, "log")}`,
    overwrites === 0 ? "" : `; would overwrite ${count(overwrites, "existing key")}`,
    existing === 0
      ? ""
      : `; ${existing === 1 ? "1 key or record" : `${existing} keys and records`} already existed`,
    ended === 0 ? "" : `; ${skipped} ${count(ended, "expired key")}`,
    trimmed === 0 ? "" : `; ${skipped} ${count(trimmed, "record")} that retention has deleted`,
  ].join(""));
  if (isDry) await output.note("Nothing was changed (dry run)");
  return exits.fine;
}
