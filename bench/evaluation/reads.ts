/** Linearizable reads of global data in every region, and their price for writers. */
import { regionNames, startGlobal } from "../../tests/harness/global_data.ts";
import { barChart } from "../report/chart.ts";
import { median, percentile, sum } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import { disturbances, farthestMs, type Kind, kinds, observe, timeReads } from "../scenarios/reads.ts";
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
import { verdict } from "./verdict.ts";

const writesPerSecond = 100;

type Call = Kind | "put";

interface Latency {
  readonly p50Ms: number;
  readonly p99Ms: number;
}

interface Round {
  /** By region. */
  readonly latency: readonly Readonly<Record<Call, Latency>>[];
  readonly faults: readonly {
    readonly title: string;
    readonly pauseMs: number;
    readonly reads: number;
    readonly stale: readonly string[];
  }[];
}

interface Data {
  readonly measureMs: number;
  readonly rounds: readonly Round[];
}

export const reads: Experiment<Data> = {
  name: "reads",
  title: "Global reads",
  seconds: { full: 210, quick: 25 },
  method:
    `Measured. One node in each of Frankfurt, Virginia and Singapore (round trips of 88, 158 and 221 ms) holds a
[read lease](protocol.md#read-leases) on global data. In each region the library alternates between kinds of read, while other global keys are written ${writesPerSecond}
times a second. "No leases" is a key that also survives a region and is stored everywhere; \`local\` reads check nothing. Then nodes fail, while one caller
counts up in a global key and all nodes read it. A read is stale if it misses a count that was visible when it began.`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const { quick, command, dir: parent, ms, say } = settings;
  const plan = { warmUpMs: ms(2, 1), measureMs: ms(5, 1), writesPerSecond };
  const summary = (times: readonly number[]): Latency => ({
    p50Ms: median(times),
    p99Ms: percentile(times, 0.99),
  });
  const latency = async (): Promise<Round["latency"]> => {
    say("reading in each region");
    await using cluster = await startGlobal(1, { command, parent });
    return (await timeReads(cluster, plan)).map(({ gets, puts }) =>
      Object.fromEntries(
        Object.entries({ ...gets, put: puts }).map(([call, times]) => [call, summary(times)]),
      ) as Record<Call, Latency>
    );
  };
  const faults = async (round: number): Promise<Round["faults"]> => {
    await using cluster = await startGlobal(1, { command, parent, middlebox: true });
    const wanted = disturbances.filter(({ fault }) => quick ? fault === "frozen" : fault !== "restarted");
    const observed = [];
    for (const disturbance of inTurns(wanted, round)) {
      const { gapsMs, reads, stale } = await observe(cluster, disturbance);
      observed.push({ title: disturbance.title, pauseMs: Math.max(...gapsMs), reads, stale });
      say(`${disturbance.title}: ${count(Math.max(...gapsMs))} ms`);
    }
    return observed;
  };
  const all: Round[] = [];
  while (all.length < settings.rounds) {
    all.push({ latency: await latency(), faults: await faults(all.length) });
  }
  return { measureMs: plan.measureMs, rounds: all };
}

