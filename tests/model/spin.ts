/** Compiles the model with Spin, and searches it. As a program, it prints a run that a rule prevents. */
import { execFileSync, spawnSync } from "node:child_process";
import { copyFileSync, mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { counterexamples, defaults, type Scenario } from "./scenarios.ts";

export const hasSpin: boolean = Bun.which("spin") !== null && Bun.which("gcc") !== null;

export interface Rule {
  readonly name: string;
  readonly number: number;
  /** Where the product has it. */
  readonly file: string;
  readonly symbol: string;
}

export const rules: readonly Rule[] = [
  ...readFileSync(join(import.meta.dirname, "cluster.pml"), "utf8").matchAll(
    /^#define (\w+) (\d+) +\/\* (\S+) (\S+) \*\/$/gm,
  ),
].map(([, name, number, file, symbol]) => ({
  name: name!,
  number: Number(number),
  file: file!,
  symbol: symbol!,
}));

export interface Result {
  /** A property of properties.pml; null if all hold. */
  readonly violated: string | null;
  /** The steps that lead to the violation. */
  readonly run: readonly string[];
  /** Every reachable state was visited, and stored in full. */
  readonly isComplete: boolean;
  readonly states: number;
}

export class Model implements Disposable {
  readonly #directory = mkdtempSync(join(tmpdir(), "carillon-model-"));
  /** Several tests need the same search. */
  readonly #results = new Map<string, Result>();

  constructor() {
    const cwd = this.#directory;
    for (const file of readdirSync(import.meta.dirname)) {
      copyFileSync(join(import.meta.dirname, file), join(cwd, file));
    }
    // -o2 keeps the parameters in the state, although only C code writes them.
    execFileSync("spin", ["-o2", "-a", "cluster.pml"], { cwd });
    const flags = ["SAFETY", "NOREDUCE", "NOFAIR", "NOBOUNDCHECK", "NOCOMP", "MEMLIM=2000"].map((flag) =>
      `-D${flag}`
    );
    execFileSync("gcc", ["-O1", "-w", ...flags, "-o", "pan", "pan.c"], { cwd });
  }

  /** `without`: the name of a rule to leave out. */
  search(scenario: Scenario, without?: string): Result {
    const number = without === undefined ? 0 : rules.find(({ name }) => name === without)!.number;
    const parameters = Object.entries({ ...defaults, ...scenario, without: number });
    const env = Object.fromEntries(parameters.map(([name, value]) => [name, String(numberOf(value))]));
    const key = JSON.stringify(env);
    if (!this.#results.has(key)) this.#results.set(key, this.#run(env));
    return this.#results.get(key)!;
  }

  #run(env: Record<string, string>): Result {
    const pan = (...flags: string[]): string =>
      spawnSync(join(this.#directory, "pan"), ["-n", ...flags], {
        cwd: this.#directory,
        env,
        encoding: "utf8",
      }).stdout;
    const output = pan("-w21");
    const violated = /^pan:1: (?:assertion violated )?(.*) \(at depth/m.exec(output)?.[1] ?? null;
    return {
      violated,
      run: violated === null
        ? []
        : pan("-r", "-S").split("\n").filter((line) => /^(\d|the|set) /.test(line)).map(withSets),
      isComplete: output.includes("Full statespace search") && output.includes("errors: 0") &&
        !/not completed|too small|out of memory|MEMLIM/.test(output),
      states: Number(/(\S+) states, stored/.exec(output)?.[1]),
    };
  }

  [Symbol.dispose](): void {
    rmSync(this.#directory, { recursive: true });
  }
}

function numberOf(value: number | boolean | readonly number[]): number {
  return typeof value === "object" ? value.reduce((mask, node) => mask | 1 << node, 0) : Number(value);
}

function withSets(line: string): string {
  return line.replace(
    /set (\d+)/g,
    (_, mask) => `{${[0, 1, 2, 3].filter((node) => Number(mask) >> node & 1)}}`,
  );
}

if (import.meta.main) {
  const name = process.argv[2] ?? "";
  const scenario = counterexamples[name]?.[1];
  if (scenario === undefined) {
    console.error(`Usage: bun tests/model/spin.ts RULE\nRules: ${Object.keys(counterexamples).join(", ")}`);
    process.exit(2);
  }
  using model = new Model();
  const { run, violated } = model.search(scenario, name);
  console.log([...run, `violated: ${violated}`].join("\n"));
}
