/** What more nodes add to a region when each has the same share of a core, and what a forwarded put costs. */
import process from "node:process";
import { CarillonError } from "../../../core/errors.ts";
import { type CarillonWithAdmin, open } from "../../../mod.ts";
import { median, sum } from "../../report/statistics.ts";
import { CpuCaps, cpuHierarchy } from "../../systems/cpu_caps.ts";
import { cpuMeter } from "../../systems/processes.ts";
import { inTurns } from "../experiment.ts";
import { ratios } from "../verdict.ts";
import { call, type Host, keys, type Operation, operations, Region, retried } from "./region.ts";

/** The load grows with the region, so that each shard has as many calls in flight. */
export const clientsPerShard = 2;
export const callsPerClient = 256;
/** A run in which the busiest node uses less of its quota was limited by something else, such as the machine. */
export const quotaMin = 0.9;

export interface Plan extends Host {
  /** Numbers of nodes. The others are compared with the first. */
  readonly sizes: readonly number[];
  /** Of a core, for each node. */
  readonly share: number;
  /**
   * A caller makes this many calls at once, and waits for all. With 1, the calls that follow one response divide among
   * the shards again and again, so batches get smaller as the region grows.
   */
  readonly burst: number;
  readonly rounds: number;
  readonly measureMs: number;
  /** Puts, and gets, for each shard before the nodes are capped. */
  readonly warmUpCalls: number;
  say(line: string): void;
}

export interface Sample {
  readonly perSecond: number;
  /** The share of its quota that the busiest node has used. */
  readonly quota: number;
  /** The cores that the load generator has used. */
  readonly generator: number;
  readonly failed: number;
}

/** The lists have one sample for each round. */
export interface Row extends Readonly<Record<Operation, readonly Sample[]>> {
  readonly nodes: number;
  /** The number of keys in each shard. */
  readonly shards: readonly number[];
}

/** For each round: the CPU time of all nodes for a put in a batch, in microseconds. */
export interface Forwarding {
  readonly local: readonly number[];
  readonly forwarded: readonly number[];
}

export interface Growth {
  readonly share: number;
  readonly measureMs: number;
  readonly rows: readonly Row[];
}

/** NaN for a round that does not count. */
export function rates(row: Row, operation: Operation): number[] {
  return row[operation].map(({ perSecond, quota }) => quota >= quotaMin ? perSecond : NaN);
}

export function gains({ rows }: Growth, row: Row, operation: Operation): number[] {
  return ratios(rates(row, operation), rates(rows[0]!, operation));
}

/** The regions run side by side and get their load in turns, so that a slow period of the machine affects all. */
export async function measureGrowth(plan: Plan): Promise<Growth> {
  const { sizes, share, measureMs, say } = plan;
  const hierarchy = cpuHierarchy();
  await using stack = new AsyncDisposableStack();
  const sites = [];
  for (const nodes of sizes) {
    say(`growing a region to ${nodes} nodes`);
    const region = stack.use(await Region.start(plan, nodes));
    const row = { nodes, shards: await region.shardSizes(), put: [] as Sample[], get: [] as Sample[] };
    say(`warming up, with ${row.shards.join(" + ")} keys`);
    await warmUp(region, plan.warmUpCalls * row.shards.length);
    sites.push({ region, row });
  }
  const caps = stack.use(new CpuCaps(hierarchy));
  // Capped nodes take other paths, and compiling those would use their quota.
  for (const { region } of sites) {
    for (const operation of operations) {
      await measureCapped({ ...plan, measureMs: measureMs / 2 }, region, caps, operation);
    }
  }
  for (let round = 0; round < plan.rounds; round++) {
    for (const operation of operations) {
      for (const { region, row } of inTurns(sites, round)) {
        const sample = await measureCapped(plan, region, caps, operation);
        row[operation].push(sample);
        say(
          `round ${round + 1}, ${row.nodes} nodes: ${sample.perSecond.toFixed(0)} ${operation}s/s at ` +
            `${(100 * sample.quota).toFixed(0)} % of the quota`,
        );
      }
    }
  }
  return { share, measureMs, rows: sites.map(({ row }) => row) };
}

