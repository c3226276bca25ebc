/**
 * A producer and a worker, on Carillon or on BullMQ. It reads a `Run` from each line of its input, and responds with a line
 * that has the `Ran`. Arguments: the system, the worker's concurrency, and the endpoints.
 */
import { createRequire } from "node:module";
import process from "node:process";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { open } from "../../mod.ts";
import { percentile } from "../report/statistics.ts";

export interface Run {
  /** `flow`: jobs are added while the worker runs. `drain`: before it starts. `single`: each after the last has finished. */
  readonly load: "flow" | "drain" | "single";
  readonly jobs: number;
  /** Before each single job. */
  readonly pauseMs?: number;
}

export interface Ran {
  readonly perSecond: number;
  /** From the call that adds a job to its handler. */
  readonly p50Ms: number;
  readonly p99Ms: number;
}

interface Payload {
  readonly addedAt: number;
  readonly text: string;
}

interface Queue {
  add(payload: Payload): Promise<unknown>;
  /** The result stops the worker, and resolves once its jobs are acknowledged. */
  work(handler: (payload: Payload) => void): () => Promise<void>;
}

const [system, handlers, ...hosts] = process.argv.slice(2);
const concurrency = Number(handlers);

async function connect(): Promise<Queue> {
  if (system === "bullmq") {
    const { Queue, Worker } = createRequire(import.meta.url)("bullmq");
    const [host, port] = hosts[0]!.split(":");
    const connection = { host, port: Number(port) };
    const queue = new Queue("jobs", { connection, defaultJobOptions: { removeOnComplete: true } });
    return {
      add: (payload) => queue.add("job", payload),
      work(handler) {
        const worker = new Worker("jobs", ({ data }: { data: Payload }) => handler(data), {
          connection,
          concurrency,
        });
        return () => worker.close();
      },
    };
  }
  const log = (await open(hosts.map((host) => `http://${host}`))).log("jobs");
  return {
    add: (json) => log.append({ json }),
    work(handler) {
      const worker = log.work("worker", (job) => handler(job.json<Payload>()), { concurrency });
      return () => worker.stop();
    },
  };
}

async function measure(queue: Queue, { load, jobs, pauseMs }: Run): Promise<Ran> {
  const latencies: number[] = [];
  const add = (): Promise<unknown> => queue.add({ addedAt: performance.now(), text: "x".repeat(100) });
  let left = jobs;
  const addAll = (): Promise<unknown> =>
    Promise.all(Array.from({ length: concurrency }, async () => {
      while (left-- > 0) await add();
    }));
  const handled = async (count: number): Promise<void> => {
    while (latencies.length < count) await sleep(1);
  };
  if (load === "drain") await addAll();
  const startedAt = performance.now();
  const stop = queue.work(({ addedAt }) => void latencies.push(performance.now() - addedAt));
  if (load === "flow") await addAll();
  for (let job = 1; load === "single" && job <= jobs; job++) {
    await sleep(job === 1 ? 400 : pauseMs);
    await add();
    await handled(job);
  }
  await handled(jobs);
  const seconds = (performance.now() - startedAt) / 1_000;
  await stop();
  if (latencies.length !== jobs) throw new Error(`${latencies.length} handlers ran for ${jobs} jobs`);
  return { perSecond: jobs / seconds, p50Ms: percentile(latencies, 0.5), p99Ms: percentile(latencies, 0.99) };
}

const queue = await connect();
for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(await measure(queue, JSON.parse(line) as Run)));
}
process.exit(0);
