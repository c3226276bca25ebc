/** Reads at one position, and the revisions that can be read. */
import type { Entry, KvReadOptions, Version } from "../../../../services/api.ts";
import { counterKey } from "../../../../services/machines/kv/etcd_layout.ts";
import { hasCode } from "../../../util/errors.ts";
import type { Call } from "./call.ts";
import { etcdError } from "./errors.ts";
import { asKey, boundsOf, compactedKey, type StoredRange } from "./layout.ts";
import type { Header, KeyValue } from "./messages.ts";

export type Freshness = Pick<KvReadOptions, "consistency" | "after" | "at">;

export const linearizable: Freshness = {};
export const local: Freshness = { consistency: "local" };

/** The first read chooses the position, so no other may overlap it. A later one may throw `compacted`. */
export class Snapshot {
  readonly #call: Call;
  #freshness: Freshness;
  #reads = 0;

  constructor(call: Call, freshness: Freshness) {
    this.#call = call;
    this.#freshness = freshness;
  }

  /** Known after the first read. */
  get position(): Version {
    return this.#freshness.at as Version;
  }

  /** The store validates only the read that chooses the position. */
  get isOneRead(): boolean {
    return this.#reads === 1;
  }

  async header(): Promise<Header> {
    if (this.#freshness.at !== undefined) return await this.#call.headerAt(this.position);
    const { facade } = this.#call;
    return facade.header(
      facade.revisions.ofCounter(await this.get(counterKey, facade.own.service.kv), this.position),
    );
  }

  keyValueOf(entry: Entry): KeyValue {
    return this.#call.facade.revisions.keyValueOf(entry);
  }

  async get(key: string, kv = this.#call.kv): Promise<Entry | null> {
    const { entry, position } = await kv.read(asKey(key), this.#nextRead());
    this.#freshness = { at: position };
    return entry;
  }

  async *list(
    range: StoredRange,
    { limit = Infinity, reverse = false }: { readonly limit?: number; readonly reverse?: boolean } = {},
  ): AsyncGenerator<Entry> {
    // An empty range is in no group, so reading it would yield no position.
    if (range.from === range.to) return;
    const { pageItems } = this.#call.facade.options.access.limits;
    for (let cursor: string | null = null; limit > 0;) {
      const scan = { ...boundsOf(range), reverse, limit: Math.min(limit, pageItems), ...this.#nextRead() };
      const page = await this.#call.kv.scan(cursor === null ? scan : { ...scan, cursor });
      this.#freshness = { at: page.position };
      yield* page.entries;
      limit -= page.entries.length;
      if ((cursor = page.cursor as string | null) === null) return;
    }
  }

  async count(range: StoredRange): Promise<number> {
    if (range.from === range.to) return 0;
    const { count, position } = await this.#call.kv.count({ ...boundsOf(range), ...this.#nextRead() });
    this.#freshness = { at: position };
    return count;
  }

  /** The revision of the last Compact; -1 if there was none. */
  async compacted(): Promise<number> {
    const { facade } = this.#call;
    return facade.compactedIn(
      await this.get(compactedKey, facade.own.service.kv),
      (await this.header()).revision,
    );
  }

  /** The position of a revision, after the first read; this snapshot's for a later one. Null if it is compacted. */
  async positionOf(revision: number): Promise<Version | null> {
    try {
      return await this.#call.facade.revisions.positionOf(revision, this.position, this.#call.options());
    } catch (error) {
      if (hasCode(error, "compacted")) return null;
      throw error;
    }
  }

  /** Throws etcd's errors for a revision that cannot be read. */
  async rewind(revision: number): Promise<Snapshot> {
    const compacted = await this.compacted();
    if (revision > (await this.header()).revision) throw etcdError("futureRevision");
    const at = revision < compacted ? null : await this.positionOf(revision);
    if (at === null) throw etcdError("compacted");
    return new Snapshot(this.#call, { at });
  }

  #nextRead(): KvReadOptions {
    this.#reads++;
    return { ...this.#freshness, ...this.#call.options() };
  }
}
