/**
 * Since when each token of the configuration file has existed. The file does not say, so the first node to load a token
 * inserts a key into the configuration group, and that key's version outlasts restarts.
 */
import type { Kv, Version } from "../../../services/api.ts";
import type { Timers } from "../../util/timer.ts";

interface Load {
  /** The monotonic time at which this process loaded the token. */
  readonly atMs: number;
  recorded?: Version | undefined;
}

export class FirstLoads {
  readonly #clock: Timers;
  readonly #kv: Kv | null;
  /** By the token's hash. */
  #loads = new Map<string, Load>();

  constructor(clock: Timers, kv: Kv | null) {
    this.#clock = clock;
    this.#kv = kv;
  }

  configure(hashes: readonly string[]): void {
    this.#loads = new Map(
      hashes.map((hash) => [hash, this.#loads.get(hash) ?? { atMs: this.#clock.mono() }]),
    );
  }

  /** How long ago this process loaded the token; 0 for any other credential. */
  msAgo(hash: string = ""): number {
    const now = this.#clock.mono();
    return now - (this.#loads.get(hash)?.atMs ?? now);
  }

  /** Undefined if it is unknown. `catchUp` makes the local replica current. */
  async recorded(hash: string = "", catchUp: () => Promise<void>): Promise<Version | undefined> {
    const load = this.#loads.get(hash);
    if (load === undefined) return undefined;
    const read = (): Promise<Version | undefined> | undefined =>
      this.#kv?.get(keyOf(hash), { consistency: "local" }).then((entry) => entry?.version, () => undefined);
    return load.recorded ??= await read() ?? await catchUp().then(read, read);
  }

  /** Inserts the keys that are missing. May be repeated after a failure. */
  async record(signal: AbortSignal): Promise<void> {
    for (const [hash, load] of this.#loads) {
      load.recorded ??= (await this.#kv?.get(keyOf(hash), { signal }))?.version;
      if (load.recorded === undefined) await this.#kv?.insert(keyOf(hash), "", { signal });
    }
  }
}

function keyOf(hash: string): string {
  return `first-load/${hash}`;
}
