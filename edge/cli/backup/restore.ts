/** carillon backup restore: restores a backup into a running cluster of any topology. */
import { CarillonError, restated } from "../../../core/errors.ts";
import type { KeyRange } from "../../../core/topology.ts";
import type { Carillon } from "../../../services/api.ts";
import { contains, overlap } from "../../../services/machines/keys.ts";
import { counterKey } from "../../../services/machines/kv/etcd_layout.ts";
import { binaryBytes, binaryString } from "../../../services/memory/bytes.ts";
import { textBinary } from "../../../services/memory/text.ts";
import type { CarillonWithAdmin } from "../../admin/api.ts";
import { rangeText } from "../../cluster/keys.ts";
import { prefixRange } from "../../cluster/prefixes.ts";
import { quoted } from "../../cluster/refusals.ts";
import type { NewEntry } from "../../protocols/formats/entries.ts";
import { advancingCounter } from "../../storage/backup/etcd_counter.ts";
import { refusePartial } from "../../storage/backup/missing.ts";
import type { Joined } from "../../storage/backup/parts.ts";
import { some } from "../../storage/backup/plan.ts";
import { Restore, type RestoreOptions, type Selection } from "../../storage/backup/restore.ts";
import { retriesOn } from "../../storage/backup/retry.ts";
import { writeEntries, type Written } from "../../storage/backup/write_entries.ts";
import { announceRestore, checkCluster } from "./restore_check.ts";
import { type CredentialsMode, hasRevoked, restoreCredentials } from "./restore_credentials.ts";
import { type LayoutMode, restoreLayout } from "./restore_layout.ts";
import { noteMissing } from "./save.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";
import { undatedNote } from "./import.ts";
import { type Input, withInput } from "./locations.ts";
import { interruptible } from "../io/interruptible.ts";
import { Progress } from "../io/progress.ts";
import { count } from "../io/units.ts";

