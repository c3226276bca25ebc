/**
 * Maps static keys to nodes. Every node has its own key, and the cluster lists the keys of its members.
 * During key rotation, a node may hold several keys and be listed with several.
 */
import type { Micros, NodeId } from "../../../../core/ids.ts";
import type { Joins } from "./joins.ts";
import { type KeyPair, keyText } from "./key.ts";

/** The listed keys of all nodes. The drivers share it, and it can change at run time. */
export class Roster {
  #keys: ReadonlyMap<NodeId, readonly Uint8Array[]>;
  #byKey = new Map<string, NodeId>();
  readonly #listeners = new Set<() => void>();

  constructor(keys: ReadonlyMap<NodeId, readonly Uint8Array[]>) {
    this.#keys = keys;
    this.#index();
  }

  /** The node that owns a key. Null if the key is not listed. */
  nodeOf(publicKey: Uint8Array): NodeId | null {
    return this.#byKey.get(keyText(publicKey)) ?? null;
  }

  /** In the order in which they are to be tried. */
  keysOf(node: NodeId): readonly Uint8Array[] {
    return this.#keys.get(node) ?? [];
  }

  /** Replaces all listed keys. The drivers immediately close connections whose key is no longer listed. */
  replace(keys: ReadonlyMap<NodeId, readonly Uint8Array[]>): void {
    this.#keys = keys;
    this.#index();
    for (const listener of [...this.#listeners]) listener();
  }

  /** Calls `listener` after each `replace`, until the returned function is called. */
  onChange(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  #index(): void {
    this.#byKey = new Map(
      [...this.#keys].flatMap(([node, keys]) => keys.map((key) => [keyText(key), node] as const)),
    );
  }
}

/** The identity that a node presents to its peers. */
export interface Identity {
  readonly self: NodeId;
  /** Part of every handshake, so that nodes of different clusters cannot connect. */
  readonly cluster: string;
  readonly roster: Roster;
  /** The node accepts handshakes for each of these keys. */
  readonly keys: readonly KeyPair[];
  /** Whether the cluster has removed this node. Absent where nodes cannot be removed. */
  readonly hasLeft?: (node: NodeId) => boolean;
  /** A sender that knows this node's public key, but is not listed, has begun a handshake. */
  readonly onUnlisted?: (claimed: NodeId) => void;
  /** Absent where no node is listed by a join token. */
  readonly joins?: Joins;
  /** The cluster's time, by which join tokens expire. Default: the wall clock. */
  readonly time?: () => Micros;
}

/**
 * The keys that this node uses as initiator, in listing order: those that it holds and that are listed for
 * it. If there are none, its first key.
 */
export function ownKeys({ self, roster, keys }: Identity): readonly KeyPair[] {
  const listed = roster.keysOf(self).flatMap((key) =>
    keys.find(({ publicKey }) => keyText(publicKey) === keyText(key)) ?? []
  );
  return listed.length > 0 ? listed : keys.slice(0, 1);
}
