/** A claim, tested in every round against a threshold, and what it means if the test fails. */

export interface Claim {
  /** A few words, such as "The global ring costs little". */
  readonly claim: string;
  /** The project's own aim, rather than a finding of the paper. */
  readonly isAim?: boolean;
  /** What the values are, such as "global ring ÷ independent". */
  readonly what: string;
  /** One for each round; NaN if the round has none. A ratio is taken within a round: see `ratios`. */
  readonly values: readonly number[];
  readonly bound: "≥" | "≤";
  readonly threshold: number;
  /**
   * The result in a plain sentence that is true whether or not the claim holds, for the top of the page. `found` is
   * the median with its range, such as "0.65 (0.61–0.70)".
   */
  finding(found: string): string;
  readonly miss: Miss;
  /** The measured cause of a miss, in a sentence or two. Shown unless every round holds. */
  readonly cause: string;
  /** Why the claim is not shown even if every round holds. */
  readonly doubt?: string;
  /** What gives one value each, if not "rounds". */
  readonly samples?: string;
}

/** Carillon is worse than it should be; it is better than the paper expects; or this machine cannot show the effect. */
export type Miss = "loses" | "beats" | "machine";

export interface Verdict extends Claim {
  /** "straddles": some rounds hold and some do not. */
  readonly outcome: "holds" | "doubtful" | "misses" | "straddles" | "untested";
  /** How many rounds have a figure, and in how many the claim holds. */
  readonly tested: number;
  readonly held: number;
}

export function verdict(claim: Claim): Verdict {
  const holds = (value: number): boolean =>
    claim.bound === "≥" ? value >= claim.threshold : value <= claim.threshold;
  const values = claim.values.filter((value) => !Number.isNaN(value));
  const held = values.filter(holds).length;
  const outcome = values.length === 0
    ? "untested"
    : held === values.length
    ? claim.doubt ? "doubtful" : "holds"
    : held === 0
    ? "misses"
    : "straddles";
  return { ...claim, outcome, tested: values.length, held };
}

/** Divides round by round, so that a slow period of the machine cancels out. */
export function ratios(above: readonly number[], below: readonly number[]): number[] {
  return above.map((value, round) => value / (below[round] ?? NaN));
}
