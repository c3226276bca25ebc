/** A finding of the paper, tested in every round against a threshold. */

export interface Claim {
  /** A few words, such as "The global ring costs little". */
  readonly claim: string;
  /** What the values are, such as "global ring ÷ independent". */
  readonly what: string;
  /** One for each round; NaN if the round has none. A ratio is taken within a round: see `ratios`. */
  readonly values: readonly number[];
  readonly bound: "≥" | "≤";
  readonly threshold: number;
  /** The measured reason for the verdict, in a sentence or two that are true whichever way it goes. */
  readonly cause: string;
  /** What a failure means, in a few words for the summary: "we batch", or "we are slower". */
  readonly miss?: string;
}

export interface Verdict extends Claim {
  /** How many rounds have a figure, and in how many the claim holds. */
  readonly tested: number;
  readonly held: number;
}

export function verdict(claim: Claim): Verdict {
  const holds = (value: number): boolean =>
    claim.bound === "≥" ? value >= claim.threshold : value <= claim.threshold;
  const values = claim.values.filter((value) => !Number.isNaN(value));
  return { ...claim, tested: values.length, held: values.filter(holds).length };
}

export type Outcome = "holds" | "fails" | "undecided" | "not tested";

/** Rounds on both sides of the threshold decide nothing. */
export function outcomeOf({ held, tested }: Verdict): Outcome {
  if (tested === 0) return "not tested";
  return held === tested ? "holds" : held === 0 ? "fails" : "undecided";
}

/** Divides round by round, so that a slow period of the machine cancels out. */
export function ratios(above: readonly number[], below: readonly number[]): number[] {
  return above.map((value, round) => value / (below[round] ?? NaN));
}
