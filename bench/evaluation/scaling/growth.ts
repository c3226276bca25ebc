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

/** Each chooses its replicas at random, so a few would load them unevenly, and the more so the more shards there are. */
export const clients = 24;
/** The load grows with the region. */
export const callsPerShard = 1_024;
/** As many calls as a new client sends without waiting. */
export const fullBurst = 256;
/** A run in which the busiest node uses less of its quota was limited by something else, such as the machine. */
export const quotaMin = 0.9;

export interface Plan extends Host {
  /** Numbers of nodes. The others are compared with the first. */
  readonly sizes: readonly number[];
  /** Of a core, for each node. */
  readonly share: number;
  /** A caller makes this many calls at once, and waits for all. With 1, the client has to gather its batches. */
  readonly burst: number;
  readonly rounds: number;
  readonly measureMs: number;
  /** Puts, and gets, for each shard before the nodes are capped. */
  readonly warmUpCalls: number;
  say(line: string): void;
}

export interface Sample {
  readonly perSecond: number;
  /** The share of its quota that each node has used. */
  readonly quotas: readonly number[];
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
  return row[operation].map(({ perSecond, quotas }) => Math.max(...quotas) >= quotaMin ? perSecond : NaN);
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
    const urls = region.nodes.map(({ url }) => url);
    const all = await Promise.all(Array.from({ length: clients }, async () => stack.use(await open(urls))));
    // The clients also connect, and learn the shards.
    for (const operation of operations) {
      for (const client of all) {
        await inBursts(client, operation, plan.warmUpCalls * row.shards.length / clients);
      }
    }
    sites.push({ region, all, row });
  }
  const caps = stack.use(new CpuCaps(hierarchy));
  // Capped nodes take other paths, and compiling those would use their quota.
  for (const site of sites) {
    for (const operation of operations) {
      await measureCapped({ ...plan, measureMs: measureMs / 2 }, site, caps, operation);
    }
  }
  for (let round = 0; round < plan.rounds; round++) {
    for (const operation of operations) {
      for (const site of inTurns(sites, round)) {
        const sample = await measureCapped(plan, site, caps, operation);
        site.row[operation].push(sample);
        const used = sample.quotas.map((quota) => (100 * quota).toFixed(0)).join(" ");
        say(
          `round ${round + 1}, ${site.row.nodes} nodes: ${
            sample.perSecond.toFixed(0)
          } ${operation}s/s; quotas used: ${used} %`,
        );
      }
    }
  }
  return { share, measureMs, rows: sites.map(({ row }) => row) };
}

/** Returns the number of calls, which is rounded up to whole bursts. */
async function inBursts(client: CarillonWithAdmin, operation: Operation, calls: number): Promise<number> {
  let next = 0;
  const one = (number: number): Promise<void> => retried(() => call(client, operation, number));
  while (next < calls) await Promise.all(Array.from({ length: fullBurst }, () => one(next++)));
  return next;
}

async function measureCapped(
  { share, measureMs, burst }: Plan,
  { region: { nodes }, all }: { readonly region: Region; readonly all: readonly CarillonWithAdmin[] },
  caps: CpuCaps,
  operation: Operation,
): Promise<Sample> {
  const callers = Math.ceil(callsPerShard * Math.floor(nodes.length / 3) / burst);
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
  const repeat = async (caller: number): Promise<void> => {
    // Fewer callers than clients use them in turn.
    for (let at = caller; !isOver; at += callers < clients ? callers : 0) {
      await Promise.all(Array.from({ length: burst }, () => one(all[at % clients]!)));
    }
  };
  const measure = async (): Promise<Sample> => {
    caps.set(pids, share);
    // The queues fill.
    await Bun.sleep(measureMs / 4);
    [done, failed] = [0, 0];
    const [meters, startedAt] = [[process.pid, ...pids].map(cpuMeter), performance.now()];
    await Bun.sleep(measureMs);
    const seconds = (performance.now() - startedAt) / 1_000;
    const [generator, ...used] = meters.map((meter) => meter() / seconds);
    return {
      perSecond: done / seconds,
      quotas: used.map((cores) => cores / share),
      generator: generator!,
      failed,
    };
  };
  const measured = measure().finally(() => {
    isOver = true;
    caps.set(pids, null);
  });
  return (await Promise.all([measured, ...Array.from({ length: callers }, (_, caller) => repeat(caller))]))[
    0
  ];
}

/** The fourth node of a region is a spare. Each client has one URL, like a program behind a load balancer. */
export async function measureForwarding(plan: Plan): Promise<Forwarding> {
  plan.say("forwarding through a spare");
  await using region = await Region.start(plan, 4);
  await using local = await open(region.nodes[0]!.url);
  await using forwarded = await open(region.nodes[3]!.url);
  const micros = async (client: CarillonWithAdmin): Promise<number> => {
    const meters = region.nodes.map(({ pid }) => cpuMeter(pid));
    const calls = await inBursts(client, "put", 8 * fullBurst);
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
