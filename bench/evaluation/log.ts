/** Appends to a log, compared with NATS JetStream and ZooKeeper. */
import { existsSync } from "node:fs";
import { type Application, startApplication } from "../load/application.ts";
import { fill, measure as measureLoad } from "../load/measure.ts";
import type { Operation, Work } from "../protocols/request.ts";
import { lineChart, type Point } from "../report/chart.ts";
import { mean, median, sum } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import { carillon, startCarillon } from "../systems/carillon.ts";
import type { Contender } from "../systems/contender.ts";
import { nats } from "../systems/nats.ts";
import { syncDisk, type System } from "../systems/processes.ts";
import { checkDelayed, type SlowSyncs, slowSyncs, syncDelayMs } from "../systems/slow_syncs.ts";
import { startZooKeeper, zookeeper, zookeeperClient } from "../systems/zookeeper.ts";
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
import { ratios, type Verdict, verdict } from "./verdict.ts";

const recordBytes = 1_024;
const [ours, synced] = [titleOf(carillon), titleOf(zookeeper)];
const loads = [1, 10, 200];

/** `plain` and `delayed` send each record as a request of its own. */
const ways = {
  plain: "single requests",
  delayed: `single requests, syncs ${syncDelayMs} ms slower`,
  npm: "npm clients",
} as const;

interface Row {
  readonly way: keyof typeof ways;
  readonly clients: number;
}

const rows: readonly Row[] = [
  ...loads.map((clients) => ({ way: "plain", clients } as const)),
  ...loads.map((clients) => ({ way: "delayed", clients } as const)),
  ...[1, 200].map((clients) => ({ way: "npm", clients } as const)),
];

interface Slice {
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  /** The CPU time of all nodes for an append. */
  readonly nodesMicros: number;
  readonly failed: number;
}

interface Sample extends Row, Slice {
  readonly system: string;
  readonly round: number;
}

interface Data {
  readonly rounds: number;
  readonly warmUpMs: number;
  /** ZooKeeper's additional warm-up. */
  readonly compileMs: number;
  readonly sliceMs: number;
  /** Of Carillon's and ZooKeeper's single requests with one caller or with delayed syncs. The rest has one for each node. */
  readonly slices: number;
  readonly lineup: Lineup;
  readonly samples: readonly Sample[];
}

export const log: Experiment<Data> = {
  name: "log",
  title: "Log",
  seconds: { full: 400, quick: 90 },
  paper:
    `With 1 to 200 clients that append 1 KB and wait for the sync, the log has a higher throughput and a lower latency than BookKeeper at
every load.`,
  method:
    `A record of 1 KB is an append to one log, a publish to a stream, or a sequential node, on three nodes of each system. ZooKeeper stands in for
BookKeeper as the system that syncs on a majority. The systems take turns in short slices, and stay up through all rounds, so ZooKeeper's snapshots keep growing.
One closed-loop generator sends each record as a request of its own. A single client calls each node in turn, because the leader responds sooner.
The paper's disks were slower, so these loads are repeated with ${syncDelayMs} ms added to every sync, one rotation at 7 200 rpm. NATS has no such rows, because it acknowledges without syncing.
The filter that adds the delay stays loaded in the other rows, where it costs Carillon and ZooKeeper a signal for each sync or \`pwrite\`.
The npm clients (ours, \`nats\` and \`node-zookeeper-client\`) run on Node.js with their defaults, and choose their node anew in each slice.`,
  measure,
  report,
};

interface Subject {
  readonly contender: Contender;
  readonly system: System;
  /** Null if its npm client is not installed. */
  readonly application: Application | null;
}

const workOf = ({ dialect, transport }: Contender, operation: Operation): Work => (
  { dialect, transport, operation, valueBytes: recordBytes }
);

function start(contender: Contender, dir: string, { env }: SlowSyncs): Promise<System> {
  if (contender === carillon) return startCarillon(dir, "sync", "auto", 3, {}, env);
  return contender === zookeeper ? startZooKeeper(dir, env) : contender.start(dir);
}

