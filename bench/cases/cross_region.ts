/** The cost of commands for two regions, and their effect on local requests, with real nodes. */
import { rmSync } from "node:fs";
import { roundTripMs } from "../../edge/cli/demo/distances.ts";
import type { Carillon } from "../../mod.ts";
import { builtCommand } from "../../tests/harness/real_cluster.ts";
import { Regions } from "../../tests/harness/regions.ts";
import { until } from "../../tests/harness/until.ts";
import { reply, runChild } from "../command/child.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { printLine, printTable, progress } from "../report/results.ts";
import { percentile, sum } from "../report/statistics.ts";
import { count, decimal, spread } from "../report/table.ts";
import { load, type Loaded, value, workloads } from "../scenarios/cross_region.ts";
import { onExit, scratchDirectory, syncDisk } from "../systems/processes.ts";

type Name = keyof typeof workloads;

const options = parseFlags(
  "cross-region",
  {
    calls: flag.choices(Object.keys(workloads) as Name[], "the rows; the local put is always measured"),
    callers: flag.count("concurrent callers", 512),
    rates: flag.counts("two-region transactions per second during paced local requests", "0,50"),
    seconds: flag.number("duration of each measurement", 3),
    "warm-up": flag.number("seconds of load before each measurement", 1.5),
    rounds: flag.count("rounds", 1),
    "replicate-all": flag.toggle("give every node a replica of every group"),
    binary: flag.binary,
    turn: flag.internal,
  },
  `Runs nine nodes in three regions with the demo's latencies. Each region has one group, which no other node replicates.
This checkout's library calls the nodes in Frankfurt, with 100-byte values; the second region is Singapore. The CPU time
is that of all nine nodes, including what they use when idle.`,
);
const names = [...new Set<Name>(["put", ...options.calls])];
const forMs = options.seconds * 1_000;
const plan = { callers: options.callers, warmUpMs: options["warm-up"] * 1_000, measureMs: forMs };
/** The mean pause between paced local requests. It is random, so that they do not run in step with the transactions. */
const pauseMs = 10;

interface Paced {
  readonly puts: number[];
  readonly gets: number[];
  readonly transactions: number[];
  failures: number;
}

/** What one round has measured. */
interface Turn {
  readonly loaded: Record<string, Loaded>;
  /** One for each rate. */
  readonly paced: readonly Paced[];
}

/** One caller alternates local puts and gets, while two-region transactions on other keys begin at a steady rate. */
async function pace(client: Carillon, rate: number): Promise<Paced> {
  const paced: Paced = { puts: [], gets: [], transactions: [], failures: 0 };
  const began = performance.now();
  const time = async (latencies: number[], call: () => Promise<unknown>): Promise<void> => {
    const sent = performance.now();
    await call().then(() => latencies.push(performance.now() - sent), () => paced.failures++);
  };
  const local = async (): Promise<void> => {
    for (let turn = 0; performance.now() < began + forMs; turn++) {
      await time(paced.puts, () => client.kv.put(`fra/paced/${turn % 100}`, value));
      await Bun.sleep(2 * pauseMs * Math.random());
      await time(paced.gets, () => client.kv.get(`fra/paced/${turn % 100}`));
      await Bun.sleep(2 * pauseMs * Math.random());
    }
  };
  const pending = [local()];
  for (let turn = 0; turn < rate * options.seconds; turn++) {
    await Bun.sleep(Math.max(0, began + turn * 1_000 / rate - performance.now()));
    pending.push(time(paced.transactions, () => workloads.txn.call(client, `steady/${turn}`)));
  }
  await Promise.all(pending);
  return paced;
}

/**
 * Each turn has its own nodes and its own client process. A shared client would be cold in one round and compiled
 * in the next, and its speed decides how large the nodes' batches are.
 */
