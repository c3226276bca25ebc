/**
 * The names of a log's forgotten consumers. A consumer that is created again gets the finished jobs that the log still has, so only a
 * seek may do that. Invariant: no consumer has a name of this table.
 */
import type { Micros } from "../../../core/ids.ts";
import type { Target } from "./result.ts";
import type { RowsView } from "./rows.ts";
import { tableOf } from "./tables.ts";

/** For each log. The oldest are evicted, since programs may use a new name at each start. */
export const forgottenMax = 256;

export interface Forgotten {
  readonly name: string;
  readonly at: Micros;
}

/** By name. `log`: the stored name. */
export function forgottenOf(rows: RowsView, log: string): readonly Forgotten[] {
  return Array.from(
    rows.entries(tableOf(log, "forgotten")),
    ({ key, numbers }) => ({ name: key, at: numbers[0]! }),
  );
}

/** Undefined unless the log remembers this name. */
export function forgottenAt({ state, log }: Target, name: string): Micros | undefined {
  return state.rows.get(tableOf(log, "forgotten"), name)?.numbers[0];
}

export function rememberForgotten({ state: { rows }, log, position }: Target, name: string): void {
  const table = tableOf(log, "forgotten");
  rows.set(table, name, [position.major]);
  if (rows.size(table) <= forgottenMax) return;
  rows.delete(table, forgottenOf(rows, log).reduce((oldest, one) => one.at < oldest.at ? one : oldest).name);
}
