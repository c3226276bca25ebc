/** carillon kv revert: shows and undoes the changes to a range of keys since a time or position. */
import { CarillonError } from "../../../core/errors.ts";
import { reworded } from "../../../core/reasons.ts";
import type { Key, Kv, Reverted, RevertedKey } from "../../../services/api.ts";
import { interrupted, joined, stepKeysMax } from "../../../services/revert/steps.ts";
import { revertedData, revertedKeyData } from "../../formats/documents.ts";
import { storedRange } from "../../protocols/facades/deno/keys.ts";
import { shellWord } from "../../util/escape.ts";
import { count } from "../../util/units.ts";
import type { Call } from "../command.ts";
import { timeoutOf } from "../connect.ts";
import { preview } from "../io/content.ts";
import type { Connected } from "./on_node.ts";

/** A terminal gets this many keys of each action, so that a few deletions show among thousands of other changes. */
const shownMax = 10;
const previewLength = 24;
/** The flags that a printed command repeats. The token is left out, since output is often logged. */
const repeatedFlags = ["prefix", "start", "end", "deno", "url", "ca", "timeout"];

const verbs = { restored: "restore", recreated: "recreate", deleted: "delete", skipped: "skip" } as const;
const actions = Object.keys(verbs) as RevertedKey["action"][];
const reasons = {
  written: "written during the revert",
  expired: "its TTL has ended",
  lock: "belongs to a lock",
  lease: "has an etcd lease",
} as const;

export async function revert({ call, kv, output }: Connected): Promise<void> {
  const range = rangeOf(call);
  const moment = call.text("to") ?? call.fail('--to is required, such as --to "10m ago"');
  const dryRun = call.on("dry-run");
  const options = { ...timeoutOf(call), paged: true, insist: call.on("insist") };
  // A real run begins with a dry one, so that it knows its position before it writes.
  const first = await kv.revert(range, moment, { ...options, dryRun: true }).catch((error: unknown) => {
    const position = error instanceof CarillonError &&
      error.facts[error.code === "compacted" ? "oldest" : "to"];
    throw typeof position === "string"
      ? reworded(error as CarillonError, { next: commandFor(call, position, "--dry-run") })
      : error;
  });
  const { to } = first;
  const again = commandFor(call, to);
  if (!dryRun && first.cursor !== null) {
    await output.note(
      `This takes several transactions, so it is not atomic. ${
        offer(call, "If it is interrupted, repeat it", again)
      }`,
    );
  }
  const shown: RevertedKey[] = [];
  const skipped = new Map<string, number>();
  let done: Reverted | null = null;
  do {
    const cursor: string | undefined = done?.cursor ?? undefined;
    const step: Reverted = dryRun && done === null ? first : await kv.revert(range, to, {
      ...options,
      dryRun,
      ...cursor !== undefined && { cursor },
    }).catch((error: unknown) => {
      throw dryRun ? error : suggesting(interrupted(error, to, (done?.transactions ?? 0) > 0), again);
    });
    done = done === null ? step : joined(done, step);
    for (const { reason } of step.changes) {
      if (reason !== undefined) skipped.set(reasons[reason], (skipped.get(reasons[reason]) ?? 0) + 1);
    }
    if (output.format === "ndjson") {
      for (const change of step.changes) await output.json(revertedKeyData(change));
    } else if (output.human) {
      for (const action of actions) {
        const room = shownMax - shown.filter((one) => one.action === action).length;
        shown.push(...step.changes.filter((one) => one.action === action).slice(0, room));
      }
      await showProgress(call, done);
    } else if (output.format === "text") {
      await output.table(
        [],
        step.changes.map(({ action, key, reason }) => [verbs[action], key, reason ?? null]),
      );
    }
  } while (done.cursor !== null);
  if (done.skipped > 0) {
    const which = Array.from(skipped, ([reason, keys]) => `${count(keys, "key")} (${reason})`).join(", ");
    await output.note(`warning: the revert ${dryRun ? "would skip" : "skipped"} ${which}`);
  }
  if (output.format === "json") {
    return await output.json(revertedData({ ...done, changes: done.changes.slice(0, stepKeysMax) }));
  }
  if (shown.length > 0) await showKeys(call, kv, done, shown);
  const summary = summaryOf(call, done, shown.length, skipped.has(reasons.written));
  await (output.human ? output.line(summary) : output.note(summary));
}

