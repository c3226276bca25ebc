/** Tries a planted bug with seeds, and estimates how many it needs. */
import { CommandLine } from "../harness/arguments.ts";
import { findingOf } from "../search/finding.ts";
import { findings } from "../search/findings.ts";
import type { Task } from "../search/task.ts";
import { readTarget, type Target, targetFlags } from "../search/target.ts";
import { type Result, runTasks } from "../search/workers.ts";
import type { BySeeds } from "./bugs.ts";
import { switchVariable } from "./tree.ts";

export interface Tally {
  /** Runs that fail only with the bug. */
  readonly hits: Result[];
  /** Runs without the bug that fail too. They prove nothing about it, but have found a real bug. */
  readonly violations: Result[];
  seeds: number;
  cpuMs: number;
}

const missChance = 1 / 3_000;
const hangMs = 120_000;

class HeaderLine extends CommandLine {
  override complain(what: string): never {
    throw new Error(`Cannot read the line "found by": ${what}`);
  }
}

export function targetOf({ args }: BySeeds): Target {
  return readTarget(new HeaderLine("read", targetFlags, args));
}

/** Runs tasks until `isEnough`. `command` starts a worker of the tree with the switches. */
export async function trySeeds(
  command: readonly string[],
  rule: string,
  tasks: Iterable<Task>,
  isEnough: (tally: Tally) => boolean,
): Promise<Tally> {
  const tally: Tally = { hits: [], violations: [], seeds: 0, cpuMs: 0 };
  const poolWith = (planted: string) => ({
    command,
    workers: 1,
    env: { [switchVariable]: planted },
    timeoutMs: hangMs,
  });
  const all = [...tasks];
  while (tally.seeds < all.length && !isEnough(tally)) {
    const failed: Result[] = [];
    await runTasks(poolWith(rule), all.slice(tally.seeds), (result) => {
      tally.seeds++;
      tally.cpuMs += result.cpuMs;
      // The gate would not fail for an open finding, so that is no detection.
      if (result.failure !== null && findingOf(result, findings) === undefined) failed.push(result);
      return failed.length === 0 && !isEnough(tally);
    });
    await runTasks(poolWith(""), failed.map(({ task }) => task), (baseline) => {
      tally.cpuMs += baseline.cpuMs;
      if (baseline.failure === null) tally.hits.push(...failed);
      else if (findingOf(baseline, findings) === undefined) tally.violations.push(baseline);
      return true;
    });
  }
  return tally;
}

/**
 * The number of seeds that miss a bug once in 3 000 runs. For a known rate, that is 8 ÷ rate. A few hits leave the rate
 * uncertain, and N further seeds then all miss with the probability (seeds ÷ (seeds + N)) ^ hits.
 */
export function seedsNeeded({ hits, seeds }: { readonly hits: number; readonly seeds: number }): number {
  return 10 * Math.ceil(seeds * (missChance ** (-1 / hits) - 1) / 10);
}
