/** Tries the planted bugs. If nothing detects one, its rule is unnecessary or untested. */
import { basename, join, relative } from "node:path";
import process from "node:process";
import { didYouMean } from "../../edge/util/suggest.ts";
import { isAheadOfTime } from "../../tools/compiler.ts";
import { anySeed, CommandLine, exit } from "../harness/arguments.ts";
import { compiled } from "../harness/compile.ts";
import { commandOf, simulators } from "../search/target.ts";
import { tasksOf, workerScript } from "../search/workers.ts";
import { Prng } from "../sim/prng.ts";
import {
  allRules,
  type Bug,
  type BySeeds,
  type ByTest,
  readBug,
  type Verdict,
  writeSeedsMax,
} from "./bugs.ts";
import { compileTests } from "./compiled_tests.ts";
import { TestTrials } from "./scenarios.ts";
import { seedsNeeded, type Tally, targetOf, trySeeds } from "./seeds.ts";
import { root, updateTree } from "./tree.ts";

const usage = `npm run planted -- [RULE…] [OPTIONS]

Tries each bug with the test that its patch names, or with fresh seeds up to its stated number.
A bug is found if a test or seed fails with it and passes without it.

  --only KIND        the bugs of test, ${simulators.join(", ")}
  --sample FRACTION  a random share of the bugs, such as 0.1
  --from N           first seed, which also draws the sample (default: random, printed)
  --workers N        bugs tried in parallel (default: 1)
  --source           compiles neither simulators nor tests, which is faster for a few seeds
  --measure          estimates the rates of the bugs that seeds find, and prints the number of seeds to state
    --hits N         ends a measurement after this many detections (default: 4)
    --budget S       or after this many seconds of CPU time (default: 30)
    --write          stores the numbers in the patches

Exit code: 0 if all were found, 1 if one was not or a seed failed without any, 2 for a usage error.`;

/** A measurement normally ends earlier, by its hits or its budget. */
const measuredSeedsMax = 100_000;
/** An estimate of the trials that repay the compilation. */
const compiledTrialsMin = 40;

const commandLine: CommandLine = new CommandLine("try the planted bugs", {
  values: ["only", "sample", "from", "workers", "hits", "budget"],
  flags: ["source", "measure", "write", "help"],
});
if (commandLine.has("help")) {
  console.log(usage);
  exit(0);
}
const from = commandLine.whole("from") ?? anySeed();
const workers = commandLine.whole("workers") ?? 1;
const isMeasuring = commandLine.has("measure");
const hitsWanted = commandLine.whole("hits") ?? 4;
const budgetMs = 1_000 * (commandLine.whole("budget") ?? 30);
if (workers === 0 || hitsWanted < 2) {
  commandLine.complain("--workers must be at least 1, and --hits at least 2");
}
if (commandLine.has("write") && !isMeasuring) commandLine.complain("--write needs --measure");

const allBugs = allRules.map(readBug);
const bugs = select();
const tree = updateTree(allBugs);
const tests = new TestTrials(tree.folder);
const compiledTests = await compileTrials();
const script = join(tree.folder, relative(root, workerScript));
const isCompiled = !commandLine.has("source") && bugs.some(({ foundBy }) => foundBy.kind === "seeds");
const worker = isCompiled ? await compiled(script) : [process.execPath, script];
/** The commands of the seeds that have found a real bug. */
const realFailures = new Set<string>();
exit(await tryAll());

function select(): Bug[] {
  const words = commandLine.words.map((word) => basename(word, ".patch"));
  const unknown = words.find((name) => !allRules.includes(name));
  if (unknown !== undefined) {
    commandLine.complain(`there is no file tests/planted/${unknown}.patch${didYouMean(unknown, allRules)}`);
  }
  const only = commandLine.oneOf("only", ["test", ...simulators]);
  const share = Number(commandLine.text("sample") ?? 1);
  if (!(share > 0 && share <= 1)) commandLine.complain("--sample needs a number above 0 and at most 1");
  const matching = allBugs
    .filter(({ rule }) => words.length === 0 || words.includes(rule))
    .filter(({ foundBy }) => only === null || only === (foundBy.kind === "test" ? "test" : foundBy.args[0]))
    .filter(({ foundBy }) => !isMeasuring || foundBy.kind === "seeds");
  if (matching.length === 0) {
    commandLine.complain(`no bug ${isMeasuring ? "that seeds find " : ""}matches these arguments`);
  }
  const drawn = new Prng(from).sample(matching, Math.ceil(share * matching.length));
  return matching.filter((bug) => drawn.includes(bug));
}

