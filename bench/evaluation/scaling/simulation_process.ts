/** Runs simulations in processes of their own, one for each core. */
import { availableParallelism } from "node:os";
import process from "node:process";
import { compiled } from "../../../tests/harness/compile.ts";
import type { Simulated } from "./capacity.ts";
import type { Job } from "./simulator.ts";

/** Returns the results of each job, in the order of its loads. */
export type Simulator = (jobs: readonly Job[]) => Promise<Simulated[][]>;

const script = `${import.meta.dir}/simulator.ts`;

/** Compiling the simulator first pays only in a long run. */
export async function withSimulator<T>(
  isCompiled: boolean,
  act: (simulator: Simulator) => Promise<T>,
): Promise<T> {
  const command = isCompiled ? await compiled(script) : [process.execPath, script];
  return await act((jobs) => runAll(command, jobs));
}

async function runAll(command: readonly string[], jobs: readonly Job[]): Promise<Simulated[][]> {
  const results: Simulated[][] = [];
  // The largest come last, and should begin first.
  const waiting = [...jobs.entries()];
  await Promise.all(Array.from({ length: availableParallelism() }, async () => {
    for (let next = waiting.pop(); next !== undefined; next = waiting.pop()) {
      const [at, job] = next;
      const child = Bun.spawn([...command, JSON.stringify(job)], { stdio: ["ignore", "pipe", "inherit"] });
      const [output, code] = await Promise.all([new Response(child.stdout).text(), child.exited]);
      if (code !== 0) {
        throw new Error(`Cannot simulate ${job.layout.regions.length} nodes: exit code ${code}`);
      }
      results[at] = JSON.parse(output, (_key, value) => value ?? NaN);
    }
  }));
  return results;
}
