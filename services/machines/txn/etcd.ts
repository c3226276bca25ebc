/**
 * Applies the operations of the etcd adapter (docs/design/adapters.md). They read the version, revisions and lease of a key as an
 * update reads its entry, so they need no check, and cannot lose a race with each other.
 */
import { comparePositions, type Position } from "../../../core/position.ts";
import { prefixEnd } from "../keys.ts";
import { noBytes } from "../kv/entries.ts";
import {
  attachedPrefixOf,
  etcdKeys,
  etcdType,
  keysPrefix,
  type Metadata,
  metadataOf,
  typeOf,
} from "../kv/etcd_layout.ts";
import type { KvMachine } from "../kv/machine.ts";
import type { Operation } from "./command.ts";
import type { Counters } from "./counters.ts";
import { type EtcdAction, readsHead } from "./etcd_action.ts";
import type { KnownHead } from "./updates.ts";

export type EtcdOperation = Operation & { readonly kind: "etcd" };

/** As in etcd, the fields of a missing key compare as 0. */
const absent: Metadata = { version: 0, create: 0, mod: 0, lease: "" };

export class EtcdOperations {
  readonly #kv: KvMachine;
  readonly #heads: () => Counters;

  constructor(kv: KvMachine, heads: () => Counters) {
    this.#kv = kv;
    this.#heads = heads;
  }

  /** `stale`: another API has written the key since the command was built. `refused`: the adapter must plan again. */
  validate({ key, known, action }: EtcdOperation): "stale" | "refused" | null {
    const { revisions } = this.#kv;
    if (revisions.counter === null) {
      return action.name === "begin" && !revisions.isHeld(etcdKeys) ? null : "refused";
    }
    if (action.name === "revoke") return this.#attached(action) === null ? "refused" : null;
    if (!readsHead(action)) return null;
    if (action.name !== "compare") return this.#typeOf(key, known) === null ? "stale" : null;
    const metadata = this.#metadata(key, known);
    return metadata === null ? "stale" : holds(action, metadata) ? null : "refused";
  }

  /** Requires that it has passed validation. Returns the number of keys for a deletion, and otherwise the revision. */
  apply(position: Position, { key, known, action }: EtcdOperation): number {
    const kv = this.#kv;
    switch (action.name) {
      case "put":
        return this.#put(position, key, action, this.#metadata(key, known)!);
      case "delete":
        this.#attach(position, key, this.#metadata(key, known)!.lease, "");
        return kv.erase(position, key) ? 1 : 0;
      case "revoke": {
        for (const one of this.#attached(action)!) kv.erase(position, one);
        const notes = attachedPrefixOf(action.lease);
        kv.eraseRange(position, notes, prefixEnd(notes));
        break;
      }
      case "begin":
        if (kv.revisions.counter === null) kv.revisions.begin(position, action.origin || position.major);
    }
    return kv.revisions.counter!.revision;
  }

  /** Whether the replicas have the metadata of this key, so that a command need not carry it. */
  knows(key: string): boolean {
    return this.#typeOf(key, null) !== null;
  }

  /** Null if the replicas do not know it, or have not begun to count revisions. */
  metadataNow(key: string, known: KnownHead | null): Metadata | null {
    return this.#kv.revisions.counter === null ? null : this.#metadata(key, known);
  }

  #put(
    position: Position,
    key: string,
    put: EtcdAction & { readonly name: "put" },
    before: Metadata,
  ): number {
    const lease = put.lease ?? before.lease;
    const type = typeOf({ version: before.version + 1, create: before.create, lease });
    const stored = this.#kv.write(position, key, type, put.value);
    this.#attach(position, key, before.lease, lease);
    const { revision } = this.#kv.revisions.validated;
    this.#heads().set(key, position, { type: stored!, text: null });
    return revision;
  }

  #attach(position: Position, key: string, before: string, after: string): void {
    if (before === after) return;
    const name = key.slice(keysPrefix.length);
    if (before !== "") this.#kv.erase(position, attachedPrefixOf(before) + name);
    if (after !== "") this.#kv.write(position, attachedPrefixOf(after) + name, "", noBytes);
  }

  /** The keys that have the lease; null if that is unknown for one of them. */
  #attached({ lease, since, spared }: EtcdAction & { readonly name: "revoke" }): string[] | null {
    const [notes, detached] = [attachedPrefixOf(lease), new Set(spared)];
    const keys: string[] = [];
    for (const note of this.#kv.keys({ from: notes, to: prefixEnd(notes) })) {
      const name = note.slice(notes.length), key = keysPrefix + name;
      const version = this.#kv.versionOf(key);
      if (version === null) continue;
      const isUnchanged = comparePositions(version, since) <= 0;
      // A note can be newer than its key only if it was restored or imported.
      if (isUnchanged && comparePositions(this.#kv.versionOf(note)!, since) > 0) return null;
      const has = isUnchanged ? (detached.has(name) ? "" : lease) : this.#metadata(key, null)?.lease;
      if (has === undefined) return null;
      if (has === lease) keys.push(key);
    }
    return keys;
  }

  /** Null if the replicas do not know it. */
  #metadata(key: string, known: KnownHead | null): Metadata | null {
    const version = this.#kv.versionOf(key);
    if (version === null) return absent;
    const type = this.#typeOf(key, known, version);
    return type === null ? null : metadataOf(type, version.major, this.#kv.revisions.validated);
  }

  #typeOf(key: string, known: KnownHead | null, version = this.#kv.versionOf(key)): string | null {
    if (version === null) return "";
    const cached = this.#heads().at(key, version);
    // Sums and updates cache their results without the revision.
    if (typeof cached === "object" && cached?.type.startsWith(etcdType)) return cached.type;
    return known !== null && comparePositions(known.version, version) === 0 ? known.type : null;
  }
}

function holds(
  { field, orders, operand }: EtcdAction & { readonly name: "compare" },
  metadata: Metadata,
): boolean {
  const value = field === "lease"
    ? BigInt.asIntN(64, BigInt(`0x0${metadata.lease}`))
    : BigInt(metadata[field]);
  const other = BigInt(operand);
  return (orders & (value < other ? 1 : value === other ? 2 : 4)) !== 0;
}
