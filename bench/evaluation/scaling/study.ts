/** The method of the horizontal-scaling experiment: the CPU time and latency of real nodes at a fixed rate for each group. */
import { availableParallelism } from "node:os";
import { median, percentile, sum } from "../../report/statistics.ts";
import { inTurns, type Settings } from "../experiment.ts";
import type { Layout } from "./layouts.ts";
import type { Timing } from "./load.ts";
import { startReal } from "./real.ts";

/** Commands per second for each group. Three regions at this rate take most of two cores. */
export const perSecond = 640;

/** One cluster, and the loads that it gets in turn. `variant` names the kind of layout. */
export interface Plan {
  readonly variant: string;
  readonly layout: Layout;
  readonly crossPercents: readonly number[];
}

interface Sample {
  /** The share of a core that the busiest node uses. NaN if the nodes did not carry the load. */
  readonly cpu: number;
  /** The share of the machine that all nodes and the load generator use. */
  readonly machine: number;
  readonly localMs: number;
  readonly localP99Ms: number;
  readonly crossMs: number;
}

/** The lists have one figure for each round. */
export interface Row extends Readonly<Record<keyof Sample, readonly number[]>> {
  readonly variant: string;
  readonly groups: number;
  readonly crossPercent: number;
}

export interface Study {
  readonly measureMs: number;
  readonly rows: readonly Row[];
}

export async function study(settings: Settings, timing: Timing, plans: readonly Plan[]): Promise<Study> {
  /** By plan, round and load. */
  const samples = plans.map((): Sample[][] => []);
  for (let round = 0; round < settings.rounds; round++) {
    for (const [at, plan] of inTurns([...plans.entries()], round)) {
      settings.say(`round ${round + 1}: ${plan.variant}, ${plan.layout.writers.length} groups`);
      samples[at]!.push(await measure(settings, plan, timing));
    }
  }
  const rows = plans.flatMap(({ variant, layout, crossPercents }, index) =>
    crossPercents.map((crossPercent, at): Row => {
      const of = (field: keyof Sample): number[] => samples[index]!.map((loads) => loads[at]![field]);
      return {
        ...{ variant, groups: layout.writers.length, crossPercent, cpu: of("cpu"), machine: of("machine") },
        ...{ localMs: of("localMs"), localP99Ms: of("localP99Ms"), crossMs: of("crossMs") },
      };
    })
  );
  return { measureMs: timing.measureMs, rows };
}

async function measure(
  settings: Settings,
  { layout, crossPercents }: Plan,
  timing: Timing,
): Promise<Sample[]> {
  await using real = await startReal(settings, layout);
  // New nodes are busy with their start, and the first commands for another region open links.
  await real.run({ perSecond: perSecond / 4, crossPercent: Math.max(...crossPercents) }, {
    leadMs: 0,
    measureMs: 3 * timing.leadMs,
  });
  const samples: Sample[] = [];
  for (const crossPercent of crossPercents) {
    const { metered: { nodes, generator }, local, cross, failed, carried } = await real.run(
      { perSecond, crossPercent },
      timing,
    );
    samples.push({
      cpu: failed === 0 && Math.abs(carried - 1) <= 0.2 ? Math.max(...nodes) : NaN,
      machine: (sum(nodes) + generator) / availableParallelism(),
      localMs: median(local),
      localP99Ms: percentile(local, 0.99),
      crossMs: median(cross),
    });
  }
  return samples;
}
