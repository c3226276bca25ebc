/** Measures how many bugs that nobody chose are detected: it removes or inverts a random sample of guards. */
import { existsSync } from "node:fs";
import { relative, resolve } from "node:path";
import process from "node:process";
import { lastRelease } from "../../bench/compare/builds.ts";
import { anySeed, CommandLine, exit } from "../harness/arguments.ts";
import { root } from "../planted/tree.ts";
import { findings } from "../search/findings.ts";
import { tasksOf } from "../search/workers.ts";
import { recordBaseline } from "./baseline.ts";
import { SeedTrials } from "./by_seeds.ts";
import { tryTests } from "./by_tests.ts";
import { Copy } from "./copy.ts";
import { type Guard, idOf, type Mutant, mutations } from "./guard.ts";
import { componentOf, targetFor, testsNear } from "./nearest.ts";
import { redundant } from "./redundant.ts";
import { draw, guardsAt, guardsChanged } from "./selection.ts";
import type { Test } from "./test_run.ts";

const usage = `npm run guards -- [FOLDER|FILE|FILE:LINE…] [OPTIONS]

Removes or inverts a random sample of guards, one at a time, in a copy of the source. A guard is an "if" that leaves early.
A mutation is detected if a near test or an aimed seed of world fails with it and passes without it.

  --since REV      only guards that differ from this commit (default without paths: release ${lastRelease.version})
  --sample N       number of guards (default: 40)
  --from N         first seed, which also draws the sample (default: random, printed)
  --only KIND      remove or invert (default: half of the sample each)
  --tests A,B      these test files instead of the nearest
  --budget S       seconds of CPU time for the tests of one guard (default: 15)
  --seeds N        seeds for a guard that survives the tests (default: 3)
  --list           prints the sample, and runs nothing
  --unfired        prints all guards that no near test makes fire, and mutates nothing

Give a survivor a test, or a reason in tests/guards/redundant.ts.
Exit code: 1 if a survivor has no reason or something fails without a mutation, 2 for a usage error, and otherwise 0.`;

const commandLine: CommandLine = new CommandLine("try the guards", {
  values: ["since", "sample", "from", "only", "tests", "budget", "seeds"],
  flags: ["list", "unfired", "help"],
});
if (commandLine.has("help")) {
  console.log(usage);
  exit(0);
}
const from = commandLine.whole("from") ?? anySeed();
const size = commandLine.whole("sample") ?? 40;
const only = commandLine.oneOf("only", mutations);
const budgetMs = 1_000 * (commandLine.whole("budget") ?? 15);
const seeds = commandLine.whole("seeds") ?? 3;
const givenTests = commandLine.text("tests")?.split(",").map(fromRoot);
if (size === 0 || budgetMs === 0) commandLine.complain("--sample and --budget must be at least 1");
for (const file of givenTests ?? []) {
  if (!/^tests\/.*\.test\.ts$/.test(file) || !existsSync(resolve(root, file))) {
    commandLine.complain(`"${file}" is no test file`);
  }
}

const guards = select();
const mutants = draw(guards, { size, seed: from, only });
if (!commandLine.has("unfired")) {
  console.log(`${mutants.length} of ${guards.length} guards, drawn with --from ${from}`);
}
if (commandLine.has("list") || guards.length === 0) {
  for (const { guard, mutation } of mutants) console.log(`${mutation} ${describe(guard)}`);
  exit(0);
}

const copy = new Copy(root, [...new Set(guards.map(({ path }) => path))]);
process.on("exit", () => copy[Symbol.dispose]());
for (const signal of ["SIGINT", "SIGTERM"] as const) process.on(signal, () => exit(1));
const examined = commandLine.has("unfired") ? guards : mutants.map(({ guard }) => guard);
const components = new Set(examined.map(({ path }) => componentOf(path)));
const nearest = new Map([...components].map((name) => [name, givenTests ?? testsNear(copy, name)]));
const files = [...new Set([...nearest.values()].flat())].sort();
console.log(`recording which guards the tests of ${files.length} files hit`);
const baseline = await recordBaseline(copy, files);
console.log(`${baseline.passed.length} tests pass without a mutation [${secondsSince(0)} s]`);
for (const test of baseline.broken) console.log(`(fail) without a mutation: ${test}`);
const failures = commandLine.has("unfired") ? printUnfired() : await tryAll();
exit(failures + baseline.broken.length === 0 ? 0 : 1);

