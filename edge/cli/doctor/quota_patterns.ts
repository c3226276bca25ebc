/** Finds the stored quota rules whose pattern has a likely slip, and so limits nobody. */
import { CarillonError } from "../../../core/errors.ts";
import { slipIn } from "../../../services/call/quotas/slips.ts";
import type { Admin } from "../../admin/api.ts";
import { type Finding, warning } from "./findings.ts";
import { operand } from "./shares.ts";

export async function patternFindings(admin: Pick<Admin, "quotas">, urlFlag: string): Promise<Finding[]> {
  try {
    const { quotas } = await admin.quotas({ timeoutMs: 2_000 });
    return quotas.flatMap(({ pattern }) => {
      const slip = slipIn(pattern);
      const remedy = `to delete it: carillon quota rm${urlFlag} ${operand(pattern)}`;
      return slip === null ? [] : [warning("quotas", `the quota of ${slip}`, remedy)];
    });
  } catch (error) {
    if (!(error instanceof CarillonError)) throw error;
    // The node is cut off, or the token may not read the rules.
    return [];
  }
}
