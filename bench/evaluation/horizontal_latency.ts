/** Horizontal scaling: what more regions add to the latency of local commands. */
import { median } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import { coreMeter } from "../systems/processes.ts";
import {
  type Experiment,
  figure,
  inTurns,
  ranged,
  type Report,
  rounds,
  type Settings,
  table,
} from "./experiment.ts";
import { type Merge, merges, mergeTitles, regionalLayout, regionNames } from "./scaling/layouts.ts";
import { appendInBursts, burst, drive, type Timing } from "./scaling/load.ts";
import { startReal } from "./scaling/real.ts";
import { verdict } from "./verdict.ts";

/** Commands for each region. */
const perSecond = 96;
const warmUpCalls = 2_000;
/** On a busier machine, the regions would wait for each other's use of the cores. */
const busyMax = 0.5;

interface Sample {
  readonly busy: number;
  /** Medians. NaN if the machine was too busy, and otherwise infinite if the nodes did not carry the load. */
  readonly localMs: number;
  readonly crossMs: number;
}

interface Row {
  readonly merge: Merge;
  readonly regions: number;
  readonly crossPercent: number;
  /** One for each round. */
  readonly samples: readonly Sample[];
}

interface Data {
  readonly measureMs: number;
  readonly rows: readonly Row[];
}

export const horizontalLatency: Experiment<Data> = {
  name: "horizontal-latency",
  title: "Horizontal scaling: latency",
  seconds: { full: 120, quick: 40 },
  paper: "More regions do not hurt local latency, except for the wait for the global ring.",
  method:
    `The clusters of [Horizontal scaling](#horizontal-scaling) run one at a time, without caps. Each region gets ${perSecond} commands per second, in bursts. A round counts only if the
machine is at most ${100 * busyMax} % busy.`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const timing = { leadMs: settings.ms(1, 0.5), measureMs: settings.ms(4, 2) };
  const clusters = merges.flatMap((merge) =>
    [1, regionNames.length].map((regions) => ({
      merge,
      regions,
      // With cross-region commands too, the global ring leaves the machine too busy.
      rows: (regions === 1 || merge === "rr" ? [0] : [0, 10]).map((crossPercent) => ({
        merge,
        regions,
        crossPercent,
        samples: [] as Sample[],
      })),
    }))
  );
  for (let round = 0; round < settings.rounds; round++) {
    for (const { merge, regions, rows } of inTurns(clusters, round)) {
      settings.say(`round ${round + 1}: ${merge}, ${regions} regions`);
      const samples = await measureCluster(settings, merge, regions, rows, timing);
      for (const [at, sample] of samples.entries()) rows[at]!.samples.push(sample);
    }
  }
  return { measureMs: timing.measureMs, rows: clusters.flatMap(({ rows }) => rows) };
}

async function measureCluster(
  settings: Settings,
  merge: Merge,
  regions: number,
  rows: readonly Row[],
  timing: Timing,
): Promise<Sample[]> {
  await using site = await startReal(settings, regionalLayout(regions, merge));
  await appendInBursts(site, warmUpCalls, burst);
  // The nodes finish what their start and the warm-up have left to do.
  await drive(site, { perSecond, crossPercent: 0 }, { leadMs: 0, measureMs: timing.leadMs }, coreMeter);
  const samples: Sample[] = [];
  for (const { crossPercent } of rows) {
    const { metered: { busy }, local, cross, failed, carried } = await drive(
      site,
      { perSecond, crossPercent },
      timing,
      coreMeter,
    );
    const isCarried = failed === 0 && Math.abs(carried - 1) <= 0.2;
    const msOf = (times: readonly number[]): number =>
      busy > busyMax ? NaN : isCarried ? median(times) : Infinity;
    samples.push({ busy, localMs: msOf(local), crossMs: msOf(cross) });
  }
  return samples;
}

function report({ rows, measureMs }: Data): Report {
  const localMs = ({ samples }: Row): number[] => samples.map(({ localMs }) => localMs);
  const [one, local, crossing] = rows.filter(({ merge }) => merge === "ts") as [Row, Row, Row];
  const [, ring] = rows.filter(({ merge }) => merge === "rr") as [Row, Row];
  const ms = (row: Row): string => figure(median(localMs(row)));
  return {
    run: `${rounds(one.samples.length, measureMs)} for each row.`,
    verdicts: [
      verdict({
        claim: `Local latency is unaffected (our merge, ${crossing.crossPercent} % cross-region)`,
        what: `ms that ${crossing.regions} regions add to the median`,
        values: localMs(crossing).map((ms, round) => Math.max(0, ms - localMs(one)[round]!)),
        bound: "≤",
        threshold: 5,
        cause: `A local append waits for no other region: it takes ${ms(one)} ms with one region, and ${
          ms(local)
        } ms with ${local.regions}. It takes ${
          ms(crossing)
        } ms if its burst has transactions, which use the same thread. With the global ring, it takes ${
          ms(ring)
        } ms, because it waits for the ring's skips.`,
        miss: "we are slower",
      }),
    ],
    body: [
      table(
        ["merge", "regions", "cross-region, %", "machine busy, %", "local p50 ms", "cross-region p50 ms"],
        rows.map((row) => [
          mergeTitles[row.merge],
          ...[row.regions, row.crossPercent].map(String),
          count(100 * median(row.samples.map(({ busy }) => busy))),
          ranged(localMs(row)),
          figure(median(row.samples.map(({ crossMs }) => crossMs))),
        ]),
      ),
    ],
  };
}
