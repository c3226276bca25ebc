/** Restores the quota rules of a backup, and prints the command for each that it does not. */
import { CarillonError } from "../../../core/errors.ts";
import { extended } from "../../../core/reasons.ts";
import type { Admin } from "../../admin/api.ts";
import type { Settings } from "../../backups/file/layout.ts";
import { retriesOn } from "../../backups/restore/retry.ts";
import { count } from "../../util/units.ts";
import { setCommand } from "../access/quotas.ts";
import type { Call } from "../command.ts";
import { timeoutOf } from "../connect.ts";
import type { CredentialsMode } from "./restore_credentials.ts";

/** `report` changes nothing. */
type QuotaMode = CredentialsMode | "report";

/** Patterns. */
export interface QuotasResult {
  readonly restored: readonly string[];
  readonly skipped: readonly string[];
}

/** Tokens never return without their limits. Otherwise a cluster that is in use may lack a rule on purpose. */
export async function quotaModeOf(
  { quotas }: Settings,
  asked: CredentialsMode | undefined,
  isWhole: boolean,
  isInUse: () => Promise<boolean>,
): Promise<QuotaMode> {
  if (quotas === undefined) return "skip";
  return asked ?? (!isWhole ? "skip" : await isInUse() ? "report" : "add");
}

/** Returns undefined if there is nothing to tell. */
export async function restoreQuotas(
  call: Call,
  admin: Admin,
  { quotas: saved }: Settings,
  mode: QuotaMode,
): Promise<QuotasResult | undefined> {
  if (mode === "skip") return undefined;
  if (!saved) {
    await call.output.note("! The node could not read the quotas for this backup, so set them again");
    return undefined;
  }
  const retry = retriesOn(call.runtime);
  const dryRun = call.on("dry-run");
  const restored: string[] = [];
  let differing = saved;
  try {
    const { quotas } = await retry(() => admin.quotas({ ...timeoutOf(call), local: mode === "report" }));
    const stored = new Map(quotas.map((rule) => [rule.pattern, setCommand(rule)]));
    differing = saved.filter((rule) => stored.get(rule.pattern) !== setCommand(rule));
    for (const { pattern, ...quota } of differing) {
      if (mode === "report" || mode === "add" && stored.has(pattern)) continue;
      const set = (more = {}): Promise<unknown> =>
        retry(() => admin.setQuota(pattern, quota, { ...timeoutOf(call), dryRun, ...more }));
      // Only after a refusal, since nodes of 0.5.0 do not know these options.
      await set().catch((error) =>
        error?.facts?.option ? set({ replace: true, insist: true }) : Promise.reject(error)
      );
      restored.push(pattern);
    }
  } catch (error) {
    if (!(error instanceof CarillonError)) throw error;
    if (!["bad-request", "forbidden", "too-large"].includes(error.code)) {
      const remark = "; the data was restored, but the quotas and credentials may not be";
      throw extended(error, { remark }, { outcome: "unknown" });
    }
    await call.output.note(`! ${error.message}`);
  }
  if (restored.length > 0) {
    await call.output.note(`${dryRun ? "would restore" : "restored"} ${count(restored.length, "quota")}`);
  }
  const skipped = differing.filter(({ pattern }) => !restored.includes(pattern));
  for (const rule of skipped) {
    await call.output.note(
      `! A quota of the backup is not restored. To set it: ${
        setCommand(rule).replace(" set ", " set --replace ")
      }`,
    );
  }
  return differing.length === 0 ? undefined : { restored, skipped: skipped.map(({ pattern }) => pattern) };
}
