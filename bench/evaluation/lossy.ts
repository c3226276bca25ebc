/** Puts over a long path that loses packets, compared with etcd. */
import type { Sample } from "../load/measure.ts";
import { barChart } from "../report/chart.ts";
import { median, sum } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import { type LossyPlan, measureLossy, type Start } from "../scenarios/lossy.ts";
import { carillon } from "../systems/carillon.ts";
import type { Peer } from "../systems/contender.ts";
import { etcd } from "../systems/etcd.ts";
import { startWideCarillon, startWideEtcd } from "../systems/wide_area.ts";
import {
  duration,
  type Experiment,
  figure,
  inTurns,
  ranged,
  type Report,
  rounds,
  type Settings,
  table,
} from "./experiment.ts";
import { type Lineup, Peers, titleOf } from "./peers.ts";
import { ratios, verdict } from "./verdict.ts";

const roundTripMs = 80;
const callers = 512;
const [ours, cubic, bbr] = [titleOf(carillon), "etcd over CUBIC", "etcd over BBR"];

interface Data {
  readonly losses: readonly number[];
  readonly rounds: number;
  readonly warmUpMs: number;
  readonly measureMs: number;
  readonly lineup: Lineup;
  /** In the order of the rounds. */
  readonly samples: readonly (Sample & { readonly system: string; readonly lossPercent: number })[];
}

export const lossy: Experiment<Data> = {
  name: "lossy",
  title: "Lossy paths",
  seconds: { full: 290, quick: 40 },
  method:
    `Measured. Three nodes are ${roundTripMs} ms of round trip apart, and a relay below the IP stack drops packets at random in each direction.
${callers} callers send synced 1 KB puts to the coordinator or leader, so no system can exceed ${
      count(callers * 1_000 / roundTripMs)
    } a second. Each measurement has
a new cluster. etcd uses the host's TCP, with Linux's default congestion control, CUBIC, or with BBR, which tolerates loss. Carillon runs
with its default links on a host with CUBIC.`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const { quick, dir, command, ms, say } = settings;
  const plan = {
    losses: quick ? [0, 2] : [0, 0.5, 2],
    rounds: settings.rounds,
    warmUpMs: ms(4, 2),
    measureMs: ms(4, 1.5),
  };
  const startEtcd: Start = (network) => startWideEtcd(network, dir);
  const systems: readonly (readonly [Peer, LossyPlan["tcp"], Start])[] = [
    [carillon, "cubic", (network) => startWideCarillon(network, { directory: dir, command, driver: "auto" })],
    [{ ...etcd, name: cubic }, "cubic", startEtcd],
    [{ ...etcd, name: bbr }, "bbr", startEtcd],
  ];
  const peers = new Peers(settings);
  const samples: Data["samples"][number][] = [];
  for (let round = 0; round < plan.rounds; round++) {
    for (const lossPercent of plan.losses) {
      for (const [peer, tcp, start] of inTurns(systems, round)) {
        await peers.attempt(peer, async () => {
          const path = { roundTripMs, lossPercent };
          const sample = await measureLossy(start, { ...plan, path, tcp, callers, valueBytes: 1_024 });
          samples.push({ system: titleOf(peer), lossPercent, ...sample });
          say(`${titleOf(peer)}, ${lossPercent} % loss: ${count(sample.operationsPerSecond)}/s`);
        });
      }
    }
  }
  return { ...plan, lineup: peers.lineup, samples };
}

function report({ samples, lineup, losses, ...plan }: Data): Report {
  const systems = [ours, cubic, bbr].filter((name) => samples.some(({ system }) => system === name));
  const of = (name: string, loss: number, field: "operationsPerSecond" | "p50Ms" | "p99Ms"): number[] =>
    samples.filter(({ system, lossPercent }) => system === name && lossPercent === loss)
      .map((one) => field === "operationsPerSecond" || one.operations > 0 ? one[field] : NaN);
  const rates = (name: string, loss: number): number[] => of(name, loss, "operationsPerSecond");
  const worst = losses.at(-1)!;
  const trips = (name: string, loss: number, field: "p50Ms" | "p99Ms"): string =>
    figure(median(of(name, loss, field)) / roundTripMs);
  const failed = sum(samples.flatMap(({ failures }) => Object.values(failures)));
  return {
    run: `${rounds(plan.rounds, plan.measureMs)}, each after ${duration(plan.warmUpMs)} of warm-up. ${
      count(failed)
    } requests failed. ${lineup.absent.join(" ")}`.trim(),
    verdicts: [
      verdict({
        claim: "Packet loss costs little",
        isAim: true,
        what: `puts per second at ${worst} % loss ÷ without loss`,
        values: ratios(rates(ours, worst), rates(ours, 0)),
        bound: "≥",
        threshold: 0.5,
        finding: (found) => `At ${worst} % loss, puts keep ${found} of their rate.`,
        miss: "loses",
        cause: `Callers wait for lost packets: the median put takes ${
          trips(ours, worst, "p50Ms")
        } round trips instead of ${trips(ours, 0, "p50Ms")}, and the p99 ${
          trips(ours, worst, "p99Ms")
        } instead of ${trips(ours, 0, "p99Ms")}.`,
      }),
      verdict({
        claim: "Faster than etcd under loss",
        isAim: true,
        what: `puts per second at ${worst} % loss ÷ ${bbr}`,
        values: ratios(rates(ours, worst), rates(bbr, worst)),
        bound: "≥",
        threshold: 1,
        finding: (found) =>
          `At ${worst} % loss, puts run at ${found} times the rate of ${bbr}, and ${
            ranged(ratios(rates(ours, worst), rates(cubic, worst)))
          } times that over CUBIC.`,
        miss: "loses",
        cause: `The median put takes ${trips(ours, worst, "p50Ms")} round trips against etcd's ${
          trips(bbr, worst, "p50Ms")
        }, and the p99 ${trips(ours, worst, "p99Ms")} against ${trips(bbr, worst, "p99Ms")}.`,
      }),
    ],
    body: [
      {
        name: "throughput",
        svg: barChart({
          title: `Puts over a path of ${roundTripMs} ms that loses packets (measured)`,
          y: { label: "puts per second" },
          groups: losses.map((loss) => `${loss} % loss`),
          series: systems.map((name) => ({ name, values: losses.map((loss) => rates(name, loss)) })),
        }),
      },
      table(
        ["loss, %", ...systems.flatMap((name) => [`${name}, per second`, "p99 ms"])],
        losses.map((loss) => [
          String(loss),
          ...systems.flatMap((name) => [ranged(rates(name, loss)), figure(median(of(name, loss, "p99Ms")))]),
        ]),
        0,
      ),
    ],
  };
}
