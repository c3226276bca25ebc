/** Administers the quota rules at the node in this process. */
import { CarillonError } from "../../core/errors.ts";
import { errorFrom } from "../../core/reasons.ts";
import { effectsOf } from "../../services/call/effects.ts";
import { parsePattern } from "../../services/call/quotas/rules.ts";
import { slipIn } from "../../services/call/quotas/slips.ts";
import type { StoreCallOptions } from "../security/credentials/store.ts";
import type { QuotaStore } from "../security/quota_store.ts";
import type { AdminService, ChangeOptions } from "./api.ts";
import { quotaLimits } from "./quota_schemas.ts";

export interface QuotaSources {
  /** Absent without a configuration group. */
  readonly quotaStore?: QuotaStore | undefined;
}

export function quotaAdmin(
  { quotaStore }: QuotaSources,
): Pick<AdminService, "quotas" | "setQuota" | "deleteQuota"> {
  return {
    quotas: async ({ local = false, signal } = {}) => ({
      quotas: await quotaStore?.list(local, signal) ?? [],
    }),
    async setQuota(pattern, quota, options = {}) {
      const action = `set the quota of ${JSON.stringify(parsePattern(pattern))}`;
      const remark = ". Nothing was changed";
      const names = Object.keys(quotaLimits.entries) as (keyof typeof quota)[];
      const limits = names.filter((name) => quota[name] !== undefined).map((name) => [name, quota[name]]);
      if (limits.length === 0) {
        throw errorFrom("bad-request", {
          action,
          text: `it needs at least one of ${names.join(", ")}`,
          remark,
        });
      }
      const slip = options.insist ? null : slipIn(pattern);
      if (slip !== null) {
        throw errorFrom(
          "bad-request",
          { action, text: slip, remark: `, or \`insist\` on this one${remark}` },
          {
            facts: { field: "pattern", option: "insist" },
          },
        );
      }
      if (quotaStore === undefined) {
        throw new CarillonError("config", `Cannot ${action}: this cluster has no configuration group`);
      }
      const rule = { pattern, ...Object.fromEntries(limits) };
      await quotaStore.change(pattern, rule, callOf(options), (old) => {
        const dropped = names.filter((name) => old[name] !== undefined && quota[name] === undefined);
        if (dropped.length === 0 || options.replace) return;
        throw errorFrom("bad-request", {
          action,
          text: `its rule also has ${dropped.map((name) => `${name} ${old[name]}`).join(", ")}`,
          remark: `; give those limits too, or remove them with \`replace\`${remark}`,
        }, { facts: { option: "replace", rule: old } });
      });
      return rule;
    },
    async deleteQuota(pattern, options = {}) {
      parsePattern(pattern);
      return { existed: await quotaStore?.change(pattern, null, callOf(options)) ?? false };
    },
  };
}

function callOf(options: ChangeOptions): StoreCallOptions {
  return { signal: options.signal, dryRun: options.dryRun, effects: effectsOf(options) };
}
