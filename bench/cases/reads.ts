/** The latency of each kind of read in every region, and what read leases cost writers, with real nodes. */
import { rmSync } from "node:fs";
import { regionNames, startGlobal } from "../../tests/harness/global_data.ts";
import { builtCommand, type RealCluster } from "../../tests/harness/real_cluster.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { printLine, printTable, progress } from "../report/results.ts";
import { median, percentile } from "../report/statistics.ts";
import { count, decimal } from "../report/table.ts";
import { disturbances, farthestMs, type Kind, kinds, observe, timeReads } from "../scenarios/reads.ts";
import { onExit } from "../systems/processes.ts";

const options = parseFlags(
  "reads",
  {
    parts: flag.choices(["latency", "faults"] as const, "what to measure"),
    nodes: flag.count("nodes in each region", 1),
    seconds: flag.number("duration of the reads in each region", 10),
    rate: flag.count("writes of other global keys per second, from all regions in turn", 100),
    binary: flag.binary,
  },
  `Runs three regions with the demo's latencies. The library calls a node of each region over HTTP. The kinds of read take
turns, so that they meet the same load. "No leases" is a key that also survives a region and is stored everywhere.
A pause is a time between two writes of one caller that exceeds a second. Exits with 1 if a read is stale.`,
);
const command = options.binary === undefined ? builtCommand() : [options.binary];
const pauseMs = 1_000;

async function withCluster<T>(middlebox: boolean, run: (cluster: RealCluster) => Promise<T>): Promise<T> {
  await using cluster = await startGlobal(options.nodes, { command, middlebox });
  const cancelCleanup = onExit(() => {
    for (const node of cluster.nodes) if (node.running) process.kill(node.pid, "SIGKILL");
    rmSync(cluster.directory, { recursive: true, force: true });
  });
  return await run(cluster).finally(cancelCleanup);
}

async function latency(cluster: RealCluster): Promise<void> {
  progress("reading in each region");
  const plan = { warmUpMs: 2_000, measureMs: options.seconds * 1_000, writesPerSecond: options.rate };
  const all = await timeReads(cluster, plan);
  printTable(
    ["region", "get", "count", "median ms", "÷ local", "p99 ms", "÷ local"],
    all.flatMap(({ gets }, at) =>
      (Object.keys(kinds) as Kind[]).map((kind) => [
        regionNames[at]!,
        kinds[kind][0],
        count(gets[kind].length),
        ...[0.5, 0.99].flatMap((share) => {
          const ms = percentile(gets[kind], share);
          return [decimal(ms), decimal(ms / percentile(gets.local, share))];
        }),
      ])
    ),
  );
  printTable(
    ["global put in", "count", "farthest holder ms", "median ms", "÷ round trip", "p99 ms"],
    regionNames.map((region, at) => {
      const { puts } = all[at]!;
      const cells = [median(puts), median(puts) / farthestMs(region), percentile(puts, 0.99)].map(decimal);
      return [region, count(puts.length), count(farthestMs(region)), ...cells];
    }),
  );
}

/** Returns the stale reads. */
async function failures(cluster: RealCluster): Promise<readonly string[]> {
  const rows: string[][] = [];
  const allStale: string[] = [];
  for (const disturbance of disturbances) {
    progress(disturbance.title);
    const { gapsMs, reads, stale } = await observe(cluster, disturbance);
    const pauses = gapsMs.filter((ms) => ms > pauseMs).length;
    rows.push([
      disturbance.title,
      ...[pauses, Math.max(...gapsMs), median(gapsMs), reads, stale.length].map(count),
    ]);
    allStale.push(...stale);
  }
  printTable(["fault", "pauses", "longest write ms", "median write ms", "reads", "stale"], rows);
  return allStale;
}

if (options.parts.includes("latency")) await withCluster(false, latency);
const stale = options.parts.includes("faults") ? await withCluster(true, failures) : [];
for (const sentence of stale) printLine(`FAILED: ${sentence}`);
process.exit(stale.length === 0 ? 0 : 1);
