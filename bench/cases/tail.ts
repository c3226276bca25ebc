/** The tail latency of puts at a steady rate, while the replicas write data files and checkpoints. */
import { open } from "../../edge/open.ts";
import type { Kv } from "../../services/api.ts";
import { fastestCommand, RealCluster } from "../../tests/harness/real_cluster.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { attach, machine, printLine, printTable, progress } from "../report/results.ts";
import { percentile } from "../report/statistics.ts";
import { decimal, spread } from "../report/table.ts";

const options = parseFlags(
  "tail",
  {
    rate: flag.count("puts per second", 1_500),
    bytes: flag.count("value size", 1_024),
    keys: flag.count("different keys; data files fill only if their values exceed 16 MiB", 1_000_000),
    rounds: flag.count("rounds", 3),
    seconds: flag.number("duration of each measurement", 12),
    against: flag.text("another executable, which takes turns with this build"),
    dir: flag.directory,
  },
  `Runs three nodes on loopback, and sends puts in an open loop through the library's client. By default, each
measurement includes at least one data file and one checkpoint.`,
);
const value = crypto.getRandomValues(new Uint8Array(options.bytes));
const warmUpSeconds = 1.5;

interface Build {
  readonly name: string;
  readonly kv: Kv;
  /** The latencies of each round. */
  readonly rounds: number[][];
  puts: number;
}

/** Puts are sent on schedule, however long earlier ones take. */
async function measure(build: Build, seconds: number): Promise<number[]> {
  const latencies: Promise<number>[] = [];
  const startedAt = performance.now();
  for (let now = startedAt; now < startedAt + seconds * 1_000; now = performance.now()) {
    const calledAt = now;
    while (latencies.length < (now - startedAt) * options.rate / 1_000) {
      const put = build.kv.put(`key-${build.puts++ % options.keys}`, value);
      latencies.push(put.then(() => performance.now() - calledAt));
    }
    await new Promise((resolve) => setTimeout(resolve, 1));
  }
  return await Promise.all(latencies);
}

async function main(): Promise<void> {
  await using stack = new AsyncDisposableStack();
  const commands = new Map([["this", fastestCommand()]]);
  if (options.against !== undefined) commands.set("against", [options.against]);
  const builds: Build[] = [];
  for (const [name, command] of commands) {
    const cluster = stack.use(await RealCluster.start({ parent: options.dir, command }));
    const { kv } = stack.use(await open(cluster.nodes.map(({ url }) => url)));
    builds.push({ name, kv, rounds: [], puts: 0 });
    await measure(builds.at(-1)!, warmUpSeconds);
  }
  for (let round = 1; round <= options.rounds; round++) {
    progress(`round ${round}`);
    for (const build of builds) build.rounds.push(await measure(build, options.seconds));
  }
  const results = builds.map(({ name, rounds }) => {
    const [p50, p99, p999] = [0.5, 0.99, 0.999].map((share) => rounds.map((all) => percentile(all, share)));
    return { name, p50: p50!, p99: p99!, p999: p999!, medians: p99!.map((ms, round) => ms / p50![round]!) };
  });
  printLine(machine(options.dir));
  printLine(
    `${options.rate} puts/s of ${options.bytes} bytes; medians and ranges of ${options.rounds} rounds of ${options.seconds} s\n`,
  );
  printTable(
    ["build", "p50 ms", "p99 ms", "p99.9 ms", "p99 / p50"],
    results.map(({ name, p50, p99, p999, medians }) => [
      name,
      ...[p50, p99, p999, medians].map((figures) => spread(figures, decimal)),
    ]),
  );
  attach({ results });
}

await main();
