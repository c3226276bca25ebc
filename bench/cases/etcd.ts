/** The same gRPC client and load against three nodes of etcd, and against the etcd ports of three Carillon nodes. */
import { flag, parseFlags, usageError } from "../command/flags.ts";
import { fill, measure, type Sample } from "../load/measure.ts";
import type { Work } from "../protocols/request.ts";
import { machine, printLine, printTable, progress } from "../report/results.ts";
import { count, decimal, spread } from "../report/table.ts";
import { startCarillon } from "../systems/carillon.ts";
import { etcdInstalled, startEtcd } from "../systems/etcd.ts";
import type { System } from "../systems/processes.ts";

const options = parseFlags("etcd", {
  quick: flag.quick,
  rounds: flag.count("rounds, in each of which both systems are measured", 5, 1),
  seconds: flag.number("duration of each measurement", 2),
  clients: flag.count("closed-loop clients, spread over the nodes", 192),
  keys: flag.count("keys, chosen at random", 20_000),
  bytes: flag.count("size of a value", 256),
  dir: flag.directory,
});
const { clients, keys } = options;
const warmUpSeconds = 4;
if (!etcdInstalled()) usageError("this case needs etcd (Debian: etcd-server)");

const workOf = (operation: "put" | "get"): Work => ({
  dialect: "etcd",
  transport: "h2",
  operation,
  valueBytes: options.bytes,
});

async function sample(system: System, operation: "put" | "get", seconds = options.seconds): Promise<Sample> {
  const times = { warmUpMs: 300, measureMs: seconds * 1_000 };
  return await measure(system, { work: workOf(operation), clients, connections: 6, keys, ...times });
}

const systems: System[] = [];
const rows: string[][] = [];
const ratios: string[] = [];
try {
  systems.push(await startEtcd(options.dir));
  systems.push(await startCarillon(options.dir, "sync", "auto", 3, { etcd: true }));
  for (const system of systems) await fill(system, workOf("put"), keys, 96);
  for (const [operation, label] of [["put", "puts"], ["get", "linearizable reads"]] as const) {
    // The compiler needs some seconds on three nodes that share the cores.
    for (const system of systems) await sample(system, operation, warmUpSeconds);
    const samples = systems.map((): Sample[] => []);
    for (let round = 0; round < options.rounds; round++) {
      progress(`${label}, round ${round + 1}`);
      for (const at of round % 2 === 0 ? [0, 1] : [1, 0]) {
        samples[at]!.push(await sample(systems[at]!, operation));
      }
    }
    rows.push(...samples.map((own, at) => [
      `${label}, ${systems[at]!.name}`,
      spread(own.map(({ operationsPerSecond }) => operationsPerSecond), count),
      spread(own.map(({ p99Ms }) => p99Ms), decimal),
      spread(own.map(({ systemMicros }) => systemMicros), decimal),
      count(own.flatMap(({ failures }) => Object.values(failures)).reduce((sum, one) => sum + one, 0)),
    ]));
    const each = samples[1]!.map((ours, round) =>
      ours.operationsPerSecond / samples[0]![round]!.operationsPerSecond
    );
    ratios.push(`${label}: ${spread(each, decimal)} times etcd's`);
  }
} finally {
  for (const system of systems) await system.stop();
}
printLine(machine(options.dir));
printTable([`${clients} clients, ${options.bytes} bytes`, "per second", "p99 ms", "CPU µs", "failed"], rows);
for (const line of ratios) printLine(line);
