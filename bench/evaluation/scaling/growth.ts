/** What more nodes add to a region when each has the same share of a core, and what a forwarded put costs. */
import { CarillonError } from "../../../core/errors.ts";
import { type CarillonWithAdmin, open } from "../../../mod.ts";
import { median, sum } from "../../report/statistics.ts";
import { CpuCaps, cpuHierarchy, type Hierarchy } from "../../systems/cpu_caps.ts";
import { cpuMeter } from "../../systems/processes.ts";
import { inTurns } from "../experiment.ts";
import { gainOf, measureCapped, type Pair, type Subject, type Tally } from "./capped.ts";
import {
  allKeys,
  call,
  type Host,
  type Operation,
  operations,
  Region,
  retried,
  type Shard,
} from "./region.ts";

/** For each shard. Each chooses its replicas at random, so a few would load them unevenly. */
export const clients = 24;
/** Each client has this many calls in flight. With many more, a replica would refuse some. */
export const clientBurst = 128;
/** As many calls as a new client sends without waiting. */
export const fullBurst = 256;
/** By then, the queues are full. */
const leadMsMax = 2_000;

/** Whether a client has the URLs and keys of one shard, or of all. */
export const spreads = ["one", "all"] as const;
export type Spread = typeof spreads[number];

export interface Plan extends Host {
  /** Numbers of nodes. The others are compared with the first. */
  readonly sizes: readonly number[];
  /** Of a core, for each node of a region of this size and of its reference. */
  shareOf(nodes: number): number;
  /** A caller makes this many calls at once, and waits for all. With 1, the client has to gather its batches. */
  readonly burst: number;
  readonly rounds: number;
  measureMsOf(load: Load, nodes: number): number;
  /** Puts, and gets, for each shard before the nodes are capped. */
  readonly warmUpCalls: number;
  say(line: string): void;
}

/** A load on a region that is compared with the smallest. */
export interface Row {
  readonly nodes: number;
  /** The number of keys in each shard. */
  readonly shards: readonly number[];
  readonly share: number;
  readonly measureMs: number;
  readonly operation: Operation;
  readonly spread: Spread;
  /** One for each round. */
  readonly pairs: readonly Pair[];
}

/** For each round: the CPU time of all nodes for a put in a batch, in microseconds. */
export interface Forwarding {
  readonly local: readonly number[];
  readonly forwarded: readonly number[];
}

export interface Growth {
  readonly referenceNodes: number;
  readonly rows: readonly Row[];
}

export type Load = Pick<Row, "operation" | "spread">;

/** The clients that a shard adds to the load. */
interface Pool {
  readonly keys: readonly string[];
  readonly members: readonly CarillonWithAdmin[];
}

interface Site {
  readonly region: Region;
  readonly shards: readonly number[];
  readonly pools: Readonly<Record<Spread, readonly Pool[]>>;
}

const loads: readonly Load[] = spreads.flatMap((spread) =>
  operations.map((operation) => ({ operation, spread }))
);

/** NaN for a round that does not count. */
export function gains({ pairs }: Row): number[] {
  return pairs.map(gainOf);
}

/** The smallest region gets its load at the same moment as each of the others. */
export async function measureGrowth(plan: Plan): Promise<Growth> {
  const { sizes: [referenceNodes = 3, ...sizes] } = plan;
  const hierarchy = cpuHierarchy();
  const rows: Row[] = [];
  for (const nodes of sizes) rows.push(...await measureSize(plan, hierarchy, referenceNodes, nodes));
  return { referenceNodes, rows };
}

