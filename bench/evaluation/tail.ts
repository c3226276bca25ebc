/** The tail latency of puts at a steady rate, compared with etcd and with servers that do nothing but sync. */
import { basename, join } from "node:path";
import {
  bareTarget,
  carillonTarget,
  etcdTarget,
  measurePaced,
  type Pace,
  type Paced,
  type Target,
} from "../load/paced.ts";
import { barChart } from "../report/chart.ts";
import { median, sum } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import { carillon } from "../systems/carillon.ts";
import { etcd } from "../systems/etcd.ts";
import { type Experiment, inTurns, ranged, type Report, rounds, type Settings, table } from "./experiment.ts";
import { type Lineup, Peers } from "./peers.ts";
import { ratios, verdict } from "./verdict.ts";

const names = { library: "Carillon, library", lean: "Carillon", etcd: "etcd", bare: "bare servers" } as const;

const mediansMax = 3;
/** More than chance and a single stall give in a full round. */
const periodicMin = 0.5;

interface Data extends Omit<Pace, "dir"> {
  readonly lineup: Lineup;
  /** By the name of the row, one for each round. */
  readonly rows: Readonly<Record<string, readonly Paced[]>>;
}

export const tail: Experiment<Data> = {
  name: "tail",
  title: "Tail latency",
  seconds: { full: 200, quick: 20 },
  method:
    `Measured, on a new cluster each time. One process sends 1 KB puts of new keys at a steady rate, and a put is acknowledged when two of three servers have synced it.
Latency counts from the call, and is infinite for a put that fails. The first row uses the library's client; the others send one HTTP/2 request for each put to the leader. In a full round, Carillon
writes a data file, a checkpoint and two journal segments. The [bare servers](../bench/programs/bare_replica.ts) only copy and sync the values: they show this machine's floor.`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const { dir, command, against, ms, say } = settings;
  const pace = { perSecond: 1_500, valueBytes: 1_024, warmUpMs: ms(2, 1), forMs: ms(10.5, 3) };
  const targets: [string, Target][] = [
    [names.library, carillonTarget(command, "library")],
    [names.lean, carillonTarget(command, "lean")],
    [names.etcd, etcdTarget],
    [names.bare, bareTarget],
    ...against.map((checkout): [string, Target] => [
      `${basename(checkout)}, library`,
      carillonTarget([join(checkout, "dist/carillon")], "library"),
    ]),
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
  const medians = (name: string): number[] => ratios(of(name, "p99Ms"), of(name, "p50Ms"));
  const percent = (name: string, figure: "busy" | "stolen" | "periodic"): string =>
    ranged(of(name, figure).map((share) => 100 * share));
  const measured = Object.keys(rows).filter((name) => rows[name]!.length > 0);
  const pauses = forMs < 10_000 || median(of(names.library, "periodic")) < periodicMin
    ? ""
    : ` Of the slowest puts, ${
      percent(names.library, "periodic")
    } % begin in the same fifth of a 100 ms cycle, and ${
      percent(names.etcd, "periodic")
    } % of etcd's. A cycle that both share points to a host that pauses a busy virtual machine.`;
  // Their own ratio says little: with a short median, it is high even if their p99 would meet Carillon's aim.
  const floor = ratios(of(names.bare, "p99Ms"), of(names.library, "p50Ms"));
  const percentiles = { median: "p50Ms", p99: "p99Ms", "p99.9": "p999Ms" } as const;
  return {
    run: `${count(perSecond)} puts per second; ${rounds(rows[names.library]!.length, forMs)}, in turns.`,
    verdicts: [
      verdict({
        claim: "The tail is short",
        isAim: true,
        what: "p99 ÷ median of paced puts",
        values: medians(names.library),
        bound: "≤",
        threshold: mediansMax,
        finding: (found) =>
          `The p99 of paced puts is ${ranged(of(names.library, "p99Ms"))} ms, or ${found} medians. ` +
          `With a request for each put, it is ${ranged(of(names.lean, "p99Ms"))} ms, or ${
            ranged(medians(names.lean))
          } medians.`,
        miss: median(floor) > mediansMax ? "machine" : "loses",
        cause: `Servers that only copy and sync have a p99 of ${
          ranged(of(names.bare, "p99Ms"))
        } ms on this machine. That of etcd is ${ranged(of(names.etcd, "p99Ms"))} ms, or ${
          ranged(medians(names.etcd))
        } medians, while the hypervisor withholds ${
          percent(names.etcd, "stolen")
        } % of the CPU time, against ${
          percent(names.library, "stolen")
        } % for Carillon. Carillon's nodes and the client keep the cores ${
          percent(names.library, "busy")
        } % busy, against ${percent(names.bare, "busy")} % with the bare servers.${pauses}`,
      }),
    ],
    body: [
      {
        name: "latency",
        svg: barChart({
          title: "Latency of paced puts (measured)",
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
          "p99 ÷ median",
          "failed",
          "cores busy, %",
          "withheld by the hypervisor, %",
          "periodic, %",
        ],
        measured.map((name) => [
          name,
          ...Object.values(percentiles).map((figure) => ranged(of(name, figure))),
          ranged(medians(name)),
          count(sum(of(name, "failed"))),
          percent(name, "busy"),
          percent(name, "stolen"),
          percent(name, "periodic"),
        ]),
      ),
      "The last column is the share of the slowest 1 % of puts that begin in the same fifth of a 100 ms cycle. A high share points to a host that " +
      "pauses a busy virtual machine at that interval.",
      lineup.absent.join(" "),
    ],
  };
}
