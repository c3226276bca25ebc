/** Appends to a log, compared with NATS JetStream and ZooKeeper. */
import { measure as measureLoad, type Sample as Measured } from "../load/measure.ts";
import { lineChart, type Point } from "../report/chart.ts";
import { median, sum } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import { carillon } from "../systems/carillon.ts";
import type { Contender } from "../systems/contender.ts";
import { nats } from "../systems/nats.ts";
import { syncDisk, type System } from "../systems/processes.ts";
import { zookeeper } from "../systems/zookeeper.ts";
import {
  duration,
  type Experiment,
  figure,
  type Report,
  rounds,
  type Settings,
  table,
} from "./experiment.ts";
import { type Lineup, losses, Peers, promises, titleOf } from "./peers.ts";
import { verdict } from "./verdict.ts";

interface Sample extends Measured {
  readonly system: string;
  readonly clients: number;
}

interface Data {
  readonly clients: readonly number[];
  readonly rounds: number;
  readonly warmUpMs: number;
  /** ZooKeeper's warm-up. */
  readonly compileMs: number;
  readonly measureMs: number;
  readonly lineup: Lineup;
  readonly samples: readonly Sample[];
}

export const log: Experiment<Data> = {
  name: "log",
  title: "Log",
  seconds: { full: 400, quick: 45 },
  paper:
    `With 1 to 200 clients that append 1 KB and wait for the sync, the log has a higher throughput and a lower latency than BookKeeper at
every load.`,
  method:
    `Measured. Three nodes of each system take turns under one closed-loop generator, which sends each 1 KB record as a request of its own,
so Carillon's client does not batch here. A record is an append to one log, a publish to a stream, or a sequential node. ZooKeeper stands in for
BookKeeper as the system that syncs on a majority.`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const { quick, dir, ms, say } = settings;
  const plan = {
    clients: quick ? [1, 10, 50, 100, 200] : [1, 2, 5, 10, 25, 50, 100, 200],
    rounds: quick ? 1 : 3,
    warmUpMs: ms(10, 1.5),
    compileMs: ms(60, 12),
    measureMs: ms(3, 1),
  };
  const append = (
    { dialect, transport }: Contender,
    system: System,
    clients: number,
    measureMs: number,
    first = 0,
  ) =>
    measureLoad(system, {
      work: { dialect, transport, operation: "append", valueBytes: 1_024 },
      ...{ clients, connections: 1, keys: 1, warmUpMs: ms(0.5, 0.2), measureMs },
    }, first);
  const peers = new Peers(settings);
  await using stack = new AsyncDisposableStack();
  const running = new Map<Contender, System>();
  for (const contender of [carillon, nats, zookeeper]) {
    await peers.attempt(contender, async () => {
      say(`starting and warming up ${titleOf(contender)}`);
      const system = stack.adopt(await contender.start(dir), (system) => system.stop());
      await append(contender, system, 64, contender === zookeeper ? plan.compileMs : plan.warmUpMs);
      running.set(contender, system);
    });
  }
  const samples: Sample[] = [];
  for (let round = 0; round < plan.rounds; round++) {
    for (const clients of plan.clients) {
      for (const [contender, system] of running) {
        await peers.attempt(contender, async () => {
          await syncDisk(dir);
          const sample = await append(contender, system, clients, plan.measureMs, round);
          samples.push({ system: titleOf(contender), clients, ...sample });
          say(`${titleOf(contender)}, ${clients} clients: ${count(sample.operationsPerSecond)}/s`);
        });
      }
    }
  }
  return { ...plan, lineup: peers.lineup, samples };
}

function report({ samples, lineup, ...plan }: Data): Report {
  const ours = titleOf(carillon);
  const systems = [...new Set(samples.map(({ system }) => system))];
  const of = (system: string, clients: number, field: "operationsPerSecond" | "p50Ms" | "p99Ms"): number =>
    median(
      samples.filter((one) => one.system === system && one.clients === clients && one.operations > 0).map((
        one,
      ) => one[field]),
    );
  const rate = (system: string, clients: number): number => of(system, clients, "operationsPerSecond");
  const slower = (peer: string, clients: number): number =>
    of(ours, clients, "p50Ms") / of(peer, clients, "p50Ms");
  const compare = (ratio: (peer: string, clients: number) => number) =>
    systems.filter((name) => name !== ours).flatMap((peer) =>
      plan.clients.map((clients) => ({
        peer,
        where: `the ${clients}-client case`,
        ratio: ratio(peer, clients),
      }))
    );
  const failed = systems.map((system) =>
    `${system} ${
      sum(samples.filter((one) => one.system === system).flatMap(({ failures }) => Object.values(failures)))
    }`
  );
  const synced = titleOf(zookeeper);
  return {
    run:
      `${rounds(plan.rounds, plan.measureMs)}, after ${duration(plan.warmUpMs)} of warm-up. ZooKeeper gets ${
        duration(plan.compileMs)
      }` +
      `${
        plan.compileMs < 60_000 ? ", too little for its JIT compiler, so its figures are understated" : ""
      }. Failed requests: ${failed.join(", ")}.`,
    verdicts: [
      verdict({
        claim: "Higher throughput at every load",
        what: "lowest Carillon ÷ ZooKeeper",
        values: [Math.min(...plan.clients.map((clients) => rate(ours, clients) / rate(synced, clients)))],
        bound: "≥",
        threshold: 1,
        finding: (found) => `Higher throughput at every load: ${found}.`,
        miss: "loses",
        cause: "",
      }),
      verdict({
        claim: "Lower latency at every load",
        what: "highest Carillon ÷ ZooKeeper, of medians",
        values: [Math.max(...plan.clients.map((clients) => slower(synced, clients)))],
        bound: "≤",
        threshold: 1,
        finding: (found) => `Lower latency at every load: ${found}.`,
        miss: "loses",
        cause: "",
      }),
    ],
    body: [
      {
        name: "latency",
        svg: lineChart({
          title: `1 KB appends with ${plan.clients.join(", ")} clients (measured)`,
          x: { label: "appends per second" },
          y: { label: "median latency, ms", isLog: true },
          series: systems.map((name) => ({
            name,
            points: plan.clients.map((clients): Point => [rate(name, clients), of(name, clients, "p50Ms")]),
          })),
        }),
      },
      table(
        ["clients", ...systems.flatMap((name) => [`${name}, per second`, "p50 / p99 ms"])],
        plan.clients.map((clients) => [
          String(clients),
          ...systems.flatMap((name) => [
            figure(rate(name, clients)),
            `${figure(of(name, clients, "p50Ms"))} / ${figure(of(name, clients, "p99Ms"))}`,
          ]),
        ]),
        0,
      ),
      losses("throughput", compare((peer, clients) => rate(peer, clients) / rate(ours, clients))),
      losses("median latency", compare(slower)),
      ...promises(lineup, false),
    ],
  };
}
