/** The key-value store under YCSB, compared with etcd, NATS and MariaDB. */
import { RealCluster } from "../../tests/harness/real_cluster.ts";
import { callAll } from "../load/callers.ts";
import { carillonStore, etcdStore, mariadbStore, natsStore, type Store } from "../load/stores.ts";
import {
  anyValue,
  keyAt,
  keyOf,
  recordBytes,
  type YcsbOperation,
  type YcsbRequest,
  YcsbRequests,
  type YcsbWorkload,
  ycsbWorkloads,
} from "../load/ycsb.ts";
import { barChart } from "../report/chart.ts";
import { Histogram } from "../report/histogram.ts";
import { median, sum } from "../report/statistics.ts";
import { count, spread } from "../report/table.ts";
import { carillon } from "../systems/carillon.ts";
import type { Peer } from "../systems/contender.ts";
import { etcd } from "../systems/etcd.ts";
import { cacheMb, mariadb } from "../systems/mariadb.ts";
import { nats } from "../systems/nats.ts";
import { cpuSeconds, syncDisk, type System } from "../systems/processes.ts";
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

const clients = 100;
const workloads = Object.keys(ycsbWorkloads) as YcsbWorkload[];
const [independent, withRing] = ["Carillon", "Carillon, global ring"];
const [sql, weaker] = [titleOf(mariadb), titleOf(nats)];
/** The least ratio that counts as comparable. */
const comparable = 0.8;
/** How long the last requests of a measurement may take. */
const drainMs = 15_000;
/** The most that a transaction of etcd may have. */
const recordsPerLoad = 128;

interface Sample {
  readonly system: string;
  readonly round: number;
  readonly workload: YcsbWorkload;
  readonly perSecond: number;
  /** Reads that found no record, although its insert was acknowledged. */
  readonly stale: number;
  /** CPU time per operation: of all servers, the busiest one, and the client. */
  readonly serverMicros: number;
  readonly busiestMicros: number;
  readonly clientMicros: number;
  readonly latency: Partial<Record<YcsbOperation, { readonly p50Ms: number; readonly p99Ms: number }>>;
}

interface Data {
  readonly records: number;
  readonly rounds: number;
  readonly warmUpMs: number;
  readonly measureMs: number;
  /** In the order of the columns. */
  readonly systems: readonly string[];
  readonly lineup: Lineup;
  readonly samples: readonly Sample[];
}

export const ycsb: Experiment<Data> = {
  name: "ycsb",
  title: "Key-value store",
  seconds: { full: 285, quick: 70 },
  paper:
    `Under YCSB with 100 clients and 1 GB of data, a store of three partitions is comparable to one MySQL server, and the global ring
costs little. Cassandra, which orders nothing, is fastest except at scans.`,
  method:
    `One Bun process makes ${clients} concurrent calls through each system's own client (Bun's for MariaDB), and the systems run one
at a time, with new data in each round. A record is ten fields of 100 bytes in one value, which an update replaces with other bytes. Requests are zipfian (0.99), or "latest" in D, and scans
return 1 to 100 records. NATS has no ordered scans, and etcd visits all later keys for each, to count them. MariaDB and each Carillon node get ${cacheMb} MB of cache, enough for all records; their defaults are 128 and 64 MB.
Carillon has three partitions, each replicated on all three nodes, and its client sends batches to one node. The partitions are independent, or have
the paper's merge \`rr\` and a global ring. Unlike the paper's, its key-value replicas never wait for that ring, so the ring costs only its skips, which are frequent only in E.`,
  measure,
  report,
};