/** Each size has a new reference, so that both are equally old. */
async function measureSize(
  plan: Plan,
  hierarchy: Hierarchy,
  referenceNodes: number,
  nodes: number,
): Promise<Row[]> {
  await using stack = new AsyncDisposableStack();
  const [reference, site] = [
    await startSite(plan, referenceNodes, stack),
    await startSite(plan, nodes, stack),
  ];
  const [caps, share] = [stack.use(new CpuCaps(hierarchy)), plan.shareOf(nodes)];
  const measure = async (load: Load, measureMs: number): Promise<Pair> => {
    const subjects = [reference, site].map((one) => subjectOf(plan, one, load));
    return (await measureCapped(subjects, caps, {
      share,
      leadMs: Math.min(leadMsMax, measureMs / 4),
      measureMs,
    }))[0]!;
  };
  const rows = loads.map((load) => ({
    nodes,
    shards: site.shards,
    share,
    measureMs: plan.measureMsOf(load, nodes),
    ...load,
    pairs: [] as Pair[],
  }));
  // Capped nodes take other paths, and compiling those would use their quota.
  for (const operation of operations) {
    await measure({ operation, spread: "one" }, plan.measureMsOf({ operation, spread: "all" }, nodes));
  }
  for (let round = 0; round < plan.rounds; round++) {
    for (const row of inTurns(rows, round)) {
      const pair = await measure(row, row.measureMs);
      row.pairs.push(pair);
      const used = [pair, pair.reference].map(({ quotas }) =>
        quotas.map((quota) => Math.round(100 * quota)).join(" ")
      );
      plan.say(
        `round ${round + 1}, ${nodes} nodes, bursts for ${row.spread}: ${
          pair.perSecond.toFixed(0)
        } ${row.operation}s/s, ${gainOf(pair).toFixed(2)} times as many; quotas used: ${
          used.join(" and ")
        } %`,
      );
    }
  }
  return rows;
}

async function startSite(plan: Plan, nodes: number, stack: AsyncDisposableStack): Promise<Site> {
  plan.say(`growing a region to ${nodes} nodes`);
  const region = stack.use(await Region.start(plan, nodes));
  const shards = await region.shards();
  const sizes = shards.map(({ keys }) => keys.length);
  plan.say(`warming up, with ${sizes.join(" + ")} keys`);
  const poolOf = async ({ keys, urls }: Shard): Promise<Pool> => {
    const members = await Promise.all(
      Array.from({ length: clients }, async () => stack.use(await open([...urls]))),
    );
    // The clients also connect, and learn the shards.
    for (const operation of operations) {
      for (const client of members) await inBursts(client, operation, plan.warmUpCalls / clients / 2, keys);
    }
    return { keys, members };
  };
  const pools = { one: [] as Pool[], all: [] as Pool[] };
  for (const shard of shards) {
    pools.all.push(await poolOf({ keys: allKeys, urls: region.nodes.map(({ url }) => url) }));
    pools.one.push(await poolOf(shard));
  }
  return { region, shards: sizes, pools };
}

/** Returns the number of calls, which is rounded up to whole bursts. */
async function inBursts(
  client: CarillonWithAdmin,
  operation: Operation,
  calls: number,
  keys: readonly string[] = allKeys,
): Promise<number> {
  let next = 0;
  const one = (key: string): Promise<void> => retried(() => call(client, operation, key));
  while (next < calls) {
    await Promise.all(Array.from({ length: fullBurst }, () => one(keys[next++ % keys.length]!)));
  }
  return next;
}

function subjectOf(
  { burst }: Plan,
  { region: { nodes }, pools }: Site,
  { operation, spread }: Load,
): Subject {
  const callers = Math.ceil(clients * clientBurst / burst);
  const one = async (client: CarillonWithAdmin, key: string, tally: Tally): Promise<void> => {
    try {
      await call(client, operation, key);
      tally.done++;
    } catch (error) {
      if (!(error instanceof CarillonError)) throw error;
      tally.failed++;
      await Bun.sleep(50);
    }
  };
  const load = ({ keys, members }: Pool, tally: Tally): Promise<void>[] => {
    let next = 0;
    return Array.from({ length: callers }, async (_, caller) => {
      // Fewer callers than clients use them in turn.
      for (let at = caller; !tally.isOver; at += callers < clients ? callers : 0) {
        await Promise.all(
          Array.from(
            { length: burst },
            () => one(members[at % clients]!, keys[next++ % keys.length]!, tally),
          ),
        );
      }
    });
  };
  return {
    pids: nodes.map(({ pid }) => pid),
    load: (tally) => Promise.all(pools[spread].flatMap((pool) => load(pool, tally))),
  };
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
