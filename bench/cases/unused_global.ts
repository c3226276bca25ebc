/** What a global prefix costs while nobody uses it. */
import { regionNames, untilLeased } from "../../tests/harness/global_data.ts";
import { builtCommand, RealCluster } from "../../tests/harness/real_cluster.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { offer } from "../load/paced.ts";
import { printTable, progress } from "../report/results.ts";
import { mean } from "../report/statistics.ts";
import { decimal, spread } from "../report/table.ts";
import { cpuMeter } from "../systems/processes.ts";

const options = parseFlags(
  "unused-global",
  {
    rate: flag.count("puts per second in a region", 5),
    seconds: flag.number("duration of each phase", 10),
    rounds: flag.count("rounds", 3),
    settle: flag.number("seconds of warm-up, during which the links of the start close", 15),
    binary: flag.binary,
  },
  `Runs two clusters of three regions with three nodes each at the same time, one of them with a global prefix that no call
uses. Both get the same regional puts. It compares the CPU time of a node.`,
);
const command = options.binary === undefined ? builtCommand() : [options.binary];
const nodesEach = 3;

/** The regions that write, and those whose nodes are measured. */
const phases: readonly { name: string; writing: readonly string[]; measured: readonly string[] }[] = [
  { name: "puts in each region", writing: regionNames, measured: regionNames },
  { name: "no puts, outside fra", writing: [], measured: regionNames.slice(1) },
  { name: "puts in fra, outside fra", writing: regionNames.slice(0, 1), measured: regionNames.slice(1) },
];

function start(groups: readonly string[]): Promise<RealCluster> {
  return RealCluster.start({
    command,
    nodes: nodesEach * regionNames.length,
    regions: regionNames.flatMap((name) => Array<string>(nodesEach).fill(name)),
    groups: [...regionNames.map((name) => `[regions.${name}]`), ...groups],
  });
}

function nodesIn({ nodes }: RealCluster, region: string): RealCluster["nodes"] {
  const first = nodesEach * regionNames.indexOf(region);
  return nodes.slice(first, first + nodesEach);
}

async function write(cluster: RealCluster, region: string, seconds: number): Promise<void> {
  const nodes = nodesIn(cluster, region);
  let count = 0;
  const calls = await offer(
    async () => {
      const url = `${nodes[count % nodesEach]!.url}/v1/kv/${region}/${count++ % 100}`;
      const response = await fetch(url, { method: "PUT", body: "value" });
      const text = await response.text();
      if (!response.ok) throw new Error(text);
    },
    options.rate,
    seconds * 1_000,
  );
  if (calls.some(({ ms }) => ms === Infinity)) {
    throw new Error(`Cannot measure: a put in ${region} has failed`);
  }
}

/** The mean node's CPU time, in percent of a core. */
async function measure(cluster: RealCluster, phase: typeof phases[number], seconds: number): Promise<number> {
  const meters = phase.measured.flatMap((region) => nodesIn(cluster, region)).map(({ pid }) => cpuMeter(pid));
  await Promise.all([
    Bun.sleep(seconds * 1_000),
    ...phase.writing.map((region) => write(cluster, region, seconds)),
  ]);
  return 100 * mean(meters.map((used) => used())) / seconds;
}

await using plain = await start([]);
await using global = await start(["[global]"]);
await untilLeased(global.nodes);
const both = (phase: typeof phases[number], seconds: number): Promise<[number, number]> =>
  Promise.all([measure(plain, phase, seconds), measure(global, phase, seconds)]);
await both(phases[0]!, options.settle);
const results = phases.map((): [number, number][] => []);
for (let round = 1; round <= options.rounds; round++) {
  progress(`round ${round}`);
  for (const [at, phase] of phases.entries()) results[at]!.push(await both(phase, options.seconds));
}
printTable(
  ["load, and nodes", "without, % of a core", "with a global prefix", "ratio"],
  phases.map(({ name }, at) => [
    name,
    ...[0, 1].map((which) => spread(results[at]!.map((pair) => pair[which]!), decimal)),
    spread(results[at]!.map(([without, withGlobal]) => withGlobal / without), decimal),
  ]),
);
