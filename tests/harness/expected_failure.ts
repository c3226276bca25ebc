/** Tests that show an open finding. tests/search/lists.test.ts checks that findings.ts has each of them. */
import { stripVTControlCharacters } from "node:util";

/**
 * Wraps the body of a test that asserts the correct behaviour. It passes only while the body fails with the `symptom`,
 * so neither a broken setup nor a fix goes unnoticed.
 */
export function expectedFailure<A extends unknown[]>(
  finding: string,
  symptom: RegExp,
  body: (...args: A) => unknown,
): (...args: A) => Promise<void> {
  return async (...args) => {
    try {
      await body(...args);
    } catch (error) {
      if (stripVTControlCharacters(String(error)).search(symptom) < 0) throw error;
      return console.log(`(open) ${finding}`);
    }
    throw new Error(
      `Cannot reproduce the finding "${finding}". If it is fixed, remove expectedFailure() here, and its entry in tests/search/findings.ts`,
    );
  };
}
