/**
 * `bun tests/regions/cli.ts --seeds 10000` runs the multi-region simulator (run.ts).
 *
 *   --seeds N     number of seeds (default: 1000)
 *   --from N      first seed (default: random, printed)
 *   --apart       only layouts in which no node has all groups (default: half of the seeds)
 *   --crossing    only hot keys, partial partitions and the checks of independence (default: two seeds of five)
 *   --leases      real cores with read leases instead of the model, and readers that hunt for stale reads (leased/run.ts)
 *   --workers N   processes, each with a share of the seeds (default: 1)
 *   --compiled    compiles the simulator first, which pays from about a hundred seeds on
 *
 * Exit code: 0 if no seed failed, 1 if one did, 2 for a usage error.
 */
import process from "node:process";
import { anySeed, CommandLine, exit, formatCounts } from "../harness/arguments.ts";
import { root, run } from "../planted/copy.ts";
import { withCompiled } from "../harness/compile.ts";
import { runLeasedSeed, runSeed } from "./run.ts";

const commandLine = new CommandLine("simulate", {
  values: ["seeds", "from", "workers"],
  flags: ["apart", "crossing", "leases", "compiled"],
});
const [seeds, from] = [commandLine.whole("seeds") ?? 1_000, commandLine.whole("from") ?? anySeed()];
const workers = commandLine.whole("workers") ?? 1;
const script = `${root}/tests/regions/cli.ts`;
if (commandLine.has("compiled")) exit(await withCompiled(script, inWorkers));
exit(await (workers > 1 ? inWorkers([process.execPath, script]) : here()));

async function inWorkers(command: readonly string[]): Promise<number> {
  const flags = ["apart", "crossing", "leases"].filter((flag) => commandLine.has(flag)).map((flag) =>
    `--${flag}`
  );
  const share = Math.ceil(seeds / Math.max(workers, 1));
  const ended = await Promise.all(Array.from({ length: Math.ceil(seeds / share) }, (_, index) => {
    const range = ["--from", from + index * share, "--seeds", Math.min(share, seeds - index * share)];
    return run([...command, ...flags, ...range.map(String)], { output: "shown" });
  }));
  return ended.every(({ code }) => code === 0) ? 0 : 1;
}

async function here(): Promise<number> {
  console.log(`seeds ${from} … ${from + seeds - 1}`);
  const began = performance.now();
  const totals: Record<string, number> = {};
  let failed = 0;
  for (let seed = from; seed < from + seeds; seed++) {
    const { failure, counts } = commandLine.has("leases")
      ? await runLeasedSeed(seed)
      : await runSeed(seed, commandLine.has("apart") || undefined, commandLine.has("crossing") || undefined);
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
  return failed === 0 ? 0 : 1;
}
