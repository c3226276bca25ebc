/** Puts at the coordinator of three distant nodes, with delay and random loss below the IP stack. */
import { measure, type Sample } from "../load/measure.ts";
import type { Path } from "../programs/relay.ts";
import type { Endpoint } from "../protocols/client.ts";
import { type congestionControls, type Network, startNetwork } from "../systems/network.ts";
import type { WideSystem } from "../systems/wide_area.ts";

export type Start = (network: Network) => Promise<WideSystem>;

export interface LossyPlan {
  readonly path: Path;
  readonly tcp: typeof congestionControls[number];
  readonly callers: number;
  readonly valueBytes: number;
  readonly warmUpMs: number;
  readonly measureMs: number;
  /** Called after the measurement, while the coordinator still runs. */
  inspect?(coordinator: Endpoint): Promise<void>;
}

/** Starts a new cluster, so that no connection remembers another path. Loss begins once it has a coordinator. */
export async function measureLossy(start: Start, plan: LossyPlan): Promise<Sample> {
  const { path, valueBytes, warmUpMs, measureMs } = plan;
  await using network = await startNetwork(
    { roundTripMs: path.roundTripMs, megabits: path.megabits },
    plan.tcp,
  );
  const system = await start(network);
  try {
    const coordinator = await system.coordinator();
    await network.set(path);
    const dialect = system.name === "etcd" ? "etcd" : "carillon";
    const sample = await measure({ ...system, endpoints: [coordinator] }, {
      work: { dialect, transport: "h2", operation: "put", valueBytes },
      ...{ clients: plan.callers, connections: 8, keys: 10_000, warmUpMs, measureMs },
    });
    await plan.inspect?.(coordinator);
    return sample;
  } finally {
    await system.stop();
  }
}
