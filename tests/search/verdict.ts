/** Runs a search with several simulators, and decides whether it passes. */
import { isDeepStrictEqual } from "node:util";
import { drawSeeds, type Wanted } from "./draw.ts";
import type { Finding } from "./finding.ts";
import type { SeedRecord } from "./record.ts";
import { Report, reportMarks, reportUnneeded } from "./report.ts";
import { keepCopy } from "./source.ts";
import { commandOf, hasTrace, type Simulator } from "./target.ts";
import type { Task } from "./task.ts";
import { type Pool, type Result, runTasks } from "./workers.ts";

export interface Quota {
  readonly simulator: Simulator;
  readonly seeds: number;
  /** So many of them run again from source, which checks both determinism and the compiler. */
  readonly repeated: number;
  /** The least total of each count, so that seeds cannot pass because nothing happens in them. */
  readonly least: Readonly<Record<string, number>>;
  /** For a count, another that it must not exceed. */
  readonly atMost?: Readonly<Record<string, string>>;
}

export interface Search {
  readonly quotas: readonly (Quota & Wanted)[];
  /** Called only if a seed has to run. */
  readonly compile: () => Promise<Pool>;
  readonly source: Pool;
  /** A seed or a scenario must reach each of these. */
  readonly marks: readonly string[];
  /** Failures that match one of these do not count. */
  readonly findings?: readonly Finding[];
  /** What the printed commands need to give the same runs. */
  readonly replayFlags?: readonly string[];
  /** Its seeds are judged without running again, and it receives the others. */
  readonly record?: SeedRecord;
  /** Checks only for violations, because a later search completes the quotas. */
  readonly isPart?: boolean;
}

/** For the name of each check, its problems. */
export type Verdict = ReadonlyMap<string, readonly string[]>;

export async function judge(search: Search): Promise<Verdict> {
  const { quotas, source, marks, findings = [], replayFlags = [], isPart = false } = search;
  const verdict = new Map<string, readonly string[]>();
  const reports: Report[] = [];
  let pool: Promise<Pool> | undefined;
  const compile = (): Promise<Pool> => pool ??= search.compile();
  for (const quota of quotas) {
    const { simulator, repeated, least, atMost = {} } = quota;
    const report = new Report(simulator, findings, replayFlags);
    const results = await collect({ ...search, compile }, quota, report);
    if (!isPart) report.printCoverage();
    console.log(report.summary());
    reports.push(report);
    verdict.set(
      `${simulator} finds no violation`,
      report.failedSeeds.map((seed) => commandOf({ simulator }, ...replayFlags, `--seed ${seed}`)),
    );
    if (isPart) continue;
    verdict.set(
      `${simulator} covers enough`,
      [
        ...Object.entries(least).filter(([name, count]) => report.total(name) < count)
          .map(([name, count]) => `"${name}" was counted ${report.total(name)} times, but needs ${count}`),
        ...Object.entries(atMost).filter(([name, other]) => report.total(name) > report.total(other))
          .map(([name, other]) => `"${name}" was counted more often than "${other}"`),
      ],
    );
    verdict.set(
      `${simulator} runs the same from source`,
      await differences(source, results.slice(0, repeated)),
    );
  }
  if (isPart) return verdict;
  reportUnneeded(reports, findings);
  if (marks.length === 0) return verdict;
  return verdict.set("a seed or scenario reaches every mark", reportMarks(reports, marks));
}

/** Reports the recorded seeds, and runs the missing ones. Returns the results of both, ordered by seed. */
async function collect(
  { compile, record, replayFlags = [] }: Search,
  quota: Quota & Wanted,
  report: Report,
): Promise<Result[]> {
  const { simulator, from, seeds } = quota;
  const { recorded, unfinished, missing } = drawSeeds(quota, record?.read(simulator) ?? []);
  console.log(`\n${commandOf({ simulator }, ...replayFlags, `--from ${from} --seeds ${seeds} --compiled`)}`);
  if (record !== undefined) console.log(`Seeds on record: ${recorded.length}. To run: ${missing.length}.`);
  for (const { task, failure } of unfinished) {
    console.log(`Seed ${task.seed} runs again after a ${failure!.check}: ${failure!.message}`);
  }
  for (const result of recorded) report.add(result);
  const results = [...recorded];
  if (missing.length > 0) {
    const tasks = missing.map((seed): Task => ({ target: { simulator }, seed, records: "failures" }));
    await runTasks(await compile(), tasks, (result) => {
      record?.add(result);
      report.add(result);
      results.push(result);
      return true;
    });
  }
  return results.sort((a, b) => a.task.seed - b.task.seed);
}

async function differences(pool: Pool, earlier: readonly Result[]): Promise<string[]> {
  const essence = ({ digest, counts, failure }: Result): unknown => [digest, counts, failure?.check];
  const expected = new Map(earlier.map((result) => [result.task.seed, essence(result)]));
  const problems: string[] = [];
  // In another order, to reveal state that one run leaves for the next.
  await runTasks(pool, earlier.map(({ task }) => task).reverse(), (result) => {
    const { target, seed } = result.task;
    if (!isDeepStrictEqual(essence(result), expected.get(seed))) {
      keepCopy();
      problems.push(
        `compare with and without --compiled: ${
          commandOf(target, `--seed ${seed}${hasTrace(target) ? " --trace" : ""}`)
        }`,
      );
    }
    return true;
  });
  return problems;
}

/** Prints the verdict as a test runner would, and returns the exit code. */
export function conclude(verdict: Verdict): number {
  console.log();
  for (const [check, problems] of verdict) {
    console.log([...problems, `(${problems.length === 0 ? "pass" : "fail"}) ${check}`].join("\n"));
  }
  const failed = [...verdict.values()].filter((problems) => problems.length > 0).length;
  console.log(`\n${verdict.size - failed} passed, ${failed} failed`);
  return failed === 0 ? 0 : 1;
}
