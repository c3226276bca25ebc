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
  /** The measured cause of a miss, in a sentence or two. Shown unless every round holds. */
  readonly cause: string;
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

/** Divides round by round, so that a slow period of the machine cancels out. */
export function ratios(above: readonly number[], below: readonly number[]): number[] {
  return above.map((value, round) => value / (below[round] ?? NaN));
}
