/** The method of both scaling experiments: measure real nodes, fit the cost model to them, and search for capacities with it. */
import { availableParallelism } from "node:os";
import { mean, median, percentile, sum } from "../../report/statistics.ts";
import { figure, inTurns, type Settings } from "../experiment.ts";
import { busiestOf, capacityOf, type Simulated } from "./capacity.ts";
import {
  type Costs,
  cpuOf,
  errorOf,
  fit,
  type Observation,
  type Unit,
  units,
  type Work,
} from "./cost_model.ts";
import type { Layout } from "./layouts.ts";
import type { Load, Timing } from "./load.ts";
import { startReal } from "./real.ts";
import { withSimulator } from "./simulation_process.ts";

/** One cluster, and the loads that it gets in turn. `variant` names the kind of layout. */
export interface Plan {
  readonly variant: string;
  readonly layout: Layout;
  readonly loads: readonly Load[];
}

export interface Row extends Load {
  readonly variant: string;
  readonly groups: number;
}

/** The lists have one figure for each round, which is NaN if the nodes did not carry the load. */
export interface Measured extends Row {
  /** The share of a core that the busiest node uses. */
  readonly cpu: readonly number[];
  /** The share of the machine that all nodes and the load generator use. */
  readonly machine: readonly number[];
  readonly localMs: readonly number[];
  readonly localP99Ms: readonly number[];
  readonly crossMs: readonly number[];
  /** What a model that is fitted only to the other clusters predicts for `cpu`. */
  readonly predicted: number;
  readonly simulatedLocalMs: number;
}

export interface Modelled extends Row, Simulated {}

export interface Study {
  readonly measureMs: number;
  /** Fitted to each round. */
  readonly costs: readonly Costs[];
  readonly measured: readonly Measured[];
  readonly modelled: readonly Modelled[];
}

interface Sample extends Record<"machine" | "localMs" | "localP99Ms" | "crossMs", number> {
  readonly nodes: readonly number[];
}

/** The rates of the `modelled` loads are where their searches begin. */
export async function study(
  settings: Settings,
  timing: Timing,
  plans: { readonly measured: readonly Plan[]; readonly modelled: readonly Plan[] },
): Promise<Study> {
  const rounds = Array.from({ length: settings.rounds }, (_, round) => round);
  /** By plan, round and load. */
  const samples = plans.measured.map((): Sample[][] => []);
  for (const round of rounds) {
    for (const [at, plan] of inTurns([...plans.measured.entries()], round)) {
      settings.say(`round ${round + 1}: ${plan.variant}, ${plan.layout.writers.length} groups`);
      samples[at]!.push(await measure(settings, plan, timing));
    }
  }
  return await withSimulator(!settings.quick, async (simulator) => {
    settings.say("simulating the measured loads");
    const twins = await simulator(plans.measured);
    const fitTo = (isUsed: (plan: number, round: number) => boolean): Costs =>
      fit(
        samples.flatMap((ofPlan, plan) =>
          ofPlan.flatMap((loads, round) =>
            isUsed(plan, round) ? loads.flatMap((sample, at) => observed(sample, twins[plan]![at]!)) : []
          )
        ),
      );
    const measured = plans.measured.flatMap((plan, index) => {
      const costs = fitTo((other) => other !== index);
      return twins[index]!.map((twin, at): Measured => {
        const of = (pick: (sample: Sample) => number) => samples[index]!.map((loads) => pick(loads[at]!));
        return {
          ...rowOf(plan, plan.loads[at]!),
          cpu: of(({ nodes }) => Math.max(...nodes)),
          machine: of(({ machine }) => machine),
          localMs: of(({ localMs }) => localMs),
          localP99Ms: of(({ localP99Ms }) => localP99Ms),
          crossMs: of(({ crossMs }) => crossMs),
          predicted: cpuOf(costs, busiestOf(costs, twin.work)),
          simulatedLocalMs: twin.localMs,
        };
      });
    });
    settings.say("searching for the capacities");
    const costs = rounds.map((round) => fitTo((_, other) => other === round));
    const found = await simulator(plans.modelled.map((plan) => ({ ...plan, costs: meanOf(costs) })));
    const modelled = plans.modelled.flatMap((plan, at) =>
      found[at]!.map((one) => ({ ...one, ...rowOf(plan, one) }))
    );
    return { measureMs: timing.measureMs, costs, measured, modelled };
  });
}

function rowOf({ variant, layout }: Plan, { perSecond, crossPercent, isFocused }: Load): Row {
  return { variant, groups: layout.writers.length, perSecond, crossPercent, isFocused };
}

