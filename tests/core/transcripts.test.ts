/**
 * Protocol transcripts, one file each in tests/data. `UPDATE_TRANSCRIPTS=1 bun test …` records the
 * current behaviour.
 */
import { expect, spyOn, test } from "bun:test";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { Prng } from "../../core/prng.ts";
import { retell } from "../harness/transcript.ts";

const folder = new URL("../data/", import.meta.url);
const files = readdirSync(folder).filter((name) => name.endsWith(".txt")).sort();

test("there are transcripts", () => {
  expect(files.length).toBeGreaterThan(5);
});

for (const name of files) {
  const file = new URL(name, folder);
  const written = readFileSync(file, "utf8");
  // The first line is the transcript's title.
  test(written.split("\n")[0]!.replace(/^# /, ""), () => {
    // A transcript shows the exact order of events, which must not depend on the jitter of elections.
    using _ = spyOn(Prng.prototype, "unit").mockReturnValue(0.5);
    const told = retell(written);
    if (process.env["UPDATE_TRANSCRIPTS"] === "1") writeFileSync(file, told);
    else expect(told).toBe(written);
  });
}
