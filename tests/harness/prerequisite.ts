/** Tests that need something besides Node and npm. Without it they are skipped visibly; in CI they fail. */
import { test } from "bun:test";

export type Test = (title: string, body: () => unknown, timeoutMs?: number) => void;

/** Returns a replacement for `test` that skips visibly, also in CI, because other tests check the same. */
export function replacedBy(what: string): Test {
  return (title) => test.skip(`${title} (skipped: replaced by ${what})`, () => {});
}

/** Returns a replacement for `test`: `needs("curl", Bun.which("curl") !== null)("title", body)`. */
export function needs(what: string, isPresent: boolean): Test {
  if (isPresent) return (title, body, timeoutMs) => test(title, async () => void await body(), timeoutMs);
  if (!process.env["CI"]) return (title) => test.skip(`${title} (skipped: needs ${what})`, () => {});
  return (title) =>
    test(title, () => {
      throw new Error(`Cannot run this test: it needs ${what}. With CI unset it is skipped`);
    });
}
