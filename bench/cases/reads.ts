/** The latency of each kind of read in every region, and what read leases cost writers, with real nodes. */
import { rmSync } from "node:fs";
import { roundTripMs } from "../../edge/cli/demo/distances.ts";
import { type Carillon, open, type ReadOptions } from "../../mod.ts";
import {
  Counter,
  disturb,
  type Fault,
  faults,
  regionNames,
  startGlobal,
  untilLeased,
} from "../../tests/harness/global_data.ts";
import { builtCommand, type RealCluster, type RealNode } from "../../tests/harness/real_cluster.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { printLine, printTable, progress } from "../report/results.ts";
import { median, percentile } from "../report/statistics.ts";
import { count, decimal } from "../report/table.ts";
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
const value = "v".repeat(100);
const warmUpMs = 2_000;
const pauseMs = 1_000;

type Kind = readonly [title: string, key: string, options: ReadOptions];
const kinds: readonly Kind[] = [
  ["global, local", "global/read", { consistency: "local" }],
  ["global, linearizable", "global/read", {}],
  ["no leases, session", "fra/read", { consistency: "session" }],
  ["no leases, at most 1 s old", "fra/read", { maxStalenessMs: 1_000 }],
];
const throughQuorum: Kind = ["no leases, linearizable", "fra/read", {}];

async function withCluster<T>(middlebox: boolean, run: (cluster: RealCluster) => Promise<T>): Promise<T> {
  await using cluster = await startGlobal(options.nodes, { command, middlebox });
  const cancelCleanup = onExit(() => {
    for (const node of cluster.nodes) if (node.running) process.kill(node.pid, "SIGKILL");
    rmSync(cluster.directory, { recursive: true, force: true });
  });
  return await run(cluster).finally(cancelCleanup);
}

async function timed(call: () => Promise<unknown>): Promise<number> {
  const began = performance.now();
  await call();
  return performance.now() - began;
}

/** The durations of each kind. The order is random, because the first read after a pause is slower. */
async function sample({ kv }: Carillon, some: readonly Kind[], forMs: number): Promise<number[][]> {
  const times = some.map((): number[] => []);
  for (const end = performance.now() + forMs; performance.now() < end; await Bun.sleep(1)) {
    const at = Math.floor(Math.random() * some.length);
    const [, key, how] = some[at]!;
    times[at]!.push(await timed(() => kv.get(key, how)));
  }
  return times;
}

async function latency({ nodes }: RealCluster): Promise<void> {
  const urls = regionNames.map((_, at) => nodes[(at + 1) * options.nodes - 1]!.url);
  await using closing = new AsyncDisposableStack();
  const connect = async (url: string): Promise<Carillon> => closing.use(await open(url));
  // A reader's session must not contain the load's writes, nor its calls be batched with them.
  const [readers, writers] = [await Promise.all(urls.map(connect)), await Promise.all(urls.map(connect))];
  for (const key of ["global/read", "fra/read"]) {
    await Promise.all(readers.map(({ kv }) => kv.put(key, value)));
  }

  const writes = regionNames.map((): number[] => []);
  const sent: Promise<unknown>[] = [];
  let isRunning = true;
  const load = (async (): Promise<void> => {
    for (let index = 0, began = performance.now(); isRunning; index++) {
      const at = index % writers.length;
      const put = (): Promise<unknown> => writers[at]!.kv.put(`global/other/${index % 1_000}`, value);
      sent.push(timed(put).then((ms) => writes[at]!.push(ms)));
      await Bun.sleep(began + (index + 1) * 1_000 / options.rate - performance.now());
    }
  })();
  await Promise.all(readers.map((reader) => sample(reader, kinds, warmUpMs)));
  for (const times of writes) times.length = 0;

  const rows: string[][] = [];
  for (const [at, region] of regionNames.entries()) {
    progress(`reading in ${region}`);
    const times = [
      ...await sample(readers[at]!, kinds, options.seconds * 1_000),
      ...await sample(readers[at]!, [throughQuorum], options.seconds * 200),
    ];
    for (const [index, [title]] of [...kinds, throughQuorum].entries()) {
      const cells = [0.5, 0.99].flatMap((share) => {
        const ms = percentile(times[index]!, share);
        return [decimal(ms), decimal(ms / percentile(times[0]!, share))];
      });
      rows.push([region, title, count(times[index]!.length), ...cells]);
    }
  }
  isRunning = false;
  await load;
  await Promise.all(sent);
  printTable(["region", "get", "count", "median ms", "÷ local", "p99 ms", "÷ local"], rows);
  printTable(
    ["global put in", "count", "farthest holder ms", "median ms", "÷ round trip", "p99 ms"],
    regionNames.map((region, at) => {
      const farthestMs = Math.max(...regionNames.map((other) => roundTripMs(region, other)));
      const times = writes[at]!;
      const cells = [median(times), median(times) / farthestMs, percentile(times, 0.99)].map(decimal);
      return [region, count(times.length), count(farthestMs), ...cells];
    }),
  );
}

/** Returns the stale reads. */
async function failures(cluster: RealCluster): Promise<readonly string[]> {
  const { nodes } = cluster;
  const rows: string[][] = [];
  const stale: string[] = [];
  const observe = async (title: string, fault: Fault, victims: readonly RealNode[]): Promise<void> => {
    progress(title);
    await untilLeased(nodes);
    const spared = nodes.filter((node) => !victims.includes(node));
    await using counter = new Counter(spared.length > 0 ? spared : nodes, nodes);
    for (const node of victims) {
      await counter.advanced();
      await disturb(cluster, node, fault, counter);
      // Its return must not pause writes either.
      await untilLeased([node]);
    }
    await counter.advanced();
    const { gapsMs, reads } = counter;
    const pauses = gapsMs.filter((ms) => ms > pauseMs).length;
    rows.push([
      title,
      ...[pauses, Math.max(...gapsMs), median(gapsMs), reads, counter.stale.length].map(count),
    ]);
    stale.push(...counter.stale);
  };
  for (const fault of faults.filter((one) => one !== "restarted")) {
    await observe(`a holder is ${fault}`, fault, [nodes.at(-1)!]);
    await observe(`the coordinator is ${fault}`, fault, [nodes[0]!]);
  }
  await observe("rolling restart", "restarted", nodes);
  printTable(["fault", "pauses", "longest write ms", "median write ms", "reads", "stale"], rows);
  return stale;
}

if (options.parts.includes("latency")) await withCluster(false, latency);
const stale = options.parts.includes("faults") ? await withCluster(true, failures) : [];
for (const sentence of stale) printLine(`FAILED: ${sentence}`);
process.exit(stale.length === 0 ? 0 : 1);