async function takeTurn(command: readonly string[]): Promise<Turn> {
  const parent = await scratchDirectory();
  // The nodes stop when this process exits.
  onExit(() => rmSync(parent, { recursive: true, force: true, maxRetries: 5 }));
  await syncDisk(parent);
  const isSparse = !options["replicate-all"];
  await using regions = await Regions.start(["fra", "iad", "sin"], { command, parent, isSparse });
  const client = await regions.client(regions.nodesOf("fra"));
  for (const group of ["fra", "sin"]) await client.log(`${group}/audit`).create({ group });
  await until(
    "a warm-up passes without failures",
    async () => (await pace(client, 10)).failures === 0,
    60_000,
  );
  const paced: Paced[] = [];
  for (const rate of options.rates) paced.push(await pace(client, rate));
  // The put is the unit of all other rows, so it must not pay for compiling what they share.
  await load(regions, client, workloads.put, plan);
  const loaded: Turn["loaded"] = {};
  for (const name of names) loaded[name] = await load(regions, client, workloads[name], plan);
  return { loaded, paced };
}

async function measureRounds(): Promise<void> {
  const command = options.binary === undefined ? builtCommand() : [options.binary];
  const turns: Turn[] = [];
  for (let round = 1; round <= options.rounds; round++) {
    progress(`round ${round}`);
    // JSON has null for the figures of a row in which no call has ended.
    turns.push(JSON.parse(await runChild("--turn", JSON.stringify(command)), (_, value) => value ?? NaN));
  }
  report(turns);
}

function report(turns: readonly Turn[]): void {
  const roundTrip = roundTripMs("fra", "sin");
  printLine(`${options.callers} callers; the round trip is ${roundTrip} ms`);
  printTable(
    ["call", "a second", "CPU time, µs", "in local puts", "median, ms", "round trips", "failed"],
    names.map((name) => {
      const rounds = turns.map(({ loaded }) => loaded[name]!);
      const { title } = workloads[name];
      return [
        title,
        spread(rounds.map(({ perSecond }) => perSecond), count),
        spread(rounds.map(({ cpuMicros }) => cpuMicros), decimal),
        spread(
          rounds.map(({ cpuMicros }, round) => cpuMicros / turns[round]!.loaded.put!.cpuMicros),
          decimal,
        ),
        spread(rounds.map(({ medianMs }) => medianMs), decimal),
        title.startsWith("local") ? "" : spread(rounds.map(({ medianMs }) => medianMs / roundTrip), decimal),
        count(sum(rounds.map(({ failures }) => failures))),
      ];
    }),
  );

  const both = (values: readonly number[], unit = 1): string =>
    values.length === 0
      ? ""
      : [0.5, 0.9].map((share) => decimal(percentile(values, share) / unit)).join(" · ");
  const rise = (at: number, kind: "puts" | "gets"): string =>
    at === 0 ? "" : spread(
      turns.map(({ paced }) => percentile(paced[at]![kind], 0.9) - percentile(paced[0]![kind], 0.9)),
      (ms) => ms.toFixed(1),
    );
  printLine("paced local requests; median · p90; a rise is in ms over the first row, within each round");
  printTable(
    [
      "transactions a second",
      "local put, ms",
      "local get, ms",
      "rise of p90, put",
      "rise of p90, get",
      "transaction, round trips",
      "failed",
    ],
    options.rates.map((rate, at) => {
      const rounds = turns.map(({ paced }) => paced[at]!);
      const puts = rounds.flatMap(({ puts }) => puts);
      const gets = rounds.flatMap(({ gets }) => gets);
      const transactions = rounds.flatMap(({ transactions }) => transactions);
      const failures = sum(rounds.map(({ failures }) => failures));
      return [
        count(rate),
        both(puts),
        both(gets),
        rise(at, "puts"),
        rise(at, "gets"),
        both(transactions, roundTrip),
        count(failures),
      ];
    }),
  );
}

if (options.turn === undefined) await measureRounds();
else reply(JSON.stringify(await takeTurn(JSON.parse(options.turn))));
