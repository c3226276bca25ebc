/** Closed-loop calls from Frankfurt to nine real nodes in three regions. The second region of a call is Singapore. */
import type { Carillon } from "../../mod.ts";
import type { Regions } from "../../tests/harness/regions.ts";
import { progress } from "../report/results.ts";
import { median, sum } from "../report/statistics.ts";
import { cpuMeter } from "../systems/processes.ts";

export interface Workload {
  readonly title: string;
  /** Default: the plan's. */
  readonly callers?: number;
  /** `name` belongs to this caller alone. */
  call(client: Carillon, name: string): Promise<unknown>;
}

export const value = "v".repeat(100);
/** A call that queues behind others must not fail for that. */
export const patient = { timeoutMs: 120_000 };

export const workloads = {
  "put": { title: "local put", call: ({ kv }, name) => kv.put(`fra/${name}`, value, patient) },
  "local-txn": {
    title: "local transaction of two puts",
    call: (client, name) => client.txn().put(`fra/${name}`, value).put(`fra/${name}+`, value).commit(patient),
  },
  "local-message": { title: "local message", call: (client) => client.multicast(["fra"], value, patient) },
  "local-append": { title: "local append", call: (client) => client.log("fra/audit").append(value, patient) },
  "txn": {
    title: "two-region transaction",
    call: (client, name) => client.txn().put(`fra/${name}`, value).put(`sin/${name}`, value).commit(patient),
  },
  "message": {
    title: "two-region message",
    call: (client) => client.multicast(["fra", "sin"], value, patient),
  },
  "append": {
    title: "append to a log in each region",
    call: (client) => client.append(["fra/audit", "sin/audit"], [value], patient),
  },
  "hot": {
    title: "transfers between two hot keys, 64 callers",
    callers: 64,
    call: (client) => client.txn().sum("fra/hot", -1).sum("sin/hot", 1).commit(patient),
  },
  "audited": {
    title: "transfers with an audit log in each region, 64 callers",
    callers: 64,
    call: (client, name) =>
      client.txn().sum(`fra/sum/${name}`, -1).sum(`sin/sum/${name}`, 1)
        .append("fra/audit", value).append("sin/audit", value).commit(patient),
  },
} as const satisfies Record<string, Workload>;

export interface Loaded {
  readonly perSecond: number;
  readonly cpuMicros: number;
  readonly medianMs: number;
  readonly failures: number;
}

export interface LoadPlan {
  readonly callers: number;
  readonly warmUpMs: number;
  readonly measureMs: number;
}

/** Counts the calls that end during the measurement, and times those that begin in it. */
export async function load(
  regions: Regions,
  client: Carillon,
  workload: Workload,
  plan: LoadPlan,
): Promise<Loaded> {
  const latencies: number[] = [];
  let phase = "warm-up" as "warm-up" | "measure" | "drain";
  let [done, failures] = [0, 0];
  const callers = Array.from({ length: workload.callers ?? plan.callers }, async (_, caller) => {
    for (let turn = 0; phase !== "drain"; turn++) {
      const [isTimed, began] = [phase === "measure", performance.now()];
      try {
        await workload.call(client, `${caller}/${turn % 20}`);
        if (phase === "measure") done++;
        if (isTimed) latencies.push(performance.now() - began);
      } catch (error) {
        if (failures++ === 0) progress(`${workload.title}: ${error}`);
        await Bun.sleep(100);
      }
    }
  });
  await Bun.sleep(plan.warmUpMs);
  const meters = regions.cluster.nodes.map(({ pid }) => cpuMeter(pid));
  const began = performance.now();
  phase = "measure";
  await Bun.sleep(plan.measureMs);
  phase = "drain";
  const perSecond = 1_000 * done / (performance.now() - began);
  const cpuMicros = 1e6 * sum(meters.map((used) => used())) / done;
  await Promise.all(callers);
  return { perSecond, cpuMicros, medianMs: median(latencies), failures };
}