async function startPartitions({ dir, command }: Settings, hasRing: boolean): Promise<System> {
  const groups = [0, 1, 2].map((index) => {
    const acceptors = JSON.stringify([0, 1, 2].map((at) => `n${(index + at) % 3 + 1}`));
    const [from, to] = [
      index === 0 ? "" : keyAt(index / 3),
      index === 2 ? "" : `, to = "${keyAt((index + 1) / 3)}"`,
    ];
    return `[groups.p${index}]\nacceptors = ${acceptors}\nkeys = { from = "${from}"${to} }`;
  });
  if (hasRing) {
    groups.push(`[groups.global]\nshape = "ring"\nspans = ["p0", "p1", "p2"]`, `[cluster]\nmerge = "rr"`);
  }
  const cluster = await RealCluster.start({
    parent: dir,
    command,
    groups,
    beforeStart(nodes): Promise<void> {
      for (const node of nodes) node.args = [...node.args, "--node.cacheMb", String(cacheMb)];
      return Promise.resolve();
    },
  });
  return {
    name: carillon.name,
    pids: cluster.nodes.map(({ pid }) => pid),
    endpoints: cluster.nodes.map(({ httpPort }) => ({ host: "127.0.0.1", port: httpPort })),
    stop: () => cluster[Symbol.asyncDispose](),
  };
}

interface Subject {
  readonly name: string;
  readonly round: number;
  readonly system: System;
  readonly store: Store;
  readonly requests: YcsbRequests;
}

async function measure(settings: Settings): Promise<Data> {
  const { dir, ms, size, say } = settings;
  const plan = {
    records: size(30_000, 10_000),
    rounds: settings.rounds,
    warmUpMs: ms(0.5, 0.3),
    measureMs: ms(1.5, 1.1),
  };
  const peers = new Peers(settings);
  const other = (peer: Peer, connect: (system: System, clients: number) => Promise<Store>) => ({
    name: titleOf(peer),
    peer,
    start: () => peer.start(dir),
    connect,
  });
  const entrants = [
    {
      name: independent,
      peer: carillon,
      start: () => startPartitions(settings, false),
      connect: carillonStore,
    },
    { name: withRing, peer: carillon, start: () => startPartitions(settings, true), connect: carillonStore },
    other(etcd, etcdStore),
    other(nats, natsStore),
    other(mariadb, mariadbStore),
  ];
  const samples: Sample[] = [];
  for (let round = 0; round < plan.rounds; round++) {
    // One system runs at a time, because an idle one still uses CPU time, above all for skips.
    for (const { name, peer, start, connect } of inTurns(entrants, round)) {
      await peers.attempt(peer, async () => {
        say(`starting and loading ${name}`);
        await using stack = new AsyncDisposableStack();
        const system = stack.adopt(await start(), (system) => system.stop());
        const store = stack.use(await connect(system, clients));
        await load(store, plan.records);
        await syncDisk(dir);
        const subject = { name, round, system, store, requests: new YcsbRequests(plan.records) };
        // YCSB's order: the workloads that add records come last.
        for (const workload of ["A", "B", "C", "F", "D", "E"] as const) {
          if (workload === "E" && store.scan === undefined) continue;
          await run(subject, workload, plan.warmUpMs);
          samples.push(await run(subject, workload, plan.measureMs));
          say(`${name}, ${workload}: ${count(samples.at(-1)!.perSecond)}/s`);
        }
      });
    }
  }
  return { ...plan, systems: entrants.map(({ name }) => name), lineup: peers.lineup, samples };
}

async function load({ put, putAll }: Store, records: number): Promise<void> {
  if (putAll === undefined) return void await callAll(records, (number) => put(keyOf(number), anyValue()));
  for (let first = 0; first < records; first += recordsPerLoad) {
    const keys = Array.from(
      { length: Math.min(recordsPerLoad, records - first) },
      (_, at) => keyOf(first + at),
    );
    await putAll(keys, anyValue());
  }
}

/** Returns whether the record was found. */
async function execute({ store, requests }: Subject, request: YcsbRequest): Promise<boolean> {
  const { operation } = request;
  const key = keyOf(request.record);
  if (operation === "scan") return (await store.scan!(key, request.length))[0]?.byteLength === recordBytes;
  if (operation === "read" || operation === "read-modify-write") {
    if ((await store.get(key))?.byteLength !== recordBytes) return false;
    if (operation === "read") return true;
  }
  await store.put(key, anyValue());
  if (operation === "insert") requests.inserted(request.record);
  return true;
}

