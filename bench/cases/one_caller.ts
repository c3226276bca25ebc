/** One caller's puts and gets in this build, compared with etcd, bare servers and another build in the same run. */
import { cpSync, existsSync, rmSync } from "node:fs";
import { join } from "node:path";
import { builtCommand } from "../../tests/harness/real_cluster.ts";
import { flag, parseFlags, usageError } from "../command/flags.ts";
import { executableOf } from "../compare/builds.ts";
import { figure, ranged } from "../evaluation/experiment.ts";
import { ratios } from "../evaluation/verdict.ts";
import { attach, machine, printLine, printTable, progress } from "../report/results.ts";
import { median } from "../report/statistics.ts";
import { type Entrant, figuresOf, type Load, loads, measureOneCaller } from "../scenarios/one_caller.ts";
import { etcdInstalled } from "../systems/etcd.ts";
import { type Led, ledBare, ledCarillon, ledEtcd } from "../systems/led.ts";
import { onExit, scratchDirectory } from "../systems/processes.ts";

const options = parseFlags(
  "one-caller",
  {
    only: flag.choices(Object.keys(loads) as Load[], "the loads"),
    peers: flag.choices(["etcd", "bare", "none"], "other systems", "etcd,bare"),
    binary: flag.binary,
    package: flag.path("a built dist/package (default: this checkout's source)"),
    against: flag.text("a second build: a commit, an executable or a built checkout"),
    "against-package": flag.path("the second build's dist/package (default: this checkout's source)"),
    rounds: flag.count("rounds", 3),
    turns: flag.count("turns of each system in a round", 6),
    seconds: flag.number("duration of a turn", 0.25),
    dir: flag.directory,
  },
  `Three nodes of each system, synced 1 KB values, and a caller on Node. Plain requests use node:http2. Each turn has a new client.
${Object.entries(loads).map(([name, title]) => `  ${name}: ${title}`).join("\n")}
The ratios are of rates, and for paced puts of the nodes' CPU time. Packets include the client's and TCP's acknowledgements,
but not those of idle clusters. Switches are the context switches of the three servers.`,
);
if (options.rounds * options.turns * options.seconds === 0) {
  usageError("--rounds, --turns and --seconds must be above 0");
}
if (options["against-package"] !== undefined && options.against === undefined) {
  usageError("--against-package needs --against");
}
for (const path of [options.package, options["against-package"]]) {
  if (path !== undefined && !existsSync(join(path, "mod.js"))) {
    usageError(`${path} has no mod.js. Name the dist/package of a build`);
  }
}

const dir = await scratchDirectory(options.dir);
onExit(() => rmSync(dir, { recursive: true, force: true, maxRetries: 5 }));

/** A package resolves its runtime through the package.json above it. */
function install(title: string, built: string): string {
  cpSync(built, join(dir, title, "dist/package"), { recursive: true });
  cpSync(join(import.meta.dir, "../../package.json"), join(dir, title, "package.json"));
  return join(dir, title, "dist/package/mod.js");
}

async function main(): Promise<void> {
  const own = options.binary === undefined ? builtCommand() : [await executableOf(options.binary)];
  const other = options.against === undefined ? null : [await executableOf(options.against)];
  await using stack = new AsyncDisposableStack();
  const entrants: Entrant[] = [];
  const enter = (title: string, system: Led, built?: string): void => {
    stack.defer(() => system.stop());
    entrants.push({ title, system, library: built && install(title, built) });
  };
  enter("this", await ledCarillon(dir, own), options.package);
  if (other !== null) enter("other", await ledCarillon(dir, other), options["against-package"]);
  if (options.peers.includes("etcd")) {
    if (etcdInstalled()) enter("etcd", await ledEtcd(dir));
    else printLine("Not installed: apt-get install etcd-server");
  }
  if (options.peers.includes("bare")) enter("bare", await ledBare(dir));
  const { only, rounds, turns, seconds } = options;
  const samples = await measureOneCaller(entrants, { loads: only, rounds, turns, turnMs: seconds * 1_000 }, {
    dir,
    say: progress,
  });
  const titles = entrants.map(({ title }) => title);
  const divisors = titles.filter((title) => title === "etcd" || title === "other");
  printLine(`${machine(options.dir)}; medians and ranges of ${rounds} rounds\n`);
  printTable(
    [
      "load",
      "system",
      "per second",
      ...divisors.map((title) => `÷ ${title}`),
      "p50 ms",
      "nodes µs",
      "client µs",
      "packets",
      "switches",
    ],
    only.flatMap((load) => {
      const compared = (title: string): number[] =>
        figuresOf(samples, title, load, load === "paced" ? "nodesMicros" : "perSecond");
      return titles.filter((title) => compared(title).length > 0).map((title) => [
        load,
        title,
        ranged(figuresOf(samples, title, load, "perSecond")),
        ...divisors.map((below) => below === title ? "" : ranged(ratios(compared(title), compared(below)))),
        ...(["p50Ms", "nodesMicros", "clientMicros", "packets", "switches"] as const).map((field) =>
          figure(median(figuresOf(samples, title, load, field)))
        ),
      ]);
    }),
  );
  attach({ samples });
}

await main();
