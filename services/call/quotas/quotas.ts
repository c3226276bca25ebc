/** The quotas of one node. */
import type { QuotaRule } from "../../api/quota.ts";
import { QuotaRules } from "./rules.ts";

export class Quotas {
  rules: QuotaRules = new QuotaRules([]);

  /** Replaces all rules. Their patterns must be valid. */
  setRules(rules: readonly QuotaRule[]): void {
    this.rules = new QuotaRules(rules);
  }
}