export function rangeOf(call: Call): Parameters<Kv["revert"]>[0] {
  const [key] = call.operands;
  const [prefix, start, end, path] = ["prefix", "start", "end", "deno"].map((flag) => call.text(flag));
  const everything = call.on("everything");
  if (
    [key, prefix ?? start ?? end, path, everything || undefined].filter((one) => one !== undefined).length !==
      1
  ) {
    call.fail("specify either a KEY, a range (--prefix, --start, --end), --deno or --everything");
  }
  if (key !== undefined) return { key };
  if (everything) return { everything };
  if (path !== undefined) {
    const { from, to } = storedRange(path);
    return { start: from, end: to };
  }
  const bounds: [string, Key | undefined][] = Object.entries({ prefix, start, end });
  return Object.fromEntries(bounds.filter(([, bound]) => bound !== undefined));
}

/** The cursor returns to the start of the line, so that the result or an error overwrites it. */
async function showProgress({ system }: Call, done: Reverted): Promise<void> {
  if (done.cursor === null || !system.isTerminal("stderr")) return;
  await system.write("stderr", `${count(totalOf(done), "key")} so far\r`);
}

/** With their values before and after the revert. */
async function showKeys(call: Call, kv: Kv, done: Reverted, shown: readonly RevertedKey[]): Promise<void> {
  const valueAt = (key: Key, at: string): Promise<string | null> =>
    kv.get(key, { ...timeoutOf(call), at }).then((entry) => {
      if (entry === null) return null;
      const text = preview(entry.bytes());
      const short = text.length > previewLength ? `${text.slice(0, previewLength - 1)}…` : text || '""';
      return entry.expiresAtMs === undefined ? short : `${short} (TTL)`;
    }, () => "?");
  const rows = await Promise.all(actions.map(async (action) => {
    const own = shown.filter((one) => one.action === action);
    const listed = await Promise.all(own.map(async ({ key, keyBytes, reason }) => [
      verbs[action],
      key,
      await valueAt(keyBytes, done.from),
      reason === undefined
        ? action === "deleted" ? null : await valueAt(keyBytes, done.to)
        : `(${reasons[reason]})`,
    ]));
    const more = done[action] - own.length;
    return more === 0 ? listed : [...listed, [verbs[action], `… and ${more} more`, "", ""]];
  }));
  await call.output.table(["ACTION", "KEY", "BEFORE", "AFTER"], rows.flat());
  await call.output.line();
}

function summaryOf(call: Call, done: Reverted, shown: number, isPartial: boolean): string {
  const { to, toAtMs, transactions } = done;
  const when = toAtMs === undefined ? `position ${to}` : new Date(toAtMs).toISOString();
  if (totalOf(done) === 0) return `Nothing to revert: no key differs from what it was at ${when}.`;
  const dryRun = call.on("dry-run");
  const counts = actions.filter((action) => done[action] > 0)
    .map((action) => `${dryRun ? verbs[action] : action} ${count(done[action], "key")}`).join(", ");
  if (transactions === 0) return `Nothing ${dryRun ? "would be" : "was"} reverted to ${when}: ${counts}.`;
  const how = transactions === 1 && !isPartial
    ? "atomically"
    : `in ${count(transactions, "transaction")}, not atomically`;
  if (!dryRun) {
    return `${isPartial ? "Partly reverted" : "Reverted"} to ${when}, ${how}: ${counts}.\n${
      offer(call, "To undo this", commandFor(call, done.from))
    }`;
  }
  const isCut = call.output.human && shown < totalOf(done);
  return [
    `Dry run: reverting to ${when} would ${counts}, ${how}.`,
    ...isCut ? [offer(call, "To list all keys", `${commandFor(call, to, "--dry-run")} | less`)] : [],
    offer(call, "To apply it", commandFor(call, to)),
  ].join("\n");
}

function totalOf(done: Reverted): number {
  return actions.reduce((sum, action) => sum + done[action], 0);
}

function offer(call: Call, purpose: string, command: string): string {
  return `${purpose}${call.text("token") === undefined ? "" : " (add your --token)"}:\n  ${command}`;
}

/** This command, with a position in place of `--to`. */
function commandFor(call: Call, to: string, ...more: string[]): string {
  const flags = repeatedFlags.flatMap((name) => {
    const value = call.text(name);
    return value === undefined ? [] : `--${name}${value.startsWith("-") ? "=" : " "}${shellWord(value)}`;
  });
  if (call.on("everything")) flags.unshift("--everything");
  if (call.on("insist")) flags.push("--insist");
  const words = [...flags, "--to", to, ...more];
  const [key] = call.operands;
  if (key?.startsWith("-")) words.push("--", shellWord(key));
  else if (key !== undefined) words.unshift(shellWord(key));
  return `carillon kv revert ${words.join(" ")}`;
}

/** failure.ts prints the command on a line of its own. */
function suggesting(error: unknown, command: string): unknown {
  if (
    !(error instanceof CarillonError) ||
    error.outcome === "none" && !["compacted", "check-failed"].includes(error.code)
  ) {
    return error;
  }
  return reworded(error, { next: command });
}
