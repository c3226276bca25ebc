/** One node of etcd and one Carillon node in turns: puts with many watchers, and very many watches. */
import { builtCommand } from "../../tests/harness/real_cluster.ts";
import { flag, parseFlags, usageError } from "../command/flags.ts";
import { EtcdConnection, Tally } from "../protocols/etcd_watch.ts";
import { machine, printLine, printTable, progress } from "../report/results.ts";
import { count, decimal, spread } from "../report/table.ts";
import { etcdInstalled } from "../systems/etcd.ts";
import { cpuMeter, memoryBytes, type System } from "../systems/processes.ts";
import { startSingle } from "../systems/single.ts";

const options = parseFlags("fanout", {
  quick: flag.quick,
  parts: flag.choices(["watchers", "many"], "what to measure"),
  systems: flag.choices(["etcd", "carillon"], "systems"),
  rounds: flag.count("rounds, in each of which every system is measured", 5, 1),
  watchers: flag.count("watchers: watches of the key", 1_000),
  streams: flag.counts("watchers: streams that carry them, each on its own connection", "10,1000"),
  puts: flag.count("watchers: puts in each measurement, each after the events of the last", 100, 30),
  watches: flag.count("many: watches, in streams of 1 000", 100_000),
  prev: flag.toggle("watches ask for prev_kv"),
  bytes: flag.count("size of a value", 256),
  binary: flag.binary,
  dir: flag.directory,
});
if (options.systems.includes("etcd") && !etcdInstalled()) {
  usageError("this case needs etcd (Debian: etcd-server)");
}
const command = options.binary === undefined ? builtCommand() : [options.binary];
const value = new Uint8Array(options.bytes);
const watchesPerStream = 1_000;

/** Watches on one system, and a connection for puts. */
class Watchers implements Disposable {
  readonly #system: System;
  readonly #tally = new Tally();
  readonly #connections: EtcdConnection[] = [];
  readonly #writer: EtcdConnection;

  constructor(system: System) {
    this.#system = system;
    this.#writer = this.#connect();
  }

  /** Opens one stream for each list of keys. */
  async open(streams: readonly (readonly string[])[]): Promise<void> {
    // More connections at once would overflow the listener's backlog.
    for (let at = 0; at < streams.length; at += 100) {
      const some = streams.slice(at, at + 100);
      const created = this.#tally.expect(some.flat().length);
      for (const keys of some) this.#connect().watch(keys, options.prev, this.#tally);
      await created;
    }
  }

  async put(key: string, events: number): Promise<void> {
    await Promise.all([this.#tally.expect(events), this.#writer.put(key, value)]);
  }

  [Symbol.dispose](): void {
    for (const connection of this.#connections) connection.close();
  }

  #connect(): EtcdConnection {
    this.#connections.push(new EtcdConnection(this.#system.endpoints[0]!));
    return this.#connections.at(-1)!;
  }
}

/** The server's CPU time and the elapsed time of one of `times` calls, in milliseconds. */
async function timed(system: System, times: number, call: (at: number) => Promise<void>): Promise<number[]> {
  const [cpu, began] = [cpuMeter(system.pids[0]!), performance.now()];
  for (let at = 0; at < times; at++) await call(at);
  return [cpu() * 1_000 / times, (performance.now() - began) / times];
}

const rows: string[][] = [];

/** Adds a row for each figure that `sample` returns. The first rounds only warm the compiler up. */
async function inTurns(
  systems: readonly System[],
  labels: readonly string[],
  sample: (system: System, at: number) => Promise<readonly number[]>,
  { warmUps = 2, rounds = options.rounds } = {},
): Promise<void> {
  const samples = systems.map((): (readonly number[])[] => []);
  for (let round = -warmUps; round < rounds; round++) {
    progress(`${labels[0]}, round ${round + 1}`);
    for (const at of round % 2 === 0 ? systems.keys() : [...systems.keys()].reverse()) {
      const figures = await sample(systems[at]!, at);
      if (round >= 0) samples[at]!.push(figures);
    }
  }
  rows.push(...labels.map((label, figure) => {
    const all = samples.map((own) => own.map((figures) => figures[figure]!));
    const ratios = all[1]?.map((ours, round) => ours === all[0]![round] ? 1 : ours / all[0]![round]!);
    return [label, ...[...all, ...ratios ? [ratios] : []].map((figures) => spread(figures, decimal))];
  }));
}

async function watchers(systems: readonly System[]): Promise<void> {
  for (const streams of options.streams) {
    const [key, each] = [`key-${streams}`, Math.ceil(options.watchers / streams)];
    const all = systems.map((system) => new Watchers(system));
    for (const one of all) await one.open(Array(streams).fill(Array(each).fill(key)));
    await inTurns(
      systems,
      [`put with ${count(streams * each)} watchers on ${count(streams)} streams: CPU ms`, "  ms to deliver"],
      (system, at) => timed(system, options.puts, () => all[at]!.put(key, streams * each)),
    );
    for (const one of all) one[Symbol.dispose]();
  }
}

/** Half of the watches are on one key, and the others each on its own. */
async function many(systems: readonly System[]): Promise<void> {
  const streams = Math.ceil(options.watches / watchesPerStream);
  const keys = Array.from(
    { length: streams },
    (_, stream) =>
      Array.from({ length: watchesPerStream }, (_, at) => at % 2 === 0 ? "shared" : `own/${stream}/${at}`),
  );
  const total = streams * watchesPerStream;
  const all = systems.map((system) => new Watchers(system));
  const labels = [`create ${count(total)} watches: CPU ms`, "  ms", "  added MB", "  resident MB"];
  await inTurns(systems, labels, async (system, at) => {
    const before = memoryBytes(system.pids).rss;
    const times = await timed(system, 1, () => all[at]!.open(keys));
    const after = memoryBytes(system.pids).rss;
    return [...times, (after - before) / 1e6, after / 1e6];
  }, { warmUps: 0, rounds: 1 });
  await inTurns(
    systems,
    [`put for ${count(total / 2)} of them: CPU ms`, "  ms to deliver", "  resident MB"],
    async (system, at) => [
      ...await timed(system, 3, () => all[at]!.put("shared", total / 2)),
      memoryBytes(system.pids).rss / 1e6,
    ],
    { warmUps: 1 },
  );
  await inTurns(
    systems,
    ["put for one of them: CPU ms", "  ms to deliver"],
    (system, at) => timed(system, 200, (put) => all[at]!.put(`own/${put % streams}/1`, 1)),
  );
  for (const one of all) one[Symbol.dispose]();
}

for (const part of options.parts) {
  const systems: System[] = [];
  try {
    for (const name of options.systems) systems.push(await startSingle(name, options.dir, command));
    await { watchers, many }[part](systems);
  } finally {
    for (const system of systems) await system.stop();
  }
}
printLine(machine(options.dir));
printTable(
  [`${options.bytes} bytes`, ...options.systems, ...options.systems.length > 1 ? ["ratio"] : []],
  rows,
);