/** npm runs scripts in the root, and names the caller's folder in INIT_CWD. A path may be relative to either. */
function fromRoot(path: string): string {
  const typed = resolve(process.env["INIT_CWD"] ?? ".", path);
  const isNear = typed.startsWith(root) && existsSync(typed.replace(/:\d+$/, ""));
  return relative(root, isNear ? typed : resolve(root, path)) || ".";
}

function select(): Guard[] {
  const since = commandLine.text("since");
  try {
    if (commandLine.words.length === 0) return guardsChanged(root, since ?? lastRelease.commit);
    const changed = since === null ? null : new Set(guardsChanged(root, since).map(idOf));
    return guardsAt(root, commandLine.words.map(fromRoot)).filter((guard) =>
      changed?.has(idOf(guard)) ?? true
    );
  } catch (error) {
    return commandLine.complain((error as Error).message);
  }
}

function printUnfired(): number {
  const fired = new Set(baseline.passed.flatMap(({ hits }) => hits.remove));
  const unfired = guards.filter((guard) => !fired.has(idOf(guard)));
  for (const guard of unfired) console.log(describe(guard));
  console.log(`never fired: ${share(unfired.length, guards.length)}`);
  return 0;
}

/** Returns the number of failures. */
async function tryAll(): Promise<number> {
  const trials = new SeedTrials(copy, findings);
  const survivors: Mutant[] = [];
  for (const mutant of mutants) if (!await isDetected(mutant, trials)) survivors.push(mutant);
  for (const command of trials.broken) console.log(`(fail) without a mutation: ${command}`);
  console.log(`\ndetected: ${share(mutants.length - survivors.length, mutants.length)}`);
  for (const [mutation, tried] of Map.groupBy(mutants, ({ mutation }) => mutation)) {
    console.log(
      `  ${mutation}: ${share(tried.filter((one) => !survivors.includes(one)).length, tried.length)}`,
    );
  }
  const open = survivors.filter((mutant) => reasonFor(mutant) === undefined).length;
  console.log(`survived: ${survivors.length - open} redundant, ${open} without a reason`);
  console.log(`${secondsSince(0)} s of CPU time`);
  return open + trials.broken.length;
}

async function isDetected(mutant: Mutant, trials: SeedTrials): Promise<boolean> {
  const { guard, mutation } = mutant;
  const beganMs = copy.cpuMs;
  const isNear = ({ file }: Test): boolean => nearest.get(componentOf(guard.path))!.includes(file);
  const byTests = await tryTests(copy, mutant, baseline.passed.filter(isNear), budgetMs);
  const tasks = byTests.detectedBy === null ? [...tasksOf(targetFor(guard.path), from, seeds)] : [];
  const bySeeds = await trials.try(mutant, tasks);
  const detectedBy = byTests.detectedBy ?? bySeeds.detectedBy;
  const reason = reasonFor(mutant);
  const title = `${mutation} ${describe(guard)} [${secondsSince(beganMs)} s]`;
  if (detectedBy !== null) {
    console.log(`(detected) ${title}\n    by ${detectedBy}`);
    if (reason !== undefined) console.log("    so delete its entry in tests/guards/redundant.ts");
    return true;
  }
  const flags = ["tests", "budget", "seeds"].filter((name) => commandLine.text(name) !== null)
    .map((name) => ` --${name} ${commandLine.text(name)}`).join("");
  console.log([
    `(survived) ${title}`,
    `hit by ${byTests.hitting} tests, of which ${byTests.tried} ran, and by ${bySeeds.hitting} of ${seeds} seeds`,
    reason === undefined ? `key: ${JSON.stringify(guard.key)}` : `redundant: ${reason}`,
    `to retry: npm run guards -- ${guard.path}:${guard.line} --only ${mutation} --from ${from}${flags}`,
  ].join("\n    "));
  return false;
}

/** That a guard is redundant does not make its opposite harmless. */
function reasonFor({ guard, mutation }: Mutant): string | undefined {
  return mutation === "remove" ? redundant[guard.key] : undefined;
}

function describe({ path, line, condition }: Guard): string {
  return `${path}:${line} if (${condition})`;
}

function share(part: number, whole: number): string {
  return `${part} of ${whole} (${Math.round(100 * part / whole)} %)`;
}

function secondsSince(cpuMs: number): number {
  return Math.round((copy.cpuMs - cpuMs) / 1_000);
}
