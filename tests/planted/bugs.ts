/**
 * Planted bugs (mutation tests): `RULE.patch` removes one rule from the source. A patch begins with a sentence that
 * states the rule, followed by a line that says what detects its removal:
 *
 *   found by: test FILE "part of the test's name"
 *   found by: SIMULATOR [FLAGS] within N seeds
 *
 * The flags are those of a search, and any N seeds will do. `npm run planted -- RULE --measure` computes N.
 */
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { type Change, parseChanges } from "./patch.ts";

export interface Bug {
  readonly rule: string;
  /** The rule that the patch removes. */
  readonly sentence: string;
  readonly foundBy: ByTest | BySeeds;
  readonly changes: readonly Change[];
}

export interface ByTest {
  readonly kind: "test";
  readonly file: string;
  readonly name: string;
}

export interface BySeeds {
  readonly kind: "seeds";
  /** The simulator and its flags. */
  readonly args: readonly string[];
  readonly seedsMax: number;
}

/** The result of trying a bug. */
export interface Verdict {
  readonly isFound: boolean;
  /** What detected the bug, or why nothing did. */
  readonly detail: string;
  readonly cpuMs: number;
}

const folder = new URL("./", import.meta.url);
const suffix = ".patch";

export const allRules: readonly string[] = readdirSync(folder).filter((name) => name.endsWith(suffix)).map((
  name,
) => name.slice(0, -suffix.length)).sort();

export function readBug(rule: string): Bug {
  return parseBug(rule, readFileSync(new URL(rule + suffix, folder), "utf8"));
}

export function writeSeedsMax(rule: string, seedsMax: number): void {
  const file = new URL(rule + suffix, folder);
  writeFileSync(
    file,
    readFileSync(file, "utf8").replace(/ within \d+ seeds(?=\s*$)/m, ` within ${seedsMax} seeds`),
  );
}

export function parseBug(rule: string, text: string): Bug {
  const [, sentence, file, name, args, seedsMax] =
    /^((?:.+\n)+?)\n*found by: (?:test (\S+) "(.+)"|(.+) within ([1-9]\d*) seeds)\n/.exec(
      text.replace(/[ \t\r]+$/gm, "").trimStart(),
    ) ?? [];
  if (sentence === undefined) {
    throw new Error(
      `Cannot read ${rule}${suffix}: it must begin with a sentence and a line 'found by: test FILE "NAME"' or 'found by: SIMULATOR [FLAGS] within N seeds'`,
    );
  }
  let changes: Change[];
  try {
    changes = parseChanges(text);
  } catch (error) {
    throw new Error(`Cannot read ${rule}${suffix}: ${(error as Error).message}`);
  }
  return {
    rule,
    sentence: sentence.trimEnd().replaceAll("\n", " "),
    foundBy: file === undefined
      ? { kind: "seeds", args: args!.trim().split(/ +/), seedsMax: Number(seedsMax) }
      : { kind: "test", file, name: name! },
    changes,
  };
}
