/**
 * `npm test` and the long tests run a sample of costly seeds, sizes and variants. With TEST_EXHAUSTIVE=1 a file runs all of them, which
 * the release command does for every test file that imports this one.
 */
import { test } from "bun:test";
import type { Test } from "./prerequisite.ts";

export const isExhaustive: boolean = process.env["TEST_EXHAUSTIVE"] === "1";

/** The first `count` variants, or all in an exhaustive run. */
export function sample<T>(count: number, variants: readonly T[]): T[] {
  return variants.slice(0, isExhaustive ? variants.length : count);
}

/** A replacement for `test`, for a costly case of a feature that another test of the file covers. */
export const exhaustiveTest: Test = (title, body, timeoutMs) => {
  if (isExhaustive) test(title, async () => void await body(), timeoutMs);
};
