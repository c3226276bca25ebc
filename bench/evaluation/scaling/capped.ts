/** The throughput of clusters whose nodes all have the same share of a core, so that one machine can stand for many. */
import { availableParallelism } from "node:os";
import process from "node:process";
import { sum } from "../../report/statistics.ts";
import type { CpuCaps } from "../../systems/cpu_caps.ts";
import { cpuMeter } from "../../systems/processes.ts";
import type { Timing } from "./load.ts";

/** A run in which the busiest node uses less of its quota was limited by something else, such as the machine. */
export const quotaMin = 0.9;
/** The share of the machine that the caps may add up to. The load generator needs the rest. */
const cappedMax = 0.6;

/** What a load has achieved so far, and whether it should end. */
export interface Tally {
  done: number;
  failed: number;
  isOver: boolean;
  /** The error of the first call that failed. */
  cause?: string;
}

export interface Subject {
  readonly pids: readonly number[];
  /** Saturates the nodes until the tally is over. */
  load(tally: Tally): Promise<unknown>;
}

export interface Sample {
  readonly perSecond: number;
  /** The share of its quota that each node has used. */
  readonly quotas: readonly number[];
  /** The share of the machine that all clusters of this run and the load generator have used. */
  readonly machine: number;
  /** From the start of the load until its last call has ended. */
  readonly failed: number;
}

/** A cluster's sample, and that of the smallest cluster at the same moment. */
export interface Pair extends Sample {
  readonly reference: Sample;
}

/** NaN if the caps were not the limit. */
export function rateOf({ perSecond, quotas }: Sample): number {
  return Math.max(...quotas) >= quotaMin ? perSecond : NaN;
}

export function gainOf(pair: Pair): number {
  return rateOf(pair) / rateOf(pair.reference);
}

/** The reference's count too, since they would inflate the gain. */
export function failuresOf({ failed, reference }: Pair): number {
  return failed + reference.failed;
}

export function meanQuota({ quotas }: Sample): number {
  return sum(quotas) / quotas.length;
}

/** The CPU time of all nodes for a call, as a multiple of the reference's. */
export function costOf(pair: Pair): number {
  return sum(pair.quotas) / sum(pair.reference.quotas) / gainOf(pair);
}

/** Divides clusters into runs that fit on the machine beside the reference. A run has at least one. */
export function runsOf<T>(
  clusters: readonly T[],
  nodesOf: (cluster: T) => number,
  { referenceNodes, share, cores = availableParallelism() }: {
    readonly referenceNodes: number;
    readonly share: number;
    readonly cores?: number;
  },
): T[][] {
  const runs: T[][] = [];
  for (const cluster of clusters) {
    const nodes = referenceNodes + sum([...runs.at(-1) ?? [], cluster].map(nodesOf));
    if (runs.length > 0 && nodes <= Math.round(cappedMax * cores / share)) runs.at(-1)!.push(cluster);
    else runs.push([cluster]);
  }
  return runs;
}

/** Loads all subjects at the same moment, so that a slow period of the machine cancels out. The first is the reference. */
export async function measureCapped(
  subjects: readonly Subject[],
  caps: CpuCaps,
  { share, leadMs, measureMs }: Timing & { readonly share: number },
): Promise<Pair[]> {
  const pids = subjects.flatMap(({ pids }) => pids);
  const tallies = subjects.map((): Tally => ({ done: 0, failed: 0, isOver: false }));
  const measure = async (): Promise<Omit<Sample, "failed">[]> => {
    await Bun.sleep(leadMs);
    for (const tally of tallies) tally.done = 0;
    const [generator, meters] = [cpuMeter(process.pid), subjects.map(({ pids }) => pids.map(cpuMeter))];
    // Unlike `performance.now`, this clock is never slowed.
    const startedAt = Bun.nanoseconds();
    await Bun.sleep(measureMs);
    const seconds = (Bun.nanoseconds() - startedAt) / 1e9;
    const cores = meters.map((nodes) => nodes.map((used) => used() / seconds));
    const machine = (sum(cores.flat()) + generator() / seconds) / availableParallelism();
    return tallies.map(({ done }, at) => ({
      perSecond: done / seconds,
      quotas: cores[at]!.map((used) => used / share),
      machine,
    }));
  };
  caps.set(pids, share);
  const measured = measure().finally(() => {
    for (const tally of tallies) tally.isOver = true;
    caps.set(pids, null);
  });
  const [rates] = await Promise.all([measured, ...subjects.map(({ load }, at) => load(tallies[at]!))]);
  const samples = rates.map((rate, at) => ({ ...rate, failed: tallies[at]!.failed }));
  return samples.slice(1).map((sample) => ({ ...sample, reference: samples[0]! }));
}
