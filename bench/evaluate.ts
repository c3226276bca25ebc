/** `npm run evaluate`: runs the experiments, each in a process of its own, and writes their pages. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { version } from "../edge/version.ts";
import { builtCommand } from "../tests/harness/real_cluster.ts";
import { childCommand } from "./command/child.ts";
import { flag, parseCommand, usageError } from "./command/flags.ts";
import { executableOf, releaseOf } from "./compare/builds.ts";
import { type Experiment, settingsOf } from "./evaluation/experiment.ts";
import { experiments, soaks } from "./evaluation/experiments.ts";
import {
  benchFolder,
  isReusable,
  manualFolder,
  referenceFolder,
  writePages,
  writeSoaks,
  type Written,
} from "./evaluation/page.ts";
import { type Form, saveRun } from "./evaluation/runs.ts";
import { machine, progress } from "./report/results.ts";
import { enterNamespace, loopbackMtu } from "./systems/namespace.ts";
import { coreMeter, onExit, scratchDirectory, syncDisk } from "./systems/processes.ts";
import { bullmq } from "./systems/redis.ts";
import { zookeeperClient } from "./systems/zookeeper.ts";

const all = [...experiments, ...soaks];
const options = parseCommand(
  {
    command: "npm run evaluate --",
    summary:
      "Compares Carillon with other systems, and repeats the experiments of the Multi-Ring Paxos paper. Takes about 70 minutes without --quick, in parts of at most 15.",
    args: process.argv.slice(2),
  },
  {
    quick: flag.quick,
    only: flag.choices(
      all.map(({ name }) => name),
      "experiments",
      experiments.map(({ name }) => name).join(","),
    ),
    rounds: flag.count("rounds of each measurement", 3, 1),
    scale: flag.number("multiplies durations and the sizes of data sets", 1),
    against: flag.text("a commit, an executable or a built checkout, which horizontal measures too"),
    resume: flag.toggle("skip the experiments whose saved results are from this build, machine and form"),
    page: flag.toggle("run nothing, and write the pages from the saved results"),
    out: flag.path(
      "where the pages and their data are written (default: docs/design and docs/reference, and bench for soak tests)",
    ),
    dir: flag.directory,
    "host-network": flag.hostNetwork,
    child: flag.internal,
  },
  `Needs Linux and an idle machine. Other systems are started on loopback, and left out if they are missing:
apt-get install etcd-server nats-server mariadb-server zookeeper redis-server gcc
${bullmq.install}
${zookeeperClient.install}
An experiment that fails or is not selected keeps its saved results. The exit code is 1 if one failed.`,
);
const out = options.out ?? manualFolder;
const soaksOut = options.out ?? benchFolder;
if (options.scale === 0) usageError("--scale needs a number above 0");
if (options.rounds === 0) usageError("--rounds needs a number above 0");

/** The hash of the executable, or else of the source. */
function buildOf(command: readonly string[]): string {
  const root = join(import.meta.dir, "..");
  const product = ["core", "services", "edge"];
  const isBinary = command.length === 1;
  const files = isBinary
    ? command
    : [...new Bun.Glob(`{${product}}/**/*.ts`).scanSync({ cwd: root, absolute: true })].sort();
  const hash = new Bun.SHA256();
  for (const file of files) hash.update(readFileSync(file));
  return `${isBinary ? "executable" : "source"} with SHA-256 ${hash.digest("hex").slice(0, 12)}`;
}

function formOf(command: readonly string[]): Form {
  const { quick, scale, rounds } = options;
  return { machine: machine(), build: buildOf(command), quick, scale, rounds };
}

const outOf = (experiment: Experiment<unknown>): string => soaks.includes(experiment) ? soaksOut : out;

async function measure(name: string): Promise<never> {
  if (!options["host-network"]) enterNamespace();
  const { quick, scale, dir, rounds } = options;
  const command = builtCommand();
  const against = options.against === undefined ? undefined : await releaseOf(options.against);
  const conditions = { ...formOf(command), version, mtu: loopbackMtu() };
  await syncDisk(dir);
  const cores = coreMeter();
  await Bun.sleep(500);
  const [{ busy }, startedAt] = [cores(), Bun.nanoseconds()];
  // An experiment may slow `performance.now`.
  const elapsed = (): number => Math.round((Bun.nanoseconds() - startedAt) / 1e9);
  const say = (line: string): void => progress(`  ${String(elapsed()).padStart(4)} s  ${line}`);
  const experiment = all.find((one) => one.name === name)!;
  const data = await experiment.measure(
    settingsOf({ quick, scale, rounds, dir, command, against, say }),
  );
  await against?.[Symbol.asyncDispose]();
  const date = new Date().toISOString().slice(0, 10);
  saveRun(outOf(experiment), name, {
    date,
    ...conditions,
    busy,
    stolen: cores().stolen,
    seconds: elapsed(),
    data,
  });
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

function write(): Written[] {
  return [writePages(out, experiments, options.out ?? referenceFolder), writeSoaks(soaksOut, soaks)];
}

function select(): Experiment<unknown>[] {
  if (options.page) return [];
  progress("Building dist/carillon, unless it is up to date");
  const form = formOf(builtCommand());
  const chosen = all.filter(({ name }) => options.only.includes(name));
  const saved = options.resume ? chosen.filter((one) => isReusable(outOf(one), one, form)) : [];
  if (saved.length > 0) progress(`Keeping the results of ${saved.map(({ name }) => name).join(", ")}`);
  return chosen.filter((one) => !saved.includes(one));
}

async function main(): Promise<void> {
  const selected = select();
  // It may have to be built, which must not count towards an experiment's time limit.
  if (options.against !== undefined) await executableOf(options.against);
  const failed: string[] = [];
  for (const [index, { name, seconds }] of selected.entries()) {
    const usual = options.quick ? seconds.quick : seconds.full;
    progress(`[${index + 1}/${selected.length}] ${name}, usually ${usual} s`);
    const longer = Math.max(1, options.scale) * Math.max(1, options.rounds / (options.quick ? 1 : 3));
    const failure = await runChild(name, Math.ceil(usual * longer * 3 + 30));
    if (failure !== null) {
      failed.push(name);
      progress(`${name} failed: ${failure}. Its earlier results, if any, are kept.`);
    }
    // An interrupted run leaves pages that match the data.
    write();
  }
  const written = write();
  const problems = written.flatMap(({ problems }) => problems);
  console.log(`Wrote ${written.flatMap(({ paths }) => paths).join(", ")}`);
  for (const problem of problems) console.error(problem);
  if (problems.length > 0) process.exitCode = 1;
  if (failed.length === 0) return;
  console.error(
    `Some experiments failed. To repeat them, use the same flags with --only ${failed.join(",")}`,
  );
  process.exitCode = 1;
}

await (options.child === undefined ? main() : measure(options.child));
