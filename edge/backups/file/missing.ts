/** Describes what a partial backup lacks. */
import { errorFrom } from "../../../core/reasons.ts";
import type { Missing, MissingKeys, Undecided } from "../../../services/backup/missing.ts";
import type { NamedKey } from "../../../services/memory/text.ts";
import type { Head } from "./content.ts";

/** `--json` lists all names. */
const namesMax = 10;

/** Returns one line per kind of missing data. */
export function describeMissing({ groups, keys, logs, undecided, unlistedLogs }: Missing): readonly string[] {
  return [
    ...listed("group", groups),
    ...keys.map((range) => `${describeRange(range)} (${range.group})`),
    ...listed("log", logs.map(({ name, group }) => `${name} (${group})`)),
    ...undecided === undefined ? [] : [describeUndecided(undecided)],
    ...unlistedLogs ? ["logs unknown to the node, because the log catalog was unreachable"] : [],
  ];
}

/** Throws `check-failed` for a partial backup. */
export function refusePartial({ missing }: Pick<Head, "missing">): void {
  if (missing === undefined) return;
  throw errorFrom("check-failed", {
    action: "restore this backup without --partial",
    text: `it lacks ${describeMissing(missing).join("; ")}`,
    remark: "; nothing was written",
  }, { facts: { missing, partial: true } });
}

function describeUndecided({ by, keys, ranges, logs }: Undecided): string {
  const touched = [
    ...listed("key", keys.map(describeKey)),
    ...ranges.slice(0, namesMax).map(describeRange),
    ...listed("log", logs.map(({ name }) => name)),
  ];
  const waiting = listed("group", by).map((groups) => `, which wait for ${groups},`).join("");
  return `undecided writes${waiting} to ${touched.join(" and ")}`;
}

function listed(noun: string, names: readonly string[]): readonly string[] {
  if (names.length === 0) return [];
  const more = names.length > namesMax ? ` and ${names.length - namesMax} more` : "";
  return [`${noun}${names.length === 1 ? "" : "s"} ${names.slice(0, namesMax).join(", ")}${more}`];
}

function describeRange({ start, end }: MissingKeys): string {
  const from = "key" in start && start.key === "" ? "" : ` from ${describeKey(start)}`;
  const before = end === undefined ? "" : ` before ${describeKey(end)}`;
  return from === "" && before === "" ? "all keys" : `keys${from}${before}`;
}

function describeKey(key: NamedKey): string {
  return "key" in key ? JSON.stringify(key.key) : `${key.key64} (base64url)`;
}
