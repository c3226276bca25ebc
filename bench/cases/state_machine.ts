/** Calls of a state machine compared with plain appends; the memory of a large snapshot; and the disk use over time. */
import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { type Carillon, open } from "../../mod.ts";
import { type Machine, type StateMachine, stateMachine } from "../../state-machine.ts";
import { childCommand, reply, runChild } from "../command/child.ts";
import { flag, parseFlags } from "../command/flags.ts";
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
    role: flag.internal,
    url: flag.internal,
  },
  "Runs three nodes that sync, and a caller with the library. Commands and appends have 100 bytes. Exits with 1 if concurrent calls " +
    "reach less than half the rate of appends, or a lone call takes more than 2.5 appends.",
);

const partitions = ["counter", "large"];
const payload = "x".repeat(100);
const itemBytes = 50_000;
const machineOn = (carillon: Carillon): StateMachine<string, number> =>
  stateMachine(carillon, { partitions });

if (flags.role === undefined) await measure();
else await serve(await open(flags.url!), flags.role);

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
