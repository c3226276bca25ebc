/** The CPU time of a record that is read, divided by a peer's at the same moment, and what readers cost a put. */
import { join } from "node:path";
import { builtCommand } from "../../tests/harness/real_cluster.ts";
import { flag, parseFlags, usageError } from "../command/flags.ts";
import { executableOf } from "../compare/builds.ts";
import { startApplication } from "../load/application.ts";
import { carillonAudience, etcdAudience, type Kind, natsAudience, type Shape } from "../load/audiences.ts";
import { startProgram } from "../load/program.ts";
import { machine, printLine, printTable, progress } from "../report/results.ts";
import { sum } from "../report/statistics.ts";
import { count, decimal, mebibytes, spread } from "../report/table.ts";
import { etcdInstalled } from "../systems/etcd.ts";
import { nats, startSingleNats } from "../systems/nats.ts";
import { cpuMeter, memoryBytes, type System } from "../systems/processes.ts";
import { startSingle } from "../systems/single.ts";

const options = parseFlags(
  "readers",
  {
    quick: flag.quick,
    only: flag.choices(["binary", "text", "uncached", "tails", "watchers", "listeners", "puts"], "the loads"),
    rounds: flag.count("rounds", 5, 1),
    records: flag.count("binary, text: records of 1 KB in the log", 30_000, 500),
    "cache-mb": flag.count("uncached: the node's cache, which is a tenth of the log", 16, 1),
    readers: flag.count(
      "tails and listeners; there are twice as many watchers, and four times for puts",
      1_000,
      20,
    ),
    bursts: flag.count("tails, watchers, listeners: bursts in a round", 20, 2),
    seconds: flag.number("puts: duration of each measurement", 4, 0.3),
    format: flag.choice(["cbor-seq", "sse"], "the format of the thousands of streams", "cbor-seq"),
    against: flag.text("also measure a commit, an executable or a built checkout"),
    "against-package": flag.path("its dist/package (default: this checkout's source)"),
    binary: flag.binary,
    dir: flag.directory,
  },
  `One node of each system gets the same work at the same moment. binary, text and uncached read a log from its start through
each npm client on Node, and count the CPU time of client and server. tails, watchers and listeners count the server's for
a value of 256 bytes that reaches one reader; each has a connection of its own. puts sends 100 puts a second in turns with
and without the tails, whose log gets ten records a second. Needs Debian's nats-server and etcd-server.`,
);

/** A build of Carillon, or a peer. */
interface Subject {
  readonly name: string;
  readonly command?: readonly string[];
  readonly library?: string;
}

interface Runner {
  readonly name: string;
  readonly pids: readonly number[];
  /** Resolves to the number of records that were read. */
  step(): Promise<number>;
}

const recordBytes = 1_024;
const warmUps = 2;
const accept = options.format === "sse" ? "text/event-stream" : "application/cbor-seq";
const rows: string[][] = [];
const putRows: string[][] = [];

async function start({ name, command }: Subject, flags: readonly string[] = []): Promise<System> {
  if (name === "NATS") return await startSingleNats(options.dir);
  if (command === undefined) return await startSingle("etcd", options.dir, []);
  const system = await startSingle("carillon", options.dir, command, flags);
  return { ...system, endpoints: [system.http] };
}

/** Adds a row for each runner, with its ratio to the last. */
async function together(load: string, runners: readonly Runner[], steps: number): Promise<void> {
  const micros = runners.map((): number[] => []);
  for (let round = -warmUps; round < options.rounds; round++) {
    progress(`${load}, ${round < 0 ? "warm-up" : `round ${round + 1}`}`);
    const meters = runners.map(({ pids }) => pids.map(cpuMeter));
    const records = runners.map(() => 0);
    for (let step = 0; step < steps; step++) {
      (await Promise.all(runners.map((one) => one.step()))).forEach((read, at) => records[at]! += read);
    }
    if (round < 0) continue;
    meters.forEach((own, at) => micros[at]!.push(1e6 * sum(own.map((used) => used())) / records[at]!));
  }
  rows.push(...runners.map(({ name }, at) => [
    at === 0 ? load : "",
    name,
    spread(micros[at]!, decimal),
    at === runners.length - 1
      ? ""
      : spread(micros[at]!.map((own, round) => own / micros.at(-1)![round]!), decimal),
  ]));
}

async function catchUp(
  content: "binary" | "text",
  records: number,
  flags: readonly string[] = [],
): Promise<void> {
  await using stack = new AsyncDisposableStack();
  const runners: Runner[] = [];
  for (const subject of [...builds, { name: "NATS" }] as Subject[]) {
    progress(`filling ${subject.name}`);
    const system = stack.adopt(await start(subject, flags), (system) => system.stop());
    const { host, port } = system.endpoints[0]!;
    const args = [system.name, `${host}:${port}`, content, records, recordBytes, subject.library ?? ""];
    const client = stack.use(await startProgram("subscriber", "node", args.map(String)));
    const step = async (): Promise<number> => await client.ask(null) as number;
    runners.push({ name: subject.name, pids: [...system.pids, client.pid], step });
  }
  await together(`catching up on ${count(records)} ${content} records`, runners, 1);
}