async function measure(settings: Settings, { layout, loads }: Plan, timing: Timing): Promise<Sample[]> {
  await using real = await startReal(settings, layout);
  // New nodes are busy with their start, and the first commands for another region open links.
  await real.run({ ...loads[0]!, perSecond: loads[0]!.perSecond / 4 }, {
    leadMs: 0,
    measureMs: 3 * timing.leadMs,
  });
  const samples: Sample[] = [];
  for (const load of loads) {
    const { metered: { nodes, generator }, local, cross, failed, carried } = await real.run(load, timing);
    samples.push({
      nodes: failed === 0 && Math.abs(carried - 1) <= 0.2 ? nodes : nodes.map(() => NaN),
      machine: (sum(nodes) + generator) / availableParallelism(),
      localMs: median(local),
      localP99Ms: percentile(local, 0.99),
      crossMs: median(cross),
    });
  }
  return samples;
}

/** Only the first group's nodes: the many others would outweigh them, and may have less than the full load. */
function observed({ nodes }: Sample, { work, isCarried }: Simulated): Observation[] {
  return work.slice(0, 3).flatMap((work, at) => isCarried && nodes[at]! > 0 ? { work, cpu: nodes[at]! } : []);
}

function meanOf(all: readonly Costs[]): Costs {
  return Object.fromEntries(units.map((unit) => [unit, mean(all.map((costs) => costs[unit]))])) as Costs;
}

/** The cluster's commands per second with a core for each node, by the costs of each round. */
export function capacitiesOf({ costs }: Study, row: Modelled | undefined): number[] {
  return costs.map((one) => row === undefined ? NaN : row.groups * capacityOf(one, row, meanOf(costs)));
}

/** The CPU time of the busiest node for each command to the cluster, in each round. */
export function microsOf(row: Measured | undefined): number[] {
  return row?.cpu.map((cpu) => cpu * 1e6 / (row.groups * row.perSecond)) ?? [];
}

/** The percentage of a node's modelled CPU time that goes to these units. */
export function percentOf({ costs }: Study, work: Work | undefined, some: readonly Unit[]): string {
  if (work === undefined) return figure(NaN);
  const typical = meanOf(costs);
  return (100 * sum(some.map((unit) => typical[unit] * work[unit])) / cpuOf(typical, work)).toFixed(0);
}

const unitNames: Readonly<Record<Exclude<Unit, "seconds">, string>> = {
  calls: "call that it serves",
  transactions: "transaction that it serves",
  parts: "transaction that it replicates",
  packets: "packet",
  kilobytes: "KB",
};

/** The share of a core that the busiest node uses in the simulated run. */
export function fullnessOf({ costs }: Study, { work }: Modelled): number {
  return cpuOf(meanOf(costs), work[0]!);
}

/** Predicted ÷ measured CPU time in the rows that were carried, and the root mean square of its error. */
export function accuracyOf(
  measured: readonly Measured[],
  variant: string,
): { ratios: number[]; error: number } {
  const ratios = measured.filter((row) => row.variant === variant)
    .map(({ cpu, predicted }) => predicted / median(cpu)).filter(Number.isFinite);
  return { ratios, error: errorOf(ratios) };
}

export function describeModel({ costs, measured }: Study): string {
  const typical = meanOf(costs);
  const prices = Object.entries(unitNames).flatMap(([unit, name]) =>
    typical[unit as Unit] > 0 ? `${figure(typical[unit as Unit] * 1e6)} µs per ${name}` : []
  );
  const percent = (share: number): string => `${figure(100 * share)} %`;
  const errors = [...new Set(measured.map(({ variant }) => variant))].map((variant) => {
    const { ratios, error } = accuracyOf(measured, variant);
    const range = `${figure(Math.min(...ratios))} to ${figure(Math.max(...ratios))}`;
    return { variant, error, text: `${range} for "${variant}" (root mean square error ${percent(error)})` };
  });
  const unreliable = errors.filter(({ error }) => error > 0.25).map(({ variant }) => `"${variant}"`);
  return `**The model** charges a node ${percent(typical.seconds)} of a core, plus ${prices.join(", ")}. ` +
    `Each real cluster is predicted from a fit to the others. For the busiest node, predicted ÷ measured CPU time is ${
      errors.map(({ text }) => text).join(", and ")
    }. ` +
    `The busiest real node used ${
      percent(Math.max(...measured.map(({ cpu }) => median(cpu) || 0)))
    } of a core, and the largest real cluster had ${
      Math.max(...measured.map(({ groups }) => groups))
    } groups; beyond that, the same costs are assumed. ` +
    "The range of a modelled figure comes from fitting each round separately, and does not include that error." +
    (unreliable.length === 0
      ? ""
      : ` **The error is large for ${unreliable.join(" and ")}, so do not rely on those capacities.**`);
}
