/** A region's share of a mixed load on a bounded data set: what an application does all day. */
import { CarillonError } from "../../core/errors.ts";
import type { Carillon } from "../../services/api.ts";

export interface Mix {
  readonly region: string;
  readonly others: readonly string[];
  /** The keys of 1 KB that the region overwrites and reads. */
  readonly keys: number;
}

export interface Call {
  readonly name: string;
  readonly perSecond: number;
  run(): Promise<unknown>;
}

const value = crypto.getRandomValues(new Uint8Array(1_024));
/** Large, so that few global writes fill the history of their group. */
const globalValue = crypto.getRandomValues(new Uint8Array(12_288));
const [globalKeys, accounts] = [100, 1_000];
const tickMs = 100;
/** For the calls that would otherwise wait for ever. */
const waitMs = 10_000;
const codeOf = (error: Error): string => error instanceof CarillonError ? error.code : error.message;
const below = (count: number): number => Math.floor(Math.random() * count);

/** Creates the region's keys and logs. */
export async function prepare(client: Carillon, { region, keys }: Mix): Promise<void> {
  for (let first = 0; first < keys; first += 500) {
    const length = Math.min(500, keys - first);
    await Promise.all(
      Array.from({ length }, (_, at) => client.kv.put(`${region}/user/${first + at}`, value)),
    );
  }
  await client.log(`${region}/events`).create({ retention: { bytes: 8 << 20 } });
  await client.log(`${region}/jobs`).create({ consumers: ["worker"], retention: { records: 1_000 } });
}

export function callsOf(client: Carillon, { region, others, keys }: Mix): Call[] {
  const { kv } = client;
  const user = (): string => `${region}/user/${below(keys)}`;
  const global = (): string => `global/${below(globalKeys)}`;
  const other = (): string => others[below(others.length)]!;
  const once = (): { idempotencyKey: string } => ({ idempotencyKey: crypto.randomUUID() });
  const transfer = (): Promise<unknown> =>
    client.txn().sum(`${region}/account/${below(accounts)}`, -1)
      .sum(`${other()}/account/${below(accounts)}`, 1).commit();
  const watchBriefly = async (): Promise<void> => {
    for await (const change of kv.watch({ key: user() }, { signal: AbortSignal.timeout(waitMs) })) {
      if (change.kind === "caught-up") return;
    }
    throw new Error("not caught up in time");
  };
  const lockBriefly = async (): Promise<void> => {
    await (await kv.lock(`${region}/lock/${crypto.randomUUID()}`, { waitMs })).release();
  };
  const calls: [string, number, Call["run"]][] = [
    ["get", 80, () => kv.get(user())],
    ["put with an idempotency key", 150, () => kv.put(user(), value, once())],
    ["append", 50, () => client.log(`${region}/events`).append(value)],
    ["get of global data", 10, () => kv.get(global())],
    [
      "put of a new key with a TTL",
      25,
      () => kv.put(`${region}/session/${crypto.randomUUID()}`, value, { ttlMs: 30_000 }),
    ],
    ["delete", 10, () => kv.delete(user())],
    ["job", 2, () => client.log(`${region}/jobs`).append(value)],
    ["scan", 2, () => kv.scan({ start: user(), end: `${region}/user0`, limit: 20 })],
    ["two-region transaction", 1, transfer],
    ["put of global data", 2, () => kv.put(global(), globalValue)],
    ["get in another region", 1, () => kv.get(`${other()}/user/${below(keys)}`)],
    ["two-region message", 1, () => client.multicast([region, other()], value)],
    ["lock", 1, lockBriefly],
    ["short watch", 1, watchBriefly],
  ];
  return calls.map(([name, perSecond, run]) => ({ name, perSecond, run }));
}

/** A watch, a listener and a worker, until `signal` aborts. One that fails is reported, and opened again. */
export async function follow(
  client: Carillon,
  { region }: Mix,
  signal: AbortSignal,
  onFailure: (name: string, failure: string) => void,
): Promise<void> {
  const drain = async <T>(
    name: string,
    open: () => AsyncIterable<T>,
    handle?: (item: T) => Promise<unknown>,
  ): Promise<void> => {
    for (; !signal.aborted; await Bun.sleep(tickMs)) {
      try {
        for await (const item of open()) await handle?.(item);
      } catch (error) {
        if (!signal.aborted) onFailure(name, codeOf(error as Error));
      }
    }
  };
  await Promise.all([
    drain("watch", () => client.kv.watch({ prefix: `${region}/session/` }, { signal })),
    drain("listener", () => client.deliveries([region], { signal })),
    drain("worker", () => client.log(`${region}/jobs`).consume("worker", { signal }), (job) => job.done()),
  ]);
}

/** Makes the calls on schedule, however long earlier ones take. `onEnd` gets the error code of a failed one. */
export async function offer(
  calls: readonly Call[],
  signal: AbortSignal,
  onEnd: (call: Call, ms: number, failure: string | null) => void,
): Promise<void> {
  const open = new Set<Promise<void>>();
  const made = calls.map(() => 0);
  const make = async (call: Call): Promise<void> => {
    const began = performance.now();
    const failure = await call.run().then(() => null, codeOf);
    onEnd(call, performance.now() - began, failure);
  };
  for (const began = performance.now(); !signal.aborted; await Bun.sleep(tickMs)) {
    const seconds = (performance.now() - began) / 1_000;
    for (const [at, call] of calls.entries()) {
      for (; made[at]! < seconds * call.perSecond; made[at]!++) {
        const pending: Promise<void> = make(call).finally(() => open.delete(pending));
        open.add(pending);
      }
    }
  }
  await Promise.all(open);
}