/** `peer`: its kind differs from the load's if it is this build. */
async function fanOut(kind: Kind, readers: number, burst: number, peer: Subject): Promise<void> {
  await using stack = new AsyncDisposableStack();
  const runners: Runner[] = [];
  for (const subject of [...builds, peer]) {
    progress(`connecting to ${subject.name}`);
    const system = stack.adopt(await start(subject), (system) => system.stop());
    const shape: Shape = { kind: subject === peer ? "tails" : kind, readers, valueBytes: 256, accept };
    const connect = { nats: natsAudience, etcd: etcdAudience }[system.name] ?? carillonAudience;
    const audience = stack.use(await connect(system.endpoints[0]!, shape));
    const step = (): Promise<number> => audience.burst(burst).then(() => readers * burst);
    runners.push({ name: subject.name, pids: system.pids, step });
  }
  await together(`${count(readers)} ${kind}, bursts of ${burst}`, runners, options.bursts);
}

async function puts(build: Subject, readers: number): Promise<void> {
  await using stack = new AsyncDisposableStack();
  const system = stack.adopt(await start(build), (system) => system.stop());
  const application = stack.use(await startApplication(system, "node", recordBytes, build.library));
  const samples = [0, readers].map((readers) => ({ readers, p50: [] as number[], p99: [] as number[] }));
  for (let round = 0; round < options.rounds; round++) {
    for (const { readers, p50, p99 } of samples) {
      progress(`puts at ${build.name} beside ${count(readers)} tails, round ${round + 1}`);
      const shape: Shape = { kind: "tails", readers, valueBytes: 256, accept };
      await using audience = await carillonAudience(system.endpoints[0]!, shape);
      await Bun.sleep(options.seconds * 250);
      const forMs = options.seconds * 1_000;
      const running = application.run({ operation: "put", forMs, load: { calls: 1, everyMs: 10 } });
      for (const endsAt = performance.now() + forMs; performance.now() < endsAt;) {
        await Promise.all([audience.burst(1), Bun.sleep(100)]);
      }
      const { p50Ms, p99Ms } = await running;
      p50.push(p50Ms);
      p99.push(p99Ms);
    }
  }
  const resident = mebibytes(memoryBytes(system.pids).rss);
  putRows.push(...samples.map(({ readers, p50, p99 }) => [
    `${count(readers)} tails`,
    build.name,
    spread(p50, decimal),
    spread(p99, decimal),
    readers === 0 ? "" : resident,
  ]));
}

const needsNats = options.only.some((load) => ["binary", "text", "uncached", "tails"].includes(load));
if (needsNats && !nats.installed()) usageError("NATS is not installed: apt-get install nats-server");
if (options.only.includes("watchers") && !etcdInstalled()) {
  usageError("etcd is not installed: apt-get install etcd-server");
}
const otherPackage = options["against-package"];
if (otherPackage !== undefined && options.against === undefined) {
  usageError("--against-package needs --against");
}
const builds: Subject[] = [{
  name: "this",
  command: options.binary === undefined ? builtCommand() : [options.binary],
}];
if (options.against !== undefined) {
  const library = otherPackage === undefined ? "" : join(otherPackage, "mod.js");
  builds.push({ name: "other", command: [await executableOf(options.against)], library });
}

const loads = {
  binary: () => catchUp("binary", options.records),
  text: () => catchUp("text", options.records),
  uncached: () =>
    catchUp("binary", 10 * options["cache-mb"] * 2 ** 20 / recordBytes, [
      "--node.cacheMb",
      `${options["cache-mb"]}`,
    ]),
  tails: () => fanOut("tails", options.readers, 10, { name: "NATS" }),
  watchers: () => fanOut("watchers", 2 * options.readers, 1, { name: "etcd" }),
  listeners: () => fanOut("listeners", options.readers, 10, { ...builds[0]!, name: "tails of this" }),
  async puts() {
    for (const build of builds) await puts(build, 4 * options.readers);
  },
} satisfies Record<string, () => Promise<void>>;
for (const load of options.only) await loads[load]();
printLine(`${machine(options.dir)}; medians and ranges of ${options.rounds} rounds`);
if (rows.length > 0) printTable(["load", "system", "CPU µs for a record", "÷ the peer"], rows);
if (putRows.length > 0) printTable(["puts beside", "system", "p50 ms", "p99 ms", "resident MiB"], putRows);
