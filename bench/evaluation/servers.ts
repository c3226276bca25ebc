/** Puts and gets compared with etcd and NATS: once under a lean generator, and once through each system's npm client. */
import { type Measured, startApplication } from "../load/application.ts";
import { fill, measure as measureLoad } from "../load/measure.ts";
import { barChart } from "../report/chart.ts";
import { median, sum } from "../report/statistics.ts";
import { startEcho } from "../systems/baselines.ts";
import { carillon } from "../systems/carillon.ts";
import type { Contender } from "../systems/contender.ts";
import { etcd } from "../systems/etcd.ts";
import { nats } from "../systems/nats.ts";
import { memoryBytes, syncDisk, type System } from "../systems/processes.ts";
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

const calls = 256;
const keys = 10_000;
const valueBytes = 1_024;

const loads = { single: "single puts", put: "npm client, puts", get: "npm client, gets" } as const;
type Load = keyof typeof loads;

const bare = "bare HTTP server";
const [ours, etcdTitle, natsTitle] = [carillon, etcd, nats].map(titleOf) as [string, string, string];

interface Figures {
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  /** CPU time for each call. */
  readonly nodesMicros: number;
  readonly clientMicros: number;
  readonly failed: number;
}

interface Place {
  readonly system: string;
  readonly round: number;
}

/** Of three nodes, in MiB. `idle`: their RSS before the first call. */
interface Memory extends Place {
  readonly idle: number;
  readonly rss: number;
  readonly pss: number;
}

interface Plan {
  readonly rounds: number;
  readonly warmUpMs: number;
  readonly measureMs: number;
}

interface Data extends Plan {
  readonly lineup: Lineup;
  readonly samples: (Figures & Place & { readonly load: Load })[];
  readonly memory: Memory[];
}

export const servers: Experiment<Data> = {
  name: "servers",
  title: "Servers and clients",
  seconds: { full: 220, quick: 40 },
  method:
    `Three nodes of each system take turns under ${calls} concurrent calls, with 1 KB values and 10 000 keys. Each turn starts a new
cluster. Single puts come from one lean generator, as a request each, so they compare the servers. The npm clients run on Node with their default options,
so they compare what an application gets: Carillon's client batches concurrent calls. The bare server is one Bun process that reads each put and stores nothing.`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const peers = new Peers(settings);
  const data: Data = {
    rounds: settings.rounds,
    warmUpMs: settings.ms(2, 0.5),
    measureMs: settings.ms(2.5, 1),
    lineup: peers.lineup,
    samples: [],
    memory: [],
  };
  for (let round = 0; round < data.rounds; round++) await runRound(settings, peers, data, round);
  return data;
}

async function runRound(
  { dir, say }: Settings,
  peers: Peers,
  data: Data,
  round: number,
): Promise<void> {
  const record = async (system: string, load: Load, run: () => Promise<Figures>): Promise<void> => {
    await syncDisk(dir);
    const figures = await run();
    data.samples.push({ system, round, load, ...figures });
    say(`round ${round + 1}, ${loads[load]}, ${system}: ${figure(figures.perSecond)}/s`);
  };
  // A system runs alone and with new files, so that no other's background work takes its CPU time.
  const withSystem = async (
    start: Promise<System>,
    run: (system: System) => Promise<void>,
  ): Promise<void> => {
    await using stack = new AsyncDisposableStack();
    await run(stack.adopt(await start, (system) => system.stop()));
  };
  for (const contender of inTurns([carillon, etcd, nats], round)) {
    await peers.attempt(contender, () =>
      withSystem(
        contender.start(dir),
        (system) => record(titleOf(contender), "single", () => singlePuts(contender, system, data)),
      ));
  }
  await withSystem(startEcho(), (echo) => record(bare, "single", () => singlePuts(carillon, echo, data)));
  for (const contender of inTurns([carillon, etcd, nats], round)) {
    const name = titleOf(contender);
    await peers.attempt(contender, () =>
      withSystem(contender.start(dir), async (system) => {
        const idle = memoryBytes(system.pids).rss / 2 ** 20;
        using application = await startApplication(system, "node", valueBytes);
        for (const operation of ["put", "get"] as const) {
          await record(name, operation, async () => {
            await application.run({ operation, forMs: data.warmUpMs, load: { calls } });
            return figuresOf(await application.run({ operation, forMs: data.measureMs, load: { calls } }));
          });
        }
        const { rss, pss } = memoryBytes(system.pids);
        data.memory.push({ system: name, round, idle, rss: rss / 2 ** 20, pss: pss / 2 ** 20 });
      }));
  }
}

