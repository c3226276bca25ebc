/** Keeps `npm test` fast. CI's suite `slow` runs every file that imports this one, and so does `bun test FILE`. */
import { test } from "bun:test";
import { isExhaustive } from "./exhaustive.ts";

type Test = ((...args: Parameters<typeof test>) => void) & Pick<typeof test, "each">;

const omitted = Object.assign(() => {}, { each: () => () => {} }) as unknown as Test;

/** `slow.test` replaces `test` for one that takes more than about a tenth of a second. `npm test` leaves it out. */
export const slow: { readonly test: Test } = {
  test: process.env["TEST_OMIT_SLOW"] === "1" && !isExhaustive ? omitted : test,
};
