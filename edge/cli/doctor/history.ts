/** Findings about how far the nodes' histories reach. */
import type { HistoryStatus } from "../../../services/api/status.ts";
import { formatDuration } from "../../../services/call/arguments/duration.ts";
import { quote } from "../../cluster/document/refusals.ts";
import { cutShortText } from "../../health/event.ts";
import { span } from "../../util/units.ts";
import { type Finding, fine, type Report, warning } from "./findings.ts";

export function historyFindings(reports: readonly Pick<Report, "name" | "history">[]): Finding[] {
  const all = reports.flatMap(({ name, history = [] }) => history.map((one) => ({ name, ...one })));
  const problems = all.flatMap(({ name, group, cutShortBy, reachMs, keepMs, largest }) => {
    if (cutShortBy === undefined) return [];
    const wanted = keepMs === undefined ? "" : ` instead of ${formatDuration(keepMs)}`;
    const reach = reachMs === undefined ? "is cut short" : `reaches back ${span(reachMs)}${wanted}`;
    const text = `the history of group ${group} at ${name} ${reach}: ${cutShortText[cutShortBy]}`;
    return [
      warning(
        "history",
        text + (cutShortBy === "damage" ? "" : holderText(largest)),
        remedyFor(cutShortBy, name),
      ),
    ];
  });
  const shortest =
    all.filter(({ reachMs }) => reachMs !== undefined).sort((a, b) => a.reachMs! - b.reachMs!)[0];
  if (problems.length > 0 || shortest === undefined) return problems;
  const { name, group, reachMs, largest } = shortest;
  return [
    fine(
      "history",
      `the shortest reaches back ${span(reachMs!)}, in group ${group} at ${name}${holderText(largest)}`,
    ),
  ];
}

function holderText(largest: HistoryStatus["largest"]): string {
  return largest === undefined ? "" : `; ${quote(largest.prefix)} takes ${largest.percent} % of it`;
}

function remedyFor(cause: HistoryStatus["cutShortBy"], name: string): string {
  return cause === "memory"
    ? `give ${name} more memory, or lower store.history`
    : cause === "disk"
    ? `add disk space at ${name}, or delete data`
    : `check the disk of ${name}; the history grows again`;
}
