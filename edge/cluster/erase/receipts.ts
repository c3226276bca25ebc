/**
 * Records in the configuration group which erasures have been reported as complete, so that a node that stops later does not
 * change that (docs/design/store.md#knowing-that-it-is-complete). A receipt is a hash, and has no name of a tenant.
 * A second table records the erased partitions of state machines.
 */
import type { CallOptions, Kv, ReadOptions } from "../../../services/api.ts";
import { hashedKey, receiptsPrefix } from "../../../services/erasure/hashed_keys.ts";
import { inBatches } from "./sweep.ts";

/** About 3 MB of memory at each member. Beyond it, the oldest twentieth is dropped, and their ids are checked like new ones. */
export const receiptsMax = 50_000;

export class Receipts {
  readonly #kv: Kv;
  readonly #max: number;
  readonly #prefix: string;

  constructor(kv: Kv, max: number = receiptsMax, prefix: string = receiptsPrefix) {
    this.#kv = kv;
    this.#max = max;
    this.#prefix = prefix;
  }

  async versionOf(name: string, options: ReadOptions): Promise<string | undefined> {
    return (await this.#kv.get(hashedKey(this.#prefix, name), options))?.version;
  }

  async add(names: string | readonly string[], options: CallOptions): Promise<void> {
    const prefix = this.#prefix;
    await inBatches([names].flat(), (name) => this.#kv.put(hashedKey(prefix, name), "", options));
    if ((await this.#kv.count({ prefix, ...options })).count <= this.#max) return;
    const all: { key: string; version: string }[] = [];
    for await (const { key, version } of this.#kv.list({ prefix, ...options })) all.push({ key, version });
    const oldest = all.sort((a, b) => a.version < b.version ? -1 : 1).slice(
      0,
      -Math.floor(this.#max * 0.95) - 1,
    );
    await inBatches(oldest, ({ key }) => this.#kv.delete(key, options));
  }

  async remove(name: string, options: CallOptions): Promise<void> {
    await this.#kv.delete(hashedKey(this.#prefix, name), options);
  }
}
