/** Adds `increment` to the operations on one key. It is a transaction of one step. */
import { assert } from "../../../core/assert.ts";
import type { Incremented, Key, LastingOptions, Txn } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { replayed } from "../../call/idempotency/idempotency.ts";
import type { Partitions } from "../../call/partitions.ts";
import { KvStore, quoted } from "../../kv/kv.ts";
import { parseKey } from "../../machines/keys.ts";
import { Transaction } from "./txn.ts";

export class IncrementingKv extends KvStore {
  readonly #context: Context;
  readonly #partitions: Partitions;

  constructor(context: Context, partitions: Partitions) {
    super(context, partitions);
    this.#context = context;
    this.#partitions = partitions;
  }

  async increment(key: Key, by?: number | bigint, options?: LastingOptions): Promise<Incremented> {
    const what = (): string => `increment ${quoted(parseKey(key, this.#context.limits.keyBytesMax))}`;
    const txn: Txn = new Transaction(this.#context, this.#partitions, what);
    const result = await txn.increment(key, by, options).commit(options);
    assert(result.ok, "Cannot fail a check: an increment has none");
    const outcome = result.results[0];
    assert(outcome?.kind === "number", "Cannot return an increment: its result is no number");
    const { kind: _, ...counted } = outcome;
    return { ...counted, version: result.position, ...replayed(result) };
  }
}
