/** Tries a mutant with the seeds of `world` that hit its guard. */
import { join } from "node:path";
import process from "node:process";
import { type Finding, findingOf } from "../search/finding.ts";
import type { Task } from "../search/task.ts";
import { commandOf } from "../search/target.ts";
import { type Result, runTasks } from "../search/workers.ts";
import type { Trial } from "./by_tests.ts";
import { type Copy, environmentOf, limited } from "./copy.ts";
import { idOf, type Mutant } from "./guard.ts";
import type { Hits } from "./probe.ts";

/** A worker that has crashed reports no hits. */
type Probed = Result & { readonly hits?: Hits };

const expectedMsPerSeed = 30_000;

export class SeedTrials {
  /** The commands of the seeds that fail without a mutation, and match no open finding. */
  readonly broken: string[] = [];
  readonly #copy: Copy;
  readonly #open: readonly Finding[];
  readonly #baselines = new Map<string, readonly Probed[]>();

  constructor(copy: Copy, open: readonly Finding[]) {
    this.#copy = copy;
    this.#open = open;
  }

  async try(mutant: Mutant, tasks: readonly Task[]): Promise<Trial> {
    const hitting = (await this.#baselineOf(tasks)).filter(({ failure, hits }) =>
      failure === null && hits?.[mutant.mutation].includes(idOf(mutant.guard))
    );
    const expectedMs = hitting.reduce((sum, { cpuMs }) => sum + cpuMs, 0);
    const results = await this.#run(hitting.map(({ task }) => task), mutant, expectedMs);
    const found = results.find((result) => this.#isViolation(result));
    return {
      detectedBy: found === undefined ? null : `the oracle "${found.failure!.check}" in ${replayOf(found)}`,
      hitting: hitting.length,
      tried: results.length,
    };
  }

  async #baselineOf(tasks: readonly Task[]): Promise<readonly Probed[]> {
    const key = JSON.stringify(tasks);
    if (!this.#baselines.has(key)) {
      const results = await this.#run(tasks, null, tasks.length * expectedMsPerSeed);
      this.broken.push(...results.filter((result) => this.#isViolation(result)).map(replayOf));
      this.#baselines.set(key, results);
    }
    return this.#baselines.get(key)!;
  }

  async #run(tasks: readonly Task[], mutant: Mutant | null, expectedMs: number): Promise<Probed[]> {
    const command = limited(
      [process.execPath, join(this.#copy.folder, "tests/guards/worker.ts")],
      expectedMs,
    );
    const results: Probed[] = [];
    await runTasks({ command, workers: 1, env: environmentOf(mutant) }, tasks, (result) => {
      results.push(result);
      this.#copy.cpuMs += result.cpuMs;
      return mutant === null || !this.#isViolation(result);
    });
    return results;
  }

  /** The pool's timeout is in real time, so it proves nothing. An endless loop exceeds its CPU time, which is a crash. */
  #isViolation(result: Probed): boolean {
    const isLate = result.failure?.check === "hang" && result.hits === undefined;
    return result.failure !== null && !isLate && findingOf(result, this.#open) === undefined;
  }
}

function replayOf({ task }: Result): string {
  return commandOf(task.target, `--seed ${task.seed}`);
}
