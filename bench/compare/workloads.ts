/** The loads of a comparison, and the clusters that they run on. */
import { type Carillon, open } from "../../mod.ts";
import { RealCluster } from "../../tests/harness/real_cluster.ts";
import { Regions } from "../../tests/harness/regions.ts";
import { callAll } from "../load/callers.ts";
import { connectHttp2 } from "../protocols/http2.ts";
import { type Dialect, keyText, type Operation, template, valueOf } from "../protocols/request.ts";
import { startEtcd } from "../systems/etcd.ts";
import { freePorts } from "../systems/processes.ts";

/** A node that takes calls. */
interface Entry {
  readonly client: Carillon;
  readonly ports: Partial<Record<Dialect, number>>;
}

export interface Stage {
  readonly pids: readonly number[];
  /** Returns a caller for each node that takes calls. Adds what must be closed to `stack`. */
  connect(workload: Workload, stack: AsyncDisposableStack): Promise<Call[]>;
}

/** Rejects if the call fails. `count` differs for each call. */
export type Call = (count: number) => Promise<unknown>;

export interface Workload {
  readonly layout: keyof typeof layouts;
  readonly burstsPerSecond: number;
  readonly callsPerBurst: number;
  /** The same call in etcd, for the loads that can be compared with it. */
  readonly inEtcd?: Operation;
  connect(entry: Entry, stack: AsyncDisposableStack): Call | Promise<Call>;
}

const keys = 1_000;
const value = valueOf(1_024);
const scannedKeys = 100;
const watchesPerNode = 7;

export const layouts = { region: startRegion, regions: startRegions } as const;

const singly = { layout: "region", burstsPerSecond: 50, callsPerBurst: 1 } as const;
const inBursts = { layout: "region", burstsPerSecond: 20, callsPerBurst: 32 } as const;
const acrossRegions = { layout: "regions", burstsPerSecond: 20, callsPerBurst: 1 } as const;

export const workloads = {
  "put": { ...singly, inEtcd: "put", connect: overHttp2("carillon", "put") },
  "get": { ...singly, inEtcd: "get", connect: overHttp2("carillon", "get") },
  "scan": { ...singly, connect: scans },
  "append": { ...singly, connect: overHttp2("carillon", "append") },
  "watched-put": { ...singly, burstsPerSecond: 20, connect: watchedPuts },
  "burst-put": { ...inBursts, inEtcd: "put", connect: overHttp2("carillon", "put") },
  "batched-put": {
    ...inBursts,
    connect: ({ client }) => (count) => client.kv.put(keyText(count % keys), value),
  },
  "batched-get": { ...inBursts, connect: ({ client }) => (count) => client.kv.get(keyText(count % keys)) },
  "etcd-put": { ...inBursts, inEtcd: "put", connect: overHttp2("etcd", "put") },
  "forwarded-put": {
    ...acrossRegions,
    connect: ({ client }) => (count) => client.kv.put(`sin/${count}`, value),
  },
  "two-region-txn": {
    ...acrossRegions,
    connect: ({ client }) => (count) =>
      client.txn().put(`fra/${count}`, value).put(`sin/${count}`, value).commit(),
  },
} as const satisfies Record<string, Workload>;

async function startRegion(executable: string, parent: string, stack: AsyncDisposableStack): Promise<Stage> {
  const etcdPorts: number[] = [];
  const { nodes } = stack.use(
    await RealCluster.start({
      command: [executable],
      parent,
      async beforeStart(all) {
        etcdPorts.push(...await freePorts(all.length));
        all.forEach((node, at) => node.env = { CARILLON_LISTEN_ETCD: `127.0.0.1:${etcdPorts[at]}` });
      },
    }),
  );
  const entries = await Promise.all(nodes.map(async ({ url, httpPort }, at) => ({
    client: stack.use(await open(url)),
    ports: { carillon: httpPort, etcd: etcdPorts[at]! },
  })));
  const { client } = entries[0]!;
  await client.log("bench").create();
  await callAll(keys, (key) => client.kv.put(keyText(key), value));
  return stageOf(nodes, entries);
}

async function startRegions(executable: string, parent: string, stack: AsyncDisposableStack): Promise<Stage> {
  const regions = stack.use(
    await Regions.start(["fra", "sin"], { command: [executable], parent, isSparse: true }),
  );
  const clients = await Promise.all(regions.nodesOf("fra").map((node) => regions.client([node])));
  return stageOf(regions.cluster.nodes, clients.map((client) => ({ client, ports: {} })));
}

function stageOf(nodes: readonly { readonly pid: number }[], entries: readonly Entry[]): Stage {
  return {
    pids: nodes.map(({ pid }) => pid),
    connect: (workload, stack) => Promise.all(entries.map((entry) => workload.connect(entry, stack))),
  };
}

/** Three members of etcd, with the same keys as a region. */
export async function startEtcdRegion(parent: string, stack: AsyncDisposableStack): Promise<Stage> {
  const { pids, endpoints } = stack.adopt(await startEtcd(parent), (etcd) => etcd.stop());
  const callers = (operation: Operation, stack: AsyncDisposableStack): Promise<Call[]> =>
    Promise.all(endpoints.map(({ port }) => overHttp2("etcd", operation)({ ports: { etcd: port } }, stack)));
  await using loading = new AsyncDisposableStack();
  await callAll(keys, (await callers("put", loading))[0]!);
  return { pids, connect: ({ inEtcd }, stack) => callers(inEtcd!, stack) };
}

function overHttp2(
  dialect: Dialect,
  operation: Operation,
): (entry: Pick<Entry, "ports">, stack: AsyncDisposableStack) => Promise<Call> {
  return async ({ ports }, stack) => {
    const [host, port] = ["127.0.0.1", ports[dialect]!];
    const request = template(
      { dialect, transport: "h2", operation, valueBytes: value.length },
      `${host}:${port}`,
    );
    const waiting = new Map<number, (status: number) => void>();
    const connection = await connectHttp2({ host, port }, (count, status) => waiting.get(count)?.(status));
    stack.defer(() => connection.close());
    return async (count) => {
      request.setKey(count % keys);
      const status = await new Promise<number>((resolve) => {
        waiting.set(count, resolve);
        connection.send(count, request);
      });
      waiting.delete(count);
      if (status < 200 || status >= 300) throw new Error(`Cannot ${operation}: the status is ${status}`);
    };
  };
}

function scans({ client }: Entry): Call {
  return async (count) => {
    const { entries } = await client.kv.scan({
      start: keyText(count % (keys - scannedKeys)),
      limit: scannedKeys,
    });
    if (entries.length !== scannedKeys) throw new Error(`Cannot scan: the page has ${entries.length} keys`);
  };
}

function watchedPuts({ client }: Entry, stack: AsyncDisposableStack): Call {
  const ending = new AbortController();
  let failure: unknown = null;
  const watch = async (): Promise<void> => {
    for await (const _ of client.kv.watch({ prefix: "watched/" }, { signal: ending.signal }));
  };
  for (let count = 0; count < watchesPerNode; count++) watch().catch((error) => failure = error);
  stack.defer(() => ending.abort());
  return (count) =>
    failure === null ? client.kv.put(`watched/${count % keys}`, value) : Promise.reject(failure);
}
