/** Jobs through `log.work`, beside BullMQ on a Redis that syncs every write. */
import { OlderRelease } from "../../tests/harness/older_release.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { executableOf, lastRelease } from "../compare/builds.ts";
import { machine, printLine, printTable, progress } from "../report/results.ts";
import { count, decimal, spread } from "../report/table.ts";
import { measureJobs, type QueueSystem, startQueue } from "../scenarios/jobs.ts";
import { bullmq } from "../systems/redis.ts";

const options = parseFlags(
  "jobs",
  {
    jobs: flag.count("jobs in each measurement of a rate", 10_000),
    concurrency: flag.count("concurrent handlers, and concurrent producers", 100),
    backlog: flag.count("waiting jobs: a tenth in back-off, and the others delayed", 1_000_000),
    rounds: flag.count("rounds", 3),
    against: flag.text("a commit to compare with, with its client, instead of BullMQ", ""),
    nodes: flag.count("nodes, with --against", 3),
    dir: flag.directory,
  },
  "One process on Node adds jobs and works on them. The systems take turns.",
);

const { dir, backlog, against, nodes } = options;
await using stack = new AsyncDisposableStack();
const systems = new Map<string, QueueSystem>();
const enter = (title: string, system: QueueSystem): void =>
  void systems.set(title, stack.adopt(system, () => system.stop()));
if (against === "") {
  if (bullmq.installed()) enter("BullMQ", await bullmq.start(dir));
  else printLine(`Not installed: ${bullmq.install}`);
  enter("one node", await startQueue(dir, 1));
  enter("three nodes", await startQueue(dir, 3));
  enter(`one node, backlog of ${count(backlog)}`, await startQueue(dir, 1, backlog));
} else {
  const command = [await executableOf(against)];
  const { directory } = stack.use(
    await OlderRelease.of(against === lastRelease.version ? lastRelease.commit : against),
  );
  enter(against, { ...await startQueue(dir, nodes, 0, command), checkout: directory });
  enter("this build", await startQueue(dir, nodes));
}

const results = await measureJobs(systems, options, { dir, say: progress });
const first = Object.values(results)[0]!;
printLine(`${machine(options.dir)}; medians and ranges of ${options.rounds} rounds\n`);
printTable(
  [
    "system",
    "added and run/s",
    "÷ first",
    "drained/s",
    "÷ first",
    "to handler p50 ms",
    "p99 ms",
    "when idle, p50 ms",
  ],
  Object.entries(results).map(([name, rounds]) => [
    name,
    ...(["flow", "drain"] as const).flatMap((load) => [
      spread(rounds.map((round) => round[load].perSecond), count),
      spread(rounds.map((round, at) => round[load].perSecond / first[at]![load].perSecond), decimal),
    ]),
    spread(rounds.map(({ single }) => single.p50Ms), decimal),
    spread(rounds.map(({ single }) => single.p99Ms), decimal),
    spread(rounds.map(({ idle }) => idle.p50Ms), decimal),
  ]),
);
