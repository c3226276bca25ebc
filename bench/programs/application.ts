/**
 * An application that uses one system through its npm client, on any runtime. It reads a `Run` from each line of its
 * input, and responds with a line that has the `Ran`. Arguments: the system, the value size, the path of another
 * build's library, of ZooKeeper's client or an empty string, and the endpoints.
 */
import { Buffer } from "node:buffer";
import { createRequire } from "node:module";
import process from "node:process";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import * as source from "../../mod.ts";
import { connectPlain } from "../protocols/plain.ts";
import { percentile } from "../report/statistics.ts";

export interface Run {
  readonly operation: "put" | "get" | "append";
  readonly forMs: number;
  /** A closed loop with this many concurrent calls, each paced by `everyMs`, or an open loop at this rate. */
  readonly load: { readonly calls: number; readonly everyMs?: number } | {
    readonly perSecond: number;
    readonly timeoutMs: number;
  };
  /** First replaces the client: with a new npm client, or with plain requests to these hosts. */
  readonly reconnect?: "npm" | { readonly plain: readonly string[] };
}

export interface Ran {
  /** All per second. */
  readonly offered: number;
  readonly done: number;
  readonly refused: number;
  readonly failed: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  /** The CPU time of this process. */
  readonly cpuSeconds: number;
  readonly seconds: number;
}

interface Store {
  put?(key: string, timeoutMs?: number): Promise<unknown>;
  /** Resolves to the value. */
  get?(key: string): Promise<Uint8Array | null | undefined>;
  append?(): Promise<unknown>;
  close(): unknown;
}

const [system, size, library, ...hosts] = process.argv.slice(2);
const value = Buffer.from(crypto.getRandomValues(new Uint8Array(Number(size))));
const keys = Array.from({ length: 10_000 }, (_, index) => `key-${index}`);
const anyKey = (): string => keys[Math.floor(Math.random() * keys.length)]!;

/** An npm client has all three nodes, and its default options. */
async function connect(route: NonNullable<Run["reconnect"]>): Promise<Store> {
  if (route !== "npm") return connectPlain(system === "etcd" ? "etcd" : "carillon", route.plain, value);
  if (system === "etcd") {
    const client = new (await import("etcd3")).Etcd3({ hosts });
    return {
      put: (key) => client.put(key).value(value).exec(),
      get: (key) => client.get(key).buffer(),
      close: () => client.close(),
    };
  }
  if (system === "nats") {
    const connection = await (await import("nats")).connect({ servers: hosts });
    const streams = connection.jetstream();
    const bucket = await streams.views.kv("bench");
    return {
      append: () => streams.publish("log", value),
      put: (key) => bucket.put(key, value),
      get: async (key) => (await bucket.get(key))?.value,
      close: () => connection.close(),
    };
  }
  if (system === "zookeeper") {
    const { createClient, CreateMode } = createRequire(import.meta.url)(library!);
    const client = createClient(hosts.join(","));
    await new Promise((resolve) => client.once("connected", resolve).connect());
    const create = promisify(client.create.bind(client));
    return {
      append: () => create("/log/r-", value, CreateMode.PERSISTENT_SEQUENTIAL),
      close: () => client.close(),
    };
  }
  const { open }: typeof source = library ? await import(library) : source;
  const client = await open(hosts.map((host) => `http://${host}`));
  const { kv } = client;
  const log = client.log("bench");
  return {
    append: () => log.append(value),
    put: (key, timeoutMs) => timeoutMs === undefined ? kv.put(key, value) : kv.put(key, value, { timeoutMs }),
    get: async (key) => (await kv.get(key))?.bytes(),
    close: () => client.close(),
  };
}

async function measure(store: Store, { operation, forMs, load }: Run): Promise<Ran> {
  const counts = { offered: 0, done: 0, refused: 0, failed: 0 };
  const latencies: number[] = [];
  const cpu = process.cpuUsage();
  const startedAt = performance.now();
  const endsAt = startedAt + forMs;
  let isOver = false;
  let open = 0;
  const sampleEvery = "calls" in load && load.calls === 1 ? 1 : 8;
  const done = (calledAt: number): void => {
    if (!isOver && counts.done++ % sampleEvery === 0) latencies.push(performance.now() - calledAt);
  };
  if ("calls" in load) {
    await Promise.all(Array.from({ length: load.calls }, async () => {
      for (let now = startedAt; now < endsAt; now = performance.now()) {
        counts.offered++;
        if (operation === "put") await store.put!(anyKey());
        else if (operation === "append") await store.append!();
        else if ((await store.get?.(anyKey()))?.byteLength !== value.byteLength) {
          throw new Error("Cannot find a value");
        }
        done(now);
        if (load.everyMs === undefined) continue;
        const dueAt = startedAt + counts.offered * load.everyMs / load.calls;
        await new Promise((resolve) => setTimeout(resolve, Math.max(0, dueAt - performance.now())));
      }
    }));
  } else {
    const failed = (error: source.CarillonError): void => {
      open--;
      if (!isOver) counts[error.code === "overloaded" ? "refused" : "failed"]++;
    };
    for (let now = startedAt, made = 0; now < endsAt; now = performance.now()) {
      const due = Math.floor((now - startedAt) * load.perSecond / 1_000);
      // A process that falls behind skips calls, as a server drops requests, and still handles its I/O.
      made = Math.max(made, due - Math.ceil(load.perSecond / 100));
      const calledAt = now;
      const succeeded = (): void => (open--, done(calledAt));
      for (; made < due; made++, open++, counts.offered++) {
        store.put!(anyKey(), load.timeoutMs).then(succeeded, failed);
      }
      await new Promise((resolve) => setTimeout(resolve, 1));
    }
  }
  isOver = true;
  const seconds = (performance.now() - startedAt) / 1_000;
  const { user, system } = process.cpuUsage(cpu);
  while (open > 0) await new Promise((resolve) => setTimeout(resolve, 10));
  return {
    offered: counts.offered / seconds,
    done: counts.done / seconds,
    refused: counts.refused / seconds,
    failed: counts.failed / seconds,
    p50Ms: percentile(latencies, 0.5),
    p99Ms: percentile(latencies, 0.99),
    cpuSeconds: (user + system) / 1e6,
    seconds,
  };
}

let store = await connect(system === "bare" ? { plain: hosts } : "npm");
const unwritten = store.put === undefined ? [] : [...keys];
await Promise.all(Array.from({ length: 64 }, async () => {
  while (unwritten.length > 0) await store.put!(unwritten.pop()!);
}));
console.log("{}");
for await (const line of createInterface({ input: process.stdin })) {
  const run = JSON.parse(line) as Run;
  if (run.reconnect !== undefined) {
    await store.close();
    store = await connect(run.reconnect);
  }
  console.log(JSON.stringify(await measure(store, run)));
}
process.exit(0);
