/** Throughput, rejection latency, memory and recovery time of an overloaded cluster. */
import { availableParallelism } from "node:os";
import { flag, parseFlags } from "../command/flags.ts";
import { applicationRuntimes, type Measured, startApplication } from "../load/application.ts";
import { fill, measure, openLoad } from "../load/measure.ts";
import type { OpenOutcome, OpenPlan, Slice } from "../load/open_worker.ts";
import type { Work } from "../protocols/request.ts";
import { Histogram } from "../report/histogram.ts";
import { printLine, printTable, progress } from "../report/results.ts";
import { count, decimal, mebibytes, spread } from "../report/table.ts";
import { startCarillon } from "../systems/carillon.ts";
import { cpuSeconds, memoryBytes, type System } from "../systems/processes.ts";

const options = parseFlags(
  "overload",
  {
    times: flag.number("offered load as a multiple of the peak", 10),
    seconds: flag.number("duration of the overload", 5),
    storage: flag.storage,
    bytes: flag.count("value size", 1_024),
    clients: flag.count("closed-loop clients that determine the peak", 256),
    via: flag.choices(["http", "library"], "the source of the load"),
    runtime: flag.choice(applicationRuntimes, "the runtime of the library", "node"),
    timeout: flag.count("milliseconds that the library's calls may take", 2_000),
    rounds: flag.count("rounds with the library", 3),
    dir: flag.directory,
  },
  "Measures the peak put rate of three nodes, then offers half of it, a multiple of it, and half again, in an open loop.",
);
const { times } = options;
const forMs = options.seconds * 1_000;
const keys = 10_000;
const sliceMs = 100;
const work: Work = {
  dialect: "carillon",
  transport: "h2",
  operation: "put",
  valueBytes: options.bytes,
};

/** The library refuses what it could not send in time, so little of the excess reaches a node. */
async function throughLibrary(): Promise<void> {
  await using stack = new AsyncDisposableStack();
  const system = stack.adopt(await startCarillon(options.dir, options.storage), (system) => system.stop());
  const application = stack.use(await startApplication(system, options.runtime, options.bytes));
  const closed = { operation: "put", forMs: 3_000, load: { calls: options.clients } } as const;
  await application.run(closed);
  const rounds: { readonly peak: Measured; readonly over: Measured }[] = [];
  for (let round = 0; round < options.rounds; round++) {
    const peak = await application.run(closed);
    const load = { perSecond: peak.done * times, timeoutMs: options.timeout };
    rounds.push({ peak, over: await application.run({ operation: "put", forMs, load }) });
  }
  const column = (of: (round: typeof rounds[number]) => number, format = count): string =>
    spread(rounds.map(of), format);
  printTable(["library", "median (range)"], [
    ["peak/s", column(({ peak }) => peak.done)],
    ["offered, in peaks", column(({ peak, over }) => over.offered / peak.done, decimal)],
    ["done, % of peak", column(({ peak, over }) => over.done / peak.done * 100)],
    ["p50 ms", column(({ over }) => over.p50Ms)],
    ["p99 ms", column(({ over }) => over.p99Ms)],
    ["refused/s", column(({ over }) => over.refused)],
    ["other errors/s", column(({ over }) => over.failed)],
    ["cores of the application at the peak", column(({ peak }) => peak.cpuSeconds / peak.seconds, decimal)],
    ["cores of the application in overload", column(({ over }) => over.cpuSeconds / over.seconds, decimal)],
  ]);
}

