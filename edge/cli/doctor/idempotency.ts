/** Names the largest holder of idempotency records in a group that evicts them early. */
import { span } from "../../util/units.ts";
import { type Finding, type Report, warning } from "./findings.ts";
import { holderText, type Named, remedyFor, unescaped } from "./shares.ts";

export interface RecordTurnover extends Named {
  readonly group: string;
  /** The age of the newest evicted record. */
  readonly keptMs: number;
  readonly records: number;
  /** By the largest holder. */
  readonly held: number;
}

/** Records may last for a day. Below this, the retry after an ordinary outage would find none. */
const keptMsMin = 10 * 60_000;

export function turnoversIn(metrics: string): RecordTurnover[] {
  const pattern =
    /^carillon_idempotency_largest\{(group="([^"]+)",merges="[^"]*"),credential="([\w.-]*)",kind="(\w+)",subject="((?:[^"\\]|\\.)*)"\} (\d+)$/gm;
  return Array.from(metrics.matchAll(pattern), ([, labels, group, credential, kind, subject, held]) => {
    const gauge = (name: string): number =>
      parseFloat(metrics.split(`\ncarillon_idempotency_${name}{${labels}} `)[1] ?? "");
    return {
      group: group!,
      keptMs: 1_000 * gauge("kept_seconds"),
      records: gauge("keys"),
      held: Number(held),
      credential: credential!,
      kind: kind!,
      subject: unescaped(subject!),
    };
  });
}

export function turnoverFindings(reports: readonly Pick<Report, "turnovers">[], urlFlag: string): Finding[] {
  const early = reports.flatMap(({ turnovers = [] }) => turnovers).filter(({ keptMs }) => keptMs < keptMsMin);
  return Array.from(Map.groupBy(early, ({ group }) => group).values(), (all) => {
    // Only the nodes that a JWT was sent to know its holder.
    const table = all.find(({ kind }) => kind !== "unknown") ?? all[0]!;
    const { group, keptMs, records, held, kind } = table;
    const holder = kind === "unknown"
      ? "a revoked token, or the holder of a JWT that these replicas have not seen"
      : holderText(table);
    const remedy = 2 * held < records
      ? "give busy tenants groups of their own"
      : kind === "unknown"
      ? "unless it is revoked, limit the issuer with the --rate of carillon issuer create"
      : remedyFor(table, "--rate", "lock it out", urlFlag);
    return warning(
      "tenants",
      `group ${group} has evicted idempotency records that were written ${
        span(keptMs)
      } ago, so late retries may fail or ` +
        `be applied twice; the largest holder is ${holder}, with ${held} of ${records}`,
      remedy,
    );
  });
}
