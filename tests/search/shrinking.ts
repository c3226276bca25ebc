/** Shrinks a failure of `world` with all workers of a pool. */
import type { Plan } from "../world/plan.ts";
import type { Failure } from "../world/run.ts";
import { formatPlan } from "../world/saved_plan.ts";
import { isSameKind, shrink } from "../world/shrink.ts";
import { planOf, type Task } from "./task.ts";
import { type Pool, runTasks } from "./workers.ts";

/** The result does not depend on the number of workers, since the first candidate that fails always wins. */
export function shrinkWith(
  pool: Pool,
  task: Task,
  first: Failure,
  onSmaller?: (plan: Plan, progress: string) => void,
): Promise<Plan> {
  const { target, seed } = task;
  const trial = async (plans: readonly Plan[]): Promise<number> => {
    const texts = plans.map(formatPlan);
    const failing = new Set<string>();
    await runTasks(pool, texts.map((plan) => ({ target, seed, plan })), ({ task, failure }) => {
      if (failure !== null && isSameKind(failure, first)) failing.add(task.plan!);
      return failing.size === 0;
    });
    return texts.findIndex((text) => failing.has(text));
  };
  return shrink(planOf(task), trial, onSmaller);
}
