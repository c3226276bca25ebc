/** An entry of findings.ts, and which failures it stands for. */
import type { Target } from "./target.ts";
import type { Result } from "./workers.ts";

/** `lasting`: it remains after the faults have healed. A release may have only `transient` findings. */
export type Harm = "lost data" | "wrong answer" | "lasting" | "transient";

export interface Finding {
  readonly name: string;
  /** What goes wrong, and why, as far as that is known. */
  readonly summary: string;
  readonly harm: Harm;
  readonly oracle: string;
  /** A failure's message must match this. */
  readonly message: RegExp;
  /** Its run must also have counted each of these, such as `features: async` or `marks: log move: committed`. */
  readonly counted: readonly string[];
  readonly seen: Sighting;
}

/** One failure, as `--shrink` prints it. It replays only at its commit. */
export interface Sighting {
  readonly commit: string;
  readonly target: Target;
  readonly seed: number;
  readonly message: string;
  /** The features of the plan, and the fewest orders and faults that still fail. Only `world` has one. */
  readonly plan: readonly string[];
}

export function blocksRelease({ harm }: Finding): boolean {
  return harm !== "transient";
}

export function findingOf(result: Omit<Result, "cpuMs">, open: readonly Finding[]): Finding | undefined {
  return open.find((finding) => mismatches(result, finding).length === 0);
}

/** What the finding needs, and the run lacks. */
export function mismatches(
  { task, failure, counts }: Omit<Result, "cpuMs">,
  { oracle, message, counted, seen: { target: { simulator } } }: Finding,
): string[] {
  return [
    ...simulator === task.target.simulator ? [] : [`the simulator ${simulator}`],
    ...oracle === failure?.check ? [] : [`the oracle "${oracle}"`],
    ...failure !== null && failure.message.search(message) >= 0 ? [] : [`a message that matches ${message}`],
    ...counted.filter((name) => !counts[name]).map((name) => `a count of "${name}"`),
  ];
}
