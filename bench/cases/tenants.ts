/** Whether a home region for each tenant costs the same with many tenants as with few, and what moving keys costs. */
import { rmSync } from "node:fs";
import { loadavg } from "node:os";
import process from "node:process";
import { builtCommand } from "../../tests/harness/real_cluster.ts";
import { flag, parseFlags, usageError } from "../command/flags.ts";
import { machine, printLine, printTable, progress } from "../report/results.ts";
import { median } from "../report/statistics.ts";
import { count, decimal } from "../report/table.ts";
import { moveAndTransfer } from "../scenarios/long_move.ts";
import { type calls, Tenants } from "../scenarios/tenants.ts";
import { onExit, scratchDirectory } from "../systems/processes.ts";
import { commandAt } from "../systems/wide_area.ts";

const options = parseFlags(
  "tenants",
  {
    only: flag.choices(["sizes", "restore", "key", "path"], "the parts"),
    sizes: flag.counts("numbers of tenants, ascending", "500,5000,50000"),
    configured: flag.toggle(
      "set each size up from a file, which is quick but leaves the groups no record of moves",
    ),
    nodes: flag.count("nodes in each region", 3),
    calls: flag.count("puts in a round; there are half as many scans, and a tenth as many watches", 10_000),
    rounds: flag.count("rounds of each call", 3),
    placed: flag.count("tenants that are added in each round of placing", 150),
    rate: flag.number("tenants that begin to move each second, while the rate is measured", 110),
    keys: flag.count("keys of 100 bytes that are put and then moved", 100_000),
    megabytes: flag.count("data that crosses the long path", 100),
    binary: flag.binary,
    dir: flag.directory,
  },
  `sizes, restore and key run nodes in three regions with the demo's latencies, and count the CPU time of all. One cluster grows
through the sizes by calls of place. Homes alternate, so a third of the tenants is at home already and is not counted as
placed. Each has three keys, and every tenth a log. At each size the nodes restart, so that all are equally warm.
Rounds alternate with a new, small reference cluster, and the bars compare the costs relative to it.
path has a round trip of 160 ms, and needs what the case lossy needs. The exit code is 1 if a required bar is missed.`,
);
if (options.sizes.some((size, at) => size <= (options.sizes[at - 1] ?? 2))) {
  usageError("--sizes must ascend, and begin at 3 or more");
}
/** With fewer, the resident size varies by more than the tenants take. */
const tenantsForMemory = 20_000;
const referenceSize = 30;
const level = ["place", "put", "scan", "watch"] as const;

const command = options.binary === undefined ? builtCommand() : commandAt(options.binary);
const parent = await scratchDirectory(options.dir);
// The nodes stop when this process exits.
onExit(() => rmSync(parent, { recursive: true, force: true, maxRetries: 5 }));
const bars: string[][] = [];

function bar(what: string, value: number, bound: "≤" | "≥", limit: number, kind: "required" | "aim"): void {
  const holds = bound === "≤" ? value <= limit : value >= limit;
  bars.push([what, decimal(value), `${bound} ${limit}`, kind, holds ? "met" : "MISSED"]);
  if (!holds && kind === "required") process.exitCode = 1;
}

/** The median cost in each cluster, and of their ratio. They take turns, so a change in the machine's speed affects both. */
async function compared(tenants: Tenants, reference: Tenants, costIn: (one: Tenants) => Promise<number>) {
  const pairs: [number, number][] = [];
  for (let round = 0; round <= options.rounds; round++) {
    pairs.push([await costIn(tenants), await costIn(reference)]);
  }
  // The first round warms up.
  const warm = pairs.slice(1);
  return { seconds: median(warm.map(([own]) => own)), relative: median(warm.map(([own, its]) => own / its)) };
}

async function measureAt(tenants: Tenants, size: number) {
  await tenants.growTo(size);
  progress(`measuring with ${tenants.size} tenants`);
  await using reference = await Tenants.start({ command, parent, nodesEach: options.nodes });
  await reference.growTo(referenceSize);
  await reference.restart();
  const call = (name: keyof typeof calls, share: number) =>
    compared(tenants, reference, (one) => one.cost(name, Math.ceil(options.calls * share)));
  const all = {
    size: tenants.size,
    start: await tenants.restart(),
    put: await call("put", 1),
    scan: await call("scan", 1 / 2),
    watch: await call("watch", 1 / 10),
    place: await compared(tenants, reference, (one) => one.placingCost(options.placed)),
    ...await tenants.placingRate(options.placed * 6, options.rate),
    load: loadavg()[0]!,
  };
  progress(JSON.stringify(all));
  await tenants.growTo(tenants.size);
  return {
    ...all,
    backedUp: tenants.size,
    ...await tenants.backUp(),
  };
}

