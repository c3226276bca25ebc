/** What an erase costs others than its tenant, as fields of its result. The warnings name no partition, since any caller gets them. */
import type { Reason } from "../../../core/reasons.ts";
import type { Erased } from "../../../services/api.ts";

export interface Impact {
  /** The prefix had a partition of a state machine. */
  readonly hasPartitions: boolean;
  /** The first few, and the number of all. */
  readonly partners: readonly string[];
  readonly partnerCount: number;
  /** The log of a partner had no room for the report of the erase. */
  readonly hasUntold?: boolean;
  /** A partner lacks a value that another partition has used, and no longer has. */
  readonly hasUndecided?: boolean;
}

const partnersMax = 100;

export function withPartners(impact: Impact, more: readonly string[]): Impact {
  const all = [...new Set([...impact.partners, ...more])].sort();
  const partnerCount = Math.max(impact.partnerCount, all.length);
  return { ...impact, partners: all.slice(0, partnersMax), partnerCount };
}

/** `isComplete`: all partitions have been searched for partners. */
export function describeImpact(
  impact: Impact | undefined,
  isComplete = true,
): Pick<Erased, "partners" | "warnings"> {
  const { partners = [], partnerCount = 0, hasUntold, hasUndecided } = impact ?? {};
  const warnings: Reason[] = [];
  if (partnerCount > 0) {
    warnings.push({
      kind: "has-partners",
      text: `${partnerCount} ${partnerCount === 1 ? "partition" : "partitions"} outside the prefix ` +
        `${partnerCount === 1 ? "has" : "have"} an unfinished command with one under it; ` +
        "after the erase, such a command gets undefined for the values that have not arrived",
    });
  }
  if (hasUntold) {
    warnings.push({
      kind: "has-partners",
      text:
        "a node of one of them lacks disk space or memory, so it still waits; make room there, and erase the prefix again before you reuse it",
    });
  }
  if (hasUndecided) {
    warnings.push({
      kind: "has-partners",
      text:
        "one of them still waits, because another partition has finished their common command with a value that no log has " +
        "any longer; follow the advice that its calls get, and then compare the states of both",
    });
  }
  if (!isComplete) {
    warnings.push({
      kind: "has-partners",
      text:
        "some partitions outside the prefix could not be read in time, and may have an unfinished command with one under it",
    });
  }
  return { ...partners.length > 0 && { partners }, ...warnings.length > 0 && { warnings } };
}
