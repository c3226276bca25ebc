/** The paced appends of the scaling experiments. The same code drives real nodes and simulated ones. */
import { CarillonError } from "../../../core/errors.ts";
import type { Carillon } from "../../../services/api.ts";
import type { Layout } from "./layouts.ts";

/** What each group's client offers. */
export interface Load {
  readonly burstsPerSecond: number;
  /** Concurrent commands of 1 KB, which are appends to the group's log. */
  readonly burst: number;
  /** The percentage of commands that instead address this group and another. */
  readonly crossPercent: number;
}

export interface Timing {
  /** The load runs this long before the measurement, to reach a steady state. */
  readonly leadMs: number;
  readonly measureMs: number;
}

/** As in the paper, clients send 32 KB at a time. */
export const standardLoad: Load = { burstsPerSecond: 20, burst: 32, crossPercent: 0 };
export const rateOf = ({ burstsPerSecond, burst }: Load): number => burstsPerSecond * burst;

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
}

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

/** Calls `meter` when the measurement begins, and its result when it ends. */
export async function drive<T>(
  site: Site,
  load: Load,
  timing: Timing,
  meter: () => () => T,
): Promise<Driven<T>> {
  const { writers } = site.layout;
  const everyMs = 1_000 / load.burstsPerSecond;
  const [local, cross]: [number[], number[]] = [[], []];
  let failed = 0;
  const key = `${load.burstsPerSecond}/${load.crossPercent}`;
  const write = ({ group }: Layout["writers"][number], at: number): Promise<unknown>[] => {
    const client = site.clients[at]!;
    const log = client.log(group);
    let [appends, crossed] = [0, 0];
    const across = (other: string): Promise<unknown> =>
      site.layout.cluster.merge === "rr"
        ? client.multicast([group, other], record)
        : client.txn().put(`${group}/${key}/${group}/${crossed}`, half).put(
          `${other}/${key}/${group}/${crossed}`,
          half,
        ).commit();
    const append = async (isMeasured: boolean): Promise<void> => {
      const isCross = writers.length > 1 && ++appends * load.crossPercent >= 100 * (crossed + 1);
      // Each other group in turn.
      const other = isCross
        ? writers[(at + 1 + crossed++ % (writers.length - 1)) % writers.length]!.group
        : null;
      try {
        const ms = await site.time(() => other === null ? log.append(record) : across(other));
        if (isMeasured) (isCross ? cross : local).push(ms);
      } catch (error) {
        if (!isTransient(error)) throw error;
        failed++;
      }
    };
    return Array.from(
      { length: Math.floor((timing.leadMs + timing.measureMs) / everyMs) },
      async (_, burst) => {
        // The groups' bursts are spread evenly.
        const dueMs = (burst + (at + 0.5) / writers.length) * everyMs;
        await site.sleep(dueMs);
        await Promise.all(Array.from({ length: load.burst }, () => append(dueMs >= timing.leadMs)));
      },
    );
  };
  const metering = async (): Promise<T> => {
    await site.sleep(timing.leadMs);
    const read = meter();
    await site.sleep(timing.measureMs);
    return read();
  };
  const [metered] = await Promise.all([metering(), Promise.all(writers.flatMap(write))]);
  return { metered, local, cross, failed };
}
