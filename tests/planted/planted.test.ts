/** Every planted bug fits the present source, and names the seeds or the test that finds it. */
import { describe as suite, expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { allRules, parseBug, readBug, withKnownSeed } from "./bugs.ts";
import { root } from "./copy.ts";
import { knowsAim } from "./first.ts";
import { change, parseChanges } from "./patch.ts";

suite("each planted bug", () => {
  for (const rule of allRules) {
    test(`"${rule}" fits the source`, () => {
      const { changes, seeds } = readBug(rule);
      expect(knowsAim(seeds), `aim ${seeds.aim}`).toBe(true);
      expect(changes.length).toBeGreaterThan(0);
      for (const each of changes) {
        const text = readFileSync(join(root, each.path), "utf8");
        expect(change(text, each)).not.toBe(text);
      }
    });
  }
});

suite("a patch", () => {
  const patch = `A sentence
of two lines.
seeds: world power
--- a/x.ts
+++ b/x.ts
@@ -90,3 +90,3 @@
 two
-three
+3

`;

  test("fits wherever its lines are", () => {
    expect(parseBug("x", patch)).toMatchObject({
      sentence: "A sentence of two lines.",
      seeds: { simulator: "world", aim: "power" },
    });
    expect(change("one\ntwo\nthree\n\nfour\n", parseChanges(patch)[0]!)).toBe("one\ntwo\n3\n\nfour\n");
  });

  test.each([
    ["world power", "power", 1],
    ["world power from 212", "power", 212],
    ["regions from 7", null, 7],
  ])("may name a seed to try first: %s", (line, aim, knownSeed) => {
    const text = patch.replace("world power", line);
    expect(parseBug("x", text)).toMatchObject({ seeds: { aim }, knownSeed });
    expect(parseBug("x", withKnownSeed(text, 33))).toEqual({ ...parseBug("x", text), knownSeed: 33 });
  });

  test("does not fit where they are missing, or are there twice", () => {
    const [only] = parseChanges(patch);
    expect(() => change("one\nthree\n", only!)).toThrow("these lines are not there:\ntwo\nthree\n");
    expect(() => change("two\nthree\n\ntwo\nthree\n\n", only!)).toThrow("these lines are there 2 times");
  });
});
