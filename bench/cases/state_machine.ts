/** Calls of a state machine compared with plain appends; the memory of a large snapshot; and the disk use over time. */
import { Database } from "bun:sqlite";
import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { type Carillon, open } from "../../mod.ts";
import { type Machine, type StateMachine, stateMachine } from "../../state-machine.ts";
import { OlderRelease } from "../../tests/harness/older_release.ts";
import { builtCommand } from "../../tests/harness/real_cluster.ts";
import { childCommand, reply, runChild } from "../command/child.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { executableOf, lastRelease } from "../compare/builds.ts";
import { lines } from "../load/measure.ts";
import { printTable } from "../report/results.ts";
import { median } from "../report/statistics.ts";
import { count, decimal, mebibytes, spread } from "../report/table.ts";
import { startCarillon } from "../systems/carillon.ts";
import { onExit, removeDirectory, scratchDirectory } from "../systems/processes.ts";

const flags = parseFlags(
  "state-machine",
  {
    seconds: flag.number("seconds for each measurement", 2),
    rounds: flag.count("rounds, in which appends and calls take turns", 5),
    replicas: flag.count("replicas, each in its own process", 2),
    "snapshot-mb": flag.count("size of the snapshot", 1_000),
    "commands-mb": flag.count("commands for the measurement of disk use", 1_600),
    against: flag.text("only compare calls with those of a commit, on its nodes and with its library", ""),
    role: flag.internal,
    source: flag.internal,
    file: flag.internal,
    url: flag.internal,
  },
  "Runs three nodes that sync, and a caller with the library. Commands and appends have 100 bytes. Exits with 1 if concurrent calls " +
    "reach less than half the rate of appends, or a lone call takes more than 2.5 appends. With --against, exits with 1 if a call " +
    "costs over 10 % more.",
);

const partitions = ["counter", "large"];
const payload = "x".repeat(100);
const itemBytes = 50_000;
const machineOn = (carillon: Carillon): StateMachine<string, number> =>
  stateMachine(carillon, { partitions });

const kinds = ["plain", "sqlite"] as const;

if (flags.role === undefined) await (flags.against === "" ? measure() : measureAgainst(flags.against));
else if (flags.source !== undefined) await serveFrom(flags.source, flags.role);
else await serve(await open(flags.url!), flags.role);

async function measureAgainst(against: string): Promise<void> {
  await using stack = new AsyncDisposableStack();
  const older = stack.use(
    await OlderRelease.of(against === lastRelease.version ? lastRelease.commit : against),
  );
  const sides = [
    await startSide(stack, older.directory, [await executableOf(against)]),
    await startSide(stack, join(import.meta.dir, "../.."), builtCommand()),
  ];
  const rows = [];
  for (const kind of kinds) {
    for (const callers of [1, 64]) {
      const rates: [number[], number[]] = [[], []];
      // The first round warms up the compilers.
      for (let round = 0; round <= flags.rounds; round++) {
        for (const side of round % 2 === 0 ? [0, 1] : [1, 0]) {
          const one = await rate(callers, () => sides[side]!.call(kind, payload));
          if (round > 0) rates[side]!.push(one);
        }
      }
      const costs = rates[0].map((one, round) => one / rates[1][round]!);
      if (median(costs) > 1.1) process.exitCode = 1;
      const shown = spread(costs, (cost) => cost.toFixed(2));
      rows.push([kind, String(callers), ...rates.map((all) => count(median(all))), shown]);
    }
  }
  printTable(["machine", "callers", `calls/s of ${against}`, "of this build", `cost ÷ ${against}`], rows);
}

/** Starts three nodes and the replicas of both kinds, and returns a caller. `source` is the checkout that has the library. */
async function startSide(
  stack: AsyncDisposableStack,
  source: string,
  command: readonly string[],
): Promise<StateMachine<string, number>> {
  const directory = stack.adopt(await scratchDirectory(), removeDirectory);
  const system = await startCarillon(directory, "sync", "auto", 3, {}, {}, command);
  stack.defer(() => system.stop());
  const url = `http://127.0.0.1:${system.endpoints[0]!.port}`;
  for (const role of kinds) {
    for (let at = 0; at < flags.replicas; at++) {
      const terms = ["--role", role, "--url", url, "--source", source, "--file", join(directory, `${at}.db`)];
      const replica = Bun.spawn(childCommand(...terms), { stdio: ["ignore", "pipe", "inherit"] });
      stack.defer(onExit(() => replica.kill()));
      stack.defer(() => replica.kill());
      await lines(replica.stdout).next();
    }
  }
  const library = await libraryOf(source);
  return library.stateMachine(stack.use(await library.open(url)), { partitions: kinds });
}

async function libraryOf(source: string): Promise<
  & typeof import("../../client.ts")
  & typeof import("../../state-machine.ts")
  & typeof import("../../sqlite.ts")
> {
  const names = ["client.ts", "state-machine.ts", "sqlite.ts"];
  return Object.assign({}, ...await Promise.all(names.map((name) => import(join(source, name)))));
}

/** A command counts, and with SQLite also writes one of 1 000 rows. */
async function serveFrom(source: string, kind: string): Promise<void> {
  const library = await libraryOf(source);
  let applied = 0;
  const plain: Machine<string, number, number> = {
    rulesVersion: 1,
    apply: () => ++applied,
    snapshot: () => [applied],
    async restore(items) {
      for await (const item of items) applied = item;
    },
  };
  const stored = (): Machine<string, number> => {
    const db = new Database(flags.file!);
    db.exec("PRAGMA journal_mode = WAL");
    const write =
      "INSERT INTO items VALUES (?, ?, 1) ON CONFLICT DO UPDATE SET text = excluded.text, writes = writes + 1";
    return library.sqliteMachine<string, number>(db, {
      rulesVersion: 1,
      migrations: { 1: "CREATE TABLE items (id INTEGER PRIMARY KEY, text TEXT, writes INTEGER)" },
      apply: (text, { offset }) => (db.query(write).run(offset % 1_000, text), offset),
    });
  };
  const service = library.stateMachine<string, number>(await library.open(flags.url!), { partitions: kinds });
  await service.serve(kind, kind === "plain" ? plain : stored());
  reply("ready");
}

