/** The CPU time of a call in this build, divided by that in another build, or in etcd, which runs at the same time. */
import { copyFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { builtCommand, sourceCommand } from "../../tests/harness/real_cluster.ts";
import { flag, parseFlags, usageError } from "../command/flags.ts";
import { buildSlowed, executableOf, lastRelease } from "../compare/builds.ts";
import { measureTogether } from "../compare/together.ts";
import { layouts, type Stage, startEtcdRegion, workloads } from "../compare/workloads.ts";
import { attach, machine, printLine, printTable, progress } from "../report/results.ts";
import { geometricMean, ratioInterval } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import { etcdInstalled } from "../systems/etcd.ts";
import { onExit, removeDirectory, scratchDirectory, syncDisk } from "../systems/processes.ts";

type Name = keyof typeof workloads;

const attemptsMax = 4;
const retryMs = 2_000;

const options = parseFlags(
  "compare",
  {
    against: flag.text("a commit, an executable, a built checkout, or etcd", lastRelease.version),
    only: flag.choices(Object.keys(workloads) as Name[], "the loads"),
    runs: flag.count("runs, each on fresh nodes", 8),
    seconds: flag.number("duration of each measurement", 3),
    controls: flag.toggle("also run a second copy of this build, and one with a planted cost of 5 %"),
    binary: flag.binary,
    dir: flag.directory,
  },
  `Each build runs three nodes, or six in two regions, and all get the same paced load in the same seconds. The CPU time
includes what the nodes use when idle. The interval is the 95 % confidence interval of the runs' geometric mean.`,
);
if (options.runs < 2) usageError("--runs must be at least 2, to give an interval");
if (options.seconds === 0) usageError("--seconds must be above 0");
if (options.controls && options.binary !== undefined) {
  usageError("--controls builds this checkout, so leave out --binary");
}
const isAgainstEtcd = options.against === "etcd";
if (isAgainstEtcd && !etcdInstalled()) usageError("etcd is not installed: apt-get install etcd-server");
const loads = options.only.filter((name) => !isAgainstEtcd || "inEtcd" in workloads[name]);
if (loads.length === 0) usageError("etcd has none of these loads, so leave out --only");

const scratch = await scratchDirectory(options.dir);
// The nodes stop when this process exits.
onExit(() => rmSync(scratch, { recursive: true, force: true, maxRetries: 5 }));
/** Null for etcd. */
const other = isAgainstEtcd ? null : await executableOf(options.against);
const own = options.binary === undefined ? ownExecutable() : await executableOf(options.binary);
const executables = [own, other, ...options.controls ? [own, await buildSlowed(scratch)] : []];
/** Each column divides two of the executables. */
const columns = [
  { title: `this ÷ ${options.against}`, above: 0, below: 1 },
  ...options.controls
    ? [{ title: "copy ÷ this", above: 2, below: 0 }, { title: "planted ÷ this", above: 3, below: 0 }]
    : [],
];
/** For each load and run, the microseconds of each executable. */
const samples = new Map<Name, number[][]>(loads.map((name) => [name, []]));

for (let run = 0; run < options.runs; run++) {
  progress(`run ${run + 1} of ${options.runs}`);
  await measureRun(run);
}
report();

function ownExecutable(): string {
  const command = builtCommand();
  return command === sourceCommand ? usageError("npm run build must succeed first") : command[0]!;
}

async function measureRun(run: number): Promise<void> {
  const directory = await scratchDirectory(scratch);
  // No build is always the first to start, or always follows the same one.
  const order = executables.map((_, at) => (at + run) % executables.length);
  if (Math.floor(run / executables.length) % 2 === 1) order.reverse();
  // Clusters that shared a file would share its pages in the processor's caches.
  executables.forEach((file, at) => file === null || copyFileSync(file, join(directory, `build-${at}`)));
  for (const [layout, names] of Map.groupBy(samples.keys(), (name) => workloads[name].layout)) {
    await using stack = new AsyncDisposableStack();
    const stages: Stage[] = await Promise.all(
      order.map((at) =>
        executables[at] === null
          ? startEtcdRegion(directory, stack)
          : layouts[layout](join(directory, `build-${at}`), directory, stack)
      ),
    );
    await syncDisk(directory);
    for (const name of names) {
      const micros = await measure(stages, name);
      samples.get(name)!.push(executables.map((_, at) => micros[order.indexOf(at)]!));
    }
  }
  await removeDirectory(directory);
}

/** An overloaded machine can fail a call. That must neither count as cheap nor discard the earlier runs. */
async function measure(stages: readonly Stage[], name: Name): Promise<number[]> {
  for (let attempt = 1;; attempt++) {
    try {
      return await measureTogether(stages, workloads[name], options.seconds);
    } catch (error) {
      if (attempt === attemptsMax) throw error;
      printLine(`repeating ${name}, because a call failed: ${(error as Error).message}`);
      await Bun.sleep(retryMs);
    }
  }
}

function report(): void {
  const cells = (runs: readonly (readonly number[])[]): string[] =>
    columns.map(({ above, below }) => {
      const { ratio, low, high } = ratioInterval(runs.map((micros) => micros[above]! / micros[below]!));
      const verdict = low > 1 ? " more" : high < 1 ? " less" : "";
      return `${ratio.toFixed(3)} (${low.toFixed(3)}–${high.toFixed(3)})${verdict}`;
    });
  const overall = Array.from(
    { length: options.runs },
    (_, run) =>
      executables.map((_, at) => geometricMean([...samples.values()].map((runs) => runs[run]![at]!))),
  );
  printLine(`${machine(options.dir)}; CPU time in ${options.runs} runs of ${options.seconds} s\n`);
  printTable(["load", "µs a call", ...columns.map(({ title }) => title)], [
    ...[...samples].map((
      [name, runs],
    ) => [name, count(geometricMean(runs.map(([own]) => own!))), ...cells(runs)]),
    ["all", "", ...cells(overall)],
  ]);
  attach({ samples: Object.fromEntries(samples) });
}
