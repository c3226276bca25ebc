/** The progress of a log's consumers. Renders nothing if there are none. */
import type { JSX } from "preact";
import type { ConsumerInfo } from "../../../services/api.ts";
import { span } from "../../util/units.ts";
import { usePoll } from "../api/live.ts";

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

function consumersPath(log: string): string {
  return `/v1/logs/${encodeURIComponent(log)}/consumers`;
}

export function Consumers({ log }: { readonly log: string }): JSX.Element | null {
  // Errors are ignored: reading the records fails too, and the page reports that.
  const { value } = usePoll<{ consumers: ConsumerInfo[] }>(consumersPath(log), 3_000);
  if (value === null || value.consumers.length === 0) return null;
  return (
    <table>
      <thead>
        <tr>
          <th>consumer</th>
          {consumerHeadings.map((heading) => <th key={heading} class="number">{heading}</th>)}
        </tr>
      </thead>
      <tbody>
        {value.consumers.map((consumer) => (
          <tr key={consumer.name}>
            <th>{consumer.name}</th>
            {consumerCells(consumer).map((cell, at) => <td key={at} class="number">{cell}</td>)}
          </tr>
        ))}
      </tbody>
    </table>
  );
}