/** Every node compiles both paths, whichever the clients choose later. */
async function warmUp(region: Region, calls: number): Promise<void> {
  await using stack = new AsyncDisposableStack();
  const all = await openClients(stack, region.nodes.map(({ url }) => url), region.nodes.length);
  for (const operation of operations) {
    await Promise.all(all.map((client) => inBursts(client, operation, calls / all.length)));
  }
}

/** Returns the number of calls, which is rounded up to whole bursts. */
async function inBursts(client: CarillonWithAdmin, operation: Operation, calls: number): Promise<number> {
  let next = 0;
  const one = (number: number): Promise<void> => retried(() => call(client, operation, number));
  while (next < calls) await Promise.all(Array.from({ length: callsPerClient }, () => one(next++)));
  return next;
}

function openClients(
  stack: AsyncDisposableStack,
  urls: string[],
  count: number,
): Promise<CarillonWithAdmin[]> {
  return Promise.all(Array.from({ length: count }, async () => stack.use(await open(urls))));
}

/** Each run has new clients, because they choose their replicas at random. */
async function measureCapped(
  { share, measureMs, burst }: Plan,
  { nodes }: Region,
  caps: CpuCaps,
  operation: Operation,
): Promise<Sample> {
  await using stack = new AsyncDisposableStack();
  const clients = clientsPerShard * Math.floor(nodes.length / 3);
  const all = await openClients(stack, nodes.map(({ url }) => url), clients);
  const pids = nodes.map(({ pid }) => pid);
  let [next, done, failed, isOver] = [0, 0, 0, false];
  const one = async (client: CarillonWithAdmin): Promise<void> => {
    try {
      await call(client, operation, next++ % keys);
      done++;
    } catch (error) {
      if (!(error instanceof CarillonError)) throw error;
      failed++;
      await Bun.sleep(50);
    }
  };
  const repeat = async (client: CarillonWithAdmin): Promise<void> => {
    while (!isOver) await Promise.all(Array.from({ length: burst }, () => one(client)));
  };
  const measure = async (): Promise<Sample> => {
    // The clients connect and learn the shards, and then the queues fill.
    await Bun.sleep(measureMs / 16);
    caps.set(pids, share);
    await Bun.sleep(measureMs / 4);
    [done, failed] = [0, 0];
    const [meters, startedAt] = [[process.pid, ...pids].map(cpuMeter), performance.now()];
    await Bun.sleep(measureMs);
    const seconds = (performance.now() - startedAt) / 1_000;
    const [generator, ...used] = meters.map((meter) => meter() / seconds);
    return { perSecond: done / seconds, quota: Math.max(...used) / share, generator: generator!, failed };
  };
  const callers = all.flatMap((client) =>
    Array.from({ length: Math.ceil(callsPerClient / burst) }, () => repeat(client))
  );
  const measured = measure().finally(() => {
    isOver = true;
    caps.set(pids, null);
  });
  return (await Promise.all([measured, ...callers]))[0];
}

/** The fourth node of a region is a spare. Each client has one URL, like a program behind a load balancer. */
export async function measureForwarding(plan: Plan): Promise<Forwarding> {
  plan.say("forwarding through a spare");
  await using region = await Region.start(plan, 4);
  await using local = await open(region.nodes[0]!.url);
  await using forwarded = await open(region.nodes[3]!.url);
  const micros = async (client: CarillonWithAdmin): Promise<number> => {
    const meters = region.nodes.map(({ pid }) => cpuMeter(pid));
    const calls = await inBursts(client, "put", 8 * callsPerClient);
    return 1e6 * sum(meters.map((meter) => meter())) / calls;
  };
  for (const client of [local, forwarded]) await inBursts(client, "put", plan.warmUpCalls);
  const result = { local: [] as number[], forwarded: [] as number[] };
  for (let round = 0; round < plan.rounds; round++) {
    // Short turns and their median keep checkpoints and collections out of the ratio.
    const turns: (readonly [number, number])[] = [];
    while (turns.length < 5) turns.push([await micros(local), await micros(forwarded)]);
    result.local.push(median(turns.map(([micros]) => micros)));
    result.forwarded.push(median(turns.map(([, micros]) => micros)));
  }
  return result;
}
