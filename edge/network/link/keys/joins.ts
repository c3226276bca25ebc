/** The link's interface to join tokens: what it needs to know about them, and the events that it reports. */
import type { NodeId } from "../../../../core/ids.ts";
import type { KeyPair } from "./key.ts";

/** A join token's entry in the cluster configuration. */
export interface JoinListing {
  /** As listed: `cj1_` and 48 characters. A different text is a different token. */
  readonly text: string;
  readonly publicKey: Uint8Array;
  /** Milliseconds since 1970; a whole minute. */
  readonly expiresAt: number;
}

/** The result of presenting a key with a join token. */
export type LearnResult =
  /** The key has been stored (durably, if the node has a disk) and now authenticates the peer. */
  | "learned"
  | "known"
  /** The token was already used with another key: it has leaked, or the node has lost its key. */
  | "another"
  /** The key belongs to another node, or to a token. */
  | "taken"
  /** The node is no longer listed by this token. */
  | "unlisted";

export interface Joins {
  /** The token that lists this node; null if none does. */
  readonly token: KeyPair | null;
  /** Null for a node that is listed by keys. */
  listingOf(node: NodeId): JoinListing | null;
  /** The key that was learned with the token that lists the node now; null if none has been. */
  learnedOf(node: NodeId): Uint8Array | null;
  /** Rejects if the key cannot be stored. Then nothing has been learned. */
  learn(node: NodeId, listing: JoinListing, key: Uint8Array): Promise<LearnResult>;
  tell(event: JoinEvent): void;
}

/** Events about join handshakes, for operators. Nodes are identified by name. */
export type JoinEvent =
  /** The peer has learned this node's own key. The cluster lists this node by a join token. */
  | { readonly kind: "joined"; readonly peer: string }
  /** The peer, listed by a join token, has presented its key. */
  | { readonly kind: "key-learned"; readonly peer: string; readonly key: string }
  /** The join handshake failed. `by`: the node that refused, this one or the peer. */
  | { readonly kind: "join-refused"; readonly peer: string; readonly by: string; readonly reason: string }
  /** The token of `of`, this node or the peer, expired before the two completed a join handshake. */
  | { readonly kind: "join-expired"; readonly peer: string; readonly of: string }
  /** Two keys were presented with one token: first `key`, which stays valid, and then `other`. */
  | { readonly kind: "join-used-twice"; readonly peer: string; readonly key: string; readonly other: string };
