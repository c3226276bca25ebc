/** Appends to a log, compared with NATS JetStream and ZooKeeper. */
import { fill, measure as measureLoad, type Sample as Measured } from "../load/measure.ts";
import type { Operation, Work } from "../protocols/request.ts";
import { lineChart, type Point } from "../report/chart.ts";
import { mean, median, sum } from "../report/statistics.ts";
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
  inTurns,
  ranged,
  type Report,
  rounds,
  type Settings,
  table,
} from "./experiment.ts";
import { type Lineup, Peers, titleOf } from "./peers.ts";
import { ratios, verdict } from "./verdict.ts";

interface Sample extends Measured {
  readonly system: string;
  readonly clients: number;
  readonly round: number;
}

type Field = "operationsPerSecond" | "p50Ms" | "p99Ms" | "systemMicros";

interface Data {
  readonly clients: readonly number[];
  readonly rounds: number;
  readonly warmUpMs: number;
  /** ZooKeeper's additional warm-up. */
  readonly compileMs: number;
  readonly measureMs: number;
  readonly lineup: Lineup;
  readonly samples: readonly Sample[];
}

export const log: Experiment<Data> = {
  name: "log",
  title: "Log",
  seconds: { full: 180, quick: 50 },
  paper:
    `With 1 to 200 clients that append 1 KB and wait for the sync, the log has a higher throughput and a lower latency than BookKeeper at
every load.`,
  method:
    `Three nodes of each system take turns under one closed-loop generator, which sends each 1 KB record as a request of its own,
so Carillon's client does not batch here. A record is an append to one log, a publish to a stream, or a sequential node. ZooKeeper stands in for
BookKeeper as the system that syncs on a majority. A single client calls each node in turn, because the leader responds sooner.
The clusters stay up through all rounds, so the tree that ZooKeeper writes to its snapshots keeps growing.`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const { dir, ms, say } = settings;
  const plan = {
    clients: [1, 10, 200],
    rounds: settings.rounds,
    warmUpMs: ms(10, 1.5),
    compileMs: ms(60, 12),
    measureMs: ms(2, 1),
  };
  const workOf = ({ dialect, transport }: Contender, operation: Operation): Work => (
    { dialect, transport, operation, valueBytes: 1_024 }
  );
  const run = (system: System, work: Work, clients: number, measureMs: number, first = 0) =>
    measureLoad(system, { work, clients, connections: 1, keys: 1, warmUpMs: ms(0.5, 0.2), measureMs }, first);
  const peers = new Peers(settings);
  await using stack = new AsyncDisposableStack();
  const running: [Contender, System][] = [];
  for (const contender of [carillon, nats, zookeeper]) {
    await peers.attempt(contender, async () => {
      say(`starting and warming up ${titleOf(contender)}`);
      const system = stack.adopt(await contender.start(dir), (system) => system.stop());
      if (contender === zookeeper) {
        // It keeps every record in memory and in each snapshot, so a long warm-up with appends would slow it down.
        await fill(system, workOf(contender, "insert"), 1, 1);
        await run(system, workOf(contender, "put"), 64, plan.compileMs);
      }
      await run(system, workOf(contender, "append"), 64, plan.warmUpMs);
      running.push([contender, system]);
    });
  }
  const samples: Sample[] = [];
  for (let round = 0; round < plan.rounds; round++) {
    for (const clients of plan.clients) {
      for (const [contender, system] of inTurns(running, round)) {
        const firsts = clients === 1 ? [...system.endpoints.keys()] : [round];
        await peers.attempt(contender, async () => {
          await syncDisk(dir);
          for (const first of firsts) {
            const sample = await run(
              system,
              workOf(contender, "append"),
              clients,
              plan.measureMs / firsts.length,
              first,
            );
            samples.push({ system: titleOf(contender), clients, round, ...sample });
            say(`${titleOf(contender)}, ${clients} clients: ${count(sample.operationsPerSecond)}/s`);
          }
        });
      }
    }
  }
  return { ...plan, lineup: peers.lineup, samples };
}

