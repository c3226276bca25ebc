/**
 * Simulated users in the demo's regions. Each times writes at a running node of its region. The time is null if the
 * write needs a missing node.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Carillon } from "../../../services/api.ts";
import type { Transfer, WriteTimes, Written } from "../../console/api/demo.ts";
import { open } from "../../open.ts";
import type { DemoLayout, DemoNode } from "./layout.ts";

/** Timeout of a write. */
const writeTimeoutMs = 3_000;
/** Timeout of the writes that are made once per second. */
const secondMs = 900;
/** Longer than the page's sampling period (see `periodMs` in edge/console/api/order.ts). */
const apartMs = 5;
/** Covers an election on a busy machine. */
const failOverTimeoutMs = 20_000;
const transferTimeoutMs = 10_000;
const amount = 10;

export class Users {
  readonly #layout: DemoLayout;
  readonly #running: () => readonly DemoNode[];
  /** Keyed by port, because a node keeps its port across restarts. */
  readonly #connections = new Map<number, Promise<Carillon>>();
  #writes = 0;

  constructor(layout: DemoLayout, running: () => readonly DemoNode[]) {
    this.#layout = layout;
    this.#running = running;
  }

  /** A write to the region's own keys, one to those of the next region, and a message to all. */
  async write(region: string): Promise<Written> {
    const { regions } = this.#layout;
    const next = this.#after(region);
    const name = `demo/${region}-${++this.#writes}`;
    const key = `${region}/${name}`;
    const user = await this.#userIn(region);
    const options = { timeoutMs: writeTimeoutMs };
    // The first request also opens the connection, which is not what is measured.
    if (user !== null) await timed(() => user.kv.get(key, { ...options, consistency: "local" }));
    // Staggered, because the page samples only one command per period.
    const own = timed(user && (() => user.kv.put(key, "hello", options)));
    await later(apartMs);
    const far = timed(
      user && next !== region ? () => user.kv.put(`${next}/${name}`, "hello", options) : null,
    );
    await later(apartMs);
    const all = timed(user && (() => user.multicast(regions, "hello", options)));
    const [ms, farMs, allMs] = await Promise.all([own, far, all]);
    return { region, key, ms, far: next === region ? null : { region: next, ms: farMs }, all: { ms: allMs } };
  }

  /** Moves an amount from the region's account to that of the next region, in one transaction with a message to both. */
  async transfer(region: string, account = "account"): Promise<Transfer> {
    const to = this.#after(region);
    if (to === region) {
      throw new CarillonError(
        "bad-request",
        "Cannot run a cross-region transaction: this demo has one region; start it with --regions fra,iad",
      );
    }
    const user = await this.#userIn(region);
    let balances: [number, number] = [0, 0];
    const commit = async (): Promise<void> => {
      const result = await user!.txn().sum(`${region}/demo/${account}`, -amount)
        .sum(`${to}/demo/${account}`, amount).multicast([region, to], "")
        .commit({ timeoutMs: transferTimeoutMs });
      if (result.ok) balances = [Number(result.results[0].value), Number(result.results[1].value)];
    };
    const ms = await timed(user && commit);
    return { region, to, amount, committed: ms === null ? null : { ms, balances } };
  }

  /** Writes a key of the region, and returns the coordinator of its group. Throws if the group has none in time. */
  async coordinatorOf(region: string): Promise<string> {
    const user = await this.#userIn(region);
    if (user === null) {
      throw new CarillonError("unreachable", `Cannot write in ${region}: no node is running`);
    }
    for (;;) {
      await user.kv.put(`${region}/demo/failover`, "", { timeoutMs: failOverTimeoutMs });
      const coordinator = (await user.status()).groups.find(({ name }) => name === region)?.coordinator;
      if (coordinator === undefined) {
        throw new CarillonError("not-found", `Cannot find the group ${region}: it has been removed`);
      }
      if (coordinator !== null) return coordinator;
    }
  }

  /** Returns each region's current write latency for its own keys. */
  async times(): Promise<WriteTimes["ms"]> {
    const times = this.#layout.regions.map(async (region): Promise<[string, number | null]> => {
      const user = await this.#userIn(region);
      const put = (): Promise<unknown> => user!.kv.put(`${region}/demo/time`, "", { timeoutMs: secondMs });
      return [region, await timed(user && put)];
    });
    return Object.fromEntries(await Promise.all(times));
  }

  /** The node that the region's users connect to. */
  nodeIn(region: string): DemoNode | undefined {
    return this.#running().find((candidate) => candidate.region === region);
  }

  at({ httpPort }: DemoNode): Promise<Carillon> {
    let connection = this.#connections.get(httpPort);
    if (connection === undefined) {
      connection = open(`http://127.0.0.1:${httpPort}`);
      this.#connections.set(httpPort, connection);
    }
    return connection;
  }

  async close(): Promise<void> {
    for (const connection of this.#connections.values()) await (await connection).close();
  }

  #after(region: string): string {
    const { regions } = this.#layout;
    return regions[(regions.indexOf(region) + 1) % regions.length]!;
  }

  /** Null if no node of the region is running. */
  async #userIn(region: string): Promise<Carillon | null> {
    const node = this.nodeIn(region);
    return node === undefined ? null : await this.at(node);
  }
}

/** Returns the duration of the call in milliseconds; null if there is no call or it fails. */
export async function timed(call: (() => Promise<unknown>) | null): Promise<number | null> {
  if (call === null) return null;
  const started = performance.now();
  try {
    await call();
  } catch (error) {
    if (error instanceof CarillonError) return null;
    throw error;
  }
  return Math.round((performance.now() - started) * 10) / 10;
}

function later(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
