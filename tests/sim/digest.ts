/**
 * A seed has the same digest in every JavaScript engine. `bun tests/sim/digest.ts`, `deno run tests/sim/digest.ts` and
 * a bundle of it under Node must print the same lines.
 */
import { drawPlan } from "./plan.ts";
import { runPlan } from "./run.ts";

/** These cover both merge modes, all durability levels and most faults. */
export const digestSeeds: readonly number[] = [5, 10, 12, 23];

export function digestLines(): string[] {
  return digestSeeds.map((seed) => {
    const { digest, failure, counts } = runPlan({ ...drawPlan(seed), safetyMs: 1_000 });
    return `${seed} ${digest} ${counts["events"]} events${
      failure === null ? "" : ` ${failure.oracle}: ${failure.message}`
    }`;
  });
}

if (import.meta.main) { for (const line of digestLines()) console.log(line); }