async function measure(settings: Settings): Promise<Data> {
  const { dir, ms, say, quick } = settings;
  const plan = {
    rounds: settings.rounds,
    warmUpMs: ms(4, 1),
    compileMs: ms(60, 12),
    sliceMs: ms(0.8, 0.3),
    slices: quick ? 3 : 6,
  };
  const leadMs = ms(0.2, 0.1);
  const run = (system: System, work: Work, clients: number, measureMs: number, first = 0) =>
    measureLoad(system, { work, clients, connections: 1, keys: 1, warmUpMs: leadMs, measureMs }, first);
  const slice = async (subject: Subject, { way, clients }: Row, turn: number): Promise<Slice> => {
    if (way === "npm") {
      const appends = { operation: "append", load: { calls: clients } } as const;
      await subject.application!.run({ ...appends, forMs: leadMs, reconnect: "npm" });
      const { done, p50Ms, p99Ms, nodesMicros } = await subject.application!.run({
        ...appends,
        forMs: plan.sliceMs,
      });
      return { perSecond: done, p50Ms, p99Ms, nodesMicros, failed: 0 };
    }
    const { operationsPerSecond: perSecond, p50Ms, p99Ms, systemMicros, failures } = await run(
      subject.system,
      workOf(subject.contender, "append"),
      clients,
      plan.sliceMs,
      turn,
    );
    if (way === "delayed" && perSecond > 0) checkDelayed(titleOf(subject.contender), p50Ms);
    return { perSecond, p50Ms, p99Ms, nodesMicros: systemMicros, failed: sum(Object.values(failures)) };
  };

  const peers = new Peers(settings);
  const syncs = await slowSyncs(dir);
  await using stack = new AsyncDisposableStack();
  const subjects: Subject[] = [];
  for (const contender of [carillon, nats, zookeeper]) {
    await peers.attempt(contender, async () => {
      say(`starting and warming up ${titleOf(contender)}`);
      const system = stack.adopt(await start(contender, dir, syncs), (system) => system.stop());
      if (contender === zookeeper) {
        // It keeps every record in memory and in each snapshot, so a long warm-up with appends would slow it down.
        await fill(system, workOf(contender, "insert"), 1, 1);
        await run(system, workOf(contender, "put"), 64, plan.compileMs);
      }
      await run(system, workOf(contender, "append"), 64, plan.warmUpMs);
      const library = contender === zookeeper ? zookeeperClient.path : "";
      if (library !== "" && !existsSync(library)) {
        peers.lineup.absent.push(
          `ZooKeeper's npm client is left out. Install it with \`${zookeeperClient.install}\`.`,
        );
        return void subjects.push({ contender, system, application: null });
      }
      const application = stack.use(await startApplication(system, "node", recordBytes, library));
      await application.run({ operation: "append", load: { calls: 64 }, forMs: plan.warmUpMs / 2 });
      subjects.push({ contender, system, application });
    });
  }

  /** How many slices a system gets in a round. */
  const slicesOf = ({ contender, application }: Subject, { way, clients }: Row): number => {
    if (way === "npm") return application === null ? 0 : 3;
    if (contender === nats) return way === "delayed" ? 0 : 3;
    return way === "delayed" || clients === 1 ? plan.slices : 3;
  };
  const samples: Sample[] = [];
  for (let round = 0; round < plan.rounds; round++) {
    for (const row of rows) {
      say(`${ways[row.way]}, ${callers(row.clients)}`);
      syncs.delay(row.way === "delayed" ? syncDelayMs : 0);
      for (let turn = 0; turn < plan.slices; turn++) {
        for (const subject of inTurns(subjects, round + turn).filter((one) => turn < slicesOf(one, row))) {
          await peers.attempt(subject.contender, async () => {
            await syncDisk(dir);
            samples.push({
              system: titleOf(subject.contender),
              round,
              ...row,
              ...await slice(subject, row, turn),
            });
          });
        }
      }
    }
  }
  return { ...plan, lineup: peers.lineup, samples };
}

const callers = (clients: number): string => clients === 1 ? "one caller" : `${clients} callers`;

/** For each round, the mean of its slices. NaN where the system has none. */
function figuresOf({ samples, rounds }: Data, system: string, row: Row, field: keyof Slice): number[] {
  return Array.from({ length: rounds }, (_, round) => {
    const some = samples.filter((one) =>
      one.system === system && one.way === row.way && one.clients === row.clients && one.round === round &&
      (one.perSecond > 0 || field === "perSecond")
    );
    return some.length === 0 ? NaN : mean(some.map((one) => one[field]));
  });
}

