/** The CPU time that a put adds to an idle cluster, by the number of regions. */
import { builtCommand, RealCluster } from "../../tests/harness/real_cluster.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { printTable, progress } from "../report/results.ts";
import { median, sum } from "../report/statistics.ts";
import { cpuMeter } from "../systems/processes.ts";

const options = parseFlags(
  "many-regions",
  {
    regions: flag.counts("numbers of regions; the first is the baseline", "1,3,10"),
    rate: flag.count("puts per second", 100),
    seconds: flag.number("duration of each idle and each loaded phase", 2.5),
    rounds: flag.count("rounds", 3),
    settle: flag.number("seconds of warm-up, during which the links of the start close", 15),
    binary: flag.binary,
  },
  `Runs three nodes and one group per region, whose learners are its own nodes, with all puts in the first region. All
clusters run at once, so that each is measured on an equally busy machine, and take turns under load.`,
);
const command = options.binary === undefined ? builtCommand() : [options.binary];
const phaseMs = options.seconds * 1_000;

interface Subject {
  readonly regions: number;
  readonly cluster: RealCluster;
  /** By round: milliseconds of CPU time per second of each node while idle, and what the load adds. */
  readonly idle: number[][];
  readonly added: number[][];
}

function start(regions: number): Promise<RealCluster> {
  const all = Array.from({ length: regions }, (_, region) => region);
  const prefix = (region: number): string => `${String(region).padStart(3, "0")}/`;
  return RealCluster.start({
    command,
    nodes: 3 * regions,
    regions: all.flatMap((region) => Array<string>(3).fill(`r${region}`)),
    groups: all.map((region) => {
      const nodes = JSON.stringify([1, 2, 3].map((place) => `n${3 * region + place}`));
      const to = region + 1 < regions ? `, to = "${prefix(region + 1)}"` : "";
      const keys = `{ from = "${region === 0 ? "" : prefix(region)}"${to} }`;
      return `[groups.r${region}]\nacceptors = ${nodes}\nlearners = ${nodes}\nkeys = ${keys}`;
    }),
  });
}

/** Milliseconds of CPU time per second, for each node. */
async function cpuDuring({ nodes }: RealCluster, act: () => Promise<unknown>): Promise<number[]> {
  const [meters, startedAt] = [nodes.map(({ pid }) => cpuMeter(pid)), performance.now()];
  await act();
  const seconds = (performance.now() - startedAt) / 1_000;
  return meters.map((used) => used() * 1_000 / seconds);
}

async function load({ nodes }: RealCluster, forMs: number, rate: number): Promise<void> {
  const puts = Array.from({ length: Math.round(forMs * rate / 1_000) }, async (_, at) => {
    await Bun.sleep(at * 1_000 / rate);
    const response = await fetch(`${nodes[0]!.url}/v1/kv/000/${at % 100}`, { method: "PUT", body: "value" });
    const text = await response.text();
    if (!response.ok) throw new Error(`Cannot put: ${text}`);
  });
  await Promise.all(puts);
}

function spread(values: readonly number[], digits: number): string {
  const [least, most] = [Math.min(...values), Math.max(...values)].map((value) => value.toFixed(digits));
  return `${median(values).toFixed(digits)} (${least} to ${most})`;
}

const subjects: Subject[] = [];
try {
  for (const regions of options.regions) {
    progress(`starting ${regions} regions`);
    subjects.push({ regions, cluster: await start(regions), idle: [], added: [] });
  }
  await Promise.all(subjects.map(({ cluster }) => load(cluster, options.settle * 1_000, 2 * options.rate)));
  await Bun.sleep(500);
  for (let round = 1; round <= options.rounds; round++) {
    progress(`round ${round}`);
    for (const { cluster, idle, added } of subjects) {
      const before = await cpuDuring(cluster, () => Bun.sleep(phaseMs));
      const loaded = await cpuDuring(cluster, () => load(cluster, phaseMs, options.rate));
      idle.push(before);
      added.push(loaded.map((ms, at) => ms - before[at]!));
    }
  }
} finally {
  for (const { cluster } of subjects) await cluster[Symbol.asyncDispose]();
}

const perPut = ({ added }: Subject): number[] => added.map((nodes) => sum(nodes) / options.rate);
printTable(
  [
    "regions",
    "CPU per put, ms",
    "against the baseline",
    "added to a node elsewhere, % of that",
    "idle node, % of a core",
  ],
  subjects.map((subject) => {
    const { regions, idle, added } = subject;
    const elsewhere = added.map((nodes) => 100 * sum(nodes.slice(3)) / (nodes.length - 3) / sum(nodes));
    return [
      String(regions),
      spread(perPut(subject), 2),
      spread(perPut(subject).map((ms, round) => ms / perPut(subjects[0]!)[round]!), 2),
      regions === 1 ? "" : spread(elsewhere, 1),
      spread(idle.map((nodes) => sum(nodes) / nodes.length / 10), 2),
    ];
  }),
);
