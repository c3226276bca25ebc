/**
 * Records the stored parts in the configuration group. A node may have no access to the destinations of other regions, so
 * this is how it learns that a backup is complete. A restore needs none of it.
 */
import type { Kv } from "../../services/api.ts";
import type { Platform } from "../timer.ts";

const seriesKey = "backup/series";
const partsPrefix = "backup/parts/";

export class Ledger {
  readonly #kv: Kv;
  readonly #platform: Platform;
  readonly #signal: AbortSignal;

  constructor(kv: Kv, platform: Platform, signal: AbortSignal) {
    this.#kv = kv;
    this.#platform = platform;
    this.#signal = signal;
  }

  /**
   * A random name that lasts as long as the cluster's data. A cluster that is started from the same files after a disaster
   * gets another, and so leaves the earlier backups alone. Only the first call in a cluster needs a quorum.
   */
  async series(): Promise<string> {
    const signal = this.#signal;
    const known = await this.#kv.get(seriesKey, { consistency: "local", signal });
    if (known !== null) return known.text();
    const series = this.#platform.entropy().toString(16).padStart(8, "0");
    const result = await this.#kv.insert(seriesKey, series, { signal });
    return result.ok ? series : result.current!.text();
  }

  /** `division` is equal for the parts of nodes that have divided the cluster in the same way, into `parts` parts. */
  async record(atMs: number, part: string, division: string, parts: number): Promise<void> {
    await this.#kv.put(`${keyOf(atMs)}/${division}/${part}`, String(parts), { signal: this.#signal });
  }

  /** The times of the complete backups, newest first. A stale replica only knows fewer. */
  async complete(): Promise<number[]> {
    const counts = new Map<string, number>();
    const times = new Set<number>();
    const signal = this.#signal;
    for await (const entry of this.#kv.list({ prefix: partsPrefix, consistency: "local", signal })) {
      const [at, division] = entry.key.slice(partsPrefix.length).split("/");
      const count = (counts.get(`${at}/${division}`) ?? 0) + 1;
      counts.set(`${at}/${division}`, count);
      if (count === Number(entry.text())) times.add(Number(at));
    }
    return [...times].reverse();
  }

  async forgetBefore(atMs: number): Promise<void> {
    await this.#kv.deleteRange({ start: partsPrefix, end: keyOf(atMs) }, { signal: this.#signal });
  }
}

function keyOf(atMs: number): string {
  return partsPrefix + String(atMs).padStart(15, "0");
}
