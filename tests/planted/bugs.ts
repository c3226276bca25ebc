/**
 * Planted bugs (mutation tests): `RULE.patch` removes one rule from the source. A patch begins with a sentence that
 * states the rule, followed by a line that specifies what detects its removal:
 *
 *   seeds: sim|world|regions [AIM] [from SEED]
 *   seeds: test FILE
 *
 * `from SEED` names a seed that is known to detect it; the default is 1. A test is named where only one
 * seed in thousands would detect the bug.
 */
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { type Change, parseChanges } from "./patch.ts";

export interface Bug {
  readonly rule: string;
  /** The rule that the patch removes. */
  readonly sentence: string;
  readonly seeds: Seeds;
  /** A seed that is known to detect the bug. */
  readonly knownSeed: number;
  readonly changes: readonly Change[];
}

/** The runs that should detect the bug. */
export interface Seeds {
  readonly simulator: "sim" | "world" | "regions" | "test";
  /** Null for general plans. For a test, its file. */
  readonly aim: string | null;
}

const folder = new URL("./", import.meta.url);
const suffix = ".patch";

export const allRules: readonly string[] = readdirSync(folder).filter((name) => name.endsWith(suffix)).map((
  name,
) => name.slice(0, -suffix.length)).sort();

export function readBug(rule: string): Bug {
  return parseBug(rule, readFileSync(new URL(rule + suffix, folder), "utf8"));
}

export function writeKnownSeed(rule: string, seed: number): void {
  const file = new URL(rule + suffix, folder);
  writeFileSync(file, withKnownSeed(readFileSync(file, "utf8"), seed));
}

export function withKnownSeed(text: string, seed: number): string {
  return text.replace(/^(seeds: .*?)( from \d+)?$/m, `$1 from ${seed}`);
}

export function parseBug(rule: string, text: string): Bug {
  const [, sentence, simulator, aim = null, seed = 1] =
    /^((?:.+\n)+?)seeds: (sim|world|regions|test)(?: (\S+))?(?: from (\d+))?\n/.exec(text) ?? [];
  if (sentence === undefined) {
    throw new Error(
      `Cannot read ${rule}${suffix}: it must begin with a sentence and a line "seeds: sim|world|regions [AIM] [from SEED]" or "seeds: test FILE"`,
    );
  }
  return {
    rule,
    sentence: sentence.trimEnd().replaceAll("\n", " "),
    seeds: { simulator: simulator as Seeds["simulator"], aim },
    knownSeed: Number(seed),
    changes: parseChanges(text),
  };
}
