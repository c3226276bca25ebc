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
import { ratios } from "./verdict.ts";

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
  seconds: { full: 180, quick: 40 },
  method:
    `Three nodes are ${roundTripMs} ms of round trip apart, and a relay below the IP stack drops packets at random in each direction.
${callers} callers send synced 1 KB puts to the coordinator or leader, so no system can exceed ${
      count(callers * 1_000 / roundTripMs)
    } a second. Each measurement has
a new cluster. etcd uses the host's TCP, with Linux's default congestion control, CUBIC, or with BBR, which tolerates loss. Carillon runs
with its default links on a host with CUBIC.`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const { dir, command, ms, say } = settings;
  const plan = {
    losses: [0, 2],
    rounds: settings.rounds,
    warmUpMs: ms(4, 2),
    measureMs: ms(3, 1.5),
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
  const of = (name: string, loss: number, field: "operationsPerSecond" | "p99Ms"): number[] =>
    samples.filter(({ system, lossPercent }) => system === name && lossPercent === loss)
      .map((one) => field === "operationsPerSecond" || one.operations > 0 ? one[field] : NaN);
  const rates = (name: string, loss: number): number[] => of(name, loss, "operationsPerSecond");
  const failed = sum(samples.flatMap(({ failures }) => Object.values(failures)));
  return {
    run: `${rounds(plan.rounds, plan.measureMs)}, each after ${duration(plan.warmUpMs)} of warm-up. ${
      count(failed)
    } requests failed.`,
    // Its two kinds of etcd promise what any etcd does.
    lineup: { ...lineup, systems: [] },
    comparisons: losses.map((loss) => ({
      load: `rate of puts ${roundTripMs} ms apart at ${loss} % packet loss, with BBR for etcd`,
      peer: etcd.name,
      values: ratios(rates(ours, loss), rates(bbr, loss)),
    })),
    body: [
      {
        name: "throughput",
        svg: barChart({
          title: `Puts over a path of ${roundTripMs} ms that loses packets`,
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
