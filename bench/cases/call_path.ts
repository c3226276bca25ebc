/** The CPU time of a put, a get and a watch event, at a node that has the data and through one that does not. */
import { open } from "../../mod.ts";
import { builtCommand, RealCluster } from "../../tests/harness/real_cluster.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { printTable, progress } from "../report/results.ts";
import { sum } from "../report/statistics.ts";
import { decimal, spread } from "../report/table.ts";
import { cpuMeter } from "../systems/processes.ts";

const options = parseFlags(
  "call-path",
  {
    calls: flag.count("calls or watch events in each measurement", 10_000),
    rounds: flag.count("rounds, after one for warm-up", 5),
    binary: flag.binary,
  },
  `Runs two nodes without a disk, each with a group of its own, so that little but the path of a call is measured. All
calls are for the first node's keys, with 100-byte values. The CPU time is that of both nodes together.`,
);

const callers = 32;
const watchers = 20;
const value = "v".repeat(100);

/** Makes `options.calls` calls or events at `url`. `home` is the node that has the data. */
type Workload = (url: string, home: string) => Promise<void>;

async function repeat(
  times: number,
  concurrency: number,
  call: (key: string) => Promise<unknown>,
): Promise<void> {
  let next = 0;
  await Promise.all(Array.from({ length: concurrency }, async () => {
    while (next < times) await call(`a/${next++ % 1_000}`);
  }));
}

async function request(url: string, key: string, init?: RequestInit): Promise<void> {
  const response = await fetch(`${url}/v1/kv/${key}`, init);
  const text = await response.text();
  if (!response.ok) throw new Error(`Cannot call ${url}: ${text}`);
}

function puts(url: string, times: number = options.calls): Promise<void> {
  return repeat(times, callers, (key) => request(url, key, { method: "PUT", body: value }));
}

async function batchedPuts(url: string): Promise<void> {
  await using client = await open(url);
  await repeat(options.calls, 8 * callers, (key) => client.kv.put(key, value));
}

/** Includes the puts that cause the events, one for every `watchers` events. */
async function events(url: string, home: string): Promise<void> {
  await using client = await open(url);
  const { position: after } = await client.kv.scan({ prefix: "a/", limit: 1 });
  const changes = Math.ceil(options.calls / watchers);
  const watch = async (): Promise<void> => {
    let seen = 0;
    for await (const { kind } of client.kv.watch({ prefix: "a/" }, { after })) {
      if (kind === "put" && ++seen === changes) return;
    }
  };
  await Promise.all([...Array.from({ length: watchers }, watch), puts(home, changes)]);
}

const workloads: Readonly<Record<string, Workload>> = {
  put: (url) => puts(url),
  get: (url) => repeat(options.calls, callers, (key) => request(url, key)),
  "batched put": batchedPuts,
  "watch event": events,
};

function start(command: readonly string[]): Promise<RealCluster> {
  const group = (name: string, node: string, keys: string): string =>
    `[groups.${name}]\nacceptors = ["${node}"]\nlearners = ["${node}"]\nkeys = ${keys}`;
  return RealCluster.start({
    command,
    nodes: 2,
    durability: "memory",
    groups: [group("a", "n1", '{ from = "", to = "b" }'), group("b", "n2", '{ from = "b" }')],
  });
}

/** Microseconds of CPU time per call. */
async function measure({ nodes }: RealCluster, workload: Workload, entry: number): Promise<number> {
  const meters = nodes.map(({ pid }) => cpuMeter(pid));
  await workload(nodes[entry]!.url, nodes[0]!.url);
  return 1e6 * sum(meters.map((used) => used())) / options.calls;
}

const rows = Object.keys(workloads).flatMap((name) =>
  ["local", "forwarded"].map((path, entry) => ({ name, path, entry, micros: [] as number[] }))
);
await using cluster = await start(options.binary === undefined ? builtCommand() : [options.binary]);
for (let round = 0; round <= options.rounds; round++) {
  progress(round === 0 ? "warm-up" : `round ${round}`);
  for (const { name, entry, micros } of rows) {
    const measured = await measure(cluster, workloads[name]!, entry);
    if (round > 0) micros.push(measured);
  }
}
printTable(
  ["call", "path", "CPU time, µs"],
  rows.map(({ name, path, micros }) => [name, path, spread(micros, decimal)]),
);