function report({ measureMs, rounds: all }: Data): Report {
  const titleOf = (call: Call): string => call === "put" ? "put of global data" : `get: ${kinds[call][0]}`;
  const ms = (call: Call, at: number, field: keyof Latency = "p50Ms"): number[] =>
    all.map(({ latency }) => latency[at]![call][field]);
  const worstRegion = (pick: (calls: Record<Call, Latency>, region: string) => number): number[] =>
    all.map(({ latency }) => Math.max(...latency.map((calls, at) => pick(calls, regionNames[at]!))));
  const faults = all.flatMap((round) => round.faults);
  const stale = faults.flatMap((one) => one.stale);
  const longest = faults.toSorted((a, b) => b.pauseMs - a.pauseMs)[0]!;
  const calls = [...Object.keys(kinds), "put"] as Call[];
  return {
    run: `${rounds(all.length, measureMs)} in each region.`,
    verdicts: [
      verdict({
        claim: "Linearizable reads are local",
        isAim: true,
        what: "median get under a lease ÷ `local` get, worst region",
        values: worstRegion(({ leased, local }) => leased.p50Ms / local.p50Ms),
        bound: "≤",
        threshold: 1.5,
        finding: (found) =>
          `A linearizable read of global data takes ${found} times as long as an unchecked local one.`,
        miss: "loses",
        cause: `Its median is ${
          figure(median(worstRegion(({ leased }) => leased.p50Ms)))
        } ms; a read that asks another region takes ${figure(median(ms("quorum", 0)))} ms.`,
      }),
      verdict({
        claim: "Their tail is local too",
        isAim: true,
        what: "p99 of gets under a lease ÷ of `local` gets, worst region",
        values: worstRegion(({ leased, local }) => leased.p99Ms / local.p99Ms),
        bound: "≤",
        threshold: 1.5,
        finding: (found) => `The p99 of linearizable reads is ${found} times that of unchecked ones.`,
        miss: "loses",
        cause: `It is at most ${
          ranged(worstRegion(({ leased }) => leased.p99Ms))
        } ms; a read that asks another region takes ${figure(median(ms("quorum", 0)))} ms or more.`,
      }),
      verdict({
        claim: "A global write takes one round trip",
        isAim: true,
        what: "median put ÷ round trip to the farthest region, worst region",
        values: worstRegion(({ put }, region) => put.p50Ms / farthestMs(region)),
        bound: "≤",
        threshold: 1.15,
        finding: (found) => `A global write takes ${found} round trips to the farthest region.`,
        miss: "loses",
        cause: `Beyond the round trip, it takes ${
          regionNames.map((region, at) =>
            `${figure(median(ms("put", at)) - farthestMs(region))} ms in ${region}`
          ).join(", ")
        }. Outside fra, that includes the detour through the coordinator.`,
      }),
      verdict({
        claim: "A lost lease holder pauses writes briefly",
        isAim: true,
        what: "longest pause of all faults, seconds",
        values: all.map((round) => Math.max(...round.faults.map(({ pauseMs }) => pauseMs)) / 1_000),
        bound: "≤",
        threshold: 3,
        finding: (found) => `A failed lease holder pauses global writes for up to ${found} s.`,
        miss: "loses",
        cause: `Writes wait until its lease has expired. The pause was longest when ${longest.title}.`,
      }),
      verdict({
        claim: "No read is stale",
        isAim: true,
        what: "stale reads during faults",
        values: all.map((round) => sum(round.faults.map(({ stale }) => stale.length))),
        bound: "≤",
        threshold: 0,
        finding: () =>
          `Of ${
            count(sum(faults.map(({ reads }) => reads)))
          } reads during faults, ${stale.length} were stale.`,
        miss: "loses",
        cause: `This violates linearizability: ${stale[0]}.`,
      }),
    ],
    body: [
      {
        name: "latency",
        svg: barChart({
          title: "Median latency in each region (measured)",
          y: { label: "milliseconds, logarithmic", isLog: true },
          groups: regionNames,
          series: (["local", "leased", "quorum", "put"] as const).map((call) => ({
            name: titleOf(call),
            values: regionNames.map((_, at) => ms(call, at)),
          })),
        }),
      },
      table(
        ["p50 / p99 ms", ...regionNames],
        calls.map((call) => [
          titleOf(call),
          ...regionNames.map((_, at) =>
            `${figure(median(ms(call, at)))} / ${figure(median(ms(call, at, "p99Ms")))}`
          ),
        ]),
      ),
      table(
        ["fault", "longest pause of writes, ms"],
        [...Map.groupBy(faults, ({ title }) => title)].map((
          [title, some],
        ) => [title, ranged(some.map(({ pauseMs }) => pauseMs))]),
      ),
    ],
  };
}
