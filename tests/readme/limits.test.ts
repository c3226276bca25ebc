/** The tables of docs/reference/limits.md follow the constants that enforce the limits. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { defaultLimits } from "../../core/limits.ts";
import { defaultServiceLimits } from "../../services/limits.ts";
import {
  Constants,
  formatBytes,
  formatCount,
  formatTime,
  readSources,
} from "../../tools/limits/constants.ts";
import { limitsPath, withLimits } from "../../tools/limits/page.ts";

const page = readFileSync(limitsPath, "utf8");
const sources = readSources();

test("docs/reference/limits.md has the tables that `npm run reference` writes", () => {
  expect(page).toBe(withLimits(page, sources));
});

test("a changed constant changes its row, and nothing else", () => {
  const changed = new Map(
    Array.from(sources, ([path, text]) => [path, text.replace(/(keyBytesMax:) [\d_]+/, "$1 4 << 10")]),
  );
  const before = new Set(page.split("\n"));
  expect(withLimits(page, changed).split("\n").filter((line) => !before.has(line)))
    .toEqual(["| Key | 4 KiB | `too-large` |"]);
});

test("a page that lacks the markers of a table is refused", () => {
  expect(() => withLimits(page.replace("writes the table: queues", ""), sources)).toThrow(
    "Cannot write the limits",
  );
});

test("a constant that is missing or ambiguous is refused", () => {
  const files = new Map([["a/one.ts", "const sizeMax = 1;"], ["a/two.ts", "const sizeMax = 2;"]]);
  expect(new Constants(files, "a/two").number("sizeMax")).toBe(2);
  expect(() => new Constants(files, "a/").number("sizeMax")).toThrow("it has 2 values");
  expect(() => new Constants(files, "a/").number("countMax")).toThrow("it has 0 values");
});

test("the values that are read from the text are those that the program has", () => {
  const services = new Constants(sources, "services/limits");
  for (const field of ["keyBytesMax", "valueBytesMax", "historiesBytes", "timeoutMsMax"] as const) {
    expect(services.number(`defaultServiceLimits.${field}`)).toBe(defaultServiceLimits[field]);
  }
  expect(new Constants(sources, "core/limits").number("pendingBytes")).toBe(defaultLimits.pendingBytes);
});

test("values are exact, in the largest unit that fits", () => {
  expect([9_999, 10_000].map(formatCount)).toEqual(["9999", "10 000"]);
  expect([2_176, 1_792 << 10, 1 << 30].map(formatBytes)).toEqual(["2176 bytes", "1792 KiB", "1 GiB"]);
  expect([500, 1_250, 90_000, 600_000, 3_600_000, 86_400_000, 604_800_000].map(formatTime))
    .toEqual(["500 ms", "1.25 s", "90 s", "10 min", "1 h", "1 day", "7 days"]);
});
