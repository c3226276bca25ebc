/** Each kind of read in three regions of real nodes, and what read leases cost writers when a node fails. */
import { roundTripMs } from "../../edge/cli/demo/distances.ts";
import { type Carillon, open, type ReadOptions } from "../../mod.ts";
import {
  Counter,
  disturb,
  type Fault,
  faults,
  regionNames,
  untilLeased,
} from "../../tests/harness/global_data.ts";
import type { RealCluster, RealNode } from "../../tests/harness/real_cluster.ts";

const value = "v".repeat(100);

/** "No leases" is a key that also survives a region and is stored everywhere. */
export const kinds = {
  local: ["global, local", "global/read", { consistency: "local" }],
  leased: ["global, linearizable", "global/read", {}],
  session: ["no leases, session", "fra/read", { consistency: "session" }],
  bounded: ["no leases, at most 1 s old", "fra/read", { maxStalenessMs: 1_000 }],
  quorum: ["no leases, linearizable", "fra/read", {}],
} as const satisfies Record<string, readonly [title: string, key: string, options: ReadOptions]>;
export type Kind = keyof typeof kinds;

export interface ReadPlan {
  readonly warmUpMs: number;
  /** In each region. */
  readonly measureMs: number;
  /** Of other global keys, from all regions in turn. */
  readonly writesPerSecond: number;
}

/** The durations of one region's calls, in milliseconds. */
export interface Times {
  readonly gets: Readonly<Record<Kind, readonly number[]>>;
  readonly puts: readonly number[];
}

/** The round trip to the farthest holder of a lease. */
export function farthestMs(region: string): number {
  return Math.max(...regionNames.map((other) => roundTripMs(region, other)));
}

/** Returns the times of each region. */
export async function timeReads({ nodes }: RealCluster, plan: ReadPlan): Promise<Times[]> {
  const urls = regionNames.map((_, at) => nodes[(at + 1) * nodes.length / regionNames.length - 1]!.url);
  await using closing = new AsyncDisposableStack();
  const connect = async (url: string): Promise<Carillon> => closing.use(await open(url));
  // A reader's session must not contain the load's writes, nor its calls be batched with them.
  const [readers, writers] = [await Promise.all(urls.map(connect)), await Promise.all(urls.map(connect))];
  for (const key of ["global/read", "fra/read"]) {
    await Promise.all(readers.map(({ kv }) => kv.put(key, value)));
  }

  const writes = regionNames.map((): number[] => []);
  const sent: Promise<unknown>[] = [];
  let isRunning = true;
  const load = (async (): Promise<void> => {
    for (let index = 0, began = performance.now(); isRunning; index++) {
      const at = index % writers.length;
      const put = (): Promise<unknown> => writers[at]!.kv.put(`global/other/${index % 1_000}`, value);
      sent.push(timed(put).then((ms) => writes[at]!.push(ms)));
      await Bun.sleep(began + (index + 1) * 1_000 / plan.writesPerSecond - performance.now());
    }
  })();
  const nearby = ["local", "leased", "session", "bounded"] as const;
  await Promise.all(readers.map((reader) => sample(reader, nearby, plan.warmUpMs)));
  for (const times of writes) times.length = 0;

  const all: Times[] = [];
  for (const [at, reader] of readers.entries()) {
    const gets = {
      ...await sample(reader, nearby, plan.measureMs),
      ...await sample(reader, ["quorum"], plan.measureMs / 5),
    };
    all.push({ gets, puts: writes[at]! });
  }
  isRunning = false;
  await load;
  await Promise.all(sent);
  return all;
}

export interface Disturbance {
  readonly title: string;
  readonly fault: Fault;
  victims(nodes: readonly RealNode[]): readonly RealNode[];
}

export const disturbances: readonly Disturbance[] = [
  ...faults.filter((one) => one !== "restarted").flatMap((fault): Disturbance[] => [
    { title: `a holder is ${fault}`, fault, victims: (nodes) => nodes.slice(-1) },
    { title: `the coordinator is ${fault}`, fault, victims: (nodes) => nodes.slice(0, 1) },
  ]),
  { title: "rolling restart", fault: "restarted", victims: (nodes) => nodes },
];

/** Disturbs a cluster with a middlebox, while one caller counts up in a global key and every node reads it. */
export async function observe(
  cluster: RealCluster,
  disturbance: Disturbance,
): Promise<Pick<Counter, "gapsMs" | "reads" | "stale">> {
  const { nodes } = cluster;
  const victims = disturbance.victims(nodes);
  await untilLeased(nodes);
  const spared = nodes.filter((node) => !victims.includes(node));
  await using counter = new Counter(spared.length > 0 ? spared : nodes, nodes);
  for (const node of victims) {
    await counter.advanced();
    await disturb(cluster, node, disturbance.fault, counter);
    // Its return must not pause writes either.
    await untilLeased([node]);
  }
  await counter.advanced();
  return counter;
}

async function timed(call: () => Promise<unknown>): Promise<number> {
  const began = performance.now();
  await call();
  return performance.now() - began;
}

/** The order is random, because the first read after a pause is slower. */
async function sample<Some extends Kind>(
  { kv }: Carillon,
  some: readonly Some[],
  forMs: number,
): Promise<Record<Some, number[]>> {
  const times = Object.fromEntries(some.map((kind) => [kind, [] as number[]])) as Record<Some, number[]>;
  for (const end = performance.now() + forMs; performance.now() < end; await Bun.sleep(1)) {
    const kind = some[Math.floor(Math.random() * some.length)]!;
    const [, key, how] = kinds[kind];
    times[kind].push(await timed(() => kv.get(key, how)));
  }
  return times;
}
