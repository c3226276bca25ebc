/** CI's search: a fixed number of seeds of every simulator, derived from the code. */
import { availableParallelism } from "node:os";
import { CommandLine, exit } from "../harness/arguments.ts";
import { compiled } from "../harness/compile.ts";
import { allRules } from "../planted/bugs.ts";
import { rerunPlanted } from "../planted/copy.ts";
import { contentSeed } from "./content.ts";
import { findings } from "./findings.ts";
import { declaredMarks } from "./marks.ts";
import { quotas } from "./quotas.ts";
import { conclude, judge } from "./verdict.ts";
import { fromSource, workerScript } from "./workers.ts";

const usage = `npm run search -- [OPTIONS]

  --times N        N times as many seeds
  --from N         first seed (default: derived from the code of the product and the simulators)
  --workers N      number of processes (default: one for each core)
  --planted RULE   switches on this bug of tests/planted

Exit code: 0 if every check passed, 1 if one failed, 2 for a usage error.`;

const commandLine = new CommandLine("search", {
  values: ["times", "from", "workers", "planted"],
  flags: ["help"],
});
if (commandLine.has("help")) {
  console.log(usage);
  exit(0);
}
if (commandLine.words.length > 0) commandLine.complain(`it takes only options:\n${usage}`);
const times = commandLine.whole("times") ?? 1;
const workers = commandLine.whole("workers") ?? availableParallelism();
if (times === 0 || workers === 0) commandLine.complain("--times and --workers must be at least 1");
const planted = commandLine.oneOf("planted", allRules);
exit(await rerunPlanted(planted, "tests/search/all.ts") ?? await search());

async function search(): Promise<number> {
  const verdict = await judge({
    quotas: quotas.map((quota) => ({
      ...quota,
      seeds: quota.seeds * times,
      from: commandLine.whole("from") ?? contentSeed(quota.simulator),
    })),
    compiled: { command: await compiled(workerScript), workers },
    source: { command: fromSource, workers },
    findings,
    marks: declaredMarks(),
    replayFlags: planted === null ? [] : [`--planted ${planted}`],
  });
  return conclude(verdict);
}
