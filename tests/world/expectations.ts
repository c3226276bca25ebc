/** What tests expect of seeds. Any change of timing gives a seed another run, so they search for a case instead of naming its seed. */
import { type Aim, aims } from "./aims.ts";
import { type Outcome, replay, runSeed } from "./run.ts";

const seedsMax = 40;

export function expectClean(outcome: Outcome): void {
  const { failure } = outcome;
  if (failure === null) return;
  throw new Error(
    `seed ${outcome.seed} violates "${failure.check}": ${failure.message}\nreplay: ${
      replay(outcome)
    }\n${failure.stack}`,
  );
}

/**
 * Runs seeds from 1 with each of the aims: at least `seedsMin`, and then until their counts add up to `least`. None may
 * violate anything.
 */
export async function expectCovered(
  some: readonly Aim[],
  seedsMin: number,
  least: Readonly<Record<string, number>>,
): Promise<void> {
  const owed = new Map(Object.entries(least));
  for (let seed = 1; seed <= seedsMin || owed.size > 0; seed++) {
    if (seed > seedsMax) {
      throw new Error(`${seedsMax} seeds of ${some} have too few of ${[...owed.keys()].join(", ")}`);
    }
    for (const aim of some) {
      const outcome = await runSeed(seed, { aim: aims[aim] });
      expectClean(outcome);
      for (const [name, count] of owed) {
        const left = count - (outcome.counts[name] ?? 0);
        if (left > 0) owed.set(name, left);
        else owed.delete(name);
      }
    }
  }
}
