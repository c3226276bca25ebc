/** The measured and the modelled figures of a layout, and the calibration that connects them. */
import { median, percentile } from "../../report/statistics.ts";
import { figure, type Settings } from "../experiment.ts";
import { capacityOf, type Costs, cpuOf, errorOf, fit, type Observation } from "./cost_model.ts";
import { type Layout, localLayout } from "./layouts.ts";
import { type Driven, type Load, rateOf, standardLoad, type Timing } from "./load.ts";
import { startReal } from "./real.ts";
import { simulate } from "./simulated.ts";

/** At the standard load in each group. */
export interface Figures {
  readonly groups: number;
  readonly crossPercent: number;
  /** The CPU time of the busiest node for each append to the cluster. */
  readonly busiestMicros: number;
  readonly localMs: number;
  readonly localP99Ms: number;
  readonly crossMs: number;
  /** If commands failed, the CPU time and the capacity are missing. */
  readonly failed: number;
}

export interface Modelled extends Figures {
  /** Appends per second, if each node had a core of its own. */
  readonly capacity: number;
}

export interface Calibration {
  readonly costs: Costs;
  readonly observations: readonly Observation[];
}

/** Long enough for a command to circle the world. */
const simulatedTiming: Timing = { leadMs: 600, measureMs: 1_000 };

export function timingOf({ ms }: Settings): Timing {
  return { leadMs: ms(2, 0.4), measureMs: ms(20, 1.2) };
}

/** Runs the same loads on three real nodes and on three simulated ones, and fits the CPU time of the former to the work of the latter. */
export async function calibrate(settings: Settings): Promise<Calibration> {
  settings.say("calibrating the cost model");
  const layout = localLayout(1, false);
  // The high rates lift the costs of calls and packets above the noise of the fixed cost.
  const loads = [[100, 32], [20, 32], [300, 1], [20, 1]].map(([burstsPerSecond, burst]): Load => ({
    burstsPerSecond: burstsPerSecond!,
    burst: burst!,
    crossPercent: 0,
  }));
  const cpus: number[][] = [];
  {
    await using real = await startReal(settings, layout);
    for (const load of loads) cpus.push((await real.run(load, timingOf(settings))).metered);
  }
  await using simulation = await simulate(layout);
  const observations: Observation[] = [];
  for (const [index, load] of loads.entries()) {
    const { metered } = await simulation.run(load, simulatedTiming);
    observations.push(...metered.map((work, node) => ({ work, cpu: cpus[index]![node]! })));
  }
  return { costs: fit(observations), observations };
}

function figuresOf(
  { writers }: Layout,
  crossPercent: number,
  { metered, local, cross, failed }: Driven<number[]>,
): Figures {
  return {
    groups: writers.length,
    crossPercent,
    failed,
    busiestMicros: failed > 0 ? NaN : Math.max(...metered) * 1e6 / (writers.length * rateOf(standardLoad)),
    localMs: median(local),
    localP99Ms: percentile(local, 0.99),
    crossMs: median(cross),
  };
}

export async function measured(
  settings: Settings,
  layout: Layout,
  crossPercents: readonly number[],
): Promise<Figures[]> {
  await using real = await startReal(settings, layout);
  const all: Figures[] = [];
  for (const crossPercent of crossPercents) {
    all.push(
      figuresOf(layout, crossPercent, await real.run({ ...standardLoad, crossPercent }, timingOf(settings))),
    );
  }
  return all;
}

export async function modelled(
  costs: Costs,
  layout: Layout,
  crossPercents: readonly number[],
): Promise<Modelled[]> {
  await using simulation = await simulate(layout);
  const all: Modelled[] = [];
  for (const crossPercent of crossPercents) {
    const run = async (burstsPerSecond: number) => {
      const load = { ...standardLoad, burstsPerSecond, crossPercent };
      const driven = await simulation.run(load, simulatedTiming);
      const cpu = driven.metered.map((work) => cpuOf(costs, work));
      return { ...driven, cpu, perSecond: layout.writers.length * rateOf(load) };
    };
    // The high rate comes first, and opens the links that both need.
    const high = await run(standardLoad.burstsPerSecond);
    const low = await run(standardLoad.burstsPerSecond / 4);
    all.push({
      ...figuresOf(layout, crossPercent, { ...high, metered: high.cpu }),
      capacity: high.failed + low.failed > 0 ? NaN : capacityOf(low, high),
    });
  }
  return all;
}

/** `pairs`: the measured and the modelled CPU time of the same configurations. */
export function describeModel(
  { costs, observations }: Calibration,
  pairs: readonly (readonly [number, number])[],
): string {
  const isPoor = errorOf(costs, observations) > 0.25 || costs.packets + costs.kilobytes === 0;
  const micros = (seconds: number): string => figure(seconds * 1e6);
  const ratios = pairs.map(([measured, modelled]) => modelled / measured).filter(Number.isFinite);
  return `The cost model of this run charges a node ${micros(costs.requests)} µs per request, ${
    micros(costs.calls)
  } per append that it serves, ` +
    `${micros(costs.packets)} per packet and ${
      micros(costs.kilobytes)
    } per KB that it sends or receives, and ${figure(costs.seconds * 100)} % of a core. ` +
    `It fits its ${observations.length} calibration points with an error of ${
      figure(errorOf(costs, observations) * 100)
    } % (root mean square), ` +
    `and predicts ${figure(Math.min(...ratios))} to ${
      figure(Math.max(...ratios))
    } times the CPU times measured above.` +
    (isPoor ? " **This fit is poor, so do not rely on the modelled CPU times and capacities.**" : "");
}