async function overHttp(): Promise<void> {
  const system = await startCarillon(options.dir, options.storage);
  try {
    await fill(system, work, keys, 64);
    const { operationsPerSecond: peak, systemMicros } = await measure(system, {
      work,
      clients: options.clients,
      connections: 4,
      keys,
      warmUpMs: 1_000,
      measureMs: 3_000,
    });
    progress(`peak, closed loop: ${count(peak)}/s at ${decimal(systemMicros)} us of CPU each`);
    // The first phase, at half the peak, is the baseline.
    const phases = [{ perSecond: peak / 2, forMs: 2_000 }, { perSecond: peak * times, forMs }, {
      perSecond: peak / 2,
      forMs: 4_000,
    }];
    const electionsBefore = await elections(system);
    const { outcome, rssBytes, cpuSeconds } = await overload(system, {
      work,
      targets: system.endpoints,
      connections: 30,
      streams: 100,
      keys,
      sliceMs,
      phases,
    });
    report(peak, outcome);
    const cores = (seconds: readonly number[]) => decimal(seconds[1]! / (forMs / 1_000));
    printLine(
      `RSS at most ${mebibytes(rssBytes)} MiB for three nodes; cores busy in the second phase: ${
        cores(cpuSeconds)
      } with the nodes, ${cores(outcome.cpuSeconds)} with the load, of ${availableParallelism()}; elections ${
        (await elections(system)) - electionsBefore
      }; back to normal after ${recoveredMs(outcome.slices)} ms`,
    );
  } finally {
    await system.stop();
  }
}

async function overload(system: System, plan: OpenPlan) {
  // CPU time of the nodes at the beginning of each phase, and at the end.
  const cpu: number[] = [];
  let rssBytes = 0;
  const sampling = setInterval(() => rssBytes = Math.max(rssBytes, memoryBytes(system.pids).rss), 200);
  const outcome = await openLoad(plan, () => cpu.push(cpuSeconds(system.pids))).finally(() =>
    clearInterval(sampling)
  );
  return { outcome, rssBytes, cpuSeconds: cpu.slice(1).map((seconds, phase) => seconds - cpu[phase]!) };
}

/** Counts how often any node became coordinator. */
async function elections({ endpoints }: System): Promise<number> {
  let sum = 0;
  for (const { host, port } of endpoints) {
    const text = await (await fetch(`http://${host}:${port}/metrics`)).text();
    sum += Number(/^carillon_events_total\{kind="coordinates"\} (\d+)$/m.exec(text)?.[1] ?? 0);
  }
  return sum;
}

function report(peak: number, { slices, done, refused }: OpenOutcome): void {
  const names = ["half the peak", `${times} × the peak`, "half the peak again"];
  printTable(
    [
      "load",
      "offered/s",
      "sent/s",
      "done/s",
      "of peak",
      "p50 ms",
      "p99 ms",
      "refused/s",
      "refused p50 ms",
      "refused p99 ms",
      "other",
    ],
    names.map((name, phase) => {
      const own = slices.filter((slice) => slice.phase === phase);
      const seconds = own.length * sliceMs / 1_000;
      const sum = (of: (slice: Slice) => number) => own.reduce((total, slice) => total + of(slice), 0);
      const latency = Histogram.from(done[phase]!);
      const refusal = Histogram.from(refused[phase]!);
      const others = own.flatMap(({ failed }) => Object.values(failed)).reduce(
        (total, failures) => total + failures,
        0,
      );
      return [
        name,
        count(sum(({ due }) => due) / seconds),
        count(sum(({ due, unsent }) => due - unsent) / seconds),
        count(sum(({ done }) => done) / seconds),
        `${Math.round(sum(({ done }) => done) / seconds / peak * 100)} %`,
        decimal(latency.quantile(0.5) / 1_000),
        decimal(latency.quantile(0.99) / 1_000),
        count(sum(({ refused }) => refused) / seconds),
        decimal(refusal.quantile(0.5) / 1_000),
        decimal(refusal.quantile(0.99) / 1_000),
        String(others),
      ];
    }),
  );
}

/** Returns the milliseconds from the end of the overload to the first slice with no rejections and normal latency. */
function recoveredMs(slices: readonly Slice[]): number {
  const slowest = slices.filter(({ phase }) => phase === 0).slice(5).map(({ slowestMs }) => slowestMs);
  const normalMs = Math.max(100, 2 * Math.max(0, ...slowest));
  const after = slices.filter(({ phase }) => phase === 2);
  const at = after.findIndex(({ refused, unsent, due, done, slowestMs }) =>
    refused === 0 && unsent === 0 && done >= due * 0.8 && slowestMs <= normalMs
  );
  return at === -1 ? Infinity : at * sliceMs;
}

if (options.via.includes("http")) await overHttp();
if (options.via.includes("library")) await throughLibrary();