function report({ samples, lineup, ...plan }: Data): Report {
  const [ours, synced] = [titleOf(carillon), titleOf(zookeeper)];
  const systems = [...new Set(samples.map(({ system }) => system))];
  const everyRound = Array.from({ length: plan.rounds }, (_, round) => round);
  const of = (system: string, clients: number, field: Field): number[] =>
    everyRound.map((round) => {
      const some = samples.filter((one) =>
        one.system === system && one.clients === clients && one.round === round &&
        (one.operations > 0 || field === "operationsPerSecond")
      );
      return some.length === 0 ? NaN : mean(some.map((one) => one[field]));
    });
  const against = (peer: string, clients: number, field: Field): number[] =>
    ratios(of(ours, clients, field), of(peer, clients, field));
  /** The claim's test at the load where Carillon does worst. */
  const worst = (field: Field, pick: (...values: number[]) => number) => {
    const all = plan.clients.map((clients) => against(synced, clients, field));
    const medians = all.map(median);
    const clients = plan.clients[Math.max(0, medians.indexOf(pick(...medians)))]!;
    const both = (field: Field): string =>
      [ours, synced].map((system) => figure(median(of(system, clients, field)))).join(" against ");
    return {
      values: everyRound.map((round) => pick(...all.map((one) => one[round]!))),
      cause: `That is with ${clients === 1 ? "one client" : `${clients} clients`}, where the nodes use ${
        both("systemMicros")
      } µs of CPU time for an append, and the median latency is ${both("p50Ms")} ms.`,
    } as const;
  };
  const failed = systems.map((system) =>
    `${system} ${
      sum(samples.filter((one) => one.system === system).flatMap(({ failures }) => Object.values(failures)))
    }`
  );
  return {
    run: `${rounds(plan.rounds, plan.measureMs)}, after ${
      duration(plan.warmUpMs)
    } of warm-up. ZooKeeper first gets ${duration(plan.compileMs)} of overwrites${
      plan.compileMs < 60_000
        ? ", too little for its JIT compiler, so its figures are understated"
        : " for its JIT compiler"
    }. Failed requests: ${failed.join(", ")}.`,
    lineup,
    comparisons: systems.filter((name) => name !== ours).flatMap((peer) =>
      [plan.clients[0]!, plan.clients.at(-1)!].map((clients) => ({
        load: `rate of appends, ${clients === 1 ? "one caller" : `${clients} callers`}`,
        peer,
        values: against(peer, clients, "operationsPerSecond"),
      }))
    ),
    verdicts: [
      verdict({
        claim: "Higher throughput at every load",
        what: "Carillon ÷ ZooKeeper, at the worst load",
        ...worst("operationsPerSecond", Math.min),
        bound: "≥",
        threshold: 1,
      }),
      verdict({
        claim: "Lower latency at every load",
        what: "median latency, Carillon ÷ ZooKeeper, at the worst load",
        ...worst("p50Ms", Math.max),
        bound: "≤",
        threshold: 1,
      }),
    ],
    body: [
      {
        name: "latency",
        svg: lineChart({
          title: `1 KB appends with ${plan.clients.join(", ")} clients`,
          x: { label: "appends per second" },
          y: { label: "median latency, ms", isLog: true },
          series: systems.map((name) => ({
            name,
            points: plan.clients.map((
              clients,
            ): Point => [of(name, clients, "operationsPerSecond"), of(name, clients, "p50Ms")]),
          })),
        }),
      },
      table(
        ["clients", ...systems.flatMap((name) => [`${name}, per second`, "p50 / p99 ms"])],
        plan.clients.map((clients) => [
          String(clients),
          ...systems.flatMap((name) => [
            ranged(of(name, clients, "operationsPerSecond")),
            `${figure(median(of(name, clients, "p50Ms")))} / ${figure(median(of(name, clients, "p99Ms")))}`,
          ]),
        ]),
        0,
      ),
    ],
  };
}