async function run(subject: Subject, workload: YcsbWorkload, forMs: number): Promise<Sample> {
  const latencies = new Map<YcsbOperation, Histogram>();
  let stale = 0;
  const cpuOfServers = (): number[] => subject.system.pids.map((pid) => cpuSeconds([pid]));
  const [startedAt, serverCpu, clientCpu] = [performance.now(), cpuOfServers(), process.cpuUsage()];
  const loops = Array.from({ length: clients }, async () => {
    for (let now = startedAt; now < startedAt + forMs; now = performance.now()) {
      const request = subject.requests.next(workload);
      if (!await execute(subject, request)) stale++;
      else {
        if (!latencies.has(request.operation)) latencies.set(request.operation, new Histogram());
        latencies.get(request.operation)!.record((performance.now() - now) * 1_000);
      }
    }
  });
  if (await Promise.race([Promise.all(loops), Bun.sleep(forMs + drainMs)]) === undefined) {
    throw new Error(`Cannot measure ${subject.name}: a request of workload ${workload} got no response`);
  }
  const done = sum([...latencies.values()].map(({ total }) => total));
  const { user, system } = process.cpuUsage(clientCpu);
  const micros = cpuOfServers().map((seconds, at) => (seconds - serverCpu[at]!) * 1e6 / done);
  return {
    system: subject.name,
    round: subject.round,
    workload,
    perSecond: done * 1_000 / (performance.now() - startedAt),
    stale,
    serverMicros: sum(micros),
    busiestMicros: Math.max(...micros),
    clientMicros: (user + system) / done,
    latency: Object.fromEntries(
      [...latencies].map((
        [operation, one],
      ) => [operation, { p50Ms: one.quantile(0.5) / 1_000, p99Ms: one.quantile(0.99) / 1_000 }]),
    ),
  };
}

type Metric = (sample: Sample) => number;

const rate: Metric = ({ perSecond }) => perSecond;
/** Operations per second of CPU time at the busiest server. */
const ratePerCore: Metric = ({ busiestMicros }) => 1e6 / busiestMicros;
const allMicros: Metric = ({ serverMicros, clientMicros }) => serverMicros + clientMicros;

/** The figures of a run. A list has one for each round, and NaN where the system has none. */
class Figures {
  readonly #samples: readonly Sample[];
  readonly #rounds: readonly number[];

  constructor({ samples, rounds }: Data) {
    this.#samples = samples;
    this.#rounds = Array.from({ length: rounds }, (_, round) => round);
  }

  all(system: string, workload: YcsbWorkload, pick: Metric = rate): number[] {
    return this.#rounds.map((round) => {
      const sample = this.#samples.find((one) =>
        one.system === system && one.workload === workload && one.round === round
      );
      return sample === undefined ? NaN : pick(sample) ?? NaN;
    });
  }

  of(system: string, workload: YcsbWorkload, pick: Metric = rate): number {
    return median(this.all(system, workload, pick));
  }

  ratios(above: string, below: string, workload: YcsbWorkload, pick: Metric = rate): number[] {
    return ratios(this.all(above, workload, pick), this.all(below, workload, pick));
  }

  /** In each round, the median ratio of the workloads that both systems have. */
  overall(above: string, below: string, pick: Metric = rate): number[] {
    const byWorkload = workloads.map((workload) => this.ratios(above, below, workload, pick));
    return this.#rounds.map((round) => median(byWorkload.map((values) => values[round]!)));
  }
}

