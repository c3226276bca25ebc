/** Distributes seeds to worker processes in order. Each worker gets the next seed when it has finished one. */
import { type ChildProcess, fork } from "node:child_process";
import process from "node:process";
import { addStrikes, type Strikes, takeStrikes } from "./buggify.ts";
import { optionsOf, type PlanSpec } from "./plan_shape.ts";
import { type Outcome, runSeed } from "./run.ts";

const workerFlag = "--as-worker";
export const isWorker: boolean = process.argv.includes(workerFlag);

interface Task {
  readonly seed: number;
  readonly spec: PlanSpec;
}

interface Answer {
  readonly outcome: Outcome;
  readonly strikes: Strikes;
}

interface Runner {
  run(seed: number): Promise<Outcome>;
  close(): void;
}

/**
 * Passes outcomes to `take` until `shouldContinue` returns false. Seeds in progress are finished, so that the
 * completed seeds are always a prefix of the range.
 */
export async function runSeeds(
  range: {
    readonly from: number;
    readonly seeds: number;
    readonly workers: number;
    readonly spec: PlanSpec;
  },
  shouldContinue: () => boolean,
  take: (outcome: Outcome) => void | Promise<void>,
): Promise<void> {
  const { from, seeds, workers, spec } = range;
  const runners = workers === 1 ? [here(spec)] : Array.from({ length: workers }, () => inProcess(spec));
  let begun = 0;
  const lane = async (runner: Runner): Promise<void> => {
    while (begun < seeds && shouldContinue()) await take(await runner.run(from + begun++));
  };
  try {
    await Promise.all(runners.map(lane));
  } finally {
    for (const runner of runners) runner.close();
  }
}

/** Makes this process a worker: it receives seeds and returns their outcomes. */
export function serveSeeds(): void {
  // The process that hands out the seeds decides when to stop.
  for (const signal of ["SIGINT", "SIGTERM"] as const) process.on(signal, () => {});
  process.on("disconnect", () => process.exit(0));
  process.on("message", async (task) => {
    const { seed, spec } = task as Task;
    const outcome = await runSeed(seed, optionsOf(spec, seed));
    process.send!({ outcome, strikes: takeStrikes() } satisfies Answer);
  });
}

function here(spec: PlanSpec): Runner {
  return { run: (seed) => runSeed(seed, optionsOf(spec, seed)), close: () => {} };
}

function inProcess(spec: PlanSpec): Runner {
  // A compiled simulator starts itself, whatever the script.
  const child = fork(new URL("cli.ts", import.meta.url), [workerFlag]);
  return { run: (seed) => ask(child, { seed, spec }), close: () => child.disconnect() };
}

function ask(child: ChildProcess, task: Task): Promise<Outcome> {
  return new Promise((resolve, reject) => {
    const onExit = (code: number | null, signal: string | null): void =>
      reject(new Error(`Cannot run seed ${task.seed}: its process ended with ${code ?? signal}`));
    child.once("exit", onExit);
    child.once("message", (message) => {
      child.off("exit", onExit);
      const { outcome, strikes } = message as Answer;
      addStrikes(strikes);
      resolve(outcome);
    });
    child.send(task);
  });
}
