/**
 * The closed-loop load process, with its clients spread over the nodes. Prints `measuring` and `measured` around the
 * measured interval, then one line of JSON.
 */
import type { Endpoint, Send } from "../protocols/client.ts";
import type { Work } from "../protocols/request.ts";
import { Histogram, type HistogramData } from "../report/histogram.ts";
import { connectClients } from "./clients.ts";
import { type KeyOrder, keyPicker } from "./picker.ts";

export interface Plan {
  readonly work: Work;
  readonly targets: readonly Endpoint[];
  readonly clients: number;
  /** HTTP/2 only: connections per target. */
  readonly connections: number;
  /** Keys are `firstKey` … `firstKey` + `keys` − 1. */
  readonly firstKey: number;
  readonly keys: number;
  readonly order: KeyOrder;
  readonly warmUpMs: number;
  /** 0: until every key has been used. */
  readonly measureMs: number;
}

export interface Outcome {
  readonly operations: number;
  /** Responses other than 2xx, by status (0: the connection broke). */
  readonly failures: Readonly<Record<string, number>>;
  readonly seconds: number;
  /** CPU time of this process while it measured. */
  readonly cpuSeconds: number;
  readonly latency: HistogramData;
}

class Load {
  readonly latency = new Histogram();
  readonly failures: Record<string, number> = {};
  #operations = 0;
  #measuring = false;
  #stopped = false;
  #unfinished = 0;
  readonly #plan: Plan;
  readonly #nextKey: () => number | null;
  readonly #done: () => void;

  constructor(plan: Plan, done: () => void) {
    this.#plan = plan;
    this.#nextKey = keyPicker(plan);
    this.#done = done;
  }

  get operations(): number {
    return this.#operations;
  }

  measure(): void {
    this.#measuring = true;
  }

  stop(): void {
    this.#measuring = false;
    this.#stopped = true;
  }

  async start(): Promise<void> {
    const { targets, clients } = this.#plan;
    const starts = await Promise.all(targets.map((target, index) => {
      const here = Math.floor((clients + targets.length - 1 - index) / targets.length);
      return here === 0 ? [] : this.#connect(target, here);
    }));
    this.#unfinished = clients;
    for (const start of starts.flat()) start();
  }

  async #connect(target: Endpoint, clients: number): Promise<(() => void)[]> {
    const { work, connections } = this.#plan;
    const sentAt = new Float64Array(clients);
    const send: Send = await connectClients(work, target, { clients, connections }, (client, status) => {
      this.#onResponse(status, (Bun.nanoseconds() - sentAt[client]!) / 1_000);
      if (this.#stopped || status === 0) return this.#finished();
      next(client);
    });
    const next = (client: number) => {
      const key = this.#nextKey();
      if (key === null) return this.#finished();
      sentAt[client] = Bun.nanoseconds();
      send(client, work.operation, key);
    };
    return Array.from({ length: clients }, (_, client) => () => next(client));
  }

  #finished(): void {
    if (--this.#unfinished === 0) this.#done();
  }

  #onResponse(status: number, micros: number): void {
    if (!this.#measuring) {
      // A failure while warming up or loading is still a failure.
      if (status < 200 || status > 299) this.failures[status] = (this.failures[status] ?? 0) + 1;
    } else if (status >= 200 && status <= 299) {
      this.#operations++;
      this.latency.record(micros);
    } else this.failures[status] = (this.failures[status] ?? 0) + 1;
  }
}

async function main(): Promise<void> {
  const plan: Plan = JSON.parse(process.argv[2]!);
  const drained = Promise.withResolvers<void>();
  const load = new Load(plan, drained.resolve);
  if (plan.measureMs === 0) load.measure();
  const firstCpu = process.cpuUsage();
  const firstAt = Bun.nanoseconds();
  await load.start();
  if (plan.measureMs === 0) {
    await drained.promise;
    return print(load, firstAt, firstCpu);
  }
  await Bun.sleep(plan.warmUpMs);
  console.log("measuring");
  const cpu = process.cpuUsage();
  const at = Bun.nanoseconds();
  load.measure();
  await Bun.sleep(plan.measureMs);
  load.stop();
  console.log("measured");
  print(load, at, cpu);
}

function print(load: Load, at: number, before: NodeJS.CpuUsage): never {
  const seconds = (Bun.nanoseconds() - at) / 1e9;
  const cpu = process.cpuUsage(before);
  const outcome: Outcome = {
    operations: load.operations,
    failures: load.failures,
    seconds,
    cpuSeconds: (cpu.user + cpu.system) / 1e6,
    latency: load.latency.toJSON(),
  };
  console.log(JSON.stringify(outcome));
  process.exit(0);
}

await main();