async function singlePuts({ dialect, transport }: Contender, system: System, plan: Plan): Promise<Figures> {
  const work = { dialect, transport, operation: "put", valueBytes } as const;
  const { warmUpMs, measureMs } = plan;
  await fill(system, work, keys, calls);
  const sample = await measureLoad(system, {
    work,
    clients: calls,
    connections: 1,
    keys,
    warmUpMs,
    measureMs,
  });
  return {
    perSecond: sample.operationsPerSecond,
    p50Ms: sample.p50Ms,
    p99Ms: sample.p99Ms,
    nodesMicros: sample.systemMicros,
    clientMicros: sample.generatorMicros,
    failed: sum(Object.values(sample.failures)),
  };
}

/** A call that fails ends the application. */
function figuresOf({ done, p50Ms, p99Ms, nodesMicros, clientMicros }: Measured): Figures {
  return { perSecond: done, p50Ms, p99Ms, nodesMicros, clientMicros, failed: 0 };
}

/** The figures of each round; NaN where a system has none. */
class Results {
  readonly #data: Data;

  constructor(data: Data) {
    this.#data = data;
  }

  of(system: string, load: Load, field: keyof Figures): number[] {
    return this.#byRound(this.#data.samples.filter((one) => one.load === load), system, field);
  }

  memory(system: string, field: "idle" | "rss" | "pss"): number[] {
    return this.#byRound(this.#data.memory, system, field);
  }

  /** How many times Carillon's rate is the system's. */
  lead(system: string, load: Load): number[] {
    return ratios(this.of(ours, load, "perSecond"), this.of(system, load, "perSecond"));
  }

  /** The cores that nodes and client keep busy. */
  cores(system: string, load: Load): number[] {
    const [nodes, client] = [this.of(system, load, "nodesMicros"), this.of(system, load, "clientMicros")];
    return this.of(system, load, "perSecond").map((rate, at) => rate * (nodes[at]! + client[at]!) / 1e6);
  }

  #byRound<Field extends string>(
    rows: readonly (Place & Readonly<Record<Field, number>>)[],
    system: string,
    field: Field,
  ): number[] {
    return Array.from(
      { length: this.#data.rounds },
      (_, round) => rows.find((row) => row.system === system && row.round === round)?.[field] ?? NaN,
    );
  }
}

const usual = (values: readonly number[]): string => figure(median(values));

function report(data: Data): Report {
  const results = new Results(data);
  const systems = [ours, etcdTitle, natsTitle].filter((name) =>
    data.memory.some(({ system }) => system === name)
  );
  const all = Object.keys(loads) as Load[];
  return {
    run: `${rounds(data.rounds, data.measureMs)}, each after ${
      duration(data.warmUpMs)
    } of warm-up. Failed calls: ${sum(data.samples.map(({ failed }) => failed))}.`,
    lineup: data.lineup,
    comparisons: [etcdTitle, natsTitle].flatMap((peer) => [
      { load: `rate of single puts of ${calls} callers`, peer, values: results.lead(peer, "single") },
      { load: `rate of ${calls} callers' puts, npm clients`, peer, values: results.lead(peer, "put") },
      { load: `rate of ${calls} callers' gets, npm clients`, peer, values: results.lead(peer, "get") },
      {
        load: "memory under load (RSS)",
        peer,
        values: ratios(results.memory(ours, "rss"), results.memory(peer, "rss")),
        isCost: true,
      },
    ]),
    body: [
      {
        name: "throughput",
        svg: barChart({
          title: `${calls} concurrent calls with 1 KB values`,
          y: { label: "calls per second" },
          groups: Object.values(loads),
          series: systems.map((name) => ({
            name,
            values: all.map((load) => results.of(name, load, "perSecond")),
          })),
        }),
      },
      table(
        [
          "load",
          "system",
          "per second",
          "p50 / p99 ms",
          "CPU µs, servers",
          "CPU µs, client",
          "busy cores",
        ],
        all.flatMap((load) =>
          (load === "single" ? [...systems, bare] : systems).map((system) => [
            loads[load],
            system,
            ranged(results.of(system, load, "perSecond")),
            `${usual(results.of(system, load, "p50Ms"))} / ${usual(results.of(system, load, "p99Ms"))}`,
            usual(results.of(system, load, "nodesMicros")),
            usual(results.of(system, load, "clientMicros")),
            usual(results.cores(system, load)),
          ])
        ),
        2,
      ),
      "The memory of three nodes, in MiB, before and after the npm client's calls. RSS counts the pages of an executable for each node, and PSS once.",
      table(
        ["system", "RSS before", "RSS after", "PSS after"],
        systems.map((system) => [
          system,
          ...(["idle", "rss", "pss"] as const).map((field) => ranged(results.memory(system, field))),
        ]),
      ),
    ],
  };
}
