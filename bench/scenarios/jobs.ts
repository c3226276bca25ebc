/** A producer and a worker on Node, for each of several queues in turn. */
import { spawn } from "node:child_process";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { open } from "../../mod.ts";
import type { Ran, Run } from "../programs/jobs.ts";
import { startCarillon } from "../systems/carillon.ts";
import { syncDisk, type System } from "../systems/processes.ts";
import { bullmqDirectory as outdir } from "../systems/redis.ts";

const dayMs = 86_400_000;

export interface Plan {
  /** In each measurement of a rate. */
  readonly jobs: number;
  readonly concurrency: number;
  readonly rounds: number;
}

/** By the title of the system, one for each round. */
export type Rounds = Record<string, Record<Run["load"] | "idle", Ran>[]>;

/** Starts Carillon with the queue. A tenth of its `backlog` is in back-off, and the rest is delayed. */
export async function startQueue(
  dir: string,
  nodes: number,
  backlog = 0,
  command?: readonly string[],
): Promise<System> {
  const system = await startCarillon(dir, "sync", "auto", nodes, {}, {}, command);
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

/** A system whose application uses the client of another checkout. */
export type QueueSystem = System & { readonly checkout?: string };

export async function measureJobs(
  systems: ReadonlyMap<string, QueueSystem>,
  { jobs, concurrency, rounds }: Plan,
  { dir, say }: { readonly dir: string; say(line: string): void },
): Promise<Rounds> {
  const entrypoints = [join(import.meta.dirname!, "../programs/jobs.ts")];
  using stack = new DisposableStack();
  const programs: { readonly title: string; run(run: Run): Promise<Ran> }[] = [];
  for (const [title, system] of systems) {
    const naming = `jobs-${programs.length}.mjs`;
    const plugins = system.checkout === undefined ? [] : [libraryOf(system.checkout)];
    await Bun.build({ entrypoints, outdir, target: "node", naming, plugins });
    programs.push({ title, run: startProgram(join(outdir, naming), system, concurrency, stack) });
  }
  for (const { run } of programs) await run({ load: "flow", jobs: 2 * jobs });
  const results: Rounds = {};
  for (let round = 1; round <= rounds; round++) {
    say(`round ${round}`);
    // Each round starts with another system.
    if (round > 1) programs.push(programs.shift()!);
    for (const { title, run } of programs) {
      await syncDisk(dir);
      (results[title] ??= []).push({
        flow: await run({ load: "flow", jobs }),
        drain: await run({ load: "drain", jobs }),
        single: await run({ load: "single", jobs: Math.min(jobs, 200), pauseMs: 5 }),
        idle: await run({ load: "single", jobs: 9, pauseMs: 400 }),
      });
    }
  }
  return results;
}

function libraryOf(checkout: string): Bun.BunPlugin {
  return {
    name: "another checkout's library",
    setup: (build) =>
      void build.onResolve({ filter: /^\.\.\/\.\.\/mod\.ts$/ }, () => ({ path: join(checkout, "mod.ts") })),
  };
}

function startProgram(
  file: string,
  { name, endpoints }: System,
  concurrency: number,
  stack: DisposableStack,
): (run: Run) => Promise<Ran> {
  const hosts = endpoints.map(({ host, port }) => `${host}:${port}`);
  const child = spawn("node", [file, name, String(concurrency), ...hosts], {
    stdio: ["pipe", "pipe", "inherit"],
  });
  stack.defer(() => void child.kill());
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  return async (run) => {
    child.stdin.write(`${JSON.stringify(run)}\n`);
    const { done, value } = await lines.next();
    if (done) throw new Error(`Cannot measure ${name}: its application has exited`);
    return JSON.parse(value) as Ran;
  };
}
