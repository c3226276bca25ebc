/** Linearizable reads of global data in every region, and their price for writers. */
import { regionNames, startGlobal } from "../../tests/harness/global_data.ts";
import { barChart } from "../report/chart.ts";
import { median, percentile, sum } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import { disturbances, type Kind, kinds, observe, timeReads } from "../scenarios/reads.ts";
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
  seconds: { full: 160, quick: 25 },
  method: `One node in each of Frankfurt, Virginia and Singapore (round trips of 88, 158 and 221 ms) holds a
[read lease](../design/protocol.md#read-leases) on global data. In each region the library alternates between kinds of read, while other global keys are written ${writesPerSecond}
times a second. "No leases" is a key that also survives a region and is stored everywhere; \`local\` reads check nothing. Then nodes fail, while one caller
counts up in a global key and all nodes read it. A read is stale if it misses a count that was visible when it began.`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const { quick, command, dir: parent, ms, say } = settings;
  const plan = { warmUpMs: ms(2, 1), measureMs: ms(2.5, 1), writesPerSecond };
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
    const wanted = disturbances.filter(({ fault }) => fault === "frozen" || (!quick && fault === "killed"));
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
  const faults = all.flatMap((round) => round.faults);
  const stale = faults.flatMap((one) => one.stale);
  const calls = [...Object.keys(kinds), "put"] as Call[];
  return {
    run: `${rounds(all.length, measureMs)} in each region. Of ${
      count(sum(faults.map(({ reads }) => reads)))
    } reads during faults, ${
      stale.length === 0
        ? "none was stale"
        : `**${stale.length} were stale**, which violates linearizability: ${stale[0]}`
    }.`,
    body: [
      {
        name: "latency",
        svg: barChart({
          title: "Median latency in each region",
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
