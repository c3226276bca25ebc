/** The progress of a log's consumers, with links to their jobs. */
import type { JSX } from "preact";
import type { ConsumerInfo } from "../../../services/api.ts";
import { span } from "../../util/units.ts";
import { type Polled, usePoll } from "../api/live.ts";
import { jobsAddress } from "./job_selection.ts";
import { Empty } from "../parts/states.tsx";

const counts = ["waiting", "delayed", "leased", "done", "retried", "failed"] as const;

export const consumerHeadings: readonly string[] = [...counts, "oldest due", "dead letters"];

export function consumerCells(consumer: ConsumerInfo): string[] {
  const { oldestDueMs, deadLetters } = consumer;
  return [
    ...counts.map((count) => consumer[count].toLocaleString("en")),
    oldestDueMs === undefined ? "–" : span(oldestDueMs),
    deadLetters?.toLocaleString("en") ?? "–",
  ];
}

/** Reads nothing if `log` is null. */
export function useConsumers(log: string | null): Polled<{ readonly consumers: readonly ConsumerInfo[] }> {
  return usePoll(log === null ? null : `/v1/logs/${encodeURIComponent(log)}/consumers`, 3_000);
}

interface ConsumersProps {
  readonly log: string;
  readonly consumers: readonly ConsumerInfo[];
}

/** Explains a log without records. Retention keeps delayed jobs aside, and dead ones are in another log. */
export function NoRecords({ log, consumers }: ConsumersProps): JSX.Element {
  const total = (of: "waiting" | "leased" | "deadLetters"): number =>
    consumers.reduce((sum, consumer) => sum + (consumer[of] ?? 0), 0);
  const jobs = ([["waiting", "waiting"], ["leased", "running"], ["deadLetters", "dead"]] as const)
    .filter(([of]) => total(of) > 0)
    .map(([of, state]) =>
      `${total(of).toLocaleString("en")} ${total(of) === 1 ? "job is" : "jobs are"} ${state}`
    );
  if (jobs.length === 0) return <Empty>This log has no records yet.</Empty>;
  return (
    <Empty>
      <a href={jobsAddress({ log })}>{jobs.join(", ")}</a>. Their records have been trimmed from the log, but
      the jobs are kept.
    </Empty>
  );
}

export function Consumers({ log, consumers }: ConsumersProps): JSX.Element | null {
  if (consumers.length === 0) return null;
  return (
    <table>
      <thead>
        <tr>
          <th>consumer</th>
          {consumerHeadings.map((heading) => <th key={heading} class="number">{heading}</th>)}
        </tr>
      </thead>
      <tbody>
        {consumers.map((consumer) => (
          <tr key={consumer.name}>
            <th>
              <a href={jobsAddress({ log, consumer: consumer.name })}>{consumer.name}</a>
            </th>
            {consumerCells(consumer).map((cell, at) => <td key={at} class="number">{cell}</td>)}
          </tr>
        ))}
      </tbody>
    </table>
  );
}
