/** An entry of findings.ts, and which failures it stands for. */
import type { Target } from "./target.ts";
import type { Result } from "./workers.ts";

/** Whether each kind of harm blocks a release, the worst first. A finding has the worst that it can cause, however rarely. */
export const harms = {
  /** Acknowledged data is gone. */
  "lost data": true,
  /** What is stored breaks a promise: a write is applied twice or in part, or a deletion is undone. */
  "wrong data": true,
  /** A response breaks a promise, although the stored data is right. */
  "wrong answer": true,
  /** A node or a service stays unavailable or unprotected until someone intervenes, or for as long as a tolerated fault or load lasts. */
  "lasting": true,
  /** A program that works with an earlier release fails. */
  "broken program": true,
  /** A call fails or is slow, and a retry succeeds without any intervention. */
  "transient": false,
  /** A misleading or missing diagnostic, a surprising default, or a needless refusal with a simple workaround. */
  "usability": false,
} as const;

export type Harm = keyof typeof harms;

export interface Finding {
  readonly name: string;
  /** What goes wrong, and why. */
  readonly summary: string;
  readonly harm: Harm;
  readonly evidence: Evidence;
}

export type Evidence = SeedEvidence | TestEvidence | CodeEvidence;

export interface TestEvidence {
  readonly kind: "test";
  /** A test file that passes the finding's name to `expectedFailure`. */
  readonly file: string;
}

export interface CodeEvidence {
  readonly kind: "code";
  readonly file: string;
  /** Part of exactly one line of the file. Unlike a line number, it survives edits elsewhere. */
  readonly quote: string;
}

/** Only this kind stands for failures of a simulator. It is accepted only for a failure that has been traced. */
export interface SeedEvidence {
  readonly kind: "seed";
  /** The faulty line. The summary explains how it leads to the failure. */
  readonly cause: Omit<CodeEvidence, "kind">;
  /** A test file that reproduces the cause without the seed, in `expectedFailure`. */
  readonly test: string;
  readonly oracle: string;
  /** A failure's message must match this. */
  readonly message: RegExp;
  /** Its run must also have counted each of these, such as `features: async` or `marks: log move: committed`. */
  readonly counted: readonly string[];
  readonly seen: Sighting;
}

/** One failure. It replays only at its commit. */
export interface Sighting {
  readonly commit: string;
  readonly target: Target;
  readonly seed: number;
  readonly message: string;
}

export function blocksRelease({ harm }: Finding): boolean {
  return harms[harm];
}

export function findingOf(result: Omit<Result, "cpuMs">, open: readonly Finding[]): Finding | undefined {
  return open.find(({ evidence }) => evidence.kind === "seed" && mismatches(result, evidence).length === 0);
}

/** What the finding needs, and the run lacks. */
export function mismatches(
  { task, failure, counts }: Omit<Result, "cpuMs">,
  { cause, oracle, message, counted, seen: { target: { simulator } } }: SeedEvidence,
): string[] {
  return [
    // Bun does not check types.
    ...cause ? [] : ["its `cause`"],
    ...simulator === task.target.simulator ? [] : [`the simulator ${simulator}`],
    ...oracle === failure?.check ? [] : [`the oracle "${oracle}"`],
    ...failure !== null && failure.message.search(message) >= 0 ? [] : [`a message that matches ${message}`],
    ...counted.filter((name) => !counts[name]).map((name) => `a count of "${name}"`),
  ];
}
