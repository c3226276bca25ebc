/** What more regions add to throughput when each node has the same share of a core. */
import type { Release } from "../../compare/builds.ts";
import { sum } from "../../report/statistics.ts";
import { CpuCaps, cpuHierarchy, type Hierarchy } from "../../systems/cpu_caps.ts";
import { slowTime } from "../../systems/slow_time.ts";
import { inTurns } from "../experiment.ts";
import { measureCapped, type Pair, rateOf, runsOf, type Subject } from "./capped.ts";
import { type Merge, regionalLayout } from "./layouts.ts";
import { appendInBursts, type Mix, saturate, type Timing } from "./load.ts";
import { type RealSite, startReal } from "./real.ts";
import type { Host } from "./region.ts";

/** For each region. It must cover a round trip of the global ring, or latency would be the limit. */
export const inFlightMax = 1_024;
/** Of a core, for each node. */
export const share = 0.1;
/** With its time this much slower, a node has a whole core. */
export const slowdown: number = 1 / share;

/** What one row of the results measures. */
export interface Case extends Mix {
  readonly regions: number;
  /** A whole core is emulated. */
  readonly isWhole?: boolean;
  /** The version of another release. Default: this build. */
  readonly release?: string;
}

export interface Plan extends Host {
  readonly merge: Merge;
  /** A cluster runs its cases in this order. Each is compared with one region of the same release. */
  readonly cases: readonly Case[];
  readonly against?: Release | undefined;
  /** Otherwise a client knows only its coordinator. */
  readonly hasRegionalClients?: boolean;
  readonly rounds: number;
  /** In real time. */
  timingOf(one: Case): Timing;
  /** Appends for each region before the nodes are capped. */
  readonly warmUpCalls: number;
  say(line: string): void;
}

/** Rates are per real second. Counts include the load's start and end. */
export interface Round extends Pair {
  /** Between the first region's coordinator and other nodes. */
  readonly messages: number;
  readonly referenceMessages: number;
  /** By the nodes of both clusters. Absent from older results. */
  readonly refused?: number;
}

export interface Row extends Case {
  /** One for each round. */
  readonly pairs: readonly Round[];
}

type OpenRow = Row & { readonly pairs: Round[] };

/**
 * Throughput ÷ that of one region. Commands that wait for another region can leave part of a quota unused, which is
 * a loss like any other. So their rounds count if the reference was saturated.
 */
export function gainsOf({ pairs, crossPercent }: Row): number[] {
  return pairs.map((pair) => (crossPercent > 0 ? pair.perSecond : rateOf(pair)) / rateOf(pair.reference));
}

export function sharesOf(row: Row): number[] {
  return gainsOf(row).map((gain) => gain / row.regions);
}

export function titleOf({ crossPercent, conflicts, isWhole }: Omit<Case, "regions">): string {
  return `${crossPercent} %${conflicts ? ", conflicting" : ""}${isWhole ? ", whole core" : ""}`;
}

/** Each run has new clusters, so that the logs of those that it compares are about equally long. */
export async function measureRegions(plan: Plan): Promise<Row[]> {
  const hierarchy = cpuHierarchy();
  const rows = plan.cases.map((one): OpenRow => ({ ...one, pairs: [] }));
  const runs = [...Map.groupBy(rows, ({ release }) => release).values()].flatMap((own) =>
    runsOf([...new Set(own.map(({ regions }) => regions))], (regions) => 3 * regions, {
      referenceNodes: 3,
      share,
    })
      .map((sizes) => own.filter(({ regions }) => sizes.includes(regions)))
  );
  for (let round = 0; round < plan.rounds; round++) {
    for (const run of inTurns(runs, round)) await measureRun(plan, hierarchy, run);
  }
  return rows;
}

/** Adds a round to each of these rows, which have the same release. */
async function measureRun(plan: Plan, hierarchy: Hierarchy, rows: readonly OpenRow[]): Promise<void> {
  await using stack = new AsyncDisposableStack();
  const time = rows.some(({ isWhole }) => isWhole) ? stack.use(await slowTime(plan.dir, slowdown)) : null;
  const host = {
    dir: plan.dir,
    ...rows[0]!.release === undefined ? plan : plan.against!,
    env: time?.env ?? {},
  };
  const sites = new Map<number, RealSite>();
  for (const regions of new Set([1, ...rows.map(({ regions }) => regions)])) {
    sites.set(regions, stack.use(await startReal(host, regionalLayout(regions, plan.merge))));
  }
  await Promise.all([...sites.values()].map((site) => appendInBursts(site, plan.warmUpCalls, inFlightMax)));
  const caps = stack.use(new CpuCaps(hierarchy));
  for (const together of Map.groupBy(rows, titleOf).values()) {
    const largest = together.at(-1)!;
    const loaded = [1, ...together.map(({ regions }) => regions)].map((regions) => sites.get(regions)!);
    if (largest.isWhole) await Promise.all(loaded.map(recover));
    await using clients = new AsyncDisposableStack();
    const callers = plan.hasRegionalClients
      ? await Promise.all(loaded.map(async (site) => clients.use(await site.withRegionalClients())))
      : loaded;
    const subjects = loaded.map(({ pids }, at): Subject => ({
      pids,
      async load(tally) {
        await saturate(callers[at]!, largest, inFlightMax, tally);
        if (tally.cause !== undefined) plan.say(`the first failed call: ${tally.cause}`);
      },
    }));
    const timing = plan.timingOf(largest);
    const loadMs = timing.leadMs + timing.measureMs;
    const meters = await Promise.all(loaded.map(meter));
    if (largest.isWhole) await time!.slowFor(loadMs);
    const pairs = await measureCapped(subjects, caps, { share, ...timing });
    const [reference, ...counts] = await Promise.all(meters.map((read) => read()));
    for (const [at, row] of together.entries()) {
      row.pairs.push({
        ...pairs[at]!,
        messages: 1_000 * counts[at]!.messages / loadMs,
        referenceMessages: 1_000 * reference!.messages / loadMs,
        refused: sum([reference!, counts[at]!].map(({ refusals }) => refusals)),
      });
      plan.say(progressOf(row));
    }
  }
}

/** Under the cap, the nodes have lowered their limit of requests. In slowed time, it would not grow back within a round. */
async function recover(site: RealSite): Promise<void> {
  for (let polls = 0; polls < 20 && await site.room() <= inFlightMax; polls++) await Bun.sleep(200);
}

/** Returns a function that gives the site's counts since this call. */
async function meter(site: RealSite): Promise<() => Promise<{ messages: number; refusals: number }>> {
  const [messages, refusals] = [await site.messages(), await site.refusals()];
  return async () => ({
    messages: await site.messages() - messages,
    refusals: await site.refusals() - refusals,
  });
}

function progressOf(row: Row): string {
  const { perSecond, quotas, refused, failed } = row.pairs.at(-1)!;
  return `round ${row.pairs.length}, ${row.release ?? "this build"}, ${row.regions} regions, ${
    titleOf(row)
  }: ${perSecond.toFixed(0)}/s, ${
    sharesOf(row).at(-1)!.toFixed(2)
  } of linear, ${refused} refused, ${failed} failed; quotas used: ${
    quotas.map((used) => Math.round(100 * used)).join(" ")
  } %`;
}
