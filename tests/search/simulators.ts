/** One interface for all simulators. */
import { onMark } from "../harness/marks.ts";
import { runLeasedSeed, runSeed as runRegionsSeed } from "../regions/run.ts";
import { type Aim, aims } from "../sim/aims.ts";
import { Prng } from "../sim/prng.ts";
import { runSeed as runCoreSeed } from "../sim/run.ts";
import { runSeed as runBankSeed } from "../world/bank/run.ts";
import { takeStrikes } from "../world/buggify.ts";
import { describeFault } from "../world/fault.ts";
import { drawPlan, type Plan } from "../world/plan.ts";
import { type Failure, runPlan } from "../world/run.ts";
import { describeShrunk, shrink } from "../world/shrink.ts";
import { countExcuses } from "./excusing.ts";
import type { Simulator, Target } from "./target.ts";

export interface Task {
  readonly target: Target;
  readonly seed: number;
  /** Prints the events of the run. */
  readonly trace?: boolean;
  /** After a failure, finds the fewest faults and orders that cause it. */
  readonly shrink?: boolean;
}

export interface Outcome {
  /** Null for a clean run. */
  readonly failure: Failure | null;
  /** A hash of all events, where the simulator has one. */
  readonly digest?: string;
  /** What the run has covered. A name `TOPIC: WHAT` has a topic. */
  readonly counts: Readonly<Record<string, number>>;
  /** The shrunk plan, if the task has asked for it. */
  readonly plan?: readonly string[];
}

const longSeconds = 120;

const runners: Readonly<Record<Simulator, (task: Task) => Outcome | Promise<Outcome>>> = {
  world: runWorld,
  sim: runCores,
  regions: ({ seed, target }) => runRegionsSeed(seed, target.apart, target.crossing),
  leases: ({ seed }) => runLeasedSeed(seed),
  bank: ({ seed, trace }) => runBankSeed(seed, trace ? console.log : undefined),
};

/** Runs one seed, and counts its `marks` and `excuses` under those topics. Only one may run at a time in a process. */
export async function runTask(task: Task): Promise<Outcome> {
  const marks = new Map<string, number>();
  const stop = onMark((name) => marks.set(name, (marks.get(name) ?? 0) + 1));
  const excuses = countExcuses(task.target.withdraw);
  try {
    const { failure, digest, counts: own } = await runners[task.target.simulator](task);
    const counts = { ...own, ...underTopic("marks", marks), ...underTopic("excuses", excuses) };
    const plan = task.shrink && failure !== null && describeShrunk(await shrink(planOf(task), failure));
    return { failure, ...digest && { digest }, counts, ...plan && { plan } };
  } finally {
    stop();
  }
}

function planOf({ seed, target: { long, seconds, ...options } }: Task): Plan {
  const length = long ? { longSeconds: seconds ?? longSeconds } : seconds !== undefined && { seconds };
  return drawPlan(seed, { ...options, ...length });
}

async function runWorld(task: Task): Promise<Outcome> {
  const plan = planOf(task);
  if (task.trace) { for (const fault of plan.faults) console.log(describeFault(fault)); }
  const outcome = await runPlan(plan, task.trace ? console.log : null);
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
