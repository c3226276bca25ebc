/** The paced appends of the horizontal-scaling experiment. */
import { CarillonError } from "../../../core/errors.ts";
import type { Carillon } from "../../../services/api.ts";
import type { Layout } from "./layouts.ts";

/** What each group's client offers: commands of 1 KB, which are appends to the group's log. */
export interface Load {
  readonly perSecond: number;
  /** The percentage of commands that instead address this group and another. */
  readonly crossPercent: number;
}

export interface Timing {
  /** The load runs this long before the measurement, to reach a steady state. */
  readonly leadMs: number;
  readonly measureMs: number;
}

/** As in the paper, clients send 32 KB at a time. */
export const burst = 32;

export interface Site {
  readonly layout: Layout;
  /** One for each of the layout's writers. */
  readonly clients: readonly Pick<Carillon, "log" | "multicast" | "txn">[];
  sleep(ms: number): Promise<void>;
  /** The milliseconds that `act` takes. */
  time(act: () => Promise<unknown>): Promise<number>;
}

export interface Driven<T> {
  readonly metered: T;
  /** Latencies in milliseconds. */
  readonly local: readonly number[];
  readonly cross: readonly number[];
  /** Commands that the cluster rejected or did not complete. */
  readonly failed: number;
  /**
   * The commands that ended during the measurement, as a share of those that began; or that share of the cross-region
   * commands, if it is lower. They are too few to show in the total when they pile up.
   */
  readonly carried: number;
}

/** With fewer cross-region commands, the share that ends during the measurement is mostly noise. */
const crossingMin = 100;
const record = new Uint8Array(1_024).fill(7);
const half = record.subarray(512);

const isTransient = (error: unknown): boolean => error instanceof CarillonError && error.retryable;

/** Creates a log for each group, named like it. */
export async function createLogs({ layout: { writers }, clients, sleep }: Site): Promise<void> {
  await Promise.all(writers.map(async ({ group }, at) => {
    for (let attempt = 1;; attempt++) {
      try {
        return await clients[at]!.log(group).create({ group });
      } catch (error) {
        // A node is ready before the configuration group, which has the catalog, has a coordinator.
        if (!isTransient(error) || attempt === 60) throw error;
        await sleep(250);
      }
    }
  }));
}

/** Numbers the transactions, so that each writes new keys. */
let transactions = 0;

/** Calls `meter` when the measurement begins, and its result when it ends. */
export async function drive<T>(
  site: Site,
  load: Load,
  timing: Timing,
  meter: () => () => T,
): Promise<Driven<T>> {
  const { writers, cluster } = site.layout;
  const hasRing = cluster.merge === "rr";
  const everyMs = 1_000 * burst / load.perSecond;
  const [local, cross]: [number[], number[]] = [[], []];
  let [failed, begun, ended, isMetering] = [0, 0, 0, false];
  const crossing = { begun: 0, ended: 0 };

  /** An append if the two writers are the same. */
  const call = (from: number, to: number): Promise<unknown> => {
    const [client, here, there] = [site.clients[from]!, writers[from]!.group, writers[to]!.group];
    if (isMetering) begun++;
    if (from === to) return client.log(here).append(record);
    if (hasRing) return client.multicast([here, there], record);
    const key = transactions++;
    return client.txn().put(`${here}/${key}`, half).put(`${there}/${key}`, half).commit();
  };
  const timed = async (from: number, to: number): Promise<void> => {
    const isMeasured = isMetering;
    if (isMeasured && from !== to) crossing.begun++;
    try {
      const ms = await site.time(() => call(from, to));
      if (isMeasured) (from === to ? local : cross).push(ms);
      if (isMetering) ended++;
      if (isMetering && from !== to) crossing.ended++;
    } catch (error) {
      // Under overload, a write may also time out, which is not retryable.
      if (!isTransient(error) && (error as CarillonError).outcome !== "unknown") throw error;
      failed++;
    }
  };
  const write = (_: unknown, from: number): Promise<unknown>[] => {
    let [commands, crossed] = [0, 0];
    // Each other group in turn.
    const next = (): number =>
      writers.length > 1 && ++commands * load.crossPercent >= 100 * (crossed + 1)
        ? (from + 1 + crossed++ % (writers.length - 1)) % writers.length
        : from;
    return Array.from({ length: Math.ceil((timing.leadMs + timing.measureMs) / everyMs) }, async (_, at) => {
      const targets = Array.from({ length: burst }, next);
      // The groups' bursts are spread evenly.
      await site.sleep((at + (from + 0.5) / writers.length) * everyMs);
      await Promise.all(targets.map((to) => timed(from, to)));
    });
  };
  const metering = async (): Promise<T> => {
    await site.sleep(timing.leadMs);
    const read = meter();
    isMetering = true;
    await site.sleep(timing.measureMs);
    isMetering = false;
    return read();
  };
  const [metered] = await Promise.all([metering(), Promise.all(writers.flatMap(write))]);
  const carried = Math.min(
    ended / begun,
    crossing.begun < crossingMin ? Infinity : crossing.ended / crossing.begun,
  );
  return { metered, local, cross, failed, carried };
}
