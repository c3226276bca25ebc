/** Finds a smallest set of a failing run's faults and orders that still fails in the same way, by delta debugging. */
import { describeFault } from "./fault.ts";
import type { Plan } from "./plan.ts";
import { type Failure, runPlan } from "./run.ts";

export interface Shrunk extends Pick<Plan, "features" | "faults" | "orders"> {
  readonly failure: Failure;
  readonly runs: number;
}

/** `first`: how the whole plan fails. */
export async function shrink(whole: Plan, first: Failure): Promise<Shrunk> {
  let [plan, failure, runs] = [whole, first, 0];
  const fails = async (fewer: Partial<Plan>): Promise<boolean> => {
    runs++;
    const smaller = { ...plan, ...fewer };
    const again = (await runPlan(smaller)).failure;
    if (again === null || kindOf(again) !== kindOf(first)) return false;
    [plan, failure] = [smaller, again];
    return true;
  };
  await reduce(plan.faults, (faults) => fails({ faults }));
  await reduce(plan.orders, (orders) => fails({ orders }));
  return { features: plan.features, faults: plan.faults, orders: plan.orders, failure, runs };
}

export function describeShrunk({ features, faults, orders, failure }: Shrunk): string[] {
  const steps = [
    ...faults.map((fault) => ({ at: fault.at, line: describeFault(fault).trim() })),
    ...orders.map(({ at, ...order }) => ({ at, line: `${at.toFixed(1)} order ${JSON.stringify(order)}` })),
  ];
  return [
    `features: ${features}`,
    ...steps.sort((a, b) => a.at - b.at).map(({ line }) => line),
    `fails: ${failure.message}`,
  ];
}

/** One oracle reports many defects. The first words, apart from names and numbers, tell most of them apart. */
function kindOf({ check, message }: Failure): string {
  return [check, ...message.split(" ").filter((word) => /^[a-z-]+$/i.test(word)).slice(0, 3)].join(" ");
}

/** Leaves out ever smaller parts, and continues with the rest whenever that still fails. */
async function reduce<T>(all: readonly T[], fails: (rest: readonly T[]) => Promise<boolean>): Promise<void> {
  let items = all;
  for (
    let size = items.length;
    size > 0;
    size = size === 1 ? 0 : Math.ceil(Math.min(size, items.length) / 2)
  ) {
    for (let from = 0; from < items.length;) {
      const rest = items.toSpliced(from, size);
      if (await fails(rest)) items = rest;
      else from += size;
    }
  }
}