function verdicts(figures: Figures): Verdict[] {
  const overall = (above: string, below: string, pick: Metric): string =>
    figure(median(figures.overall(above, below, pick)));
  const perCore = figures.overall(independent, sql, ratePerCore);
  return [
    verdict({
      claim: "Comparable to one SQL server",
      what: "median over A to F of Carillon ÷ MariaDB",
      values: figures.overall(independent, sql),
      bound: "≥",
      threshold: comparable,
      cause:
        `Three replicas and their client share the cores, and need ${overall(independent, sql, allMicros)} ` +
        `times the CPU time of MariaDB and its client. For each core of the busiest server, the ratio is ${
          ranged(perCore)
        }; but MariaDB can use further cores, and a Carillon node hardly can.`,
    }),
    verdict({
      claim: "The global ring costs little",
      what: "median over A to F of global ring ÷ independent",
      values: figures.overall(withRing, independent),
      bound: "≥",
      threshold: comparable,
      cause: `With the merge \`rr\` and the ring, the nodes need ${
        overall(withRing, independent, (one) => one.serverMicros)
      } ` +
        "times the CPU time for each operation.",
    }),
    verdict({
      claim: "A store with weaker guarantees is faster",
      what: "median over A to D and F of NATS ÷ Carillon",
      values: figures.overall(weaker, independent),
      bound: "≥",
      threshold: 1,
      cause:
        "Carillon's client batches concurrent calls, and that of NATS sends a message for each. The client of NATS needs " +
        `${overall(weaker, independent, (one) => one.clientMicros)} times the CPU time, and its servers ` +
        `${overall(weaker, independent, (one) => one.serverMicros)} times.`,
    }),
  ];
}

function report(data: Data): Report {
  const { samples, lineup, ...plan } = data;
  const systems = data.systems.filter((name) => samples.some(({ system }) => system === name));
  const figures = new Figures(data);
  const row = (title: string, cell: (system: string) => string): string[] => [title, ...systems.map(cell)];
  const pair = (title: string, workload: YcsbWorkload, ...picks: Metric[]): string[] =>
    row(title, (system) => picks.map((pick) => figure(figures.of(system, workload, pick))).join(" / "));
  const latency = (operation: YcsbOperation): string[] =>
    pair(
      `F, ${operation}: p50 / p99 ms`,
      "F",
      (one) => one.latency[operation]?.p50Ms ?? NaN,
      (one) => one.latency[operation]?.p99Ms ?? NaN,
    );
  return {
    run: `${count(plan.records)} records; ${rounds(plan.rounds, plan.measureMs)}, each after ${
      duration(plan.warmUpMs)
    } of warm-up.`,
    verdicts: verdicts(figures),
    lineup,
    comparisons: ([["A", "half puts, half gets"], ["C", "gets"], ["E", "short scans"]] as const).flatMap((
      [workload, calls],
    ) =>
      systems.filter((name) => name !== independent && name !== withRing).map((peer) => ({
        load: `rate of YCSB ${workload}: ${calls}`,
        peer,
        values: figures.ratios(independent, peer, workload),
      }))
    ),
    body: [
      {
        name: "throughput",
        svg: barChart({
          title: `YCSB with ${clients} clients`,
          y: { label: "operations per second" },
          groups: ["A: 50 % puts", "B: 5 % puts", "C: gets", "D: latest", "E: scans", "F: get, put"],
          series: systems.map((name) => ({
            name,
            values: workloads.map((workload) => figures.all(name, workload)),
          })),
        }),
      },
      table(["", ...systems], [
        ...workloads.map((workload) =>
          row(`${workload}, per second`, (system) => {
            const rates = figures.all(system, workload).filter(Number.isFinite);
            return rates.length === 0 ? "–" : spread(rates, count);
          })
        ),
        ...workloads.map((workload) =>
          pair(
            `${workload}, CPU µs: servers / client`,
            workload,
            (one) => one.serverMicros,
            (one) => one.clientMicros,
          )
        ),
        latency("read"),
        latency("read-modify-write"),
        row(
          "reads that missed an acknowledged record",
          (system) => count(sum(samples.filter((one) => one.system === system).map(({ stale }) => stale))),
        ),
      ]),
      "An average scan has 50 records. Carillon's node and its client each copy every value three times, and collect those copies as garbage.",
    ],
  };
}
