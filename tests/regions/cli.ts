/**
 * `bun tests/regions/cli.ts --seeds 10000` runs the multi-region simulator (run.ts).
 *
 *   --seeds N   number of seeds (default: 1000)
 *   --from N    first seed (default: random, printed)
 *   --apart     only layouts in which no node has all groups (default: two seeds of five)
 *
 * Exit code: 0 if no seed failed, 1 if one did, 2 for a usage error.
 */
import { anySeed, CommandLine, exit, formatCounts } from "../harness/arguments.ts";
import { runSeed } from "./run.ts";

const commandLine = new CommandLine("simulate", { values: ["seeds", "from"], flags: ["apart"] });
const [seeds, from] = [commandLine.whole("seeds") ?? 1_000, commandLine.whole("from") ?? anySeed()];
console.log(`seeds ${from} … ${from + seeds - 1}`);
const began = performance.now();
const totals: Record<string, number> = {};
let failed = 0;
for (let seed = from; seed < from + seeds; seed++) {
  const { failure, counts } = await runSeed(seed, commandLine.has("apart") || undefined);
  for (const [name, count] of Object.entries(counts)) totals[name] = (totals[name] ?? 0) + count;
  if (failure === null) continue;
  failed++;
  console.log(
    `seed ${seed} violates "${failure.check}": ${
      failure.check === "exception" ? failure.stack : failure.message
    }`,
  );
}
console.log(
  `${seeds} seeds, ${(seeds / (performance.now() - began) * 1_000).toFixed(1)} seeds/s, ${failed} failed`,
);
console.log(formatCounts(totals));
exit(failed === 0 ? 0 : 1);
