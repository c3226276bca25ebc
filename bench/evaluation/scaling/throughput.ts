/** What more regions add to throughput when each node has the same share of a core. */
import { CpuCaps, cpuHierarchy, type Hierarchy } from "../../systems/cpu_caps.ts";
import { inTurns } from "../experiment.ts";
import { gainOf, measureCapped, type Pair, runsOf, type Subject } from "./capped.ts";
import { type Merge, merges, regionalLayout } from "./layouts.ts";
import { appendInBursts, type Mix, saturate, type Timing } from "./load.ts";
import { type RealSite, startReal } from "./real.ts";
import type { Host } from "./region.ts";

/** For each region. It must cover a round trip of the global ring, or latency would be the limit. */
export const inFlightMax = 1_024;

export interface Plan extends Host {
  /** Numbers of regions. Each is compared with one region. */
  readonly sizes: readonly number[];
  /** Of a core, for each node. */
  readonly share: number;
  readonly rounds: number;
  /** Of the load that a verdict rests on, which is the largest cluster's without cross-region commands, and of the others. */
  readonly judged: Timing;
  readonly others: Timing;
  /** Appends for each region before the nodes are capped. */
  readonly warmUpCalls: number;
  say(line: string): void;
}

export interface Round extends Pair {
  /** Per second, between the first region's coordinator and other nodes. It includes the load's start and end. */
  readonly messages: number;
  readonly referenceMessages: number;
}

export interface Row extends Mix {
  readonly merge: Merge;
  readonly regions: number;
  /** One for each round. */
  readonly pairs: readonly Round[];
}

/** Local commands come first, because a node stays in close contact with a region for some seconds after a command for it. */
export function mixesOf(merge: Merge): Mix[] {
  const mixes = [0, 1, 10].map((crossPercent) => ({ crossPercent }));
  // All messages through the global ring conflict anyway.
  return merge === "rr" ? mixes : [...mixes, { crossPercent: 10, conflicts: true }];
}

/** Each run has new clusters, so that the logs of those that it compares are about equally long. */
export async function measureRegions(plan: Plan): Promise<Row[]> {
  const hierarchy = cpuHierarchy();
  const rows = merges.flatMap((merge) =>
    mixesOf(merge).flatMap((mix) =>
      plan.sizes.map((regions) => ({ merge, ...mix, regions, pairs: [] as Round[] }))
    )
  );
  const runs = merges.flatMap((merge) =>
    runsOf(plan.sizes, (regions) => 3 * regions, { referenceNodes: 3, share: plan.share })
      .map((sizes) => ({ merge, sizes }))
  );
  for (let round = 0; round < plan.rounds; round++) {
    for (const { merge, sizes } of inTurns(runs, round)) {
      for await (const [mix, regions, pair] of measureRun(plan, hierarchy, merge, sizes)) {
        rows.find((row) => row.merge === merge && row.regions === regions && isSameMix(row, mix))!.pairs.push(
          pair,
        );
        const [rate, quotas] = [pair.perSecond.toFixed(0), pair.quotas.map((used) => Math.round(100 * used))];
        plan.say(
          `round ${round + 1}, ${merge}, ${regions} regions, ${mix.crossPercent} %: ${rate}/s, ${
            (gainOf(pair) / regions).toFixed(2)
          } of linear; quotas used: ${quotas.join(" ")} %`,
        );
      }
    }
  }
  return rows;
}

export function isSameMix(a: Mix, b: Mix): boolean {
  return a.crossPercent === b.crossPercent && a.conflicts === b.conflicts;
}

async function* measureRun(
  plan: Plan,
  hierarchy: Hierarchy,
  merge: Merge,
  sizes: readonly number[],
): AsyncGenerator<[Mix, regions: number, Round]> {
  await using stack = new AsyncDisposableStack();
  const sites: RealSite[] = [];
  for (const regions of [1, ...sizes]) {
    sites.push(stack.use(await startReal(plan, regionalLayout(regions, merge))));
  }
  await Promise.all(sites.map((site) => appendInBursts(site, plan.warmUpCalls, inFlightMax)));
  const caps = stack.use(new CpuCaps(hierarchy));
  for (const mix of mixesOf(merge)) {
    const subjects = sites.map((site): Subject => ({
      pids: site.pids,
      load: (tally) => saturate(site, mix, inFlightMax, tally),
    }));
    const isJudged = mix.crossPercent === 0 && sizes.includes(plan.sizes.at(-1)!);
    const counts = (): Promise<number[]> => Promise.all(sites.map((site) => site.messages()));
    const [before, startedAt] = [await counts(), performance.now()];
    const pairs = await measureCapped(subjects, caps, {
      share: plan.share,
      ...isJudged ? plan.judged : plan.others,
    });
    const seconds = (performance.now() - startedAt) / 1_000;
    const [referenceMessages, ...messages] = (await counts()).map((count, at) =>
      (count - before[at]!) / seconds
    );
    for (const [at, pair] of pairs.entries()) {
      yield [mix, sizes[at]!, { ...pair, messages: messages[at]!, referenceMessages: referenceMessages! }];
    }
  }
}
