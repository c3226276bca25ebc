/** One interface for all simulators. */
import { onMark } from "../harness/marks.ts";
import { runLeasedSeed, runSeed as runRegionsSeed } from "../regions/run.ts";
import { type Aim, aims } from "../sim/aims.ts";
import { Prng } from "../sim/prng.ts";
import { runSeed as runCoreSeed } from "../sim/run.ts";
import { runSeed as runBankSeed } from "../world/bank/run.ts";
import { takeStrikes } from "../world/buggify.ts";
import { Recorder } from "../world/report/recorder.ts";
import { follow, sectionsOf } from "../world/report/sections.ts";
import { runPlan } from "../world/run.ts";
import { countExcuses } from "./excusing.ts";
import type { Simulator } from "./target.ts";
import { type Outcome, planOf, type Task } from "./task.ts";

type Trace = (line: string) => void;

const runners: Readonly<Record<Simulator, (task: Task) => Outcome | Promise<Outcome>>> = {
  world: runWorld,
  sim: (task) => traced(task, (trace) => runCores(task, trace)),
  regions: ({ seed, target }) => runRegionsSeed(seed, target.apart, target.crossing),
  leases: ({ seed }) => runLeasedSeed(seed),
  bank: (task) => traced(task, (trace) => runBankSeed(task.seed, trace)),
};

/** Runs one seed, and counts its `marks` and `excuses` under those topics. Only one may run at a time in a process. */
export async function runTask(task: Task): Promise<Outcome> {
  const marks = new Map<string, number>();
  const stop = onMark((name) => marks.set(name, (marks.get(name) ?? 0) + 1));
  const excuses = countExcuses(task.target.withdraw);
  try {
    const { failure, digest, counts: own, sections, followed } = await runners[task.target.simulator](task);
    const counts = { ...own, ...underTopic("marks", marks), ...underTopic("excuses", excuses) };
    return {
      failure,
      ...digest && { digest },
      ...followed && { followed },
      counts,
      ...task.records === "all" && { sections: sections ?? [] },
    };
  } finally {
    stop();
  }
}

async function runWorld(task: Task): Promise<Outcome> {
  const plan = planOf(task);
  const recorders: Recorder[] = [];
  const { failure, digest, counts } = await runPlan(plan, (world) => {
    if (task.records !== "all") return null;
    recorders.push(new Recorder(world, task.trace ? console.log : null));
    return recorders.at(-1)!;
  });
  // A restore has a second cluster.
  const shown = failure
    ? recorders.at(-1)
    : recorders.find(({ world }) => world.plan.topology === plan.topology);
  return {
    failure,
    digest,
    counts: { ...counts, ...underTopic("runtime faults", Object.entries(takeStrikes())) },
    ...task.follow !== undefined && { followed: follow(recorders, task.follow) },
    ...shown && { sections: sectionsOf(shown, failure?.message ?? "") },
  };
}

/** The smaller simulators record only their trace. */
async function traced(task: Task, run: (trace?: Trace) => Outcome | Promise<Outcome>): Promise<Outcome> {
  if (task.records !== "all") return await run();
  const lines: string[] = [];
  const outcome = await run((line) => {
    lines.push(line);
    if (task.trace) console.log(line);
  });
  return { ...outcome, sections: [["All events", lines]] };
}

/** Unless the target names an aim, half of the seeds draw one. */
function runCores({ seed, target }: Task, trace?: Trace): Outcome {
  const prng = new Prng(seed).split("search");
  const aim = (target.aim ?? (prng.chance(0.5) ? prng.pick(Object.keys(aims)) : null)) as Aim | null;
  const { failure, digest, counts } = runCoreSeed(seed, {
    ...aim && { aim },
    ...trace && { trace },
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
