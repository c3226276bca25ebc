/** The revisions that an entry of etcd brings along from another store. Locks, elections and queues rely on their order. */
import { parsePosition } from "../../core/position.ts";
import {
  etcdType,
  keysPrefix,
  type Metadata,
  metadataOf,
  type Origin,
  typeOf,
  unstamped,
} from "../../services/machines/kv/etcd_layout.ts";
import type { NewEntry } from "./entries.ts";

/** `version`: from a backup. It tells the revision of an entry whose type has none. */
type Copied = NewEntry & { readonly version?: string };

/** Null unless etcd's API has written the entry. A revision that is not known is infinite. */
export function sourceMetadata({ key, type, version }: Copied, since: Origin | null = null): Metadata | null {
  if (!type.startsWith(`${etcdType};v=1;`) || !hasPrefix(key, keysPrefix)) return null;
  return metadataOf(type, parsePosition(version ?? "")?.major ?? Infinity, since);
}

/** A key that was never modified names no creation revision, and would count as created by the copy. */
export function withCreation<T extends Copied>(entry: T, since: Origin | null = null): T {
  const metadata = sourceMetadata(entry, since);
  if (metadata === null || metadata.create === Infinity) return entry;
  return { ...entry, type: typeOf(metadata) + entry.type.slice(unstamped(entry.type).length) };
}

/** `prefix` is ASCII. */
export function hasPrefix(key: Uint8Array, prefix: string): boolean {
  for (let at = 0; at < prefix.length; at++) if (key[at] !== prefix.charCodeAt(at)) return false;
  return true;
}
