/** carillon backup restore: restores a backup into a running cluster of any topology. */
import { CarillonError, restated } from "../../../core/errors.ts";
import type { Carillon } from "../../../services/api.ts";
import { contains } from "../../../services/machines/keys.ts";
import { counterKey } from "../../../services/machines/kv/etcd_layout.ts";
import { binaryString } from "../../../services/memory/bytes.ts";
import { textBinary } from "../../../services/memory/text.ts";
import type { Admin } from "../../admin/api.ts";
import type { NewEntry } from "../../protocols/formats/entries.ts";
import { advancingCounter } from "../../storage/backup/etcd_counter.ts";
import { refusePartial } from "../../storage/backup/missing.ts";
import { type BackupSource, type Joined, joinParts } from "../../storage/backup/parts.ts";
import { Restore, type RestoreOptions } from "../../storage/backup/restore.ts";
import { retriesOn } from "../../storage/backup/retry.ts";
import { writeEntries, type Written } from "../../storage/backup/write_entries.ts";
import { noteMissing } from "./save.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";
import { undatedNote } from "./import.ts";
import { withSources } from "./locations.ts";
import { interruptible } from "../io/interruptible.ts";
import { Progress } from "../io/progress.ts";
import { count } from "../io/units.ts";

export function restore(call: Call): Promise<number> {
  return withSources(call, (sources) => restoreFrom(call, sources));
}

/** `sources`: one backup, or its parts. */
export async function restoreFrom(call: Call, sources: readonly BackupSource[]): Promise<number> {
  const onlyGroup = call.text("group");
  try {
    return await restoreParts(call, sources);
  } catch (error) {
    if (onlyGroup === undefined || !(error instanceof CarillonError)) throw error;
    // A suggested command needs the flag too, or it would restore the other groups.
    throw restated(error, error.message, { facts: { onlyGroup } });
  }
}

async function restoreParts(call: Call, sources: readonly BackupSource[]): Promise<number> {
  const existing = call.choice("existing", ["keep", "replace"]);
  const partial = call.on("partial");
  return await withNode(call, async (carillon) => {
    // A damaged file is refused before anything is written. A pipe can be read only once.
    const backup = await verified(call, sources);
    if (!partial) refusePartial(backup.head);
    if (existing === undefined) await refuseData(call, carillon, partial);
    const keep = existing !== "replace";
    const options = timeoutOf(call);
    const { groups } = await carillon.status(options);
    const progress = new Progress(call, backup.head.bytes);
    const write = (entries: readonly NewEntry[], keep: boolean): Promise<Written> =>
      writeEntries(carillon, entries, { keep, clock: call.runtime.clock, ...options });
    const restoring: Restore = new Restore(carillon, {
      keep,
      partial,
      only: await selection(call, carillon.admin),
      groups: groups.filter(({ spans }) => spans.length === 0).map(({ name }) => name),
      writeEntries: existing === undefined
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
      await interruptible(
        call,
        "the restore",
        () => restoring.run(backup.sections()),
      );
    } catch (error) {
      throw stopped(error, restoring, keep);
    } finally {
      await progress.clear();
    }
    await noteMissing(call, restoring.missing);
    return await report(call, restoring);
  });
}

async function verified(call: Call, sources: readonly BackupSource[]): Promise<Joined> {
  const progress = new Progress(call, 0);
  try {
    return await joinParts(sources, (name, bytes) => progress.show(`verifying ${name}`, bytes));
  } finally {
    await progress.clear();
  }
}

/** The other groups' part of the backup would bring back what has been deleted there since. */
async function selection(call: Call, admin: Admin): Promise<RestoreOptions["only"]> {
  const group = call.text("group");
  if (group === undefined) return undefined;
  const { groups } = await admin.config(timeoutOf(call));
  const keys = groups.find(({ name }) => name === group)?.keys;
  if (keys === undefined) {
    const names = groups.map(({ name }) => name).join(", ");
    throw new CarillonError(
      "bad-request",
      `Cannot restore group ${JSON.stringify(group)}: the groups are ${names}; nothing was written`,
    );
  }
  const ranges = keys.map(({ from, to }) => ({
    from: textBinary(from),
    to: to === null ? null : textBinary(to),
  }));
  return { group, hasKey: (key) => ranges.some((range) => contains(range, binaryString(key))) };
}

/** Guards against mixing the data of two clusters by mistake. */
async function refuseData(call: Call, carillon: Carillon, partial: boolean): Promise<void> {
  const options = timeoutOf(call);
  const [page, logs] = await Promise.all([
    carillon.kv.scan({ limit: 2, keysOnly: true, ...options }),
    carillon.logs({ limit: 1, ...options }),
  ]);
  const entry = page.entries.find(({ key }) => key !== counterKey);
  const found = entry !== undefined
    ? `key ${JSON.stringify(entry.key)}`
    : logs[0] !== undefined
    ? `log "${logs[0].name}"`
    : null;
  if (found === null) return;
  throw new CarillonError(
    "check-failed",
    `Cannot restore into this cluster: it has data, such as ${found}; nothing was written`,
    { facts: partial ? { partial } : {} },
  );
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

async function report({ output }: Call, { counts, problems, missing }: Restore): Promise<number> {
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
    });
    return exits.fine;
  }
  await output.note([
    `restored ${written} in ${count(logs, "log")}`,
    existing === 0 ? "" : `; ${existing} keys and records already existed`,
    ended === 0 ? "" : `; skipped ${count(ended, "expired key")}`,
    trimmed === 0 ? "" : `; skipped ${count(trimmed, "record")} that retention has deleted`,
    undatedNote(undated),
  ].join(""));
  return exits.fine;
}
