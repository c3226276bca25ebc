/** Runs the stale steps of the release command, and records those that pass. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import process from "node:process";
import { type Checkout, type Reads, sha256 } from "./inputs.ts";
import { type Pass, Passes } from "./passes.ts";

export interface Step extends Reads {
  readonly name: string;
  readonly command: readonly string[];
  /** It must print how many tests have passed. Of other steps, only the exit code counts. */
  readonly isSuite?: boolean;
  /** It runs what `npm run build` writes. */
  readonly needsBuild?: boolean;
  /** It uses one core and no real time, so it can run beside its neighbours of the same kind. */
  readonly isSingleCore?: boolean;
  /** What it depends on besides these files of the checkout. */
  readonly state?: (inputs: readonly string[]) => string;
}

export interface Plan {
  /** Called again after each step, because an edit can add a test to a step. */
  readonly steps: () => readonly Step[];
  readonly build: Step;
  /** What all steps depend on, such as the versions of the runtimes. */
  readonly environment: () => string;
  readonly execute: (step: Step) => Promise<boolean>;
  readonly cores: number;
}

export interface Status {
  readonly name: string;
  readonly state: "passed" | "stale" | "failed";
  /** With the present inputs, or else the latest. */
  readonly pass: Pass | null;
}

interface Fingerprint {
  readonly hash: string;
  readonly stamp: string;
}

/** A step should take less than half of this. The limit only ends a hang. */
const stepSecondsMax = 1_800;

export class ReleaseRun {
  readonly #checkout: Checkout;
  readonly #plan: Plan;
  readonly #passes: Passes;
  readonly #failed = new Set<string>();
  /** The build that this run has made. One that it finds may be of any source. */
  #built: { readonly stamp: string; readonly hasPassed: boolean } | null = null;

  constructor(checkout: Checkout, plan: Plan) {
    this.#checkout = checkout;
    this.#plan = plan;
    this.#passes = new Passes(checkout.root);
  }

  statuses(): Status[] {
    return this.#steps().map((step) => {
      const { name } = step;
      const pass = this.#passes.get(name, this.#fingerprint(step).hash);
      const state = this.#failed.has(name) ? "failed" : pass === null ? "stale" : "passed";
      return { name, state, pass: pass ?? this.#passes.latest(name) };
    });
  }

  /** Makes these steps stale. */
  forget(names: readonly string[]): void {
    for (const step of this.#steps()) {
      if (names.includes(step.name)) this.#passes.remove(step.name, this.#fingerprint(step).hash);
    }
  }

  /** Runs those of the steps that are stale when their turn comes. A failure does not stop the others. */
  async run(names: readonly string[]): Promise<void> {
    const waiting = this.#steps().filter(({ name }) => names.includes(name));
    const lane = async (): Promise<void> => {
      while (waiting[0]?.isSingleCore) await this.#runIfStale(waiting.shift()!.name);
    };
    while (waiting.length > 0) {
      if (waiting[0]!.isSingleCore) await Promise.all(Array.from({ length: this.#plan.cores }, lane));
      else await this.#runIfStale(waiting.shift()!.name);
    }
  }

  async #runIfStale(name: string): Promise<void> {
    const step = this.#step(name);
    const before = this.#fingerprint(step);
    if (this.#passes.get(name, before.hash) !== null) return;
    if (step.needsBuild && !await this.#build()) {
      console.log(`Cannot run ${name}: the build has failed`);
      return void this.#failed.add(name);
    }
    const began = performance.now();
    if (!await this.#plan.execute(step)) return void this.#failed.add(name);
    const seconds = Math.ceil((performance.now() - began) / 1_000);
    const after = this.#fingerprint(this.#step(name));
    if (after.hash === before.hash && after.stamp === before.stamp) {
      this.#passes.add(name, before.hash, seconds);
    } else console.log(`${name} has passed, but stays stale: its inputs changed while it ran`);
  }

  async #build(): Promise<boolean> {
    const { build, execute } = this.#plan;
    const stamp = Object.values(this.#fingerprint(build)).join();
    if (this.#built?.stamp !== stamp) this.#built = { stamp, hasPassed: await execute(build) };
    return this.#built.hasPassed;
  }

  #steps(): readonly Step[] {
    this.#checkout.refresh();
    return this.#plan.steps();
  }

  #step(name: string): Step {
    return this.#steps().find((step) => step.name === name)!;
  }

  #fingerprint(step: Step): Fingerprint {
    const inputs = this.#checkout.inputsOf(step);
    const context = JSON.stringify([
      step.command,
      step.isSuite,
      step.state?.(inputs),
      this.#plan.environment(),
    ]);
    return {
      hash: sha256(context, this.#checkout.digest(inputs, "hash")),
      stamp: this.#checkout.digest(inputs, "stamp"),
    };
  }
}

/** Runs and judges a step as CI would. Returns whether it has passed. */
export async function execute(
  { name, command, isSuite }: Step,
  output: "inherit" | "ignore" = "inherit",
): Promise<boolean> {
  const args = [isSuite ? "suite" : "step", name, String(stepSecondsMax), ...command];
  const script = `. .ci/steps.sh; SECONDS=${Math.round(process.uptime())}; "$@"`;
  const child = spawn("bash", ["-c", script, "bash", ...args], {
    cwd: join(import.meta.dir, "../../.."),
    // These would change what the tests do.
    env: Object.fromEntries(Object.entries(process.env).filter(([key]) => !/^(TEST|CARILLON)_/.test(key))),
    stdio: ["ignore", output, output],
  });
  const stop = (): void => void child.kill();
  process.on("exit", stop);
  const [code] = await once(child, "exit");
  process.off("exit", stop);
  return code === 0;
}
