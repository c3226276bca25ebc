/** What ordinary work costs as one durable node fills up. */
import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { type Carillon, CarillonError, open } from "../../mod.ts";
import { builtCommand } from "../../tests/harness/real_cluster.ts";
import { until } from "../../tests/harness/until.ts";
import { run as runProgram } from "../../tools/release/run.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { executableOf, lastRelease } from "../compare/builds.ts";
import { callAll } from "../load/callers.ts";
import { machine, printLine, printTable, progress } from "../report/results.ts";
import { median } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import {
  cpuMeter,
  cpuSeconds,
  freePorts,
  memoryBytes,
  type Restartable,
  scratchDirectory,
  startServers,
} from "../systems/processes.ts";
import { longestStepMs } from "../systems/steps.ts";

const value = "v".repeat(100);
const probeValue = "p".repeat(1_000);
const patient = { timeoutMs: 120_000 };
const concurrency = 500;
const waitMsMax = 600_000;

const id = (n: number): string => Bun.MD5.hash(String(n), "hex");

const shapes = {
  ascending: ({ kv }, n) => kv.put(`account/${String(n).padStart(32, "0")}`, value, patient),
  random: ({ kv }, n) => kv.put(`account/${id(n)}`, value, patient),
  sessions: ({ kv }, n) => kv.put(`account/${id(n)}`, value, { ...patient, ttlMs: 30 * 86_400_000 }),
  async logs(client, n) {
    const log = client.log(`room/${id(n)}`);
    await log.create(patient);
    await log.append(value, patient);
  },
} satisfies Record<string, (client: Carillon, n: number) => Promise<unknown>>;
type Shape = keyof typeof shapes;

const options = parseFlags(
  "size",
  {
    only: flag.choices([...Object.keys(shapes) as Shape[], "expiry" as const], "the kinds of data"),
    keys: flag.counts("numbers of keys, in rising order; logs are a fifth as many", "100000,1000000"),
    puts: flag.count("puts of 1 KB in each probe", 48_000),
    runs: flag.count("probes and starts at each size", 3),
    memory: flag.count("node.memoryMb", 1_024),
    against: flag.text("a commit, an executable, a built checkout, or none", lastRelease.version),
    binary: flag.binary,
    dir: flag.directory,
  },
  `Fills one node with keys of 40 bytes and values of 100, or with logs of one record. A probe overwrites 5 000 other keys,
at this node and at an empty one in the same seconds. A start follows SIGKILL, and ends with the first read. Times are CPU
time, and medians of the runs. A step is the most that the main thread has worked while a request waited.`,
);

interface Node extends AsyncDisposable {
  readonly server: Restartable;
  readonly url: string;
  readonly data: string;
  readonly client: Carillon;
}

const builds = new Map<string, readonly string[]>([
  ["this", options.binary === undefined ? builtCommand() : [await executableOf(options.binary)]],
]);
if (options.against !== "none") builds.set(options.against, [await executableOf(options.against)]);
const [sizeRows, taskRows]: [string[][], string[][]] = [[], []];

for (const shape of options.only) {
  for (const [build, command] of builds) {
    await (shape === "expiry" ? measureExpiry(build, command) : measure(shape, build, command)).catch(
      (error: unknown) => {
        if (!(error instanceof CarillonError)) throw error;
        printLine(`${shape}, ${build}: ${error.message}`);
        if (build === "this") process.exitCode = 1;
      },
    );
  }
}
printLine(machine(options.dir));
printTable([
  "data",
  "count",
  "build",
  "put µs",
  "÷ empty",
  "step ms",
  "checkpoint MB",
  "start s",
  "MiB after it",
], sizeRows);
printTable(["task", "count", "build", "CPU s", "step ms"], taskRows);

