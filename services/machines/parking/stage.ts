/**
 * How far a group's log has taken a multi-group command that has no outcome yet, and the steps that it logs
 * (docs/design/protocol.md#the-commit). This is replicated state. A step may have been proposed on an older stage, so the log
 * ignores what its stage rules out.
 */
import type { GroupId } from "../../../core/ids.ts";

/** What the votes say: `abort` if a check has failed. */
export type Result = "commit" | "abort";
/** A void attempt has had no effect, and may be repeated. */
export type Ending = Result | "void";

/**
 * `fenced`: the group prepares no more. `renounced`: it also ignores the arbiter. `lost`: it has been recovered since it
 * logged the part, and may have forgotten any later step.
 */
export const phases = ["open", "fenced", "renounced", "lost"] as const;

export interface Stage {
  readonly phase: typeof phases[number];
  /** Null unless the group is prepared. */
  readonly result: Result | null;
  /** The lost groups that a renounced one ignores too. Ascending. */
  readonly without: readonly GroupId[];
}

export const opened: Stage = { phase: "open", result: null, without: [] };

export type Step =
  | { readonly kind: "prepare"; readonly result: Result }
  | { readonly kind: "fence" }
  | { readonly kind: "renounce"; readonly without: readonly GroupId[] }
  /** With `distrust`, it applies only if the group's is no higher. */
  | { readonly kind: "end"; readonly ending: Ending; readonly distrust?: number };

/** A step for the group's log, or a proposal for the arbiter. */
export type Action = Step | { readonly kind: "propose"; readonly ending: Ending };

/** The stage after the step, which is the same object if the step is ignored; or the command's outcome. */
export function advanced(stage: Stage, step: Step): Stage | Ending {
  const { phase, result, without } = stage;
  switch (step.kind) {
    case "prepare":
      return phase === "open" && result === null ? { ...stage, result: step.result } : stage;
    case "fence":
      return phase === "open" ? { ...stage, phase: "fenced" } : stage;
    case "renounce":
      return phase === "lost" ? stage : { phase: "renounced", result, without: union(without, step.without) };
    case "end":
      return distrustOf(stage) <= (step.distrust ?? Infinity) ? step.ending : stage;
  }
}

/** Grows with each source of outcomes that the group ignores. */
export function distrustOf({ phase, without }: Stage): number {
  return phase === "lost" ? 0xffff : phase === "renounced" ? 1 + without.length : 0;
}

export function union(...sets: readonly (readonly GroupId[])[]): readonly GroupId[] {
  return [...new Set(sets.flat())].sort((a, b) => a - b);
}
