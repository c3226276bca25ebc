/** The size and load of each key range, and the hottest prefixes. Every node in scope is asked about its own clients. */
import type { JSX } from "preact";
import { hottestPrefixes, prefixText, rangeTotals } from "../../admin/cluster_usage.ts";
import type { RangeUsage, UsageReport } from "../../admin/results.ts";
import { isAbridged } from "../../cluster/document/range_lists.ts";
import { bytesText } from "../../util/units.ts";
import type { Cluster } from "../api/cluster.ts";
import { allRangesMs, holds } from "../api/placement.ts";
import { useRounds } from "../health/rounds.ts";
import { RegionPicker } from "../parts/picker.tsx";
import { Empty } from "../parts/states.tsx";
import { Table } from "../parts/table.tsx";
import { rangeText } from "./listings.tsx";

const prefixesShown = 20;
const whole = new Intl.NumberFormat("en");

export function Load(
  { cluster, filter }: { readonly cluster: Cluster; readonly filter: string },
): JSX.Element {
  const { nodes } = cluster.scope;
  const reachable = nodes.filter(({ connected }) => connected).map(({ name }) => name);
  // A node measures all ranges for each report.
  const everyMs = isAbridged(cluster.status!) ? allRangesMs : undefined;
  const responses = useRounds(reachable, "/v1/usage", (text) => JSON.parse(text) as UsageReport, everyMs);
  const reports = Array.from(responses.values(), ([, newer]) => newer);
  if (reports.length === 0) return <Empty>Waiting for the nodes…</Empty>;
  const ranges = rangeTotals(reports).filter((range) =>
    holds(range, { key: filter }) || range.from.startsWith(filter)
  );
  const prefixes = hottestPrefixes(reports).filter(({ prefix }) => prefix.startsWith(filter));
  return (
    <div class="load">
      <RegionPicker cluster={cluster} />
      <p class="dim">
        Reads, writes and conflicts are estimates for the last ten minutes, from the clients of{" "}
        {reports.length} of {cluster.status!.nodes.length}{" "}
        nodes. Sizes are estimates where a group has several large ranges.
      </p>
      <h2>Hottest prefixes</h2>
      <Table
        headings={["keys", "group", "reads", "writes", "conflicts"]}
        rows={prefixes.slice(0, prefixesShown).map((one) => ({
          id: one.prefix,
          cells: [<code key="keys">{prefixText(one)}</code>, one.groups.join(", "), ...loadCells(one)],
        }))}
        empty="No prefix stands out."
      />
      <h2>Key ranges</h2>
      {reports[0]!.rangeCount !== undefined && (
        <p class="dim">The most used of {whole.format(reports[0]!.rangeCount)} ranges.</p>
      )}
      <Table
        headings={["keys", "group", "entries", "size", "reads", "writes", "conflicts"]}
        rows={ranges.map((range) => ({
          id: range.from,
          cells: [
            <code key="keys">{rangeText(range)}</code>,
            range.group,
            range.keys === null ? null : whole.format(range.keys),
            range.bytes === null ? null : bytesText(range.bytes),
            ...loadCells(range),
          ],
        }))}
        empty={`Nothing matches “${filter}”.`}
      />
    </div>
  );
}

function loadCells(
  { reads, writes, conflicts }: Pick<RangeUsage, "reads" | "writes" | "conflicts">,
): string[] {
  return [reads, writes, conflicts].map((count) => whole.format(count));
}
