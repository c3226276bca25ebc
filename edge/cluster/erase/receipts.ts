/**
 * Records in the configuration group which erasures have been reported as complete, so that a node that stops later does not
 * change that (docs/design/store.md#knowing-that-it-is-complete). A receipt is a hash, and has no name of a tenant.
 */
import type { CallOptions, Kv, ReadOptions } from "../../../services/api.ts";
import { Hash } from "../../../services/memory/hash.ts";
import { inBatches } from "./sweep.ts";

const prefix = "erased/";
/** About 3 MB of memory at each member. Beyond it, the oldest twentieth is dropped, and their ids are checked like new ones. */
export const receiptsMax = 50_000;

export class Receipts {
  readonly #kv: Kv;
  readonly #max: number;

  constructor(kv: Kv, max: number = receiptsMax) {
    this.#kv = kv;
    this.#max = max;
  }

  async versionOf(name: string, options: ReadOptions): Promise<string | undefined> {
    return (await this.#kv.get(keyOf(name), options))?.version;
  }

  async add(name: string, options: CallOptions): Promise<void> {
    await this.#kv.put(keyOf(name), "", options);
    if ((await this.#kv.count({ prefix, ...options })).count <= this.#max) return;
    const all: { key: string; version: string }[] = [];
    for await (const { key, version } of this.#kv.list({ prefix, ...options })) all.push({ key, version });
    const oldest = all.sort((a, b) => a.version < b.version ? -1 : 1).slice(0, Math.ceil(this.#max / 20));
    await inBatches(oldest, ({ key }) => this.#kv.delete(key, options));
  }

  async remove(name: string, options: CallOptions): Promise<void> {
    await this.#kv.delete(keyOf(name), options);
  }
}

function keyOf(name: string): string {
  return prefix + new Hash().text(name).digest() + new Hash().text(prefix).text(name).digest();
}