async function measure(): Promise<void> {
  const directory = await scratchDirectory();
  const system = await startCarillon(directory, "sync");
  const url = `http://127.0.0.1:${system.endpoints[0]!.port}`;
  const replicas = Array.from(
    { length: flags.replicas },
    () =>
      Bun.spawn(childCommand("--role", "counter", "--url", url), { stdio: ["ignore", "pipe", "inherit"] }),
  );
  const kill = (): void => replicas.forEach((replica) => replica.kill());
  const cancelKill = onExit(kill);
  try {
    for (const replica of replicas) await lines(replica.stdout).next();
    await using carillon = await open(url);
    await compare(carillon);
    await diskUse(carillon, directory);
    const rows = [];
    for (const role of ["snapshot", "restore"]) {
      rows.push([role, ...(await runChild("--role", role, "--url", url)).split(" ")]);
    }
    printTable([`${count(flags["snapshot-mb"])} MB`, "seconds", "MiB before", "MiB at the peak"], rows);
  } finally {
    kill();
    cancelKill();
    await system.stop();
    await removeDirectory(directory);
  }
}

async function compare(carillon: Carillon): Promise<void> {
  const [machine, log] = [machineOn(carillon), carillon.log("bench")];
  await log.retain({ bytes: 4 << 20 });
  const rows = [];
  for (const callers of [1, 64, 512]) {
    const [appends, calls]: [number[], number[]] = [[], []];
    // The first round warms up the compilers.
    for (let round = 0; round <= flags.rounds; round++) {
      const rates = [
        await rate(callers, () => log.append(payload)),
        await rate(callers, () => machine.call("counter", payload)),
      ];
      if (round > 0) [appends, calls].forEach((all, index) => all.push(rates[index]!));
    }
    const ratios = calls.map((one, round) => callers === 1 ? appends[round]! / one : one / appends[round]!);
    if (callers === 1 ? median(ratios) > 2.5 : median(ratios) < 0.5) process.exitCode = 1;
    const what = callers === 1 ? "time of a call ÷ append" : "rate of calls ÷ appends";
    rows.push([String(callers), count(median(appends)), count(median(calls)), what, spread(ratios, decimal)]);
  }
  printTable(["callers", "appends/s", "calls/s", "ratio", "median (range)"], rows);
}

async function rate(callers: number, act: () => Promise<unknown>): Promise<number> {
  const began = performance.now();
  let done = 0;
  await Promise.all(Array.from({ length: callers }, async () => {
    for (; performance.now() - began < flags.seconds * 1_000; done++) await act();
  }));
  return done / (performance.now() - began) * 1_000;
}

async function diskUse(carillon: Carillon, directory: string): Promise<void> {
  const [machine, command, steps] = [machineOn(carillon), "x".repeat(itemBytes), 8];
  const rows = [];
  for (let step = 1; step <= steps; step++) {
    for (let bytes = 0; bytes < flags["commands-mb"] * 1e6 / steps; bytes += 8 * itemBytes) {
      await Promise.all(Array.from({ length: 8 }, () => machine.call("counter", command)));
    }
    const logs = (await carillon.logs()).filter(({ name }) => name.startsWith("counter/"));
    const files = readdirSync(directory, { recursive: true, encoding: "utf8" })
      .map((name) => statSync(join(directory, name), { throwIfNoEntry: false })?.size ?? 0);
    rows.push([
      count(step * flags["commands-mb"] / steps),
      mebibytes(logs.reduce((sum, { bytes }) => sum + bytes, 0)),
      mebibytes(files.reduce((sum, bytes) => sum + bytes, 0) / 3),
    ]);
  }
  printTable(["MB of commands", "MiB in the logs", "MiB on a node's disk"], rows);
}

/** The large state is computed and checked instead of stored, so that only the library takes memory. */
async function serve(carillon: Carillon, role: string): Promise<void> {
  let applied = 0;
  const items = role === "counter" ? 0 : Math.ceil(flags["snapshot-mb"] * 1e6 / itemBytes);
  const machine: Machine<string, number, number | Uint8Array> = {
    rulesVersion: 1,
    apply: () => ++applied,
    *snapshot() {
      yield applied;
      for (let at = 0; at < items; at++) yield new Uint8Array(itemBytes).fill(at);
    },
    async restore(stored) {
      let at = 0;
      for await (const item of stored) {
        if (typeof item === "number") applied = item;
        else if (item.at(-1) !== at++ % 256) throw new Error(`Item ${at} is wrong`);
      }
      if (at !== items) throw new Error(`The snapshot has ${at} of ${items} items`);
    },
  };
  const [began, before] = [performance.now(), process.memoryUsage.rss()];
  const replica = await machineOn(carillon).serve(role === "counter" ? role : "large", machine);
  if (role === "counter") return reply("ready");
  if (role === "snapshot") await replica.snapshot();
  const peak = process.resourceUsage().maxRSS * 1_024;
  reply(`${decimal((performance.now() - began) / 1_000)} ${mebibytes(before)} ${mebibytes(peak)}`);
  await carillon.close();
}