async function measureSizes(): Promise<void> {
  type Measured = Awaited<ReturnType<typeof measureAt>>;
  const all: Measured[] = [];
  for (const sizes of options.configured ? options.sizes.map((size) => [size]) : [options.sizes]) {
    // The first moves store the configuration.
    const configured = options.configured ? Math.max(0, sizes[0]! - 3) : 0;
    await using tenants = await Tenants.start({ command, parent, nodesEach: options.nodes }, configured);
    for (const size of sizes) all.push(await measureAt(tenants, size));
  }
  const row = (title: string, figure: (one: Measured) => number): string[] => [
    title,
    ...all.map((one) => decimal(figure(one))),
  ];
  printTable(["tenants", ...all.map(({ size }) => count(size))], [
    row("place an empty tenant, CPU ms", ({ place }) => 1e3 * place.seconds),
    ...(["put", "scan", "watch"] as const).map((name) =>
      row(`${name}, CPU µs`, (one) => 1e6 * one[name].seconds)
    ),
    ...level.map((name) => row(`${name} ÷ in the reference cluster`, (one) => one[name].relative)),
    row("start, CPU s", ({ start }) => start.seconds),
    row("tenants by the time of the backup", ({ backedUp }) => backedUp),
    row("backup, CPU s", ({ backup }) => backup),
    row("backup, MB", ({ bytes }) => bytes / 1e6),
    row("largest node, resident MB", ({ start }) => Math.max(...start.bytes) / 1e6),
    row("placed a second", ({ perSecond }) => perSecond),
    row("p99 of puts meanwhile, ms", ({ busyMs }) => busyMs),
    row("p99 of puts afterwards, ms", ({ quietMs }) => quietMs),
    row("load average", ({ load }) => load),
  ]);
  const [least, most] = [all[0]!, all.at(-1)!];
  bar("placed a second, at the largest size", most.perSecond, "≥", 100, "aim");
  bar("p99 of puts, meanwhile ÷ afterwards", most.busyMs / most.quietMs, "≤", 2, "aim");
  if (all.length === 1) return;
  for (const name of level) {
    bar(`${name}, largest ÷ smallest size`, most[name].relative / least[name].relative, "≤", 1.5, "required");
  }
  // Against the smallest size, fixed costs would hide a quadratic one.
  const before = all.at(-2)!;
  const each = ({ size, start, backedUp, backup }: Measured) => ({
    start: start.seconds / size,
    backup: backup / backedUp,
  });
  for (const name of ["start", "backup"] as const) {
    const ratio = each(most)[name] / each(before)[name];
    bar(`${name} for each tenant, largest ÷ preceding size`, ratio, "≤", 1, "required");
  }
  const added = most.size - least.size;
  const grown = Math.max(...most.start.bytes.map((bytes, node) => bytes - least.start.bytes[node]!));
  if (added >= tenantsForMemory) {
    bar("a node's memory for each tenant, KB", grown / added / 1e3, "≤", 2, "required");
  } else printLine(`Memory is judged only if the sizes differ by ${count(tenantsForMemory)} tenants.\n`);
}

/**
 * A backup has no record of moves, so the homes can come from a file. The smaller ones are restored again and again while the
 * largest is, so that a change in the machine's speed affects all.
 */
async function measureRestores(): Promise<void> {
  await using stack = new AsyncDisposableStack();
  const sources: Tenants[] = [];
  for (const size of options.sizes) {
    sources.push(stack.use(await Tenants.start({ command, parent, nodesEach: options.nodes }, size)));
    await sources.at(-1)!.growTo(size);
  }
  let isOver = false;
  const costs = await Promise.all(sources.map(async (tenants) => {
    const own: number[] = [];
    do {
      own.push(await tenants.restoringCost() / tenants.size);
      progress(`restored ${tenants.size} tenants, each in ${decimal(1e3 * own.at(-1)!)} ms of CPU time`);
      isOver ||= tenants === sources.at(-1);
    } while (!isOver);
    return median(own);
  }));
  printTable(["tenants", ...options.sizes.map((size) => count(size))], [
    ["restore of a tenant, CPU ms", ...costs.map((cost) => decimal(1e3 * cost))],
  ]);
  if (costs.length === 1) return;
  bar("restore for each tenant, largest ÷ preceding size", costs.at(-1)! / costs.at(-2)!, "≤", 1, "required");
}

async function measureKey(): Promise<void> {
  await using tenants = await Tenants.start({ command, parent, nodesEach: options.nodes });
  const { put, move } = await tenants.movingCost(options.keys);
  printTable(["a key", "CPU µs"], [["put", decimal(1e6 * put)], ["moved", decimal(1e6 * move)]]);
  bar("a moved key ÷ a put", move / put, "≤", 1.2, "aim");
}

async function measurePath(): Promise<void> {
  const { megabytes } = options;
  const seconds = await moveAndTransfer({ command, directory: parent, megabytes, roundTripMs: 160 });
  printTable(
    [`${megabytes} MB at 160 ms`, "seconds", "MB/s"],
    Object.entries(seconds).map(([name, took]) => [name, decimal(took), decimal(megabytes / took)]),
  );
  bar("rate of a move ÷ of a checkpoint", seconds.checkpoint / seconds.move, "≥", 0.5, "aim");
}

printLine(`${machine(options.dir)}\n`);
for (const part of options.only) {
  await ({ sizes: measureSizes, restore: measureRestores, key: measureKey, path: measurePath })[part]();
}
printTable(["bar", "measured", "limit", "kind", "result"], bars);