export function restore(call: Call): Promise<number> {
  return withInput(call, (input) => restoreFrom(call, input));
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
  if (call.on("dry-run")) flags.push("--dry-run");
  try {
    return await withNode(call, (carillon) => restoreInto(call, carillon, input, request, flags));
  } catch (error) {
    const onlyGroup = call.text("group");
    if (!(error instanceof CarillonError)) throw error;
    throw restated(error, error.message, {
      facts: { ...onlyGroup && { onlyGroup }, ...flags.length > 0 && { flags } },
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
  const { existing, partial } = request;
  // A damaged file is refused before anything is written. A pipe can be read only once.
  const backup = await verified(call, input);
  const { head } = backup;
  if (!partial) refusePartial(head);
  const only = await selection(call, carillon, backup);
  const prefix = call.text("prefix");
  if (prefix !== undefined && backup.logs !== undefined) await refuseAbsent(backup, only!, prefix);
  let found: Promise<string | null> | undefined;
  // With --existing, a group that is down must not stop the restore of the others.
  const hasData = (): Promise<boolean> =>
    (found ??= someData(call, carillon)).then(
      (one) => one !== null,
      (error) => existing !== undefined || Promise.reject(error),
    );
  if (existing === undefined && await hasData()) {
    const where = prefix === undefined ? "" : " with this prefix";
    throw new CarillonError(
      "check-failed",
      `Cannot restore into this cluster: it has data${where}, such as ${await found}; nothing was written`,
      { facts: partial ? { partial } : {} },
    );
  }
  // In a cluster that is in use, a credential that is absent may have been revoked.
  const addsCredentials = request.credentials === undefined && only === undefined &&
    Boolean(head.credentials?.length) && !await hasData() &&
    !await hasRevoked(call, carillon.admin, head.credentials!);
  if (addsCredentials) flags.push("--credentials", "add");
  const layout = await interruptible(call, "the restore", () =>
    restoreLayout(call, carillon, {
      saved: head.layout,
      ranges: only?.ranges,
      logs: backup.logs?.filter((log) => only?.hasLog(log) ?? true),
      mode: request.layout,
      mayHaveData: existing !== undefined,
      hasData,
    }));
  if (!call.on("dry-run")) {
    await announceRestore(call, carillon, head, existing === undefined && prefix === undefined);
  }
  const restoring = call.on("dry-run")
    ? null
    : await restoreData(call, carillon, backup, request, only, layout.homes);
  await noteMissing(call, head.missing);
  await noteStale(call, backup);
  const mode = addsCredentials ? "add" : request.credentials ?? (only === undefined ? "report" : "skip");
  const credentials = await restoreCredentials(call, carillon.admin, head, mode);
  const { changes, relocations, differences } = layout;
  const settings = {
    ...changes.length + relocations.length + differences.length > 0 &&
      { layout: { changes, relocations, differences } },
    ...credentials && { credentials },
  };
  if (restoring?.problems.size === 0) {
    await checkCluster(call, carillon.admin, (group) => isTarget(call, carillon, group));
  }
  if (restoring !== null) return await report(call, restoring, settings);
  if (call.output.format !== "text") await call.output.json({ dryRun: true, ...settings });
  else await call.output.note("Nothing was changed (dry run)");
  return exits.fine;
}

async function restoreData(
  call: Call,
  carillon: Carillon,
  backup: Joined,
  { existing, partial }: Request,
  only: Selection | undefined,
  homes: RestoreOptions["homes"],
): Promise<Restore> {
  const keep = existing !== "replace";
  const options = timeoutOf(call);
  const { groups } = await carillon.status(options);
  const progress = new Progress(call, backup.head.bytes);
  const write = (entries: readonly NewEntry[], keep: boolean): Promise<Written> =>
    writeEntries(carillon, entries, { keep, clock: call.runtime.clock, ...options });
  const restoring: Restore = new Restore(carillon, {
    keep,
    partial,
    only,
    homes,
    groups: groups.filter(({ spans }) => spans.length === 0).map(({ name }) => name),
    // Without the counter in the selection, other etcd keys may be in use.
    writeEntries: existing === undefined && (only?.hasKey(binaryBytes(counterKey)) ?? true)
      ? advancingCounter(carillon, write)
      : (entries) => write(entries, keep),
    withRetries: retriesOn(call.runtime.clock),
    ...options,
    onProgress() {
      const { keys, records, bytes } = restoring.counts;
      return progress.show(`${keys} keys, ${records} records`, bytes);
    },
  });
  try {
    await interruptible(call, "the restore", () => restoring.run(backup.sections()));
  } catch (error) {
    throw stopped(error, restoring, keep);
  } finally {
    await progress.clear();
  }
  return restoring;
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

/** The rest of the backup would bring back what has been deleted elsewhere since. */
async function selection(
  call: Call,
  carillon: CarillonWithAdmin,
  backup: Joined,
): Promise<Selection & { readonly ranges: readonly KeyRange[] } | undefined> {
  const [group, prefix] = [call.text("group"), call.text("prefix")];
  if (prefix !== undefined) return within([prefixRange(prefix)], ({ name }) => name.startsWith(prefix));
  if (group === undefined) return undefined;
  const { groups } = await carillon.admin.config(timeoutOf(call));
  const keys = groups.find(({ name }) => name === group)?.keys;
  if (keys === undefined) {
    const names = groups.map(({ name }) => name).join(", ");
    throw new CarillonError(
      "bad-request",
      `Cannot restore group ${JSON.stringify(group)}: the groups are ${names}; nothing was written`,
    );
  }
  // A local list does not fail while another group is down.
  const logs = await carillon.logs({ consistency: "local", ...timeoutOf(call) });
  const homes = new Map(logs.map((log) => [log.name, log.group]));
  const absent = backup.logs?.filter((log) => log.group !== group && !homes.has(log.name)) ?? [];
  if (absent.length > 0) {
    await call.output.note(
      `! Skipping ${
        count(absent.length, "log")
      } that the backup has in other groups, and the cluster does not list: ${
        some(absent.map(({ name }) => name))
      }. If one had moved to group ${group}, create it there and repeat the restore; try: carillon log create ${
        quoted(absent[0]!.name)
      } --group ${quoted(group)}`,
    );
  }
  return within(keys, (log) => log.group === group || homes.get(log.name) === group);
}

/** A mistyped prefix must not look like a restored tenant, or change the layout. */
async function refuseAbsent(backup: Joined, only: Selection, prefix: string): Promise<void> {
  if (backup.logs!.some(only.hasLog)) return;
  for await (const section of backup.sections()) {
    if (section.kind === "keys" && section.content.some(({ key }) => only.hasKey(key))) return;
  }
  const hint = prefix.endsWith("*") ? ' (a prefix takes no "*")' : "";
  throw new CarillonError(
    "bad-request",
    `Cannot restore the prefix ${
      JSON.stringify(prefix)
    }: the backup has no key or log with it${hint}; nothing was written`,
  );
}

function within(
  ranges: readonly KeyRange[],
  hasLog: Selection["hasLog"],
): Selection & { readonly ranges: readonly KeyRange[] } {
  const binary = ranges.map(({ from, to }) => ({
    from: textBinary(from),
    to: to === null ? null : textBinary(to),
  }));
  return { ranges, hasLog, hasKey: (key) => binary.some((range) => contains(range, binaryString(key))) };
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
function stopped(error: unknown, { counts: { keys, records }, missing }: Restore, keep: boolean): unknown {
  if (!(error instanceof CarillonError) || error.code === "check-failed" && "missing" in error.facts) {
    return error;
  }
  const { code, message } = error;
  const done = `${count(keys, "key")} and ${count(records, "record")} were written before`;
  return restated(error, `${message}; ${done}`, {
    outcome: keys + records === 0 ? error.outcome : code === "cancelled" ? "applied" : "unknown",
    // The repeated command needs the same flags, or it would keep the remaining keys unchanged.
    facts: { keys, records, ...(keep ? {} : { replaces: true }), ...missing && { partial: true } },
  });
}

async function report(
  { output }: Call,
  { counts, problems, missing }: Restore,
  settings: object,
): Promise<number> {
  const { keys, records, logs, existing, ended, trimmed, undated } = counts;
  const written = `${count(keys, "key")}, and ${count(records, "record")}`;
  if (problems.size > 0) {
    throw new CarillonError(
      "exists-differently",
      `${[...problems.values()].join("; ")}. Everything else was restored: ${written}`,
      { outcome: "applied", facts: { logs: [...problems.keys()], keys, records, existing } },
    );
  }
  if (output.format !== "text") {
    const others = Object.entries({ ended, trimmed, undated }).filter(([, number]) => number > 0);
    await output.json({
      keys,
      logs,
      records,
      existing,
      ...Object.fromEntries(others),
      ...missing && { missing },
      ...settings,
    });
    return exits.fine;
  }
  await output.note([
    `restored ${written} in ${count(logs, "log")}`,
    existing === 0
      ? ""
      : `; ${existing === 1 ? "1 key or record" : `${existing} keys and records`} already existed`,
    ended === 0 ? "" : `; skipped ${count(ended, "expired key")}`,
    trimmed === 0 ? "" : `; skipped ${count(trimmed, "record")} that retention has deleted`,
    undatedNote(undated),
  ].join(""));
  return exits.fine;
}
