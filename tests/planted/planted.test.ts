/** Every planted bug fits the present source, and names the seeds or the test that finds it. */
import { describe as suite, expect, test } from "bun:test";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { allRules, parseBug, readBug } from "./bugs.ts";
import { seedsNeeded, targetOf } from "./seeds.ts";
import { change, parseChanges } from "./patch.ts";

const root = join(import.meta.dir, "../..");
const read = (path: string): string => readFileSync(join(root, path), "utf8");

/** The text in which the names of a file's tests are written. */
function namesIn(file: string): string {
  if (file !== "tests/core/transcripts.test.ts") return read(file).replaceAll('\\"', '"');
  const transcripts = readdirSync(join(root, "tests/data")).filter((name) => name.endsWith(".txt"));
  return transcripts.map((name) => read(`tests/data/${name}`).split("\n", 1)[0]).join("\n");
}

suite("each planted bug", () => {
  for (const rule of allRules) {
    test(`"${rule}" fits the source`, () => {
      const { changes, foundBy } = readBug(rule);
      if (foundBy.kind === "seeds") expect(() => targetOf(foundBy)).not.toThrow();
      else {expect(namesIn(foundBy.file).includes(foundBy.name), `"${foundBy.name}" in ${foundBy.file}`).toBe(
          true,
        );}
      expect(changes.length).toBeGreaterThan(0);
      for (const each of changes) {
        const text = read(each.path);
        expect(change(text, each)).not.toBe(text);
      }
    });
  }
});

suite("a patch", () => {
  const patch = `A sentence
of two lines.
found by: sim --aim lagging within 40 seeds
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
      foundBy: { kind: "seeds", args: ["sim", "--aim", "lagging"], seedsMax: 40 },
    });
    expect(change("one\ntwo\nthree\n\nfour\n", parseChanges(patch)[0]!)).toBe("one\ntwo\n3\n\nfour\n");
  });

  test.each([
    ["a byte order mark and CRLF", `\uFEFF${patch.replaceAll("\n", "\r\n")}`],
    ["trailing spaces", patch.replaceAll("\n", "  \n")],
    ["blank lines", `${patch.replace(/found by.*/, "\n$&\n")}\n\n`],
    ["no prefixes", patch.replace(/ [ab]\//g, " ")],
    ["mnemonic prefixes", patch.replace("a/", "i/").replace("b/", "w/")],
    ["timestamps", patch.replaceAll("x.ts", "x.ts\t2020-01-01 00:00:00")],
    ["git's note on the last line", `${patch}\\ No newline at end of file\n`],
  ])("means the same with %s", (_, saved) => {
    expect(parseBug("x", saved)).toEqual(parseBug("x", patch));
  });

  test("may be git's diff of two files", () => {
    const second =
      "diff --git a/y.ts b/y.ts\nindex 1..2 100644\n--- a/y.ts\n+++ b/y.ts\n@@ -1 +1 @@\n-a\n+b\n";
    expect(parseChanges(patch + second)).toEqual([...parseChanges(patch), {
      path: "y.ts",
      hunks: [{ before: ["a"], after: ["b"] }],
    }]);
  });

  test("is refused by name if its diff is missing or damaged", () => {
    for (const text of [patch.split("---")[0]!, patch.replace(/@@.*\n/, ""), `${patch}stray\n`]) {
      expect(() => parseBug("x", text)).toThrow("Cannot read x.patch");
    }
  });

  test("may name a test", () => {
    const { foundBy } = parseBug("x", patch.replace(/sim .*/, 'test x.test.ts "says "no""'));
    expect(foundBy).toEqual({ kind: "test", file: "x.test.ts", name: 'says "no"' });
  });

  test.each(["sim --seed 7", "sim --from 7", "sim --aim nothing", "world --only nothing", "moon"])(
    "may not name %s",
    (line) => {
      expect(() => targetOf({ kind: "seeds", args: line.split(" "), seedsMax: 1 })).toThrow("Cannot read");
    },
  );

  test("does not fit where they are missing, or are there twice", () => {
    const [only] = parseChanges(patch);
    expect(() => change("one\nthree\n", only!)).toThrow("these lines are not there:\ntwo\nthree\n");
    expect(() => change("two\nthree\n\ntwo\nthree\n\n", only!)).toThrow("these lines are there 2 times");
  });
});

test("the stated number of seeds is 8 ÷ rate, and more if few hits leave the rate uncertain", () => {
  expect([1_000, 8, 4].map((hits) => seedsNeeded({ hits, seeds: 100 * hits }))).toEqual([810, 1_380, 2_570]);
});
