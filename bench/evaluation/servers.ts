/** Puts and gets compared with etcd and NATS: once under a lean generator, and once through each system's npm client. */
import { type Measured, startApplication } from "../load/application.ts";
import { fill, measure as measureLoad } from "../load/measure.ts";
import { barChart } from "../report/chart.ts";
import { median, sum } from "../report/statistics.ts";
import { startEcho } from "../systems/baselines.ts";
import { carillon, carillonOf } from "../systems/carillon.ts";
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
import { type Lineup, Peers, promises, titleOf } from "./peers.ts";
import { ratios, type Verdict, verdict } from "./verdict.ts";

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
  /** The names of other builds. */
  readonly builds: readonly string[];
  readonly samples: (Figures & Place & { readonly load: Load })[];
  readonly memory: Memory[];
}

export const servers: Experiment<Data> = {
  name: "servers",
  title: "Servers and clients",
  seconds: { full: 320, quick: 40 },
  method:
    `Measured. Three nodes of each system take turns under ${calls} concurrent calls, with 1 KB values and 10 000 keys. Each turn starts a new
cluster. Single puts come from one lean generator, as a request each, so they compare the servers. The npm clients run on Node with their default options,
so they compare what an application gets: Carillon's client batches concurrent calls. The bare server is one Bun process that reads each put and stores nothing.`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const peers = new Peers(settings);
  const builds = settings.against.map((root) => carillonOf(root));
  const data: Data = {
    rounds: settings.rounds,
    warmUpMs: settings.ms(3, 0.5),
    measureMs: settings.ms(5, 1),
    lineup: peers.lineup,
    builds: builds.map(titleOf),
    samples: [],
    memory: [],
  };
  for (let round = 0; round < data.rounds; round++) await runRound(settings, peers, builds, data, round);
  return data;
}

async function runRound(
  { dir, say }: Settings,
  peers: Peers,
  builds: readonly Contender[],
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
  for (const contender of inTurns([carillon, ...builds, etcd, nats], round)) {
    const run = (): Promise<void> =>
      withSystem(
        contender.start(dir),
        (system) => record(titleOf(contender), "single", () => singlePuts(contender, system, data)),
      );
    await (builds.includes(contender) ? run() : peers.attempt(contender, run));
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
    verdicts: verdicts(results, data.builds),
    body: [
      {
        name: "throughput",
        svg: barChart({
          title: `${calls} concurrent calls with 1 KB values (measured)`,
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
          "Carillon ÷ this",
          "p50 / p99 ms",
          "CPU µs, servers",
          "CPU µs, client",
          "busy cores",
        ],
        all.flatMap((load) =>
          (load === "single" ? [...systems, ...data.builds, bare] : systems).map((system) => [
            loads[load],
            system,
            ranged(results.of(system, load, "perSecond")),
            system === ours ? "" : ranged(results.lead(system, load)),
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
        ["system", "RSS before", "RSS after", "Carillon ÷ this", "PSS after", "Carillon ÷ this"],
        systems.map((system) => [
          system,
          ranged(results.memory(system, "idle")),
          ...(["rss", "pss"] as const).flatMap((field) => [
            ranged(results.memory(system, field)),
            system === ours ? "" : ranged(ratios(results.memory(ours, field), results.memory(system, field))),
          ]),
        ]),
      ),
      ...promises(data.lineup, true),
    ],
  };
}

function verdicts(results: Results, builds: readonly string[]): Verdict[] {
  const cpu = (system: string, load: Load): string => usual(results.of(system, load, "nodesMicros"));
  const compared = (system: string, load: Load): string =>
    `A call takes ${cpu(ours, load)} µs of CPU time in Carillon's nodes and ${
      cpu(system, load)
    } µs in those of ${system}. ` +
    `With the client, Carillon keeps ${usual(results.cores(ours, load))} cores busy, and ${system} ${
      usual(results.cores(system, load))
    }.`;
  const profile =
    "[An earlier profile](decisions/0141-puts-keep-their-general-path.md) shows where the time goes.";
  const aim = { isAim: true, miss: "loses" } as const;
  const faster = (system: string, load: Load, threshold: number) =>
    ({
      ...aim,
      what: `Carillon ÷ ${system}, per second`,
      values: results.lead(system, load),
      bound: "≥",
      threshold,
    }) as const;
  return [
    verdict({
      ...faster(etcdTitle, "single", 2),
      claim: "Single puts are twice as fast as etcd's",
      finding: (found) =>
        `Single puts run at ${found} times the rate of etcd, and ${
          usual(results.lead(natsTitle, "single"))
        } times that of NATS, which does not sync.`,
      cause: `${compared(etcdTitle, "single")} A bare HTTP server alone takes ${
        cpu(bare, "single")
      } µs. ${profile}`,
    }),
    ...builds.map((build) =>
      verdict({
        ...faster(build, "single", 1),
        claim: `Single puts are no slower than in ${build}`,
        finding: (found) => `Single puts run at ${found} times the rate of ${build}.`,
        cause: `${compared(build, "single")} ${profile}`,
      })
    ),
    verdict({
      ...faster(natsTitle, "put", 2),
      claim: "Puts through the npm client are twice as fast as with NATS",
      finding: (found) => `Through the npm clients, puts run at ${found} times the rate of NATS.`,
      cause: `${compared(natsTitle, "put")} Carillon waits for a sync on a majority, and NATS does not.`,
    }),
    verdict({
      ...faster(natsTitle, "get", 2.5),
      claim: "Gets through the npm client keep their lead over NATS",
      finding: (found) => `Through the npm clients, gets run at ${found} times the rate of NATS.`,
      cause: `${
        compared(natsTitle, "get")
      } Carillon's reads are linearizable, and those of NATS may be stale.`,
    }),
    verdict({
      ...aim,
      claim: "Memory stays close to that of NATS",
      what: "Carillon ÷ NATS, RSS after the npm client's calls",
      values: ratios(results.memory(ours, "rss"), results.memory(natsTitle, "rss")),
      bound: "≤",
      threshold: 1.5,
      finding: (found) => `After the npm clients' calls, the nodes use ${found} times the memory of NATS.`,
      cause: `Before the first call, Carillon's nodes use ${
        usual(results.memory(ours, "idle"))
      } MiB, and those of NATS ${usual(results.memory(natsTitle, "idle"))}. The load adds ${
        growth(results, ours)
      } and ${growth(results, natsTitle)} MiB.`,
    }),
  ];
}

function growth(results: Results, system: string): string {
  const idle = results.memory(system, "idle");
  return usual(results.memory(system, "rss").map((rss, round) => rss - idle[round]!));
}
