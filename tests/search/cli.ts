/** Searches with one simulator, or replays one seed. */
import { readFileSync } from "node:fs";
import { availableParallelism } from "node:os";
import { resolve } from "node:path";
import process from "node:process";
import { decodeText } from "../../edge/util/text.ts";
import { anySeed, CommandLine, exit } from "../harness/arguments.ts";
import { compiled } from "../harness/compile.ts";
import { allRules } from "../planted/bugs.ts";
import { rerunPlanted } from "../planted/copy.ts";
import { featureNames } from "../world/features/all.ts";
import { parsePlan } from "../world/saved_plan.ts";
import { findings } from "./findings.ts";
import { Report, reportMarks } from "./report.ts";
import { freeName, writePlan } from "./report_file.ts";
import { shrinkWith } from "./shrinking.ts";
import { commandOf, hasTrace, readTarget, type Target, targetFlags } from "./target.ts";
import { planOf, type Task } from "./task.ts";
import { fromSource, type Result, runTasks, tasksOf, workerScript } from "./workers.ts";

const usage = `npm run world|sim|regions|leases|bank -- [OPTIONS]

A violation writes a report to .checks/reports, and so does a single seed.

  --seeds N         number of seeds (default: 100)
  --from N          first seed (default: random, printed)
  --seed N          one seed
  --trace           prints the events of a run of world, sim or bank
  --keep-going      continues after a violation
  --workers N       number of processes (default: 1; with --shrink, one for each core)
  --compiled        compiles the simulators first, which pays from about twenty seeds on
  --planted RULE    switches on this bug of tests/planted
  --withdraw A,B    runs world or sim without these excuses of tests/search/excuses.ts

world:
  --with A,B        always draws these layouts, features or faults
  --only A,B        draws only these, and what they need
  --without A,B     never draws these
  --seconds S       virtual seconds with faults (default: drawn)
  --long            two minutes (or --seconds) of bursts and idle periods
  --link DRIVER     h2, udp or auto (default: drawn)
  --plan FILE       runs a saved plan with its own seed. --seeds, --from and --seed vary its timing
  --follow NAME     prints the life of one key, log, call (call-17), position or value through all nodes
  --shrink          reduces a failure to the features, workloads, faults, orders and settings that it needs
sim:
  --aim NAME        targets one kind of fault (default: drawn)
regions:
  --apart           no node has all groups (default: drawn)
  --crossing        hot keys, partial partitions and the checks of independence (default: drawn)

Layouts, features and faults: ${featureNames.join(", ")}

Ctrl-C stops at once, and prints the command that resumes.
Exit code: 0 if all seeds ran without a violation other than open findings, 2 for a usage error, and otherwise 1.`;

const runFlags = ["trace", "shrink", "keep-going", "compiled"];
const commandLine = new CommandLine("simulate", {
  lists: targetFlags.lists,
  values: [...targetFlags.values, "seed", "seeds", "from", "workers", "planted", "plan", "follow"],
  flags: [...targetFlags.flags, ...runFlags, "help"],
});
if (commandLine.has("help")) {
  console.log(usage);
  exit(0);
}
const drawn = readTarget(commandLine);
for (const flag of ["plan", "follow", "shrink"]) {
  const isGiven = commandLine.has(flag) || commandLine.text(flag) !== null;
  if (isGiven && drawn.simulator !== "world") commandLine.complain(`${drawn.simulator} has no --${flag}`);
}
if (commandLine.has("trace") && !hasTrace(drawn)) commandLine.complain(`${drawn.simulator} has no --trace`);
if (process.argv.filter((word) => /^--follow(=|$)/.test(word)).length > 1) {
  commandLine.complain("--follow is given twice. Run the command once for each name");
}
const saved = readPlan();
const target: Target = { ...drawn, ...saved && { plan: saved.file } };
const planted = commandLine.oneOf("planted", allRules);
const plantedFlags = planted === null ? [] : [`--planted ${planted}`];
const isRange = (commandLine.text("seeds") ?? commandLine.text("from")) !== null;
const seed = commandLine.whole("seed") ?? (isRange ? null : saved?.seed ?? null);
const from = seed ?? commandLine.whole("from") ?? saved?.seed ?? anySeed();
const seeds = seed === null ? commandLine.whole("seeds") ?? 100 : 1;
const workers = commandLine.whole("workers") ?? 1;
const follow = commandLine.text("follow");
if (seeds === 0 || workers === 0) commandLine.complain("--seeds and --workers must be at least 1");
if (seed !== null && isRange) {
  commandLine.complain("--seed runs one seed. For several, use --from and --seeds");
}
if (follow !== null && (seed === null || follow.trim() === "")) {
  commandLine.complain("--follow needs a name and one run, as in --seed 7 --follow call-1");
}
exit(await rerunPlanted(planted, "tests/search/cli.ts") ?? await search());

