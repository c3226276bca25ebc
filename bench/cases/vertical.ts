/** The vertical-scaling experiment alone. Exits with 1 if a bar is missed, or cannot be tested. */
import process from "node:process";
import { builtCommand } from "../../tests/harness/real_cluster.ts";
import { flag, parseFlags, usageError } from "../command/flags.ts";
import { ranged } from "../evaluation/experiment.ts";
import { quotaMin } from "../evaluation/scaling/capped.ts";
import { gains, measureForwarding, measureGrowth, type Plan } from "../evaluation/scaling/growth.ts";
import { ratios } from "../evaluation/verdict.ts";
import { defaults, growthTable, loadTitle, shareOf, vertical } from "../evaluation/vertical.ts";
import { attach, machine, printLine, printTable, progress } from "../report/results.ts";
import { median } from "../report/statistics.ts";
import { cpuHierarchy, shareMin } from "../systems/cpu_caps.ts";

/** The least gain of twice the nodes. */
const gainMin = 1.5;
/** The greatest cost of a forwarded put, in local ones. */
const forwardedMax = 2;

const options = parseFlags(
  "vertical",
  {
    only: flag.choices(["growth", "forwarding"], "parts"),
    nodes: flag.counts(
      "sizes of the region; the others are compared with the first, and a single one with 3",
      "3,6",
    ),
    share: flag.number("of a core, for each node; 0 for as much as two cores allow", 0),
    burst: flag.count(
      "calls that a caller makes at once; 1 for independent callers",
      defaults.burst,
    ),
    rounds: flag.count("rounds", 3),
    seconds: flag.number("duration of each measurement", 6),
    "warm-up": flag.count("puts, and gets, for each shard before measuring", defaults.warmUpCalls),
    binary: flag.binary,
    dir: flag.directory,
  },
  `${vertical.method}

Exits with 1 unless twice the nodes carry ${gainMin} times the calls, and a forwarded put costs at most ${forwardedMax} local ones.`,
);
if (options.share > 0 && options.share < shareMin) usageError(`--share needs at least ${shareMin}`);
for (const name of ["burst", "rounds", "seconds"] as const) {
  if (options[name] === 0) usageError(`--${name} needs a number above 0`);
}
if (options.nodes.some((nodes) => nodes < 3)) usageError("--nodes needs numbers from 3");
try {
  if (options.only.includes("growth")) cpuHierarchy();
} catch (error) {
  console.error(
    `${(error as Error).message}. This part needs none: npm run bench -- vertical --only forwarding`,
  );
  process.exit(2);
}

const sizes = options.nodes.length === 1 ? [3, ...options.nodes] : options.nodes;
const plan: Plan = {
  dir: options.dir,
  command: options.binary === undefined ? builtCommand() : [options.binary],
  sizes,
  shareOf: (nodes) => options.share || shareOf(nodes),
  burst: options.burst,
  rounds: options.rounds,
  measureMsOf: () => options.seconds * 1_000,
  warmUpCalls: options["warm-up"],
  say: (line) => progress(`${(performance.now() / 1_000).toFixed(0).padStart(4)} s  ${line}`),
};

function miss(line: string): void {
  printLine(line);
  process.exitCode = 1;
}

printLine(machine(options.dir));
if (options.only.includes("growth")) {
  const growth = await measureGrowth(plan);
  attach({ growth });
  printTable(...growthTable(growth));
  for (const row of growth.rows.filter(({ nodes }) => nodes >= 2 * sizes[0]!)) {
    const [gain, load] = [median(gains(row)), loadTitle(row)];
    if (gain < gainMin) {
      miss(`Missed: ${row.nodes} nodes carry less than ${gainMin} times the calls (${load}).`);
    }
    if (!Number.isNaN(gain)) continue;
    const why = `in no round did both regions use ${100 * quotaMin} % of their quota`;
    miss(
      `Not tested: ${row.nodes} nodes (${load}), because ${why}. Use an idle machine, or a lower --share.`,
    );
  }
}
if (options.only.includes("forwarding")) {
  const { local, forwarded } = await measureForwarding(plan);
  const costs = ratios(forwarded, local);
  printTable(
    ["put in a batch", "CPU time of all nodes, µs", "in local puts"],
    [["local", ranged(local), ""], ["forwarded", ranged(forwarded), ranged(costs)]],
  );
  if (median(costs) > forwardedMax) {
    miss(`Missed: a forwarded put costs more than ${forwardedMax} local ones.`);
  }
}
