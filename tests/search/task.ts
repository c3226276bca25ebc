/** What a worker is asked to run, and what it returns. Both are plain data. */
import { drawPlan, type Plan } from "../world/plan.ts";
import type { Section } from "../world/report/sections.ts";
import type { Failure } from "../world/run.ts";
import { parsePlan } from "../world/saved_plan.ts";
import type { Target } from "./target.ts";

export interface Task {
  readonly target: Target;
  readonly seed: number;
  /** A plan of `world`, as JSON. The seed then draws only delays, and the choices of clients. */
  readonly plan?: string;
  /** Which runs are recorded for a report. With `failures`, these run a second time. */
  readonly records?: "all" | "failures";
  /** Prints the events of a recorded run as they happen. */
  readonly trace?: boolean;
  /** The key, log or call whose life a recorded run returns. */
  readonly follow?: string;
}

export interface Outcome {
  /** Null for a clean run. */
  readonly failure: Failure | null;
  /** A hash of all events, where the simulator has one. */
  readonly digest?: string;
  /** What the run has covered. A name `TOPIC: WHAT` has a topic. */
  readonly counts: Readonly<Record<string, number>>;
  /** The lines for `follow`, or why there are none. */
  readonly followed?: readonly string[] | { readonly problem: string };
  /** Present if the run was recorded. */
  readonly sections?: readonly Section[];
}

const longSeconds = 120;

export function planOf({ seed, plan, target: { long, seconds, ...options } }: Task): Plan {
  if (plan !== undefined) return { ...parsePlan(plan), seed };
  const length = long ? { longSeconds: seconds ?? longSeconds } : seconds !== undefined && { seconds };
  return drawPlan(seed, { ...options, ...length });
}
