/**
 * `bun tests/chaos/locks.ts`: clients take locks over HTTP, while nodes are killed and some holders die with their lock. A lock
 * never has two holders, and each has a greater token than the one before.
 *
 *   --clients 10000   how many take a lock, once each
 *   --at-once 400     how many of them hold one or wait for it at any time, four for each lock
 *   --ttl 3           seconds
 *   --troubles kills  `none`: only holders die; `all`: links are cut as well, and all nodes killed at once
 */
import { CarillonError, type Kv, type Lock, open } from "../../mod.ts";
import { takeLock } from "../../services/kv/lock.ts";
import { builtCommand, RealCluster } from "../harness/real_cluster.ts";
import { CommandLine, formatCounts } from "../harness/arguments.ts";
import { demand } from "../sim/oracle/violation.ts";
import { elapse } from "../harness/until.ts";
import { allFaults, type Fault, killOne, runNemesis } from "./nemesis.ts";

export interface Contest {
  readonly clients: number;
  readonly atOnce: number;
  readonly ttlMs: number;
  readonly troubles: readonly Fault[];
}

const clientsOfLock = 4;
const diesEvery = 25;

interface Holder {
  readonly lock: Lock;
  isDone: boolean;
  diedAt: number | null;
}

class Clients {
  /** `longestMs`: from the death of a holder until the next one has the lock. */
  readonly counts = { held: 0, died: 0, inherited: 0, longestMs: 0, failed: 0 };
  readonly #last = new Map<string, Holder>();
  readonly #tokens = new Set<string>();

  async takeOnce(shared: Kv, name: string, ttlMs: number): Promise<void> {
    // Clients of one store wait for each other in memory. With a store of its own, this one is like another program.
    const kv = new Proxy(shared, { get: (_, method) => Reflect.get(shared, method).bind(shared) });
    let holder: Holder | undefined;
    const after = (ms: number, callback: () => void): () => void => {
      const timer = setTimeout(() => holder?.diedAt ?? callback(), ms);
      return () => clearTimeout(timer);
    };
    while (holder === undefined) {
      try {
        const lock = await takeLock(kv, after, name, { ttlMs }, () => crypto.randomUUID());
        holder = { lock, isDone: false, diedAt: null };
      } catch (error) {
        if (!(error instanceof CarillonError) || error.code === "internal") throw error;
        this.counts.failed++;
        await elapse(200, "back-off");
      }
    }
    this.#follow(holder);
    const dies = ++this.counts.held % diesEvery === 0;
    await elapse(Math.random() * 200, "the holder keeps the lock for a while");
    holder.isDone = true;
    if (!dies) return await holder.lock.release();
    holder.diedAt = performance.now();
    this.counts.died++;
  }

  #follow(holder: Holder): void {
    const { name, token } = holder.lock;
    const before = this.#last.get(name);
    demand(!this.#tokens.has(token), "locks", () => `two holders have the token ${token}`);
    this.#tokens.add(token);
    this.#last.set(name, holder);
    if (before === undefined) return;
    demand(
      token > before.lock.token,
      "locks",
      () => `${name} goes from ${before.lock.token} back to ${token}`,
    );
    demand(before.isDone || before.lock.signal.aborted, "locks", () => `${name} has two holders`);
    if (before.diedAt === null) return;
    this.counts.inherited++;
    this.counts.longestMs = Math.max(this.counts.longestMs, Math.round(performance.now() - before.diedAt));
  }
}

/** Throws at the first violation. */
export async function contend(
  { clients, atOnce, ttlMs, troubles }: Contest,
): Promise<Clients["counts"] & { troubles: number }> {
  await using cluster = await RealCluster.start({
    middlebox: troubles === allFaults,
    command: builtCommand(),
  });
  await using stack = new AsyncDisposableStack();
  const urls = cluster.nodes.map(({ url }) => url);
  const stores = await Promise.all(
    urls.map(async (_, first) =>
      stack.use(await open([...urls.slice(first), ...urls.slice(0, first)], { nearest: false })).kv
    ),
  );
  const all = new Clients();
  let left = clients;
  const places = Array.from({ length: atOnce }, async (_, place) => {
    while (left-- > 0) {
      await all.takeOnce(stores[place % stores.length]!, `job/${Math.floor(place / clientsOfLock)}`, ttlMs);
    }
  });
  let isOver = false;
  const [count] = await Promise.all([
    runNemesis(cluster, troubles, () => isOver || troubles.length === 0),
    Promise.all(places).finally(() => isOver = true),
  ]);
  return { ...all.counts, troubles: count };
}

if (import.meta.main) {
  const commandLine = new CommandLine("take locks", {
    values: ["clients", "at-once", "ttl", "troubles"],
    flags: [],
  });
  const counts = await contend({
    clients: commandLine.whole("clients") ?? 10_000,
    atOnce: commandLine.whole("at-once") ?? 400,
    ttlMs: (commandLine.whole("ttl") ?? 3) * 1_000,
    troubles: {
      none: [],
      kills: [killOne],
      all: allFaults,
    }[commandLine.oneOf("troubles", ["none", "kills", "all"]) ?? "kills"],
  });
  console.log(`no violation: ${formatCounts(counts)}`);
}
