/** A table whose rows become cards on a narrow screen. */
import type { ComponentChildren, JSX } from "preact";
import { Empty } from "./states.tsx";

export interface TableRow {
  readonly id: string;
  readonly isBroken?: boolean;
  /** The first is the row's heading. */
  readonly cells: readonly ComponentChildren[];
}

export interface TableProps {
  readonly headings: readonly string[];
  readonly rows: readonly TableRow[];
  /** Shown instead of a table without rows. */
  readonly empty: string;
}

export function Table({ headings, rows, empty }: TableProps): JSX.Element {
  if (rows.length === 0) return <Empty>{empty}</Empty>;
  return (
    <table class="facts">
      <thead>
        <tr>{headings.map((heading) => <th key={heading}>{heading}</th>)}</tr>
      </thead>
      <tbody>
        {rows.map(({ id, isBroken, cells: [name, ...cells] }) => (
          <tr key={id} class={isBroken ? "broken" : ""}>
            <th>{name}</th>
            {cells.map((cell, index) => <td key={index} data-label={headings[index + 1]}>{cell}</td>)}
          </tr>
        ))}
      </tbody>
    </table>
  );
}