async function measure(shape: Shape, build: string, command: readonly string[]): Promise<void> {
  await using full = await start(command);
  await using empty = await start(command);
  // Fills its history, as the data does for the other node.
  await probe([empty]);
  let stored = 0;
  for (const keys of options.keys) {
    const size = shape === "logs" ? Math.ceil(keys / 5) : keys;
    await measureTask(
      [`fill, ${shape}`, count(size), build],
      full,
      () => write(size - stored, (n) => shapes[shape](full.client, stored + n)),
    );
    stored = size;
    const [micros, ratios, steps, starts]: [number[], number[], number[], number[]] = [[], [], [], []];
    for (let run = 0; run < options.runs; run++) {
      const meters = [full, empty].map(({ server }) => cpuMeter(server.pids[0]!));
      steps.push(await longestStepMs(full.url, full.server.pids[0]!, () => probe([full, empty])));
      micros.push(meters[0]!() * 1e6 / options.puts);
      ratios.push(meters[0]!() / meters[1]!());
    }
    for (let run = 0; run < options.runs; run++) {
      (await full.server.kill(0))();
      await until("the first read", () => responds(`${full.url}/v1/kv/probe/0`), waitMsMax);
      starts.push(cpuSeconds(full.server.pids));
    }
    addRow(sizeRows, [
      ...[shape, count(size), build, count(median(micros)), median(ratios).toFixed(2), count(median(steps))],
      ...[
        (checkpointBytes(full) / 1e6).toFixed(1),
        median(starts).toFixed(2),
        count(memoryBytes(full.server.pids).rss / 2 ** 20),
      ],
    ]);
  }
  if (build !== "this") return;
  await measureTask(
    [`backup, ${shape}`, count(stored), build],
    full,
    () => runProgram([...command, "backup", "save", `${full.data}.carillon`, "--url", full.url]),
  );
  if (shape === "logs") return;
  await measureTask([`deleteRange, ${shape}`, count(stored), build], full, async () => {
    const { deleted } = await full.client.kv.deleteRange({ prefix: "account/" });
    if (deleted !== stored) {
      throw new Error(`Cannot measure: ${deleted} of ${stored} keys were left to delete`);
    }
  });
}

/** All sessions end at one moment, which leaves twice the time that their puts are expected to take. */
async function measureExpiry(build: string, command: readonly string[]): Promise<void> {
  await using node = await start(command);
  const [{ kv }, size] = [node.client, options.keys.at(-1)!];
  const perSecond = await write(Math.ceil(size / 10), (n) => shapes.sessions(node.client, n));
  const endsAtMs = Date.now() + Math.ceil(2_000 * size / perSecond) + 1_000;
  await write(
    size,
    (n) => kv.put(`account/${id(n)}`, value, { ...patient, ttlMs: Math.max(1_000, endsAtMs - Date.now()) }),
  );
  const left = (await kv.count({ prefix: "account/", ...patient })).count;
  await measureTask(["expiry", count(left), build], node, async () => {
    await Bun.sleep(Math.max(0, endsAtMs - Date.now()));
    while ((await kv.scan({ prefix: "account/", limit: 1, ...patient })).entries.length > 0) {
      await Bun.sleep(500);
    }
  });
}

async function measureTask(
  title: readonly string[],
  { url, server }: Node,
  task: () => Promise<unknown>,
): Promise<void> {
  const seconds = cpuMeter(server.pids[0]!);
  const stepMs = await longestStepMs(url, server.pids[0]!, task);
  addRow(taskRows, [...title, seconds().toFixed(1), count(stepMs)]);
}

async function probe(nodes: readonly Node[]): Promise<void> {
  await write(
    options.puts,
    (n) => Promise.all(nodes.map(({ client }) => client.kv.put(`probe/${n % 5_000}`, probeValue, patient))),
  );
  // The last checkpoint belongs to these puts.
  await Bun.sleep(2_000);
}

/** Returns calls per second. */
function write(calls: number, call: (n: number) => Promise<unknown>): Promise<number> {
  return callAll(calls, async (n) => {
    for (let failures = 0;; failures++) {
      try {
        return await call(n);
      } catch (error) {
        if (!(error instanceof CarillonError && error.retryable) || failures === 100) throw error;
      }
      await Bun.sleep(200);
    }
  }, concurrency);
}

async function start(command: readonly string[]): Promise<Node> {
  const directory = await scratchDirectory(options.dir);
  const [host, port, data] = ["127.0.0.1", (await freePorts(1))[0]!, join(directory, "data")];
  const url = `http://${host}:${port}`;
  const flags = [
    "--node.data",
    data,
    "--listen.http",
    `${host}:${port}`,
    "--node.memoryMb",
    String(options.memory),
  ];
  const server = await startServers({
    name: "carillon",
    directory,
    commands: [[...command, "start", ...flags]],
    endpoints: [{ host, port }],
    ready: () => responds(`${url}/readyz`),
  });
  const client = await open(url);
  return { server, url, data, client, [Symbol.asyncDispose]: () => client.close().finally(server.stop) };
}

function responds(url: string): Promise<boolean> {
  return fetch(url).then((response) => response.text().then(() => response.ok), () => false);
}

/** The smaller of the two, since a checkpoint also has whatever the active file held. */
function checkpointBytes({ data }: Node): number {
  const byReplica = Map.groupBy(
    readdirSync(data).filter((name) => /^checkpoint-[^.]*$/.test(name)),
    (name) => name.replace(/[^-]*$/, ""),
  );
  const bytesOf = (name: string): number =>
    statSync(join(data, name), { throwIfNoEntry: false })?.size ?? Infinity;
  return Math.max(0, ...[...byReplica.values()].map((names) => Math.min(...names.map(bytesOf))));
}

function addRow(rows: string[][], row: string[]): void {
  rows.push(row);
  progress(row.join(" | "));
}
