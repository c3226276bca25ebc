/** Jobs through `log.work`, beside BullMQ on a Redis that syncs every write. */
import { spawn } from "node:child_process";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { open } from "../../mod.ts";
import { flag, parseFlags } from "../command/flags.ts";
import type { Ran, Run } from "../programs/jobs.ts";
import { machine, printLine, printTable, progress } from "../report/results.ts";
import { count, decimal, spread } from "../report/table.ts";
import { startCarillon } from "../systems/carillon.ts";
import { syncDisk, type System } from "../systems/processes.ts";
import { bullmqDirectory as outdir, hasBullmq, installBullmq, startRedis } from "../systems/redis.ts";

const options = parseFlags(
  "jobs",
  {
    jobs: flag.count("jobs in each measurement of a rate", 10_000),
    concurrency: flag.count("concurrent handlers, and concurrent producers", 100),
    backlog: flag.count("waiting jobs: a tenth in back-off, and the others delayed", 1_000_000),
    rounds: flag.count("rounds", 3),
    dir: flag.directory,
  },
  "One process on Node adds jobs and works on them. The systems take turns.",
);

interface Subject {
  readonly name: string;
  run(run: Run): Promise<Ran>;
  readonly rounds: Record<Run["load"] | "idle", Ran>[];
}

const dayMs = 86_400_000;
await using stack = new AsyncDisposableStack();

function subject(name: string, system: System): Subject {
  stack.defer(() => system.stop());
  const hosts = system.endpoints.map(({ host, port }) => `${host}:${port}`);
  const child = spawn(
    "node",
    [join(outdir, "jobs.mjs"), system.name, String(options.concurrency), ...hosts],
    {
      stdio: ["pipe", "pipe", "inherit"],
    },
  );
  stack.defer(() => void child.kill());
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  return {
    name,
    rounds: [],
    async run(run) {
      child.stdin.write(`${JSON.stringify(run)}\n`);
      const { done, value } = await lines.next();
      if (done) throw new Error(`Cannot measure ${name}: its application has exited`);
      return JSON.parse(value) as Ran;
    },
  };
}

async function withQueue(nodes: number, backlog: number): Promise<System> {
  const system = await startCarillon(options.dir, "sync", "auto", nodes);
  await using carillon = await open(system.endpoints.map(({ host, port }) => `http://${host}:${port}`));
  const log = carillon.log("jobs");
  const consumer = log.consumer("worker");
  await log.create({ consumers: ["worker"], retention: { records: 1_000 } });
  for (let added = 0; added < backlog; added += 1_000) {
    const backsOff = added < backlog / 10;
    await log.appendAll(Array(1_000).fill("x".repeat(100)), backsOff ? {} : { delayMs: dayMs });
    if (!backsOff) continue;
    const { jobs } = await consumer.take({ limit: 1_000 });
    await consumer.settle({ retry: jobs.map(({ id }) => id), afterMs: dayMs });
  }
  const { delayed = 0 } = await consumer.info();
  if (delayed < backlog) throw new Error(`Cannot build the backlog: ${delayed} of ${backlog} jobs wait`);
  return system;
}

await Bun.build({
  entrypoints: [join(import.meta.dirname!, "../programs/jobs.ts")],
  outdir,
  target: "node",
  naming: "jobs.mjs",
});
const subjects: Subject[] = [];
if (hasBullmq()) {
  subjects.push(subject("BullMQ", await startRedis(options.dir)));
} else printLine(`Not installed: ${installBullmq}`);
subjects.push(
  subject("one node", await withQueue(1, 0)),
  subject("three nodes", await withQueue(3, 0)),
  subject(`one node, backlog of ${count(options.backlog)}`, await withQueue(1, options.backlog)),
);

const { jobs } = options;
for (const { run } of subjects) await run({ load: "flow", jobs: 2 * jobs });
for (let round = 1; round <= options.rounds; round++) {
  progress(`round ${round}`);
  for (const { run, rounds } of subjects) {
    await syncDisk(options.dir);
    rounds.push({
      flow: await run({ load: "flow", jobs }),
      drain: await run({ load: "drain", jobs }),
      single: await run({ load: "single", jobs: Math.min(jobs, 200), pauseMs: 5 }),
      idle: await run({ load: "single", jobs: 9, pauseMs: 400 }),
    });
  }
}

const first = subjects[0]!;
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
  subjects.map(({ name, rounds }) => [
    name,
    ...(["flow", "drain"] as const).flatMap((load) => [
      spread(rounds.map((round) => round[load].perSecond), count),
      spread(rounds.map((round, at) => round[load].perSecond / first.rounds[at]![load].perSecond), decimal),
    ]),
    spread(rounds.map(({ single }) => single.p50Ms), decimal),
    spread(rounds.map(({ single }) => single.p99Ms), decimal),
    spread(rounds.map(({ idle }) => idle.p50Ms), decimal),
  ]),
);
