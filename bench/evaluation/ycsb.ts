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
const [ours, partitioned] = [titleOf(carillon), "Carillon, three groups"];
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
  /** CPU time per operation: of all servers, and of the client. */
  readonly serverMicros: number;
  readonly clientMicros: number;
  readonly latency: Partial<Record<YcsbOperation, { readonly p50Ms: number; readonly p99Ms: number }>>;
}

interface Data {
  readonly records: number;
  readonly rounds: number;
  readonly warmUpMs: number;
  readonly sliceMs: number;
  /** In a round, of each system that decides a finding. The others have half as many. */
  readonly slices: number;
  /** In the order of the columns. */
  readonly systems: readonly string[];
  readonly lineup: Lineup;
  readonly samples: readonly Sample[];
}

export const ycsb: Experiment<Data> = {
  name: "ycsb",
  title: "Key-value store",
  seconds: { full: 400, quick: 75 },
  paper:
    `Under YCSB with 100 clients and 1 GB of data, a store of three partitions is comparable to one MySQL server, and the global ring
costs little. Cassandra, which orders nothing, is fastest except at scans.`,
  method:
    `One Bun process makes ${clients} concurrent calls through each system's own client (Bun's for MariaDB). Each round has new servers. The systems take
turns in short slices, and each slice calls another node, because a leader responds sooner; etcd's client picks a node at random for each call. The servers of all systems stay up
meanwhile, so work that one defers can fall into another's slice. A record is ten fields of 100 bytes in one value, which an update replaces with other bytes. Requests are zipfian (0.99), or "latest" in D, and scans
return 1 to 100 records. NATS has no ordered scans, and etcd visits all later keys for each, to count them. MariaDB and each Carillon node get ${cacheMb} MB of cache, enough for all records; their defaults are 128 and 64 MB.
Carillon has one group, as three nodes do by default. A second column splits the keys into the paper's three partitions, but on the same three nodes, where that adds work and no capacity.`,
  measure,
  report,
};

/** Three groups on the same nodes, each with another coordinator. */
const partitions = [0, 1, 2].map((index) => {
  const acceptors = JSON.stringify([0, 1, 2].map((at) => `n${(index + at) % 3 + 1}`));
  const [from, to] = [
    index === 0 ? "" : keyAt(index / 3),
    index === 2 ? "" : `, to = "${keyAt((index + 1) / 3)}"`,
  ];
  return `[groups.p${index}]\nacceptors = ${acceptors}\nkeys = { from = "${from}"${to} }`;
});