async function compileTrials(): Promise<TestTrials | null> {
  const files = bugs.flatMap(({ foundBy }) => foundBy.kind === "test" ? [foundBy.file] : []);
  if (files.length < compiledTrialsMin || commandLine.has("source") || !isAheadOfTime()) return null;
  console.log("Compiling the tests, which takes a minute or two.");
  return new TestTrials(tree.folder, undefined, await compileTests(tree.folder, [...new Set(files)]));
}

async function tryAll(): Promise<number> {
  console.log(`${bugs.length} of ${allBugs.length} planted bugs, seeds from ${from}`);
  const waiting = bugs.values();
  const missed: string[] = [];
  let totalMs = 0;
  const lane = async (): Promise<void> => {
    for (const bug of waiting) {
      const { isFound, detail, cpuMs } = await tryBug(bug).catch((error: Error): Verdict => ({
        isFound: false,
        detail: error.message,
        cpuMs: 0,
      }));
      if (!isFound) missed.push(bug.rule);
      totalMs += cpuMs;
      console.log(`(${isFound ? "pass" : "fail"}) ${bug.rule} [${(cpuMs / 1_000).toFixed(1)} s] ${detail}`);
    }
  };
  await Promise.all(Array.from({ length: workers }, lane));
  console.log(`\n${Math.round(totalMs / 1_000)} s of CPU time`);
  const repeated = [
    ...missed,
    ...commandLine.has("source") ? ["--source"] : [],
    ...isMeasuring ? [`--measure --hits ${hitsWanted} --budget ${budgetMs / 1_000}`] : [],
  ];
  if (missed.length > 0) console.log(`to repeat: npm run planted -- ${repeated.join(" ")} --from ${from}`);
  for (const command of realFailures) console.log(`(fail) without a planted bug: ${command}`);
  const failed = missed.length + realFailures.size;
  console.log(`${bugs.length - missed.length} passed, ${failed} failed`);
  return failed === 0 ? 0 : 1;
}

async function tryBug({ rule, foundBy }: Bug): Promise<Verdict> {
  if (tree.errors.has(rule)) throw new Error(tree.errors.get(rule));
  if (foundBy.kind === "test") return await tryTest(rule, foundBy);
  return await (isMeasuring ? measure : find)(rule, foundBy);
}

async function tryTest(rule: string, foundBy: ByTest): Promise<Verdict> {
  const first = await compiledTests?.try(rule, foundBy);
  if (first?.isFound) return first;
  // Short tests need not work when compiled.
  const verdict = await tests.try(rule, foundBy);
  return { ...verdict, cpuMs: verdict.cpuMs + (first?.cpuMs ?? 0) };
}

async function find(rule: string, foundBy: BySeeds): Promise<Verdict> {
  const { hits: [hit], seeds, cpuMs } = await runSeeds(rule, foundBy, ({ hits }) => hits.length > 0);
  const result = hit === undefined ? "not found" : `seed ${hit.task.seed} violates "${hit.failure!.check}"`;
  const detail = `${foundBy.args.join(" ")}: ${result}, after ${seeds} of ${foundBy.seedsMax} seeds`;
  return { isFound: hit !== undefined, detail, cpuMs };
}

async function measure(rule: string, foundBy: BySeeds): Promise<Verdict> {
  const { hits, seeds, cpuMs } = await runSeeds(
    rule,
    { ...foundBy, seedsMax: measuredSeedsMax },
    // A worker that crashes reports no CPU time.
    ({ hits, violations, cpuMs }) =>
      hits.length >= hitsWanted || cpuMs >= budgetMs || violations.length >= foundBy.seedsMax,
  );
  const checks = new Set(hits.map(({ failure }) => failure!.check));
  const rate = `${hits.length} of ${seeds} seeds (${[...checks].join(", ") || "no violation"})`;
  if (hits.length < 2) {
    return { isFound: false, detail: `${rate}: narrow the flags, or write a scenario`, cpuMs };
  }
  const seedsMax = seedsNeeded({ hits: hits.length, seeds });
  if (commandLine.has("write")) writeSeedsMax(rule, seedsMax);
  return {
    isFound: true,
    detail: `${rate}; found by: ${foundBy.args.join(" ")} within ${seedsMax} seeds`,
    cpuMs,
  };
}

async function runSeeds(rule: string, foundBy: BySeeds, isEnough: (tally: Tally) => boolean): Promise<Tally> {
  const tally = await trySeeds(worker, rule, tasksOf(targetOf(foundBy), from, foundBy.seedsMax), isEnough);
  for (const { task, failure } of tally.violations) {
    const command = commandOf(task.target, `--seed ${task.seed}`);
    realFailures.add(command);
    console.log(`violates "${failure!.check}" without a planted bug: ${command}`);
  }
  return tally;
}
