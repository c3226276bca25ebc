/** The results of the demo's buttons. */
import type { JSX } from "preact";
import type { Demo } from "./demo.ts";

export function Writes({ demo: { written, reports } }: { readonly demo: Demo }): JSX.Element {
  return (
    <div>
      <table class="writes">
        <thead>
          <tr>
            <th>written from</th>
            <th>own key</th>
            <th>key of another region</th>
            <th>message to all</th>
          </tr>
        </thead>
        <tbody>
          {written.map(({ region, key, ms, far, all }) => (
            <tr key={key}>
              <th>{region}</th>
              <td>{duration(ms)}</td>
              <td>{far === null ? "n/a" : `${duration(far.ms)} (${far.region})`}</td>
              <td>{duration(all.ms)}</td>
            </tr>
          ))}
          {written.length === 0 && (
            <tr>
              <td colSpan={4} class="hint">
                Press “Write” in a region to see its key appear in every column.
              </td>
            </tr>
          )}
        </tbody>
      </table>
      <ol class="reports" aria-live="polite">{reports.map((text, index) => <li key={index}>{text}</li>)}</ol>
    </div>
  );
}

function duration(ms: number | null): string {
  return ms === null ? "blocked" : `${ms < 10 ? ms.toFixed(1) : Math.round(ms)} ms`;
}
