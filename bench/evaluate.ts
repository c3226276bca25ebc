/** `npm run evaluate`: runs the experiments of the paper, each in a process of its own, and writes their page. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, rmSync } from "node:fs";
import { cpus } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { builtCommand } from "../tests/harness/real_cluster.ts";
import { childCommand } from "./command/child.ts";
import { flag, parseCommand, usageError } from "./command/flags.ts";
import { settingsOf } from "./evaluation/experiment.ts";
import { experiments } from "./evaluation/experiments.ts";
import { saveRun, writePage } from "./evaluation/page.ts";
import { machine, progress } from "./report/results.ts";
import { sum } from "./report/statistics.ts";
import { onExit, scratchDirectory, syncDisk } from "./systems/processes.ts";

const options = parseCommand(
  {
    command: "npm run evaluate --",
    summary:
      "Repeats the experiments of the Multi-Ring Paxos paper. Takes about an hour, or five to seven minutes with --quick.",
    args: process.argv.slice(2),
  },
  {
    quick: flag.quick,
    only: flag.choices(
      experiments.map(({ name }) => name),
      "experiments",
      experiments.flatMap(({ name, isOptional }) => isOptional ? [] : name).join(","),
    ),
    rounds: flag.count("rounds of each measurement", 3, 1),
    against: flag.paths("built checkouts of other versions, for the experiments that compare with them"),
    scale: flag.number("multiplies durations and the sizes of data sets", 1),
    page: flag.toggle("run nothing, and write the page from the saved results"),
    out: flag.path("where evaluation.md and its folder are written (default: docs)"),
    dir: flag.directory,
    child: flag.internal,
  },
  `Needs Linux and an idle machine. Other systems are started on loopback, and left out if they are missing:
apt-get install etcd-server nats-server mariadb-server zookeeper
An experiment that fails or is not selected keeps its saved results. The exit code is 1 if one failed.`,
);
const out = options.out ?? join(import.meta.dir, "../docs");
if (options.scale === 0) usageError("--scale needs a number above 0");
if (options.rounds === 0) usageError("--rounds needs a number above 0");

/** The share of all cores that other programs use. */
async function busyShare(): Promise<number> {
  const ticks = (): { idle: number; all: number } => ({
    idle: sum(cpus().map(({ times }) => times.idle)),
    all: sum(cpus().map(({ times }) => sum(Object.values(times)))),
  });
  const before = ticks();
  await Bun.sleep(500);
  const after = ticks();
  return 1 - (after.idle - before.idle) / Math.max(1, after.all - before.all);
}

async function measure(name: string): Promise<never> {
  const { quick, scale, dir, rounds, against = [] } = options;
  const command = builtCommand();
  const build = command.length > 1
    ? "run from source"
    : `SHA-256 ${Bun.SHA256.hash(readFileSync(command[0]!), "hex").slice(0, 12)}`;
  await syncDisk(dir);
  const [busy, startedAt] = [await busyShare(), performance.now()];
  const elapsed = (): number => Math.round((performance.now() - startedAt) / 1_000);
  const say = (line: string): void => progress(`  ${String(elapsed()).padStart(4)} s  ${line}`);
  const data = await experiments.find((one) => one.name === name)!.measure(
    settingsOf({ quick, scale, rounds, against, dir, command, say }),
  );
  const date = new Date().toISOString().slice(0, 10);
  saveRun(out, name, { date, machine: machine(), build, quick, scale, busy, seconds: elapsed(), data });
  // The clients of other systems leave timers behind.
  return process.exit(0);
}

/** Returns why the experiment failed, or null. Its process group and its files are removed however it ends. */
async function runChild(name: string, limitSeconds: number): Promise<string | null> {
  const directory = await scratchDirectory(options.dir);
  const [program, ...args] = childCommand("--child", name, "--dir", directory);
  const child = spawn(program!, args, { detached: true, stdio: ["ignore", "inherit", "inherit"] });
  const kill = (): void => {
    try {
      process.kill(-child.pid!, "SIGKILL");
    } catch (error) {
      if ((error as { code?: string }).code !== "ESRCH") throw error;
    }
  };
  const cleanUp = (): void => {
    kill();
    rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
  };
  const cancel = onExit(cleanUp);
  let isLate = false;
  const timer = setTimeout(() => {
    isLate = true;
    kill();
  }, limitSeconds * 1_000);
  const [code, signal] = await once(child, "exit");
  clearTimeout(timer);
  cleanUp();
  cancel();
  if (code === 0) return null;
  return isLate ? `it did not finish within ${limitSeconds} s` : `it exited with ${code ?? signal}`;
}

async function main(): Promise<void> {
  const selected = options.page ? [] : experiments.filter(({ name }) => options.only.includes(name));
  if (selected.length > 0) {
    progress("Building dist/carillon, unless it is up to date");
    builtCommand();
  }
  const failed: string[] = [];
  for (const [index, { name, seconds }] of selected.entries()) {
    const usual = options.quick ? seconds.quick : seconds.full;
    progress(`[${index + 1}/${selected.length}] ${name}, usually ${usual} s`);
    const failure = await runChild(name, Math.ceil(usual * Math.max(1, options.scale) * 2 + 30));
    if (failure !== null) {
      failed.push(name);
      progress(`${name} failed: ${failure}. Its earlier results, if any, are kept.`);
    }
    // An interrupted run leaves a page that matches the data.
    writePage(out);
  }
  console.log(`${writePage(out).join("\n")}\nWrote ${join(out, "evaluation.md")}`);
  if (failed.length === 0) return;
  const again = `npm run evaluate --${options.quick ? " --quick" : ""} --only ${failed.join(",")}`;
  console.error(`Failed: ${failed.join(", ")}. To repeat: ${again}`);
  process.exitCode = 1;
}

await (options.child === undefined ? main() : measure(options.child));
