/** The consumers of all logs, one page at a time. */
import type { JSX } from "preact";
import type { QueuePage } from "../../../services/api.ts";
import { usePoll } from "../api/live.ts";
import { consumerCells, consumerHeadings } from "../data/consumers.tsx";
import { jobsAddress } from "../data/job_selection.ts";
import { addressOf } from "../parts/route.ts";
import { Empty, ProblemAlert } from "../parts/states.tsx";
import { Table } from "../parts/table.tsx";

const pollMs = 3_000;

export function queuesPath(prefix: string, cursor: string | null): string {
  return `/v1/queues?${new URLSearchParams({
    limit: "100",
    ...prefix && { prefix },
    ...cursor && { cursor },
  })}`;
}

export function Queues(
  { prefix, start }: { readonly prefix: string; readonly start: string | null },
): JSX.Element {
  const { value, problem } = usePoll<QueuePage>(queuesPath(prefix, start), pollMs);
  if (value === null) return problem === null ? <Empty>Loading…</Empty> : <ProblemAlert problem={problem} />;
  const { consumers, cursor, unavailable } = value;
  return (
    <>
      <ProblemAlert problem={problem} />
      {unavailable.length > 0 && <p class="broken">These groups did not respond: {unavailable.join(", ")}</p>}
      <Table
        headings={["log", "group", "consumer", ...consumerHeadings, "jobs"]}
        rows={consumers.map((one) => ({
          id: JSON.stringify([one.log, one.name]),
          isBroken: Boolean(one.deadLetters),
          cells: [
            <a key="log" href={addressOf("logs", { log: one.log })}>{one.log}</a>,
            one.group,
            one.name,
            ...consumerCells(one),
            <a key="jobs" href={jobsAddress({ log: one.log, consumer: one.name })}>View jobs</a>,
          ],
        }))}
        empty={(start ?? cursor) === null ? "No log has a consumer." : "None of these logs has a consumer."}
      />
      {cursor !== null && (
        <p class="hint">
          Searched up to {cursor}. Enter a prefix, or{" "}
          <a href={addressOf("activity", { show: "queues", filter: prefix, start: cursor })}>continue</a>.
        </p>
      )}
    </>
  );
}
