/** One interface for all simulators. */
import { onMark } from "../harness/marks.ts";
import { runLeasedSeed, runSeed as runRegionsSeed } from "../regions/run.ts";
import { type Aim, aims } from "../sim/aims.ts";
import { Prng } from "../sim/prng.ts";
import { runSeed as runCoreSeed } from "../sim/run.ts";
import { takeStrikes } from "../world/buggify.ts";
import { describeFault } from "../world/fault.ts";
import { drawPlan } from "../world/plan.ts";
import { type Failure, runPlan } from "../world/run.ts";
import { shrink } from "../world/shrink.ts";
import type { Simulator, Target } from "./target.ts";

export interface Task {
  readonly target: Target;
  readonly seed: number;
  /** Prints the events of the run. */
  readonly trace?: boolean;
  /** After a failure, prints the fewest faults that cause it. */
  readonly shrink?: boolean;
}

export interface Outcome {
  /** Null for a clean run. */
  readonly failure: Failure | null;
  /** A hash of all events, where the simulator has one. */
  readonly digest?: string;
  /** What the run has covered. A name `TOPIC: WHAT` has a topic. */
  readonly counts: Readonly<Record<string, number>>;
}

const longSeconds = 120;

const runners: Readonly<Record<Simulator, (task: Task) => Outcome | Promise<Outcome>>> = {
  world: runWorld,
  sim: runCores,
  regions: ({ seed, target }) => runRegionsSeed(seed, target.apart, target.crossing),
  leases: ({ seed }) => runLeasedSeed(seed),
};

/** Runs one seed, and counts its marks under the topic `marks`. Only one may run at a time in a process. */
export async function runTask(task: Task): Promise<Outcome> {
  const marks = new Map<string, number>();
  const stop = onMark((name) => marks.set(name, (marks.get(name) ?? 0) + 1));
  try {
    const { failure, digest, counts } = await runners[task.target.simulator](task);
    return { failure, ...digest && { digest }, counts: { ...counts, ...underTopic("marks", marks) } };
  } finally {
    stop();
  }
}

async function runWorld(task: Task): Promise<Outcome> {
  const { long, seconds, ...options } = task.target;
  const length = long ? { longSeconds: seconds ?? longSeconds } : seconds !== undefined && { seconds };
  const plan = drawPlan(task.seed, { ...options, ...length });
  if (task.trace) { for (const fault of plan.faults) console.log(describeFault(fault)); }
  const outcome = await runPlan(plan, task.trace ? console.log : null);
  if (task.shrink && outcome.failure !== null) {
    const { faults, runs, failure } = await shrink(plan, outcome.failure.check);
    console.log(`${faults.length} faults are enough, after ${runs} runs:`);
    for (const fault of faults) console.log(describeFault(fault));
    console.log(`${failure.check}: ${failure.message}`);
  }
  return {
    ...outcome,
    counts: { ...outcome.counts, ...underTopic("runtime faults", Object.entries(takeStrikes())) },
  };
}

/** Unless the target names an aim, half of the seeds draw one. */
function runCores({ seed, target, trace }: Task): Outcome {
  const prng = new Prng(seed).split("search");
  const aim = (target.aim ?? (prng.chance(0.5) ? prng.pick(Object.keys(aims)) : null)) as Aim | null;
  const { failure, digest, counts } = runCoreSeed(seed, {
    ...aim && { aim },
    ...trace && { trace: console.log },
  });
  return {
    failure: failure && { check: failure.oracle, message: failure.message, stack: failure.stack },
    digest,
    counts: { ...counts, [`aims: ${aim ?? "none"}`]: 1 },
  };
}

function underTopic(topic: string, counts: Iterable<readonly [string, number]>): Record<string, number> {
  return Object.fromEntries(Array.from(counts, ([name, count]) => [`${topic}: ${name}`, count]));
}
