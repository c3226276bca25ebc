/** What the gate and the search share: their options, and a run of all simulators. */
import { availableParallelism } from "node:os";
import { join } from "node:path";
import { CommandLine, exit } from "../harness/arguments.ts";
import { compiled, programKey } from "../harness/compile.ts";
import { allRules } from "../planted/bugs.ts";
import { contentSeed } from "./content.ts";
import { findings } from "./findings.ts";
import { SeedRecord } from "./record.ts";
import { checkout } from "./source.ts";
import { conclude, judge, type Quota } from "./verdict.ts";
import { fromSource, workerScript } from "./workers.ts";

export interface Options {
  readonly times: number;
  readonly from: number | null;
  readonly workers: number;
  readonly planted: string | null;
  readonly usesRecord: boolean;
  readonly isRelease: boolean;
  /** `--part K/N`, as a share of each quota. */
  readonly part: number | null;
}

const releaseUsage = `
  --release        the quotas of a release, towards which every recorded seed counts
  --part K/N       with --release: stops when K/N of each quota is on record, and checks only for violations`;

/** Exits for `--help` and for a usage error. */
export function readOptions(name: "gate" | "search", summary: string, args?: readonly string[]): Options {
  const isSearch = name === "search";
  const usage = `npm run ${name} -- [OPTIONS]

${summary}

  --times N        N times as many seeds
  --from N         first seed (default: derived from the code of the product and the simulators)
  --workers N      number of processes (default: one for each core)
  --planted RULE   switches on this bug of tests/planted${
    isSearch ? `, and uses no record${releaseUsage}` : ""
  }

A failure that matches an entry of tests/search/findings.ts is printed as open, and fails no check.
Exit code: 0 if every check passed, 1 if one failed, 2 for a usage error.`;
  const commandLine = new CommandLine(`run the ${name}`, {
    values: ["times", "from", "workers", "planted", ...isSearch ? ["part"] : []],
    flags: ["help", ...isSearch ? ["release"] : []],
  }, args);
  if (commandLine.has("help")) {
    console.log(usage);
    exit(0);
  }
  if (commandLine.words.length > 0) commandLine.complain(`it takes only options:\n${usage}`);
  const times = commandLine.whole("times") ?? 1;
  const workers = commandLine.whole("workers") ?? availableParallelism();
  if (times === 0 || workers === 0) commandLine.complain("--times and --workers must be at least 1");
  const planted = commandLine.oneOf("planted", allRules);
  const isRelease = commandLine.has("release");
  if (isRelease && planted !== null) {
    commandLine.complain("a release has no planted bug. Omit --release or --planted");
  }
  const usesRecord = isSearch && planted === null;
  return {
    times,
    workers,
    from: commandLine.whole("from"),
    planted,
    usesRecord,
    isRelease,
    part: readPart(commandLine),
  };
}

function readPart(commandLine: CommandLine): number | null {
  const text = commandLine.text("part");
  if (text === null) return null;
  if (!commandLine.has("release")) commandLine.complain("--part needs --release");
  const [, part, parts] = /^(\d+)\/(\d+)$/.exec(text) ?? [];
  const share = Number(part) / Number(parts);
  return share > 0 && share <= 1
    ? share
    : commandLine.complain("--part needs K/N with K from 1 to N, such as 3/8");
}

/** Returns the exit code. A seed or a scenario must reach each of the `marks`. */
export async function runQuotas(
  quotas: readonly Quota[],
  marks: readonly string[],
  { times, from, workers, planted, usesRecord, isRelease, part }: Options,
): Promise<number> {
  const record = usesRecord
    ? new SeedRecord(join(checkout, ".checks/search"), programKey(workerScript))
    : null;
  if (record !== null) console.log(`The outcomes for this source are recorded in ${record.file}`);
  return conclude(
    await judge({
      quotas: quotas.map((quota) => ({
        ...quota,
        seeds: Math.ceil(quota.seeds * times * (part ?? 1)),
        countsAll: isRelease,
        from: from ?? contentSeed(quota.simulator),
      })),
      compile: async () => ({ command: await compiled(workerScript), workers }),
      source: { command: fromSource, workers },
      findings,
      marks,
      ...record && { record },
      isPart: part !== null,
      replayFlags: planted === null ? [] : [`--planted ${planted}`],
    }),
  );
}
