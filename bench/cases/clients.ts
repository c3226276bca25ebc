/** What an application gets from Carillon, etcd and NATS JetStream, each through its own npm client. */
import { flag, parseFlags } from "../command/flags.ts";
import {
  type Application,
  applicationRuntimes,
  type Measured,
  startApplication,
} from "../load/application.ts";
import { attach, machine, printLine, printTable, progress } from "../report/results.ts";
import { median } from "../report/statistics.ts";
import { count, decimal, mebibytes, spread } from "../report/table.ts";
import { carillon } from "../systems/carillon.ts";
import { etcd } from "../systems/etcd.ts";
import { nats } from "../systems/nats.ts";
import { memoryBytes, syncDisk, type System } from "../systems/processes.ts";

const all = [carillon, etcd, nats];

const options = parseFlags(
  "clients",
  {
    systems: flag.choices(all.map(({ name }) => name), "systems"),
    runtime: flag.choice(applicationRuntimes, "the runtime of the application", "node"),
    calls: flag.counts("concurrent calls", "64,256"),
    bytes: flag.count("value size", 1_024),
    rounds: flag.count("rounds", 3),
    seconds: flag.number("duration of each measurement", 1.4),
    "warm-up": flag.number("seconds of puts, and of gets, on each system before measuring", 2),
    dir: flag.directory,
  },
  `Runs three nodes of each system on loopback, and one process that calls it. The systems take turns. Uses Debian's
packages, and skips systems that are not installed.`,
);
const operations = ["put", "get"] as const;
const workloads = operations.flatMap((operation) => options.calls.map((calls) => ({ operation, calls })));

interface Running {
  readonly system: System;
  readonly application: Application;
  /** By workload and round. */
  readonly results: Measured[][];
}

async function main(): Promise<void> {
  const wanted = all.filter(({ name }) => options.systems.includes(name));
  const contenders = wanted.filter((contender) => contender.installed());
  await using stack = new AsyncDisposableStack();
  const running: Running[] = [];
  for (const contender of contenders) {
    progress(`starting ${contender.name}`);
    const system = stack.adopt(await contender.start(options.dir), (system) => system.stop());
    const application = stack.use(await startApplication(system, options.runtime, options.bytes));
    for (const operation of operations) {
      await application.run({ operation, forMs: options["warm-up"] * 1_000, load: { calls: 256 } });
    }
    running.push({ system, application, results: workloads.map(() => []) });
  }
  for (let round = 1; round <= options.rounds; round++) {
    progress(`round ${round}`);
    for (const [index, { operation, calls }] of workloads.entries()) {
      for (const { application, results } of running) {
        if (operation === "put") await syncDisk(options.dir);
        results[index]!.push(
          await application.run({ operation, forMs: options.seconds * 1_000, load: { calls } }),
        );
      }
    }
  }
  report(running);
  for (const { name, notes } of contenders) printLine(`${name}: ${notes.durability}. Reads: ${notes.reads}.`);
  const missing = wanted.filter((contender) => !contenders.includes(contender));
  if (missing.length > 0) {
    printLine(`Not installed: apt-get install ${missing.map(({ debian }) => debian).join(" ")}`);
  }
}

function report(running: readonly Running[]): void {
  const ours = running.find(({ system }) => system.name === carillon.name);
  printLine(`${machine(options.dir)}; the application runs on ${options.runtime}`);
  printLine(
    `${options.bytes} byte values; medians and ranges of ${options.rounds} rounds of ${options.seconds} s\n`,
  );
  printTable(
    [
      "call",
      "concurrent",
      "system",
      "per second",
      "carillon / this",
      "p50 ms",
      "p99 ms",
      "client µs",
      "nodes µs",
    ],
    workloads.flatMap(({ operation, calls }, index) =>
      running.map((one) => {
        const rounds = one.results[index]!;
        const ratios = rounds.map(({ done }, round) => (ours ?? one).results[index]![round]!.done / done);
        return [
          operation,
          String(calls),
          one.system.name,
          spread(rounds.map(({ done }) => done), count),
          ours === undefined || one === ours ? "" : spread(ratios, decimal),
          ...(["p50Ms", "p99Ms", "clientMicros", "nodesMicros"] as const).map((name) =>
            decimal(median(rounds.map((round) => round[name])))
          ),
        ];
      })
    ),
  );
  printTable(
    ["memory of three nodes at the end", "RSS MiB", "PSS MiB"],
    running.map(({ system }) => {
      const { rss, pss } = memoryBytes(system.pids);
      return [system.name, mebibytes(rss), mebibytes(pss)];
    }),
  );
  attach({
    workloads,
    results: Object.fromEntries(running.map(({ system, results }) => [system.name, results])),
  });
}

await main();
