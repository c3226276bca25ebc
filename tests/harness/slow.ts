/** Keeps `npm test` fast. CI's suite `slow` runs every file that imports this one, and so does `bun test FILE`. */
import { test } from "bun:test";
import { isExhaustive } from "./exhaustive.ts";

type Slow = ((...args: Parameters<typeof test>) => void) & Pick<typeof test, "each">;

const omit = (): void => {};

/** A replacement for `test`, for one that takes more than about a tenth of a second. `npm test` leaves it out. */
export const slow: Slow = process.env["TEST_OMIT_SLOW"] === "1" && !isExhaustive
  ? Object.assign(omit, { each: (() => omit) as unknown as Slow["each"] })
  : test;