function readPlan(): { readonly file: string; readonly text: string; readonly seed: number } | null {
  const path = commandLine.text("plan");
  if (path === null) return null;
  const other = Object.keys(drawn).find((flag) => flag !== "simulator" && flag !== "withdraw");
  if (other !== undefined) {
    commandLine.complain(`--${other} draws a plan. Omit it, and edit the file of --plan`);
  }
  // npm runs its scripts in the project's root.
  const file = resolve(process.env["INIT_CWD"] ?? "", path);
  try {
    const decoded = decodeText(readFileSync(file));
    if ("problem" in decoded) throw new Error(decoded.problem);
    return { file, text: decoded.text, seed: parsePlan(decoded.text).seed };
  } catch (error) {
    const syntax = error instanceof SyntaxError
      ? ". JSON allows no comments, and no comma after the last item"
      : "";
    const advice = file.endsWith(".txt") ? ". Use the .json file beside the report" : syntax;
    return commandLine.complain(`the plan ${file} cannot be used: ${(error as Error).message}${advice}`);
  }
}

/** Saves the plan after each step, so that Ctrl-C loses nothing. */
async function shrink(command: readonly string[], { task, failure }: Result): Promise<void> {
  const pool = { command, workers: commandLine.whole("workers") ?? availableParallelism() };
  const name = freeName(`world-${task.seed}-shrunk`, null);
  const file = writePlan(planOf(task), name);
  const { simulator, withdraw } = target;
  const shrunkTarget: Target = { simulator, ...withdraw && { withdraw }, plan: file };
  console.log(`\nShrinking seed ${task.seed} into ${file}`);
  console.log(`After Ctrl-C, resume with: ${commandOf(shrunkTarget, ...plantedFlags, "--shrink")}`);
  let steps = 0;
  await shrinkWith(pool, task, failure!, (plan, progress) => {
    steps++;
    writePlan(plan, name);
    console.log(`It still fails with ${progress}.`);
  });
  console.log(`No ${steps > 0 ? "further " : ""}part can be removed without changing the failure.`);
  if (steps === 0) return;
  const shrunk: Task = {
    target: shrunkTarget,
    seed: task.seed,
    plan: readFileSync(file, "utf8"),
    records: "all",
  };
  await runTasks(pool, [shrunk], (result) => {
    new Report(simulator, findings, plantedFlags).add(result);
    return true;
  });
}

async function search(): Promise<number> {
  const command = commandLine.has("compiled") ? await compiled(workerScript) : fromSource;
  const report = new Report(target.simulator, findings, plantedFlags);
  const trace = commandLine.has("trace");
  const tasks = tasksOf(target, from, seeds).map((task): Task => ({
    ...task,
    ...saved && { plan: saved.text },
    ...follow !== null && { follow },
    records: seeds === 1 || trace ? "all" : "failures",
    trace,
  }));
  const failed: Result[] = [];
  let unfollowed: string | undefined;
  const finished = new Set<number>();
  const conclude = (): number => {
    let next = from;
    while (finished.has(next)) next++;
    const left = from + seeds - next;
    // One run or one plan covers little by design.
    const isSearch = seeds > 1 && saved === null;
    if (isSearch) report.printCoverage();
    // After an early stop, the long list of marks would only hide the violation.
    if (isSearch && left === 0) reportMarks([report]);
    console.log(report.summary());
    if (left > 0) {
      const flags = [
        ...plantedFlags,
        ...runFlags.filter((flag) => commandLine.has(flag)).map((flag) => `--${flag}`),
        ...workers > 1 ? [`--workers ${workers}`] : [],
      ];
      console.log(`to resume: ${commandOf(target, ...flags, `--from ${next} --seeds ${left}`)}`);
    }
    return report.failedSeeds.length === 0 && left === 0 ? 0 : 1;
  };
  for (const signal of ["SIGINT", "SIGTERM"] as const) process.on(signal, () => exit(conclude()));
  if (seed === null) console.log(`seeds ${from} to ${from + seeds - 1}`);
  await runTasks({ command, workers }, tasks, (result) => {
    const { followed = [] } = result;
    if ("problem" in followed) unfollowed = followed.problem;
    else if (followed.length > 0) console.log(followed.join("\n"));
    report.add(result);
    finished.add(result.task.seed);
    if (result.failure !== null) failed.push(result);
    else if (seeds === 1) report.save(result);
    if (seeds === 1 && result.digest !== undefined) console.log(`digest: ${result.digest}`);
    return report.failedSeeds.length === 0 || commandLine.has("keep-going");
  });
  if (commandLine.has("shrink")) {
    if (failed.length === 0) console.log("Nothing has failed, so there is nothing to shrink.");
    for (const result of failed) await shrink(command, result);
  }
  const code = conclude();
  if (unfollowed !== undefined) console.error(unfollowed);
  return unfollowed === undefined ? code : 2;
}
