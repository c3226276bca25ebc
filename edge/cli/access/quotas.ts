/** carillon quota set, ls and rm. */
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom, reworded } from "../../../core/reasons.ts";
import type { Quota, QuotaRule } from "../../../services/api/quota.ts";
import { shellWord } from "../../util/escape.ts";
import { bytesText } from "../../util/units.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";

export function set(call: Call): Promise<number> {
  if (call.on("local-logs") && call.on("logs-anywhere")) {
    call.fail("give either --local-logs or --logs-anywhere");
  }
  const quota: Quota = {
    keys: call.number("keys"),
    bytes: sizeOf(call, "bytes"),
    keyMemory: sizeOf(call, "key-memory"),
    logs: call.number("logs"),
    ranges: call.number("ranges"),
    localLogs: call.on("logs-anywhere") ? false : call.on("local-logs") || undefined,
  };
  if (flagsOf(quota) === "") call.fail("give at least one limit, such as --bytes 100MiB");
  const dryRun = call.on("dry-run");
  return withNode(call, async ({ admin }) => {
    const options = { ...timeoutOf(call), dryRun, replace: call.on("replace"), insist: call.on("insist") };
    const rule = await admin.setQuota(call.operands[0]!, quota, options).catch((error: unknown) => {
      if (!(error instanceof CarillonError) || error.facts["option"] === undefined) throw error;
      const old = error.facts["rule"] as QuotaRule | undefined;
      const given = Object.fromEntries(Object.entries(quota).filter(([, limit]) => limit !== undefined));
      throw reworded(error, {
        remark: old
          ? "; to remove those limits, add --replace. Nothing was changed"
          : ", or add --insist. Nothing was changed",
        ...old && { next: setCommand({ ...old, ...given }) + (dryRun ? " --dry-run" : "") },
      });
    });
    const what = `the quota of ${JSON.stringify(rule.pattern)} to ${flagsOf(rule)}`;
    if (call.output.format !== "text") await call.output.json(rule);
    else await call.output.note(dryRun ? `Would set ${what}; nothing was changed` : `Set ${what}`);
    return exits.fine;
  });
}

export function list(call: Call): Promise<number> {
  const { output } = call;
  const size = (bytes: number | undefined): string | number | null =>
    bytes === undefined ? null : output.human ? bytesText(bytes) : bytes;
  return withNode(call, async ({ admin }) => {
    const { quotas } = await admin.quotas({ ...timeoutOf(call), local: call.on("local") });
    if (output.format === "json") await output.json({ quotas });
    else if (output.format === "ndjson") { for (const rule of quotas) await output.json(rule); }
    else {
      await output.table(
        ["PATTERN", "KEYS", "BYTES", "KEY MEMORY", "LOGS", "RANGES", "NEW LOGS"],
        quotas.map(({ pattern, keys = null, bytes, keyMemory, logs = null, ranges = null, localLogs }) => {
          const newLogs = localLogs === undefined ? null : localLogs ? "local" : "anywhere";
          return [pattern, keys, size(bytes), size(keyMemory), logs, ranges, newLogs];
        }),
      );
    }
    return exits.fine;
  });
}

export function remove(call: Call): Promise<number> {
  const [pattern, dryRun] = [call.operands[0]!, call.on("dry-run")];
  const what = `the quota of ${JSON.stringify(pattern)}`;
  return withNode(call, async ({ admin }) => {
    const result = await admin.deleteQuota(pattern, { ...timeoutOf(call), dryRun });
    if (!result.existed) {
      throw errorFrom("not-found", {
        action: `delete ${what}`,
        text: "no rule has this pattern",
        next: "carillon quota ls",
      });
    }
    if (call.output.format !== "text") await call.output.json(result);
    else await call.output.note(dryRun ? `Would delete ${what}; nothing was changed` : `Deleted ${what}`);
    return exits.fine;
  });
}

/** The command that sets this rule. */
export function setCommand(rule: QuotaRule): string {
  return `carillon quota set ${flagsOf(rule)} ${rule.pattern.startsWith("-") ? "-- " : ""}${
    shellWord(rule.pattern)
  }`;
}

function flagsOf({ keys, bytes, keyMemory, logs, ranges, localLogs }: Quota): string {
  return Object.entries({ keys, bytes, "key-memory": keyMemory, logs, ranges })
    .flatMap(([name, limit]) => limit === undefined ? [] : `--${name} ${limit}`)
    .concat(localLogs === undefined ? [] : localLogs ? "--local-logs" : "--logs-anywhere").join(" ");
}

/** Parses `4096`, `100MB` or `1.5GiB` into bytes. */
function sizeOf(call: Call, name: string): number | undefined {
  const text = call.text(name);
  if (text === undefined) return undefined;
  const [, amount, unit = "b", binary] = /^(\d+(?:\.\d+)?) ?(?:([kmgt])(i)?)?b?$/.exec(text.toLowerCase()) ??
    [];
  const bytes = Math.round(Number(amount) * (binary ? 1_024 : 1_000) ** "bkmgt".indexOf(unit));
  return Number.isSafeInteger(bytes)
    ? bytes
    : call.fail(`--${name} must be a size such as 4096, 100MB or 2GiB, not "${text}"`);
}
