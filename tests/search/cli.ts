/** Searches with one simulator, or replays one seed. */
import process from "node:process";
import { anySeed, CommandLine, exit } from "../harness/arguments.ts";
import { compiled } from "../harness/compile.ts";
import { allRules } from "../planted/bugs.ts";
import { rerunPlanted } from "../planted/copy.ts";
import { featureNames } from "../world/features/all.ts";
import { findings } from "./findings.ts";
import { Report, reportMarks } from "./report.ts";
import { commandOf, readTarget, targetFlags } from "./target.ts";
import { fromSource, runTasks, tasksOf, workerScript } from "./workers.ts";

const usage = `npm run world|sim|regions|leases|bank -- [OPTIONS]

  --seeds N         number of seeds (default: 100)
  --from N          first seed (default: random, printed)
  --seed N          one seed
  --trace           prints the events of a run of world, sim or bank
  --keep-going      continues after a violation
  --workers N       number of processes (default: 1)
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
  --shrink          reduces a failing seed to the faults and orders that it needs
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
  values: [...targetFlags.values, "seed", "seeds", "from", "workers", "planted"],
  flags: [...targetFlags.flags, ...runFlags, "help"],
});
if (commandLine.has("help")) {
  console.log(usage);
  exit(0);
}
const target = readTarget(commandLine);
const planted = commandLine.oneOf("planted", allRules);
const seed = commandLine.whole("seed");
const from = seed ?? commandLine.whole("from") ?? anySeed();
const seeds = seed === null ? commandLine.whole("seeds") ?? 100 : 1;
const workers = commandLine.whole("workers") ?? 1;
if (seeds === 0 || workers === 0) commandLine.complain("--seeds and --workers must be at least 1");
if (seed !== null && (commandLine.text("seeds") ?? commandLine.text("from")) !== null) {
  commandLine.complain("--seed runs one seed. For several, use --from and --seeds");
}
if (commandLine.has("shrink") && target.simulator !== "world") {
  commandLine.complain(`${target.simulator} has no --shrink`);
}
exit(await rerunPlanted(planted, "tests/search/cli.ts") ?? await search());

async function search(): Promise<number> {
  const command = commandLine.has("compiled") ? await compiled(workerScript) : fromSource;
  const plantedFlags = planted === null ? [] : [`--planted ${planted}`];
  const report = new Report(target.simulator, findings, plantedFlags);
  const [trace, shrink] = [commandLine.has("trace"), commandLine.has("shrink")];
  const tasks = tasksOf(target, from, seeds).map((task) => ({ ...task, trace, shrink }));
  const finished = new Set<number>();
  const conclude = (): number => {
    let next = from;
    while (finished.has(next)) next++;
    const left = from + seeds - next;
    report.printCoverage();
    // After an early stop, the long list of marks would only hide the violation.
    if (seeds > 1 && left === 0) reportMarks([report]);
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
    report.add(result);
    finished.add(result.task.seed);
    if (seeds === 1 && result.digest !== undefined) console.log(`digest: ${result.digest}`);
    return report.failedSeeds.length === 0 || commandLine.has("keep-going");
  });
  return conclude();
}
