/** Gives several clusters the same paced load at the same time, so that whatever slows the machine slows them alike. */
import { sum } from "../report/statistics.ts";
import { cpuMeter } from "../systems/processes.ts";
import type { Stage, Workload } from "./workloads.ts";

/** The warm-up's length, as a share of the measurement's. */
const warmUpShare = 0.25;

/** Returns the CPU time of each cluster for one call, in microseconds. Throws if a call fails. */
export async function measureTogether(
  stages: readonly Stage[],
  workload: Workload,
  seconds: number,
): Promise<number[]> {
  const { burstsPerSecond, callsPerBurst } = workload;
  await using stack = new AsyncDisposableStack();
  const callers = await Promise.all(
    stages.map((stage) => stage.connect(workload, stack)),
  );
  const load = async (bursts: number): Promise<void> => {
    const began = performance.now();
    const calls: Promise<unknown>[] = [];
    const errors: unknown[] = [];
    for (let burst = 0; burst < bursts && errors.length === 0; burst++) {
      for (const [at, nodes] of callers.entries()) {
        // The clusters' bursts alternate, evenly spaced.
        const dueAt = began + (burst + at / stages.length) * 1_000 / burstsPerSecond;
        await Bun.sleep(Math.max(0, dueAt - performance.now()));
        for (let call = 0; call < callsPerBurst; call++) {
          calls.push(
            nodes[burst % nodes.length]!(burst * callsPerBurst + call).catch((error) => errors.push(error)),
          );
        }
      }
    }
    await Promise.all(calls);
    if (errors.length > 0) throw errors[0];
  };
  const bursts = Math.ceil(burstsPerSecond * seconds);
  await load(Math.ceil(bursts * warmUpShare));
  const meters = stages.map(({ pids }) => pids.map(cpuMeter));
  await load(bursts);
  return meters.map((own) => 1e6 * sum(own.map((used) => used())) / (bursts * callsPerBurst));
}
