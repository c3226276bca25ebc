/** Runs in the copy, where every guard calls it: it records what the guards do, and mutates one. */
import process from "node:process";
import type { Mutation } from "./guard.ts";

/** Its value is `MUTATION ID`, or empty. */
export const mutantVariable = "CARILLON_MUTANT";

/** The ids of the guards whose mutation would have changed a run: those that fired, and those that were reached. */
export type Hits = Readonly<Record<Mutation, readonly string[]>>;

const memoryBytesMax = 2 * 1024 ** 3;
const [mutation, mutatedId] = (process.env[mutantVariable] ?? "").split(" ");
const fired = new Set<string>();
const reached = new Set<string>();
let passes = 0;

export function probe(id: string, condition: unknown): boolean {
  reached.add(id);
  if (condition) fired.add(id);
  if (id !== mutatedId) return Boolean(condition);
  // A loop without its exit may fill the machine's memory before it has used up its CPU time.
  if (++passes % 4_096 === 0 && process.memoryUsage.rss() > memoryBytesMax) {
    process.kill(process.pid, "SIGKILL");
  }
  return mutation === "invert" && !condition;
}

/** The hits since the previous call. */
export function takeHits(): Hits {
  const hits = { remove: [...fired], invert: [...reached] };
  fired.clear();
  reached.clear();
  return hits;
}
