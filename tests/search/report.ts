/** Adds up the results of a search, and prints what it has found and covered. */
import { declaredMarks, scenarioMarks } from "./marks.ts";
import { commandOf } from "./target.ts";
import type { Result } from "./workers.ts";

const progressEveryMs = 30_000;

export class Report {
  readonly failedSeeds: number[] = [];
  seeds = 0;
  readonly #name: string;
  readonly #replayFlags: readonly string[];
  readonly #counts = new Map<string, { total: number; seeds: number }>();
  #cpuMs = 0;
  #printedAt = performance.now();

  constructor(name: string, replayFlags: readonly string[] = []) {
    this.#name = name;
    this.#replayFlags = replayFlags;
  }

  add({ task: { target, seed }, failure, counts, cpuMs }: Result): void {
    this.seeds++;
    this.#cpuMs += cpuMs;
    for (const [name, count] of Object.entries(counts)) {
      const { total = 0, seeds = 0 } = this.#counts.get(name) ?? {};
      this.#counts.set(name, { total: total + count, seeds: seeds + Math.sign(count) });
    }
    if (failure !== null) {
      this.failedSeeds.push(seed);
      console.log(`\nseed ${seed} violates "${failure.check}": ${failure.message}`);
      if (failure.check === "exception" || failure.check === "assertion") console.log(failure.stack);
      console.log(`replay: ${commandOf(target, ...this.#replayFlags, `--seed ${seed} --trace`)}`);
      console.log(`(fail) ${this.#name}, seed ${seed}`);
    }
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