function against(data: Data, peer: string, row: Row, field: keyof Slice): number[] {
  return ratios(figuresOf(data, ours, row, field), figuresOf(data, peer, row, field));
}

function verdicts(data: Data, way: "plain" | "delayed"): Verdict[] {
  const variant = way === "delayed" ? ` (syncs ${syncDelayMs} ms slower)` : "";
  /** The claim's test at the load where Carillon does worst. */
  const worst = (field: keyof Slice, pick: (...values: number[]) => number) => {
    const all = loads.map((clients) => against(data, synced, { way, clients }, field));
    const medians = all.map(median);
    const clients = loads[Math.max(0, medians.indexOf(pick(...medians)))]!;
    const both = (field: keyof Slice): string =>
      [ours, synced].map((system) => figure(median(figuresOf(data, system, { way, clients }, field)))).join(
        " against ",
      );
    const byLoad = `The ratio is ${medians.map(figure).join(", ")} with ${loads.join(", ")} callers.`;
    return {
      values: all[0]!.map((_, round) => pick(...all.map((one) => one[round]!))),
      cause: `${byLoad} With ${callers(clients)}, ${
        field === "p50Ms"
          ? `the median is ${both("p50Ms")} ms`
          : `the nodes use ${both("nodesMicros")} µs of CPU time for an append`
      }.`,
      miss: `we are slower with ${
        new Intl.ListFormat("en-GB").format(
          loads.filter((load, at) => load === clients || pick(medians[at]!, 1) !== 1).map(callers),
        )
      }`,
    } as const;
  };
  return [
    verdict({
      claim: `Higher throughput at every load${variant}`,
      what: "Carillon ÷ ZooKeeper, at the worst load",
      ...worst("perSecond", Math.min),
      bound: "≥",
      threshold: 1,
    }),
    verdict({
      claim: `Lower latency at every load${variant}`,
      what: "median latency, Carillon ÷ ZooKeeper, at the worst load",
      ...worst("p50Ms", Math.max),
      bound: "≤",
      threshold: 1,
    }),
  ];
}

function report(data: Data): Report {
  const { samples, lineup, ...plan } = data;
  const systems = [...new Set(samples.map(({ system }) => system))];
  const of = (system: string, row: Row, field: keyof Slice): number[] => figuresOf(data, system, row, field);
  const failed = systems.map((system) =>
    `${system} ${count(sum(samples.filter((one) => one.system === system).map(({ failed }) => failed)))}`
  );
  return {
    run: `${
      rounds(plan.rounds, plan.slices * plan.sliceMs)
    } for Carillon's and ZooKeeper's single requests with one caller or with delayed syncs, in slices of ${
      duration(plan.sliceMs)
    }; every other figure has three slices in a round. ZooKeeper first gets ${
      duration(plan.compileMs)
    } of overwrites${
      plan.compileMs < 60_000
        ? ", too little for its JIT compiler, so its figures are understated"
        : " for its JIT compiler"
    }. Failed requests: ${failed.join(", ")}.`,
    lineup,
    comparisons: systems.filter((name) => name !== ours).flatMap((peer) =>
      rows.filter(({ way, clients }) => way !== "delayed" && clients !== 10).map((row) => ({
        load: `rate of appends, ${callers(row.clients)}${row.way === "npm" ? ", npm clients" : ""}`,
        peer,
        values: against(data, peer, row, "perSecond"),
      }))
    ),
    verdicts: [...verdicts(data, "plain"), ...verdicts(data, "delayed")],
    body: [
      {
        name: "latency",
        svg: lineChart({
          title: `1 KB appends as single requests, with ${loads.join(", ")} callers`,
          x: { label: "appends per second" },
          y: { label: "median latency, ms", isLog: true },
          series: systems.map((name) => ({
            name,
            points: rows.filter(({ way }) => way === "plain").map((
              row,
            ): Point => [of(name, row, "perSecond"), of(name, row, "p50Ms")]),
          })),
        }),
      },
      table(
        ["load", "callers", ...systems.flatMap((name) => [`${name}, per second`, "p50 / p99 ms"])],
        rows.map((row) => [
          ways[row.way],
          String(row.clients),
          ...systems.flatMap((name) => [
            ranged(of(name, row, "perSecond")),
            `${figure(median(of(name, row, "p50Ms")))} / ${figure(median(of(name, row, "p99Ms")))}`,
          ]),
        ]),
      ),
    ],
  };
}
