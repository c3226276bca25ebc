/** What the gate and the search share: their options, and a run of all simulators. */
import { availableParallelism } from "node:os";
import { CommandLine, exit } from "../harness/arguments.ts";
import { compiled } from "../harness/compile.ts";
import { allRules } from "../planted/bugs.ts";
import { contentSeed } from "./content.ts";
import { findings } from "./findings.ts";
import { conclude, judge, type Quota } from "./verdict.ts";
import { fromSource, workerScript } from "./workers.ts";

export interface Options {
  readonly times: number;
  readonly from: number | null;
  readonly workers: number;
  readonly planted: string | null;
}

/** Exits for `--help` and for a usage error. */
export function readOptions(name: "gate" | "search", summary: string): Options {
  const usage = `npm run ${name} -- [OPTIONS]

${summary}

  --times N        N times as many seeds
  --from N         first seed (default: derived from the code of the product and the simulators)
  --workers N      number of processes (default: one for each core)
  --planted RULE   switches on this bug of tests/planted

A failure that matches an entry of tests/search/findings.ts is printed as open, and fails no check.
Exit code: 0 if every check passed, 1 if one failed, 2 for a usage error.`;
  const commandLine = new CommandLine(`run the ${name}`, {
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
  return { times, workers, from: commandLine.whole("from"), planted: commandLine.oneOf("planted", allRules) };
}

/** Returns the exit code. A seed or a scenario must reach each of the `marks`. */
export async function runQuotas(
  quotas: readonly Quota[],
  marks: readonly string[],
  { times, from, workers, planted }: Options,
): Promise<number> {
  console.log("Compiling the simulators, which takes about a minute after a change.");
  return conclude(
    await judge({
      quotas: quotas.map((quota) => ({
        ...quota,
        seeds: quota.seeds * times,
        from: from ?? contentSeed(quota.simulator),
      })),
      compiled: { command: await compiled(workerScript), workers },
      source: { command: fromSource, workers },
      findings,
      marks,
      replayFlags: planted === null ? [] : [`--planted ${planted}`],
    }),
  );
}
