/** The latency of puts at a steady rate, on a new cluster of Carillon, of etcd, or of bare servers. */
import { open } from "../../edge/open.ts";
import type { Endpoint } from "../protocols/client.ts";
import type { Dialect } from "../protocols/request.ts";
import { percentile } from "../report/statistics.ts";
import { type Led, ledBare, ledCarillon, ledEtcd } from "../systems/led.ts";
import { coreMeter, syncDisk } from "../systems/processes.ts";
import { connectClients } from "./clients.ts";

export interface Pace {
  readonly dir: string;
  readonly perSecond: number;
  readonly valueBytes: number;
  readonly warmUpMs: number;
  readonly forMs: number;
}

export interface Paced {
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly p999Ms: number;
  /** Puts that failed. In the percentiles, they take for ever. */
  readonly failed: number;
  /** Shares of all cores' time: what the machine's processes used, and what its hypervisor withheld from them. */
  readonly busy: number;
  readonly stolen: number;
}

interface Call {
  readonly at: number;
  readonly ms: number;
}

type Put = (key: number) => Promise<unknown>;

/** Starts the servers, which `stack` stops, and connects to their leader. */
export type Target = (pace: Pace, stack: AsyncDisposableStack) => Promise<Put>;

export async function measurePaced(target: Target, pace: Pace): Promise<Paced> {
  await using stack = new AsyncDisposableStack();
  await syncDisk(pace.dir);
  const put = await target(pace, stack);
  let key = 0;
  await offer(() => put(key++), pace.perSecond, pace.warmUpMs);
  const cores = coreMeter();
  const calls = await offer(() => put(key++), pace.perSecond, pace.forMs);
  const shares = cores();
  const latencies = calls.map(({ ms }) => ms);
  return {
    p50Ms: percentile(latencies, 0.5),
    p99Ms: percentile(latencies, 0.99),
    p999Ms: percentile(latencies, 0.999),
    failed: latencies.filter((ms) => ms === Infinity).length,
    ...shares,
  };
}

export const carillonTarget = (command: readonly string[]): Target =>
  atLeader((dir) => ledCarillon(dir, command));
export const etcdTarget: Target = atLeader(ledEtcd);
export const bareTarget: Target = atLeader(ledBare);

/** The library's client, which batches the puts of one tick. */
export function libraryTarget(command: readonly string[]): Target {
  return async (pace, stack) => {
    const system = stack.adopt(await ledCarillon(pace.dir, command), (system) => system.stop());
    const { host, port } = await system.leader();
    const { kv } = stack.use(await open(`http://${host}:${port}`));
    const value = crypto.getRandomValues(new Uint8Array(pace.valueBytes));
    return (key) => kv.put(`key-${key}`, value);
  };
}

function atLeader(start: (dir: string) => Promise<Led>): Target {
  return async (pace, stack) => {
    const system = stack.adopt(await start(pace.dir), (system) => system.stop());
    return await lean(system.dialect, await system.leader(), pace);
  };
}

async function lean(dialect: Dialect, endpoint: Endpoint, { valueBytes }: Pace): Promise<Put> {
  // Every server accepts this many streams on a connection. Further connections are used only when the first is full.
  const [streams, connections] = [100, 16];
  const free = Array.from({ length: streams * connections }, (_, at) => at).sort((a, b) =>
    b % connections - a % connections
  );
  const waiting: ((client: number) => void)[] = [];
  const responses: ((status: number) => void)[] = [];
  const send = await connectClients(
    { dialect, transport: "h2", valueBytes },
    endpoint,
    { clients: free.length, connections },
    (client, status) => responses[client]!(status),
  );
  return async (key) => {
    const client = free.pop() ?? await new Promise<number>((resolve) => waiting.push(resolve));
    const status = await new Promise<number>((resolve) => {
      responses[client] = resolve;
      send(client, "put", key);
    });
    if (waiting.length > 0) waiting.shift()!(client);
    else free.push(client);
    if (status < 200 || status >= 300) throw new Error(`Cannot put a key: the status is ${status}`);
  };
}

/** Puts are sent on schedule, however long earlier ones take. After a pause of the machine, a server may refuse some. */
export async function offer(put: () => Promise<unknown>, perSecond: number, forMs: number): Promise<Call[]> {
  const calls: Call[] = [];
  const failures: unknown[] = [];
  const startedAt = performance.now();
  let sent = 0;
  for (let now = startedAt; now < startedAt + forMs; now = performance.now()) {
    const at = now;
    for (; sent < (now - startedAt) * perSecond / 1_000; sent++) {
      put().then(() => calls.push({ at, ms: performance.now() - at }), (error) => {
        failures.push(error);
        calls.push({ at, ms: Infinity });
      });
    }
    await Bun.sleep(1);
  }
  while (calls.length < sent) await Bun.sleep(1);
  if (failures.length > sent / 2) throw failures[0];
  return calls;
}