async function startGroups({ dir, command }: Settings, groups?: readonly string[]): Promise<System> {
  const cluster = await RealCluster.start({
    parent: dir,
    command,
    ...groups && { groups },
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
  readonly peer: Peer;
  readonly slices: number;
  readonly system: System;
  /** One for each node. */
  readonly stores: readonly Store[];
  readonly requests: YcsbRequests;
}

/** The sums over the slices of one workload. */
class Tally {
  readonly latencies = new Map<YcsbOperation, Histogram>();
  stale = 0;
  /** Of all callers. Each counts until its own last response, so that one late response does not stretch a slice. */
  callerMs = 0;
  serverMicros = 0;
  clientMicros = 0;
}

async function measure(settings: Settings): Promise<Data> {
  const { dir, ms, size, say } = settings;
  const plan = {
    records: size(30_000, 10_000),
    rounds: settings.rounds,
    warmUpMs: ms(0.3, 0.15),
    sliceMs: ms(0.7, 0.15),
    slices: 6,
  };
  const peers = new Peers(settings);
  const entrant = (
    peer: Peer,
    connect: (system: System, clients: number) => Promise<Store>,
    slices: number,
  ) => ({ name: titleOf(peer), peer, start: () => peer.start(dir), connect, slices });
  const entrants = [
    { ...entrant(carillon, carillonStore, plan.slices), start: () => startGroups(settings) },
    {
      ...entrant(carillon, carillonStore, plan.slices / 2),
      name: partitioned,
      start: () => startGroups(settings, partitions),
    },
    entrant(etcd, etcdStore, plan.slices / 2),
    entrant(nats, natsStore, plan.slices),
    entrant(mariadb, mariadbStore, plan.slices),
  ];
  const samples: Sample[] = [];
  for (let round = 0; round < plan.rounds; round++) {
    await using stack = new AsyncDisposableStack();
    const subjects: Subject[] = [];
    for (const { name, peer, start, connect, slices } of entrants) {
      await peers.attempt(peer, async () => {
        say(`starting and loading ${name}`);
        const system = stack.adopt(await start(), (system) => system.stop());
        const stores: Store[] = [];
        for (const first of system.endpoints.keys()) {
          stores.push(
            stack.use(await connect({ ...system, endpoints: inTurns(system.endpoints, first) }, clients)),
          );
        }
        await load(stores[0]!, plan.records);
        subjects.push({ name, peer, slices, system, stores, requests: new YcsbRequests(plan.records) });
      });
    }
    // YCSB's order: the workloads that add records come last.
    for (const workload of ["A", "B", "C", "F", "D", "E"] as const) {
      const able = subjects.filter(({ stores }) => workload !== "E" || stores[0]!.scan !== undefined);
      const tallies = new Map(able.map((subject) => [subject, new Tally()]));
      for (let turn = 0; turn < plan.slices; turn++) {
        for (
          const subject of inTurns(able, round + turn).filter(({ slices }) =>
            turn * slices % plan.slices === 0
          )
        ) {
          await peers.attempt(subject.peer, async () => {
            const store = subject.stores[turn % subject.stores.length]!;
            await syncDisk(dir);
            if (turn === 0) await run(subject, store, workload, plan.warmUpMs, new Tally());
            await run(subject, store, workload, plan.sliceMs, tallies.get(subject)!);
          });
        }
      }
      for (const [{ name, peer }, tally] of tallies) {
        // Leaves out a system that has failed.
        const summed = await peers.attempt(peer, () => Promise.resolve(summary(tally)));
        if (summed === null) continue;
        samples.push({ system: name, round, workload, ...summed });
        say(`${name}, ${workload}: ${count(summed.perSecond)}/s`);
      }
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
async function execute(store: Store, requests: YcsbRequests, request: YcsbRequest): Promise<boolean> {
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

async function run(
  { name, system, requests }: Subject,
  store: Store,
  workload: YcsbWorkload,
  forMs: number,
  tally: Tally,
): Promise<void> {
  const { latencies } = tally;
  const [serverCpu, clientCpu, startedAt] = [cpuSeconds(system.pids), process.cpuUsage(), performance.now()];
  const loops = Array.from({ length: clients }, async () => {
    for (let now = startedAt; now < startedAt + forMs; now = performance.now()) {
      const request = requests.next(workload);
      if (!await execute(store, requests, request)) tally.stale++;
      else {
        if (!latencies.has(request.operation)) latencies.set(request.operation, new Histogram());
        latencies.get(request.operation)!.record((performance.now() - now) * 1_000);
      }
    }
    tally.callerMs += performance.now() - startedAt;
  });
  if (await Promise.race([Promise.all(loops), Bun.sleep(forMs + drainMs)]) === undefined) {
    throw new Error(`Cannot measure ${name}: a request of workload ${workload} got no response`);
  }
  tally.clientMicros += sum(Object.values(process.cpuUsage(clientCpu)));
  tally.serverMicros += (cpuSeconds(system.pids) - serverCpu) * 1e6;
}

function summary(tally: Tally): Omit<Sample, "system" | "round" | "workload"> {
  const done = sum([...tally.latencies.values()].map(({ total }) => total));
  return {
    perSecond: done * 1_000 * clients / tally.callerMs,
    stale: tally.stale,
    serverMicros: tally.serverMicros / done,
    clientMicros: tally.clientMicros / done,
    latency: Object.fromEntries(
      [...tally.latencies].map((
        [operation, one],
      ) => [operation, { p50Ms: one.quantile(0.5) / 1_000, p99Ms: one.quantile(0.99) / 1_000 }]),
    ),
  };
}

type Metric = (sample: Sample) => number;

const rate: Metric = ({ perSecond }) => perSecond;
const serversMicros: Metric = ({ serverMicros }) => serverMicros;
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
  const overall = (above: string, below: string, pick: Metric = rate): string =>
    figure(median(figures.overall(above, below, pick)));
  const byWorkload = (above: string, below: string): string =>
    workloads.map((workload) => [workload, median(figures.ratios(above, below, workload))] as const)
      .filter(([, ratio]) => !Number.isNaN(ratio)).map(([workload, ratio]) => `${workload} ${figure(ratio)}`)
      .join(", ");
  return [
    verdict({
      claim: "Comparable to one SQL server",
      what: "median over A to F of Carillon ÷ MariaDB",
      values: figures.overall(ours, sql),
      bound: "≥",
      threshold: comparable,
      cause:
        `The ratios are ${byWorkload(ours, sql)}; with three groups, their median is ${
          overall(partitioned, sql)
        }. ` +
        `Three replicas and their client share the cores, and need ${
          overall(ours, sql, allMicros)
        } times the CPU time of one MariaDB and its client.`,
      miss: "we are slower",
    }),
    verdict({
      claim: "The global ring costs little",
      what: "global ring ÷ independent groups",
      values: [],
      bound: "≥",
      threshold: comparable,
      cause:
        "A key-value replica [subscribes only to its own group](../design/ordering.md#who-merges), so no YCSB operation would wait for that ring. " +
        "Appends do: see [Horizontal scaling](#horizontal-scaling).",
    }),
    verdict({
      claim: "A store with weaker guarantees is faster",
      what: "median over A to D and F of NATS ÷ Carillon",
      values: figures.overall(weaker, ours),
      bound: "≥",
      threshold: 1,
      cause:
        `The ratios are ${byWorkload(weaker, ours)}; with three groups, their median is ${
          overall(weaker, partitioned)
        }. ` +
        "NATS does not sync, but its client sends a message for each call, while ours batches. " +
        `That client needs ${
          overall(weaker, ours, (one) => one.clientMicros)
        } times the CPU time of ours, and its servers ${overall(weaker, ours, serversMicros)} times.`,
      miss: "we batch",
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
    run: `${count(plan.records)} records; ${rounds(plan.rounds, plan.slices * plan.sliceMs)}, in slices of ${
      duration(plan.sliceMs)
    }. etcd and the three groups get half as many slices.`,
    verdicts: verdicts(figures),
    lineup,
    comparisons: ([["A", "half puts, half gets"], ["C", "gets"], ["E", "short scans"]] as const).flatMap((
      [workload, calls],
    ) =>
      systems.filter((name) => name !== ours && name !== partitioned).map((peer) => ({
        load: `rate of YCSB ${workload}: ${calls}`,
        peer,
        values: figures.ratios(ours, peer, workload),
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
        row(
          "A, servers' CPU time ÷ NATS",
          (system) => system === weaker ? "" : ranged(figures.ratios(system, weaker, "A", serversMicros)),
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
