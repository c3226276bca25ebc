/** The commands of the horizontal-scaling experiment, at a fixed rate or as fast as the nodes take them. */
import { CarillonError } from "../../../core/errors.ts";
import type { Carillon } from "../../../services/api.ts";
import type { Tally } from "./capped.ts";
import type { Layout } from "./layouts.ts";
import { retried } from "./region.ts";

/** What each group's client sends: commands of 1 KB, which are appends to the group's log. */
export interface Mix {
  /** The percentage of commands that instead address this group and another. */
  readonly crossPercent: number;
  /** Those are transfers and appends on one key and one log of each group, for this group and the next. */
  readonly conflicts?: boolean;
}

export interface Load extends Mix {
  readonly perSecond: number;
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
  readonly clients: readonly Pick<Carillon, "append" | "log" | "multicast" | "txn">[];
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

/** Under overload, a write may also time out, which is not retryable. */
const isOverload = (error: unknown): boolean =>
  isTransient(error) || (error as CarillonError).outcome === "unknown";

const sharedLogOf = (group: string): string => `${group}-shared`;

/** Creates the logs of each group. */
export async function createLogs({ layout: { writers }, clients, sleep }: Site): Promise<void> {
  await Promise.all(writers.flatMap(({ group }, at) =>
    [group, sharedLogOf(group)].map(async (name) => {
      for (let attempt = 1;; attempt++) {
        try {
          return await clients[at]!.log(name).create({ group });
        } catch (error) {
          // A node is ready before the configuration group, which has the catalog, has a coordinator.
          if (!isTransient(error) || attempt === 60) throw error;
          await sleep(250);
        }
      }
    })
  ));
}

/** Numbers the transactions, so that each writes new keys. */
let transactions = 0;

interface Command {
  readonly isCross: boolean;
  send(): Promise<unknown>;
}

/** Returns a function that gives the next command of one writer. */
function commandsOf(
  { layout, clients }: Site,
  { crossPercent, conflicts }: Mix,
  from: number,
): () => Command {
  const { writers, cluster } = layout;
  const [client, here] = [clients[from]!, writers[from]!.group];
  const log = client.log(here);
  const local: Command = { isCross: false, send: () => log.append(record) };
  const cross = (number: number): Promise<unknown> => {
    const distance = 1 + (conflicts ? 0 : number % (writers.length - 1));
    const there = writers[(from + distance) % writers.length]!.group;
    if (cluster.merge === "rr") return client.multicast([here, there], record);
    if (conflicts && number % 2 === 0) return client.append([here, there].map(sharedLogOf), [record]);
    if (conflicts) return client.txn().sum(`${here}/hot`, -1).sum(`${there}/hot`, 1).commit();
    const key = transactions++;
    return client.txn().put(`${here}/${key}`, half).put(`${there}/${key}`, half).commit();
  };
  let [commands, crossed] = [0, 0];
  return () => {
    if (writers.length === 1 || ++commands * crossPercent < 100 * (crossed + 1)) return local;
    const number = crossed++;
    return { isCross: true, send: () => cross(number) };
  };
}

/** Each writer keeps this many commands in flight, and sends a burst whenever there is room for one. */
export async function saturate(site: Site, mix: Mix, inFlightMax: number, tally: Tally): Promise<void> {
  await Promise.all(site.layout.writers.map((_, from) => {
    const next = commandsOf(site, mix, from);
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    let inFlight = 0;
    const one = async ({ send }: Command): Promise<void> => {
      try {
        await send();
        tally.done++;
      } catch (error) {
        if (!isOverload(error)) throw error;
        tally.failed++;
        tally.cause ??= String(error);
        await site.sleep(50);
      }
      inFlight--;
      fill();
    };
    const fill = (): void => {
      while (!tally.isOver && inFlight + burst <= inFlightMax) {
        inFlight += burst;
        for (let sent = 0; sent < burst; sent++) one(next()).catch(reject);
      }
      if (inFlight === 0) resolve();
    };
    fill();
    return promise;
  }));
}

/** Each writer appends at least `calls` records, `atOnce` at a time. */
export async function appendInBursts(
  { layout, clients }: Site,
  calls: number,
  atOnce: number,
): Promise<void> {
  await Promise.all(layout.writers.map(async ({ group }, at) => {
    const log = clients[at]!.log(group);
    for (let sent = 0; sent < calls; sent += atOnce) {
      await Promise.all(Array.from({ length: atOnce }, () => retried(() => log.append(record))));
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
  const everyMs = 1_000 * burst / load.perSecond;
  const [local, cross]: [number[], number[]] = [[], []];
  let [failed, begun, ended, isMetering] = [0, 0, 0, false];
  const crossing = { begun: 0, ended: 0 };

  const timed = async ({ isCross, send }: Command): Promise<void> => {
    const isMeasured = isMetering;
    if (isMeasured) begun++;
    if (isMeasured && isCross) crossing.begun++;
    try {
      const ms = await site.time(send);
      if (isMeasured) (isCross ? cross : local).push(ms);
      if (isMetering) ended++;
      if (isMetering && isCross) crossing.ended++;
    } catch (error) {
      if (!isOverload(error)) throw error;
      failed++;
    }
  };
  const write = (_: unknown, from: number): Promise<unknown>[] => {
    const next = commandsOf(site, load, from);
    return Array.from({ length: Math.ceil((timing.leadMs + timing.measureMs) / everyMs) }, async (_, at) => {
      const commands = Array.from({ length: burst }, next);
      // The groups' bursts are spread evenly.
      await site.sleep((at + (from + 0.5) / writers.length) * everyMs);
      await Promise.all(commands.map(timed));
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
