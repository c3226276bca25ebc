/** Searches the simulator for the rate at which a layout's busiest node fills a core. */
import { median } from "../../report/statistics.ts";
import { type Costs, cpuOf, type Work } from "./cost_model.ts";
import type { Layout } from "./layouts.ts";
import type { Load, Timing } from "./load.ts";
import type { Simulation } from "./simulated.ts";

/** A load in the simulator. */
export interface Simulated extends Load {
  /** Of each node. A search keeps only that of the busiest. */
  readonly work: readonly Work[];
  readonly localMs: number;
  readonly crossMs: number;
  /** False if commands failed or piled up, so that the work is that of a lower rate. */
  readonly isCarried: boolean;
}

/** The search ends when the busiest node is this close to one core. */
const tolerance = 0.05;
const runsMax = 6;
const extrapolationMax = 0.25;

/** Commands to other regions need time to circle the world, and their links to leave slow start. */
function timingOf({ regions, cluster }: Layout, { crossPercent }: Load): Timing {
  const isDistant = new Set(regions).size > 1 && (crossPercent > 0 || cluster.merge === "rr");
  return isDistant ? { leadMs: 1_250, measureMs: 500 } : { leadMs: 100, measureMs: 250 };
}

export async function simulateLoad(simulation: Simulation, load: Load): Promise<Simulated> {
  const { metered, local, cross, failed, carried } = await simulation.run(
    load,
    timingOf(simulation.layout, load),
  );
  const isCarried = failed === 0 && carried >= 0.8;
  return { ...load, work: metered, localMs: median(local), crossMs: median(cross), isCarried };
}

export function busiestOf(costs: Costs, work: readonly Work[]): Work {
  return work.reduce((most, one) => cpuOf(costs, one) > cpuOf(costs, most) ? one : most);
}

/**
 * Returns the run that came closest to a full core, with the work of its busiest node. If something else limits the rate
 * first, that is the fastest run that was carried. `run` simulates a rate.
 */
export async function saturate(
  costs: Costs,
  firstPerSecond: number,
  run: (perSecond: number) => Promise<Simulated>,
): Promise<Simulated> {
  const runs: (Simulated & { readonly cpu: number })[] = [];
  // Batches grow with the rate, so CPU time grows with a power of it that is below 1.
  let [perSecond, power, ceiling] = [firstPerSecond, 0.7, Infinity];
  while (runs.length < runsMax) {
    const simulated = await run(perSecond);
    const busiest = busiestOf(costs, simulated.work);
    const [cpu, last] = [cpuOf(costs, busiest), runs.findLast(({ isCarried }) => isCarried)];
    const isRepeat = runs.at(-1)?.perSecond === perSecond;
    runs.push({ ...simulated, work: [busiest], cpu });
    if (!simulated.isCarried) {
      // The links may need longer to reach a new rate, so each is tried twice.
      if (isRepeat) [ceiling, perSecond] = [perSecond, Math.round((perSecond + (last?.perSecond ?? 0)) / 2)];
      continue;
    }
    if (Math.abs(cpu - 1) <= tolerance) break;
    if (last !== undefined && last.perSecond !== perSecond) {
      power = Math.min(Math.max(Math.log(cpu / last.cpu) / Math.log(perSecond / last.perSecond), 0.3), 1);
    }
    perSecond = Math.round(
      Math.min(perSecond * cpu ** (-1 / power), 4 * perSecond, (perSecond + ceiling) / 2),
    );
  }
  const distance = ({ isCarried, cpu }: typeof runs[number]): number =>
    isCarried ? Math.abs(cpu - 1) : Number.MAX_VALUE;
  const { cpu: _, ...closest } = runs.toSorted((a, b) => distance(a) - distance(b))[0]!;
  return closest;
}

/**
 * The rate of one group that fills the busiest core, if the run came close by the costs that its search used. Otherwise the
 * rate that was simulated.
 */
export function capacityOf(
  costs: Costs,
  { perSecond, work, isCarried }: Simulated,
  searched = costs,
): number {
  if (!isCarried) return NaN;
  return cpuOf(searched, work[0]!) < 1 - extrapolationMax ? perSecond : perSecond / cpuOf(costs, work[0]!);
}
