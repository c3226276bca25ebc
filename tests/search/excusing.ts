/** Applies the excuses of excuses.ts, and counts them. Only one run may be in progress in a process. */
import { type ExcuseName, excuses } from "./excuses.ts";

export type Excuse =
  & {
    /** What is accepted or avoided, for which groups, and for how long. */
    readonly covers: string;
  }
  /** A sentence of the manual, on a page below docs/, or the name of an open finding. */
  & ({ readonly page: string; readonly sentence: string } | { readonly finding: string });

export const excuseNames = Object.keys(excuses) as readonly ExcuseName[];

let applied = new Map<ExcuseName, number>();
let withdrawn: readonly string[] = [];

export function isExcuse(name: string): name is ExcuseName {
  return Object.hasOwn(excuses, name);
}

/**
 * Counts one use, so it must be the last operand of its condition: `holds || inScope && excused(name)`. Returns false if
 * `--withdraw` names the excuse.
 */
export function excused(name: ExcuseName): boolean {
  if (withdrawn.includes(name)) return false;
  applied.set(name, (applied.get(name) ?? 0) + 1);
  return true;
}

/** For a check that a later one repeats, which would count each use again. */
export function uncounted(check: () => void): void {
  const counts = applied;
  applied = new Map();
  try {
    check();
  } finally {
    applied = counts;
  }
}

/** Begins a run without these excuses. The returned counts grow until the next call. */
export function countExcuses(without: readonly string[] = []): ReadonlyMap<ExcuseName, number> {
  withdrawn = without;
  return applied = new Map();
}
