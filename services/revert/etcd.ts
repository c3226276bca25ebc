/** What a revert does to a key of the etcd adapter: the same as an etcd put of its old value, with its old lease. */
import type { Entry, Version } from "../api.ts";
import { parseAfter } from "../call/arguments/parse.ts";
import {
  attachedPrefixOf,
  etcdType,
  keysPrefix,
  type Metadata,
  metadataOf,
  type Origin,
  typeOf,
  unstamped,
} from "../machines/kv/etcd_layout.ts";

/** Gives a key its lease again: the transaction checks the lease's record, and writes the note that its expiry follows. */
export interface Attachment {
  readonly grant: string;
  readonly version: Version;
  readonly note: string;
}

export class EtcdKey {
  readonly #key: string;
  readonly #old: (Metadata & { readonly type: string }) | null;
  readonly #current: (Metadata & { readonly type: string }) | null;

  constructor(key: string, old: Entry | null, current: Entry | null, origin: Origin | null) {
    const read = ({ type, version }: Entry): Metadata & { readonly type: string } => (
      { ...metadataOf(type, parseAfter(version).major, origin), type: unstamped(type) }
    );
    this.#key = key;
    this.#old = old && read(old);
    this.#current = current && read(current);
  }

  /** Whether the types differ only in versions and revisions, which never go back. Both entries must exist. */
  get hasSameType(): boolean {
    const [old, current] = [this.#old!, this.#current!];
    return current.type.startsWith(etcdType) ? old.lease === current.lease : old.type === current.type;
  }

  /** A client has since created it with a lease, or taken it over with another. That may be how it holds a lock. */
  get hasNewOwner(): boolean {
    const [old, current] = [this.#old, this.#current];
    if (!current?.lease) return false;
    return old?.create !== current.create || old.lease !== "" && old.lease !== current.lease;
  }

  /** It had a lease, and has been deleted. That may be how a lock was released, which would block if it came back. */
  get isReleased(): boolean {
    return this.#current === null && Boolean(this.#old?.lease);
  }

  /** The key of the record of the lease that it has lost; null if it has lost none. */
  get lostGrant(): string | null {
    return this.#old?.lease && !this.#current?.lease ? `etcd/leases/granted/${this.#old.lease}` : null;
  }

  /** Null if the lease has ended, or is being revoked in steps. One that was granted after `to` only has the same id. */
  attachment(grant: Entry | null, to: Version): Attachment | null {
    if (grant === null || grant.version > to || grant.text() === '{"ttl":0}') return null;
    const note = attachedPrefixOf(this.#old!.lease) + this.#key.slice(keysPrefix.length);
    return { grant: grant.key, version: grant.version, note };
  }

  /** The content type to write. A key that no etcd client has written keeps its own. */
  get type(): string {
    const [old, current] = [this.#old!, this.#current];
    if (![old, current].some((one) => one?.type.startsWith(etcdType))) return old.type;
    return typeOf({ version: (current?.version ?? 0) + 1, create: current?.create ?? 0, lease: old.lease });
  }
}
