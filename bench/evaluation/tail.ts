/** The tail latency of puts at a steady rate, compared with etcd and with servers that do nothing but sync. */
import {
  bareTarget,
  carillonTarget,
  etcdTarget,
  libraryTarget,
  measurePaced,
  type Pace,
  type Paced,
  type Target,
} from "../load/paced.ts";
import { barChart } from "../report/chart.ts";
import { sum } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import { carillon } from "../systems/carillon.ts";
import { etcd } from "../systems/etcd.ts";
import { type Experiment, inTurns, ranged, type Report, rounds, type Settings, table } from "./experiment.ts";
import { type Lineup, Peers } from "./peers.ts";
import { ratios } from "./verdict.ts";

const names = { library: "Carillon, library", ours: "Carillon", etcd: "etcd", bare: "bare servers" } as const;

interface Data extends Omit<Pace, "dir"> {
  readonly lineup: Lineup;
  /** By the name of the row, one for each round. */
  readonly rows: Readonly<Record<string, readonly Paced[]>>;
}

export const tail: Experiment<Data> = {
  name: "tail",
  title: "Tail latency",
  seconds: { full: 160, quick: 20 },
  method:
    `Each round has a new cluster. One process sends 1 KB puts of new keys at a steady rate, and a put is acknowledged when two of three servers have synced it.
Latency counts from the call, and is infinite for a put that fails. All go to the coordinator or leader: in the first row through the library on Bun, and in the others as one HTTP/2 request each. In a full round, Carillon
writes a data file, a checkpoint and two journal segments. The bare servers are those of [One caller](#one-caller).`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const { dir, command, ms, say } = settings;
  const pace = { perSecond: 1_500, valueBytes: 1_024, warmUpMs: ms(2, 1), forMs: ms(10.5, 3) };
  const targets: [string, Target][] = [
    [names.library, libraryTarget(command)],
    [names.ours, carillonTarget(command)],
    [names.etcd, etcdTarget],
    [names.bare, bareTarget],
  ];
  const peers = new Peers(settings);
  const rows = Object.fromEntries(targets.map(([name]): [string, Paced[]] => [name, []]));
  for (let round = 0; round < settings.rounds; round++) {
    for (const [name, target] of inTurns(targets, round)) {
      say(`round ${round + 1}: ${name}`);
      const peer = name === names.etcd ? etcd : carillon;
      const paced = await peers.attempt(peer, () => measurePaced(target, { ...pace, dir }));
      if (paced !== null) rows[name]!.push(paced);
    }
  }
  return { ...pace, lineup: peers.lineup, rows };
}

function report({ perSecond, forMs, lineup, rows }: Data): Report {
  const of = (name: string, figure: keyof Paced): number[] => rows[name]!.map((paced) => paced[figure]);
  const measured = Object.keys(rows).filter((name) => rows[name]!.length > 0);
  const percentiles = { median: "p50Ms", p99: "p99Ms", "p99.9": "p999Ms" } as const;
  return {
    run: `${count(perSecond)} puts per second; ${rounds(rows[names.ours]!.length, forMs)}, in turns.`,
    lineup,
    comparisons: ([["median", "p50Ms"], ["p99", "p99Ms"]] as const).map(([title, figure]) => ({
      load: `${title} latency at ${count(perSecond)} puts a second`,
      peer: names.etcd,
      values: ratios(of(names.ours, figure), of(names.etcd, figure)),
      isCost: true,
    })),
    body: [
      {
        name: "latency",
        svg: barChart({
          title: "Latency of paced puts",
          y: { label: "milliseconds" },
          groups: Object.keys(percentiles),
          series: measured.map((name) => ({
            name,
            values: Object.values(percentiles).map((figure) => of(name, figure)),
          })),
        }),
      },
      table(
        [
          "system",
          "median, ms",
          "p99, ms",
          "p99.9, ms",
          "failed",
          "cores busy, %",
        ],
        measured.map((name) => [
          name,
          ...Object.values(percentiles).map((figure) => ranged(of(name, figure))),
          count(sum(of(name, "failed"))),
          ranged(of(name, "busy").map((share) => 100 * share)),
        ]),
      ),
    ],
  };
}
