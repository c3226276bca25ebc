/** What a prefix stores, or the largest matches of a pattern, beside their quotas. */
import type { JSX } from "preact";
import type { Largest, Usage } from "../../../services/api.ts";
import { amountNames, amountTexts } from "../../health/usage_text.ts";
import { usePoll } from "../api/live.ts";
import { addressOf } from "../parts/route.ts";
import { Empty, ProblemAlert } from "../parts/states.tsx";
import { Table } from "../parts/table.tsx";

/** Each request walks the keys. */
const pollMs = 300_000;

export function usagePath(filter: string): string {
  return filter === "" || filter.includes("*")
    ? `/v1/usage/largest?${new URLSearchParams({ pattern: filter || "*/", limit: "50" })}`
    : `/v1/usage/prefix?${new URLSearchParams({ prefix: filter })}`;
}

export function UsageTable({ filter }: { readonly filter: string }): JSX.Element {
  const { value, problem } = usePoll<Largest | Usage>(usagePath(filter), pollMs);
  if (value === null) return problem === null ? <Empty>Loading…</Empty> : <ProblemAlert problem={problem} />;
  const { prefixes, unavailable } = "prefixes" in value ? value : { prefixes: [value], unavailable: [] };
  const rows = prefixes.flatMap(({ prefix, regions, quota }) =>
    regions.map((one) => ({
      id: JSON.stringify([prefix, one.region]),
      isBroken: amountNames.some((name) =>
        name !== "ranges" && one[name] > 0 && one[name] >= (quota?.[name] ?? Infinity)
      ),
      cells: [
        <a key="prefix" href={addressOf("activity", { show: "usage", filter: `${prefix}*/` })}>{prefix}</a>,
        one.region,
        ...amountTexts(one, quota),
      ],
    }))
  );
  return (
    <>
      <ProblemAlert problem={problem} />
      {unavailable.length > 0 && <p class="broken">These groups did not respond: {unavailable.join(", ")}</p>}
      <Table
        headings={["prefix", "region", "keys", "bytes", "key memory", "logs", "ranges"]}
        rows={rows}
        empty="No prefix matches."
      />
      <p class="hint">
        Select a prefix to see the largest ones below it.{prefixes[0]?.omitsLogs &&
          " Logs are not counted for this token."}
      </p>
    </>
  );
}
