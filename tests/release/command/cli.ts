/** `npm run test:release`: the checks for which CI has no time. See docs/design/testing.md. */
import { existsSync } from "node:fs";
import { availableParallelism } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { didYouMean } from "../../../edge/util/suggest.ts";
import { CommandLine, exit } from "../../harness/arguments.ts";
import { Checkout } from "./inputs.ts";
import { Passes } from "./passes.ts";
import { execute, ReleaseRun, type Status } from "./run.ts";
import { build, environmentOf, stepsOf } from "./steps.ts";

const usage = `npm run test:release -- [STEP…] [OPTIONS]

Runs the steps that have not passed with their present inputs, and records each pass in .checks/release.
You can stop it at any time. It needs an idle machine with the programs of .ci/install.sh.

  STEP        only this step. A first word, such as chaos, means all steps that begin with it
  --dry-run   lists the steps, and which of them are stale
  --inputs    lists the files that the steps depend on
  --again     also runs the steps that have passed. The search keeps its seeds in .checks/search

Exit code: 0 if all steps have passed, 1 if one has failed or is still stale, 2 for a usage error. A listing exits with 0.`;

const commandLine: CommandLine = new CommandLine("check the release", {
  values: [],
  flags: ["dry-run", "inputs", "again", "help"],
});
if (commandLine.has("help")) {
  console.log(usage);
  exit(0);
}
const root = join(import.meta.dir, "../../..");
if (!existsSync(join(root, ".git"))) commandLine.complain("it needs the git history. Run it in a clone");
const checkout = new Checkout(root);
const names = selected(stepsOf(checkout).map(({ name }) => name));
const run = new ReleaseRun(checkout, {
  steps: () => stepsOf(checkout),
  build,
  environment: environmentOf(root),
  execute,
  cores: availableParallelism(),
});

if (commandLine.has("inputs")) {
  const steps = stepsOf(checkout).filter(({ name }) => names.includes(name));
  console.log([...new Set(steps.flatMap((step) => checkout.inputsOf(step)))].sort().join("\n"));
} else if (commandLine.has("dry-run")) {
  const stale = list();
  console.log(`\n${stale.length} of ${names.length} steps are stale${estimate(stale)}`);
} else {
  using _ = lock();
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, onStop);
  if (commandLine.has("again")) run.forget(names);
  await run.run(names);
  console.log("\n=== the steps");
  const open = list().map(({ name }) => name);
  if (open.length > 0) {
    console.log(`\nTo repeat what has not passed: npm run test:release -- ${open.join(" ")}`);
  }
  console.log(`\n${names.length - open.length} passed, ${open.length} failed`);
  process.exitCode = open.length === 0 ? 0 : 1;
}

function selected(all: readonly string[]): readonly string[] {
  const { words } = commandLine;
  const means = (word: string, name: string): boolean => `${name}-`.startsWith(`${word}-`);
  for (const word of words) {
    if (all.some((name) => means(word, name))) continue;
    const known = [...all, ...all.map((name) => name.split("-")[0]!)];
    const advice = didYouMean(word, known) || ". To list the steps: npm run test:release -- --dry-run";
    commandLine.complain(`there is no step "${word}"${advice}`);
  }
  return words.length === 0 ? all : all.filter((name) => words.some((word) => means(word, name)));
}

function lock(): Disposable {
  if (process.platform !== "linux") {
    commandLine.complain("its steps need Linux. Use a virtual machine with Debian");
  }
  try {
    return new Passes(root).lock();
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException;
    commandLine.complain(code === undefined ? message : `${message}. Make .checks writable, or delete it`);
  }
}

/** Prints the selected steps, and returns those that have not passed. */
function list(): Status[] {
  const statuses = run.statuses().filter(({ name }) => names.includes(name));
  for (const { name, state, pass } of statuses) {
    const last = pass === null
      ? ""
      : `${String(pass.seconds).padStart(4)} s  last passed ${pass.at.slice(0, 16)}Z`;
    console.log(`${state.padEnd(7)} ${name.padEnd(20)} ${last}`.trimEnd());
  }
  return statuses.filter(({ state }) => state !== "passed");
}

function estimate(stale: readonly Status[]): string {
  const known = stale.flatMap(({ pass }) => pass?.seconds ?? []);
  const minutes = Math.ceil(known.reduce((sum, seconds) => sum + seconds, 0) / 60);
  return known.length === 0 ? "" : `. ${known.length} of them have passed before, in ${minutes} min`;
}

function onStop(): never {
  const words = commandLine.words.length === 0 ? "" : ` -- ${commandLine.words.join(" ")}`;
  console.error(`\nStopped. The passes so far are recorded. To resume: npm run test:release${words}`);
  return exit(130);
}
