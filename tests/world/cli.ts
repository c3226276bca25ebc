/**
 * `bun tests/world/cli.ts --seeds 1000` runs the whole-node simulator; `--seed N --trace` replays one seed.
 *
 *   --seed N          one seed
 *   --seeds N         number of seeds (default: 100)
 *   --from N          first seed (default: random, printed)
 *   --seconds S       virtual seconds with faults per seed (default: 2 to 6, drawn)
 *   --long            two minutes (or --seconds) per seed: bursts of calls and faults, idle in between
 *   --link DRIVER     h2, udp or auto (default: drawn)
 *   --aim NAME        targets one kind of fault (see aims.ts); `each` takes turns through all of them
 *   --planted RULE    applies this patch of tests/planted: a violation is expected
 *   --trace           prints the events of the run
 *   --shrink          reduces a failing seed to a minimal set of faults
 *   --keep-going      continues after a failing seed
 *   --workers N       number of processes (default: 1)
 *   --compiled        compiles the simulator first, which takes ten seconds and makes seeds two to three times as fast
 *
 * On SIGINT or SIGTERM it finishes the seeds in progress, and prints its results and the options to resume.
 *
 * Exit code: 0 if no seed failed, 1 if one did, 2 for a usage error.
 */
import type { LinkDriver } from "../../edge/network/link/open.ts";
import { anySeed, CommandLine, exit } from "../harness/arguments.ts";
import { allRules } from "../planted/bugs.ts";
import { rerunPlanted } from "../planted/copy.ts";
import { type Aim, aims } from "./aims.ts";
import { coverageLines } from "./buggify.ts";
import { rerunCompiled } from "./compile.ts";
import { coverageReport } from "./coverage.ts";
import { optionsOf, type PlanSpec } from "./plan_shape.ts";
import { describeFault } from "./fault.ts";
import { drawPlan } from "./plan.ts";
import { flagsOf, type Outcome, replay, runPlan } from "./run.ts";
import { shrink } from "./shrink.ts";
import { isWorker, runSeeds, serveSeeds } from "./workers.ts";

interface Options extends PlanSpec {
  readonly seed: number | null;
  readonly planted: string | null;
  readonly seeds: number;
  readonly from: number;
  readonly workers: number;
  readonly trace: boolean;
  readonly shrink: boolean;
  readonly keepGoing: boolean;
  readonly compiled: boolean;
}

const drivers: readonly LinkDriver[] = ["h2", "udp", "auto"];
const tellEveryMs = 10_000;

function parse(): Options {
  const commandLine = new CommandLine("simulate", {
    values: ["seed", "seeds", "from", "seconds", "link", "aim", "planted", "workers"],
    flags: ["long", "trace", "shrink", "keep-going", "compiled"],
  });
  if (commandLine.words.length > 0) commandLine.complain(`what is ${JSON.stringify(commandLine.words[0])}?`);
  return {
    seed: commandLine.whole("seed"),
    seeds: commandLine.whole("seeds") ?? 100,
    from: commandLine.whole("from") ?? anySeed(),
    seconds: commandLine.whole("seconds"),
    workers: Math.max(1, commandLine.whole("workers") ?? 1),
    long: commandLine.has("long"),
    link: commandLine.oneOf("link", drivers),
    aim: commandLine.oneOf("aim", [...Object.keys(aims) as Aim[], "each" as const]),
    planted: commandLine.oneOf("planted", allRules),
    trace: commandLine.has("trace"),
    shrink: commandLine.has("shrink"),
    keepGoing: commandLine.has("keep-going"),
    compiled: commandLine.has("compiled"),
  };
}

async function report(outcome: Outcome, options: Options): Promise<void> {
  const { failure, seed } = outcome;
  if (failure === null) return;
  console.log(`\nseed ${seed} violates "${failure.check}": ${failure.message}`);
  if (failure.check === "exception" || failure.check === "assertion") console.log(failure.stack);
  console.log(
    `replay: ${replay({ ...outcome, flags: flagsOf(optionsOf(options, seed)) })}${
      options.planted === null ? "" : ` --planted ${options.planted}`
    }`,
  );
  if (!options.shrink) return;
  const shrunk = await shrink(drawPlan(seed, optionsOf(options, seed)), failure.check);
  console.log(`${shrunk.faults.length} faults are enough, after ${shrunk.runs} runs:`);
  for (const fault of shrunk.faults) console.log(describeFault(fault));
  console.log(`${shrunk.failure.check}: ${shrunk.failure.message}`);
}

async function one(options: Options, seed: number): Promise<number> {
  const plan = drawPlan(seed, optionsOf(options, seed));
  if (options.trace) { for (const fault of plan.faults) console.log(describeFault(fault)); }
  const outcome = await runPlan(plan, options.trace ? console.log : null);
  await report(outcome, options);
  console.log(
    `seed ${seed}: ${outcome.failure === null ? "no violation" : "VIOLATION"}, digest ${outcome.digest}`,
  );
  for (const line of coverageReport(outcome.counts)) console.log(line);
  return outcome.failure === null ? 0 : 1;
}

async function many(options: Options): Promise<number> {
  console.log(
    `seeds ${options.from} … ${options.from + options.seeds - 1}${
      options.planted === null ? "" : `, without ${options.planted}`
    }`,
  );
  const began = performance.now();
  let told = began;
  const totals: Record<string, number> = {};
  const seedsWith: Record<string, number> = {};
  const failed: Outcome[] = [];
  let done = 0;
  const speed = (): string => {
    const ms = performance.now() - began;
    return `${(done / ms * 1_000).toFixed(1)} seeds/s, ${
      ((totals["virtualMs"] ?? 0) / ms).toFixed(0)
    } times real time`;
  };
  let asked = false;
  for (const signal of ["SIGINT", "SIGTERM"] as const) process.once(signal, () => asked = true);
  await runSeeds(
    { ...options, spec: options },
    () => !asked && (options.keepGoing || failed.length === 0),
    async (outcome) => {
      done++;
      for (const [name, value] of Object.entries(outcome.counts)) {
        totals[name] = (totals[name] ?? 0) + value;
        seedsWith[name] = (seedsWith[name] ?? 0) + Math.sign(value);
      }
      if (outcome.failure !== null) {
        failed.push(outcome);
        await report(outcome, options);
      }
      if (performance.now() - told < tellEveryMs) return;
      told = performance.now();
      console.log(
        `${done} of ${options.seeds}, ${speed()}, ${totals["calls"]} calls, ${failed.length} failed`,
      );
    },
  );
  console.log(
    `\n${done} seeds, ${speed()}, ${failed.length} failed${
      failed.length > 0 ? `: ${failed.map(({ seed }) => seed).join(" ")}` : ""
    }`,
  );
  if (done < options.seeds) {
    console.log(`to resume: --from ${options.from + done} --seeds ${options.seeds - done}`);
  }
  console.log("\nWhat the seeds have covered, and in parentheses how many of them:");
  for (const line of [...coverageReport(totals, seedsWith), ...coverageLines()]) console.log(line);
  return failed.length === 0 ? 0 : 1;
}

async function main(options: Options): Promise<number> {
  const code = await rerunPlanted(options.planted, "tests/world/cli.ts");
  if (code !== null) return code;
  if (options.compiled) return await rerunCompiled();
  return await (options.seed === null ? many(options) : one(options, options.seed));
}

if (isWorker) serveSeeds();
else exit(await main(parse()));
