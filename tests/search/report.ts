/** Adds up the results of a search, and prints what it has found and covered. */
import { basename } from "node:path";
import { parsePlan } from "../world/saved_plan.ts";
import { excuseNames } from "./excusing.ts";
import { type Finding, findingOf, mismatches } from "./finding.ts";
import { declaredMarks, scenarioMarks } from "./marks.ts";
import { freeName, writePlan, writeReport } from "./report_file.ts";
import { keepCopy } from "./source.ts";
import { commandOf, hasTrace } from "./target.ts";
import { planOf } from "./task.ts";
import { isUnfinished, type Result } from "./workers.ts";

const progressEveryMs = 30_000;

export class Report {
  readonly failedSeeds: number[] = [];
  /** By the name of each open finding, the seeds that have met it. */
  readonly openSeeds = new Map<string, number[]>();
  seeds = 0;
  readonly #name: string;
  readonly #findings: readonly Finding[];
  readonly #replayFlags: readonly string[];
  readonly #counts = new Map<string, { total: number; seeds: number }>();
  #cpuMs = 0;
  #printedAt = performance.now();

  constructor(name: string, findings: readonly Finding[], replayFlags: readonly string[] = []) {
    this.#name = name;
    this.#findings = findings;
    this.#replayFlags = replayFlags;
  }

  add(result: Result): void {
    const { counts, cpuMs } = result;
    this.seeds++;
    this.#cpuMs += cpuMs;
    for (const [name, count] of Object.entries(counts)) {
      const { total = 0, seeds = 0 } = this.#counts.get(name) ?? {};
      this.#counts.set(name, { total: total + count, seeds: seeds + Math.sign(count) });
    }
    this.#reportFailure(result);
    if (performance.now() - this.#printedAt < progressEveryMs) return;
    this.#printedAt = performance.now();
    console.log(this.summary());
  }

  total(name: string): number {
    return this.#counts.get(name)?.total ?? 0;
  }

  summary(): string {
    const perMinute = Math.round((this.total("calls") - this.total("failedCalls")) / this.#cpuMs * 60_000);
    return [
      `${this.#name}: ${this.seeds} seeds in ${(this.#cpuMs / 1_000).toFixed(1)} s of CPU time`,
      ...this.#counts.has("failedCalls") ? [`${perMinute} successful calls in a CPU minute`] : [],
      ...Array.from(this.openSeeds, ([name, seeds]) => `${seeds.length} with the open finding ${name}`),
      this.failedSeeds.length === 0 ? "no violation" : `violations in ${this.failedSeeds.join(" ")}`,
    ].join(", ");
  }

  /** One line for each topic. After a count, in parentheses, is the number of seeds that have added to it. */
  printCoverage(): void {
    const topics = Map.groupBy(this.#counts, ([name]) => /^(.*?): /.exec(name)?.[1] ?? "totals");
    for (const [topic, counts] of topics) {
      if (topic !== "totals") counts.sort(([, a], [, b]) => b.total - a.total);
      const cells = counts.map(([name, { total, seeds }]) =>
        `${total} ${name.replace(`${topic}: `, "")}${this.seeds > 1 ? ` (${seeds})` : ""}`
      );
      console.log(`${topic}: ${cells.join("; ")}`);
    }
  }

  /** Writes the report of a recorded run, and the plan of a run of `world`. */
  save(result: Result): void {
    const { task, task: { target, seed }, sections } = result;
    const plan = target.simulator === "world" ? planOf(task) : null;
    const stem = target.plan === undefined ? target.simulator : basename(target.plan, ".json");
    const isSaved = task.plan !== undefined && parsePlan(task.plan).seed === seed;
    const name = isSaved ? stem : freeName(`${stem}-${seed}`, plan);
    const replay = commandOf(target, ...this.#replayFlags, `--seed ${seed}`);
    // The check of a fix must not replace the report of the failure.
    const reportName = result.failure === null ? `${name}-passed` : name;
    if (sections !== undefined) console.log(`report: ${writeReport(result, reportName, replay)}`);
    if (plan !== null && !isSaved) console.log(`plan: ${writePlan(plan, name)}`);
  }

  #reportFailure(result: Result): void {
    const { task: { target, seed }, failure } = result;
    if (failure === null) return;
    keepCopy();
    const { check, message, stack } = failure;
    console.log(`\nseed ${seed} violates "${check}": ${message}`);
    if (check === "exception" || check === "assertion") console.log(stack);
    if (result.sections !== undefined || isUnfinished(result)) this.save(result);
    const replay = commandOf(target, ...this.#replayFlags, `--seed ${seed}`);
    console.log(`replay: ${replay}${isUnfinished(result) && hasTrace(target) ? " --trace" : ""}`);
    const open = findingOf(result, this.#findings)?.name;
    for (const { name, evidence } of open === undefined ? this.#findings : []) {
      if (evidence.kind !== "seed") continue;
      const [only, ...more] = mismatches(result, evidence);
      if (more.length === 0) console.log(`It is not ${name}, which needs ${only}.`);
    }
    if (open === undefined) this.failedSeeds.push(seed);
    else this.openSeeds.set(open, [...this.openSeeds.get(open) ?? [], seed]);
    console.log(
      `(${open === undefined ? "fail" : "open"}) ${this.#name}, seed ${seed}${open ? `: ${open}` : ""}`,
    );
  }
}

/** Prints the entries of both lists that no seed has needed, since they may be obsolete. */
export function reportUnneeded(reports: readonly Report[], findings: readonly Finding[]): void {
  const excuses = excuseNames.filter((name) =>
    reports.every((report) => report.total(`excuses: ${name}`) === 0)
  );
  const unmet = findings.filter(({ name, evidence }) =>
    evidence.kind === "seed" && reports.every(({ openSeeds }) => !openSeeds.has(name))
  );
  console.log(`\nExcuses that never applied: ${excuses.join(", ") || "none"}`);
  console.log(`Open findings that no seed met: ${unmet.map(({ name }) => name).join(", ") || "none"}`);
}

/** Prints the marks that no seed has reached, and returns those of them that no scenario reaches either. */
export function reportMarks(
  reports: readonly Report[],
  declared: readonly string[] = declaredMarks(),
): string[] {
  const inScenarios = scenarioMarks();
  const missed = declared.filter((name) => reports.every((report) => report.total(`marks: ${name}`) === 0));
  console.log(`\nThe seeds reached ${declared.length - missed.length} of ${declared.length} marks.`);
  for (const name of missed) {
    console.log(`not reached: ${name}${inScenarios.has(name) ? " (has a scenario)" : ""}`);
  }
  return missed.filter((name) => !inScenarios.has(name));
}
