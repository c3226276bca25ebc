/** The key-value store under YCSB, compared with etcd, NATS and MariaDB. */
import { RealCluster } from "../../tests/harness/real_cluster.ts";
import { callAll } from "../load/callers.ts";
import { carillonStore, etcdStore, mariadbStore, natsStore, type Store } from "../load/stores.ts";
import {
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
import { mariadb } from "../systems/mariadb.ts";
import { nats } from "../systems/nats.ts";
import { cpuSeconds, syncDisk, type System } from "../systems/processes.ts";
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

const clients = 100;
const workloads = Object.keys(ycsbWorkloads) as YcsbWorkload[];
const [independent, withRing] = ["Carillon", "Carillon, global ring"];
const record = Buffer.from(crypto.getRandomValues(new Uint8Array(recordBytes)));
/** How long the last requests of a measurement may take. */
const drainMs = 15_000;

interface Sample {
  readonly system: string;
  readonly workload: YcsbWorkload;
  readonly perSecond: number;
  /** Reads that found no record, although its insert was acknowledged. */
  readonly stale: number;
  /** CPU time per operation. */
  readonly serverMicros: number;
  readonly clientMicros: number;
  readonly latency: Partial<Record<YcsbOperation, { readonly p50Ms: number; readonly p99Ms: number }>>;
}

interface Data {
  readonly records: number;
  readonly rounds: number;
  readonly warmUpMs: number;
  readonly measureMs: number;
  readonly lineup: Lineup;
  readonly samples: readonly Sample[];
}

export const ycsb: Experiment<Data> = {
  name: "ycsb",
  title: "Key-value store",
  seconds: { full: 960, quick: 70 },
  paper:
    `Under YCSB with 100 clients and 1 GB of data, a store of three partitions is comparable to one MySQL server, and the global ring
costs little. Cassandra, which orders nothing, is fastest except at scans.`,
  method:
    `Measured. One Bun process makes ${clients} concurrent calls through each system's own client (Bun's for MariaDB), and the systems run one
at a time, with new data in each round. A record is ten fields of 100 bytes in one value, which an update replaces. Requests are zipfian (0.99), or "latest" in D, and scans
return 1 to 100 records. NATS has no ordered scans. Carillon has three partitions on three nodes: independent, or with the paper's merge \`rr\` and
a global ring. Unlike the paper's, its key-value replicas never wait for that ring, so the ring costs only its skips.`,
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
  const cluster = await RealCluster.start({ parent: dir, command, groups });
  return {
    name: carillon.name,
    pids: cluster.nodes.map(({ pid }) => pid),
    endpoints: cluster.nodes.map(({ httpPort }) => ({ host: "127.0.0.1", port: httpPort })),
    stop: () => cluster[Symbol.asyncDispose](),
  };
}

interface Subject {
  readonly name: string;
  readonly system: System;
  readonly store: Store;
  readonly requests: YcsbRequests;
}

async function measure(settings: Settings): Promise<Data> {
  const { quick, dir, ms, size, say } = settings;
  const plan = {
    records: size(100_000, 10_000),
    rounds: quick ? 1 : 3,
    warmUpMs: ms(2, 0.3),
    measureMs: ms(7, 1.1),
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
    for (const { name, peer, start, connect } of entrants) {
      await peers.attempt(peer, async () => {
        say(`starting and loading ${name}`);
        await using stack = new AsyncDisposableStack();
        const system = stack.adopt(await start(), (system) => system.stop());
        const store = stack.use(await connect(system, clients));
        await callAll(plan.records, (number) => store.put(keyOf(number), record));
        await syncDisk(dir);
        const subject = { name, system, store, requests: new YcsbRequests(plan.records) };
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
  return { ...plan, lineup: peers.lineup, samples };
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
  await store.put(key, record);
  if (operation === "insert") requests.inserted(request.record);
  return true;
}

async function run(subject: Subject, workload: YcsbWorkload, forMs: number): Promise<Sample> {
  const latencies = new Map<YcsbOperation, Histogram>();
  let stale = 0;
  const [startedAt, serverCpu, clientCpu] = [
    performance.now(),
    cpuSeconds(subject.system.pids),
    process.cpuUsage(),
  ];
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
  return {
    system: subject.name,
    workload,
    perSecond: done * 1_000 / (performance.now() - startedAt),
    stale,
    serverMicros: (cpuSeconds(subject.system.pids) - serverCpu) * 1e6 / done,
    clientMicros: (user + system) / done,
    latency: Object.fromEntries(
      [...latencies].map((
        [operation, one],
      ) => [operation, { p50Ms: one.quantile(0.5) / 1_000, p99Ms: one.quantile(0.99) / 1_000 }]),
    ),
  };
}

function report({ samples, lineup, ...plan }: Data): Report {
  const systems = [...new Set(samples.map(({ system }) => system))];
  const all = (system: string, workload: YcsbWorkload): Sample[] =>
    samples.filter((one) => one.system === system && one.workload === workload);
  const of = (
    system: string,
    workload: YcsbWorkload,
    pick = (one: Sample): number => one.perSecond,
  ): number => median(all(system, workload).map(pick));
  const ratios = (a: string, b: string): number[] =>
    workloads.map((workload) => of(a, workload) / of(b, workload)).filter(Number.isFinite);
  const row = (title: string, cell: (system: string) => string): string[] => [title, ...systems.map(cell)];
  const latency = (operation: YcsbOperation): string[] =>
    row(
      `F, ${operation}: p50 / p99 ms`,
      (system) =>
        (["p50Ms", "p99Ms"] as const).map((field) =>
          figure(of(system, "F", (one) => one.latency[operation]?.[field] ?? NaN))
        ).join(" / "),
    );
  return {
    run: `${count(plan.records)} records; ${rounds(plan.rounds, plan.measureMs)}, each after ${
      duration(plan.warmUpMs)
    } of warm-up.`,
    verdicts: [
      verdict({
        claim: "Comparable to one SQL server",
        what: "median over A to F of Carillon ÷ MariaDB",
        values: [median(ratios(independent, titleOf(mariadb)))],
        bound: "≥",
        threshold: 0.8,
        finding: (found) => `Comparable to one SQL server: ${found}.`,
        miss: "loses",
        cause: "",
      }),
      verdict({
        claim: "The global ring costs little",
        what: "median over A to F of global ring ÷ independent",
        values: [median(ratios(withRing, independent))],
        bound: "≥",
        threshold: 0.8,
        finding: (found) => `The global ring costs little: ${found}.`,
        miss: "loses",
        cause: "",
      }),
      verdict({
        claim: "A store with weaker guarantees is faster",
        what: "median over A to D and F of NATS ÷ Carillon",
        values: [median(ratios(titleOf(nats), independent))],
        bound: "≥",
        threshold: 1,
        finding: (found) => `A store with weaker guarantees is faster: ${found}.`,
        miss: "loses",
        cause: "",
      }),
    ],
    body: [
      {
        name: "throughput",
        svg: barChart({
          title: `YCSB with ${clients} clients (measured)`,
          y: { label: "operations per second" },
          groups: [
            "A: 50 % puts",
            "B: 5 % puts",
            "C: gets",
            "D: latest",
            "E: scans",
            "F: get, put",
          ],
          series: systems.map((name) => ({ name, values: workloads.map((workload) => of(name, workload)) })),
        }),
      },
      table(["", ...systems], [
        ...workloads.map((workload) =>
          row(`${workload}, per second`, (system) => {
            const rates = all(system, workload).map(({ perSecond }) => perSecond);
            return rates.length === 0 ? "–" : spread(rates, count);
          })
        ),
        latency("read"),
        latency("read-modify-write"),
        row(
          "A: CPU µs per operation, servers",
          (system) => figure(of(system, "A", (one) => one.serverMicros)),
        ),
        row(
          "A: CPU µs per operation, client",
          (system) => figure(of(system, "A", (one) => one.clientMicros)),
        ),
        row(
          "reads that missed an acknowledged record",
          (system) => count(sum(samples.filter((one) => one.system === system).map(({ stale }) => stale))),
        ),
      ]),
      losses(
        "throughput",
        systems.filter((name) => name !== independent && name !== withRing).flatMap((peer) =>
          workloads.map((where) => ({ peer, where, ratio: of(peer, where) / of(independent, where) }))
        ),
      ),
      ...promises(lineup, true),
    ],
  };
}
