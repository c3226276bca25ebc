/**
 * `npm run planted -- [RULE …]` plants each bug in a copy of the tree, runs the seed or test that its patch names, and
 * prints the results as a table. Seeds move whenever a schedule changes. If no seed detects a bug, its rule is
 * unnecessary or untested.
 *
 *   --only KIND   the bugs of sim, world, regions or test
 *   --seeds N     if the named seed misses the bug, tries seeds 1 to N
 *   --rewrite     writes the seed that was found into the patch (default for --seeds then: 500)
 *   --workers N   rules tried in parallel (default: 1)
 *
 * Exit code: 0 if all were found, 1 if one was not, 2 for a usage error.
 */
import { join } from "node:path";
import process from "node:process";
import { CommandLine, exit } from "../harness/arguments.ts";
import { withCompiled } from "../harness/compile.ts";
import { allRules, readBug, type Seeds, writeKnownSeed } from "./bugs.ts";
import { inCopy, root, run } from "./copy.ts";
import type { Found } from "./first.ts";

const seedsMax = 500;
/** Whole nodes are compiled for the seeds after this one: that costs as much as twenty seeds from source. */
const sourceSeedsMax = 12;
const script = "tests/planted/first.ts";
const baselines = new Map<string, Promise<boolean>>();

/** Returns a seed that detects the bug: the one that the patch names, or else the first of 1 … `most`, or null. */
export function findPlanted(rule: string, most: number): Promise<Found | null> {
  const { seeds, knownSeed } = readBug(rule);
  return inCopy(rule, async (folder) => {
    const source = [process.execPath, join(folder, script)];
    const known = await firstDetecting(source, seeds, knownSeed, knownSeed);
    if (known !== null || seeds.simulator === "test") return known;
    const last = seeds.simulator === "world" ? Math.min(most, sourceSeedsMax) : most;
    const early = await firstDetecting(source, seeds, knownSeed === 1 ? 2 : 1, last);
    if (early !== null || last === most) return early;
    return await withCompiled(
      join(folder, script),
      (compiled) => firstDetecting(compiled, seeds, last + 1, most),
    );
  });
}

async function firstDetecting(
  command: readonly string[],
  seeds: Seeds,
  from: number,
  to: number,
): Promise<Found | null> {
  while (from <= to) {
    const found = await firstFailing(command, seeds, from, to);
    if (found === null || await passesWithoutBug(seeds, found.seed)) return found;
    from = found.seed + 1;
  }
  return null;
}

/** A seed that also fails without the bug proves nothing. Many rules share a seed or a test, so results are cached. */
function passesWithoutBug(seeds: Seeds, seed: number): Promise<boolean> {
  const key = `${seeds.simulator} ${seeds.aim} ${seed}`;
  const passes = baselines.get(key) ??
    firstFailing([process.execPath, join(root, script)], seeds, seed, seed).then((found) => found === null);
  baselines.set(key, passes);
  return passes;
}

async function firstFailing(
  command: readonly string[],
  { simulator, aim }: Seeds,
  from: number,
  to: number,
): Promise<Found | null> {
  const { code, output } = await run([...command, simulator, aim ?? "", `${from}`, `${to}`], {
    output: "returned",
    // A few seeds end before the last tier of the JIT compiler has paid for itself.
    env: simulator === "world" ? { BUN_JSC_useFTLJIT: "0" } : {},
  });
  if (code !== 0) {
    throw new Error(`Cannot run seeds ${from} to ${to} with ${command.join(" ")}: exit code ${code}`);
  }
  return JSON.parse(output.trimEnd().split("\n").at(-1)!);
}

async function main(commandLine: CommandLine): Promise<number> {
  const unknown = commandLine.words.find((name) => !allRules.includes(name));
  if (unknown !== undefined) {
    commandLine.complain(`there is no rule ${JSON.stringify(unknown)}; there are ${allRules.join(", ")}`);
  }
  const only = commandLine.oneOf("only", ["sim", "world", "regions", "test"]);
  const rules = (commandLine.words.length > 0 ? commandLine.words : allRules)
    .filter((rule) => only === null || readBug(rule).seeds.simulator === only);
  const rewrites = commandLine.has("rewrite");
  const most = commandLine.whole("seeds") ?? (rewrites ? seedsMax : 0);
  const waiting = [...rules];
  const missed: string[] = [];
  console.log("| rule removed | where | seed | detected by |\n| --- | --- | ---: | --- |");
  const lane = async (): Promise<void> => {
    for (let rule = waiting.shift(); rule !== undefined; rule = waiting.shift()) {
      const { seeds: { simulator, aim }, knownSeed } = readBug(rule);
      const found = await findPlanted(rule, most);
      if (found === null) missed.push(rule);
      else if (rewrites && found.seed !== knownSeed) writeKnownSeed(rule, found.seed);
      const cells = [
        `\`${rule}\``,
        aim === null || simulator === "test" ? simulator : `${simulator}, ${aim}`,
        found === null ? "—" : found.seed === knownSeed ? knownSeed : `${found.seed} (was ${knownSeed})`,
        found?.check ?? "**nothing**",
      ];
      console.log(`| ${cells.join(" | ")} |`);
    }
  };
  await Promise.all(Array.from({ length: Math.max(1, commandLine.whole("workers") ?? 1) }, lane));
  console.log(`\n${rules.length - missed.length} of ${rules.length} found`);
  if (missed.length === 0) return 0;
  console.log(`missed: ${missed.join(" ")}`);
  if (!rewrites) {
    console.log("To search for other seeds and store them, repeat this with --rewrite and these names.");
  }
  return 1;
}

if (import.meta.main) {
  exit(await main(new CommandLine("search", { values: ["only", "seeds", "workers"], flags: ["rewrite"] })));
}
