/** The progress of a log's consumers. Renders nothing if there are none. */
import type { JSX } from "preact";
import type { ConsumerInfo } from "../../../services/api.ts";
import { usePoll } from "../api/live.ts";

export const counts = ["waiting", "delayed", "leased", "done", "retried", "failed"] as const;

export function consumersPath(log: string): string {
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
          {counts.map((count) => <th key={count} class="number">{count}</th>)}
        </tr>
      </thead>
      <tbody>
        {value.consumers.map((consumer) => (
          <tr key={consumer.name}>
            <th>{consumer.name}</th>
            {counts.map((count) => <td key={count} class="number">{consumer[count].toLocaleString("en")}
            </td>)}
          </tr>
        ))}
      </tbody>
    </table>
  );
}
