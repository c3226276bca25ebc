/** "Did you mean …?" suggestions for commands, flags and configuration keys. */
import editDistance from "damerau-levenshtein";

/** The candidate that differs from `word` only by a typing mistake, or null. */
export function suggest(word: string, candidates: Iterable<string>): string | null {
  const wanted = word.toLowerCase();
  let best: string | null = null;
  // Allow one edit in a short word, and up to three in a long one.
  let bound = Math.min(3, Math.max(1, Math.floor(word.length / 3))) + 1;
  for (const candidate of candidates) {
    // The word may come from a request, and the cost grows with the square of its length.
    if (Math.abs(wanted.length - candidate.length) >= bound) continue;
    const distance = editDistance(wanted, candidate.toLowerCase()).steps;
    if (distance < bound) [best, bound] = [candidate, distance];
  }
  return best;
}

/** `; did you mean "x"?`, or nothing. */
export function didYouMean(word: string, candidates: Iterable<string>): string {
  const candidate = suggest(word, candidates);
  return candidate === null ? "" : `; did you mean "${candidate}"?`;
}
