/** The options of a node in this process, and its interface. */
import type { Durability } from "../../core/node.ts";
import type { CarillonWithAdmin } from "../admin/api.ts";
import type { CheckpointLimits } from "../storage/checkpoints/limits.ts";
import type { PublicKeys } from "../cluster/document/document.ts";
import type { ClusterInput } from "../cluster/regions/input.ts";
import type { BackupSettings } from "../config/backup.ts";
import type { Address } from "../config/read.ts";
import type { StoreSettings } from "../config/store.ts";
import type { LinkSettings, TlsSettings } from "../config.ts";
import type { TokenCredential } from "../security/credentials/record.ts";
import type { Happening, NodeEvent } from "../health/event.ts";

export interface NodeOptions {
  /** The data directory, created if missing. Leave it out to keep the data in memory; `undefined` is refused. */
  readonly data?: string;
  /** Default `sync` with `data`, else `memory`. */
  readonly durability?: Durability;
  /** Default: a standalone node with one group, `main`, that owns every key. */
  readonly topology?: ClusterInput;
  /** The `clusterId` of `status()`. With it, the node never bootstraps a cluster, and joins no other. Ignored with `memory`. */
  readonly clusterId?: string;
  /** This node's name in the topology; may be left out if there is only one. */
  readonly self?: string;
  /** This node's zone within its region. A group's replicas are spread over zones. Default: as in `topology`, else none. */
  readonly zone?: string;
  /** The machine that this node runs on. A group's replicas are spread over hosts. Default: as in `topology`, else its name. */
  readonly host?: string;
  /** The HTTP listen address. Port 0 picks a free port. Default false: no listener. */
  readonly http?: Address | false;
  /**
   * Additional names that proxies send as `Host`. A node without an access token rejects all other names, to
   * prevent DNS rebinding. Without this option, only nodes on a loopback address check the name.
   */
  readonly hosts?: readonly string[];
  /**
   * Origins allowed to use the HTTP API (CORS), such as `https://app.example`. Default: only the node's own origin,
   * if it has no access token.
   */
  readonly origins?: readonly string[];
  /** Whether the HTTP API serves Deno KV Connect under `/v1/deno/`. Default true. */
  readonly denoKv?: boolean;
  /** TLS for the HTTP port, such as `{ cert: "tls/n1.crt", key: "tls/n1.key" }`. Default: none. */
  readonly tls?: TlsSettings;
  /** The listen address for etcd clients, which also uses `tls` and `token`. Default: none. */
  readonly etcd?: Address;
  /** The listen address for peers. Default: this node's link address in the topology. */
  readonly link?: Address;
  /** The public keys of all nodes, by name. Only these are admitted. Required for a node with peers. */
  readonly keys?: PublicKeys;
  /** The file with this node's private keys, as `carillon init` makes it; default `node.key` in `data`. */
  readonly keyFile?: string;
  /** A private key from `newNodeKey`, instead of a file. */
  readonly privateKey?: string;
  /** A token from `newJoinToken`, for a node that `keys` lists by a token instead of a key. */
  readonly joinToken?: string;
  /** A file with the join token, instead of `joinToken`; default `join.token` in `data`. */
  readonly joinFile?: string;
  /** Link settings. Default: UDP where it works, otherwise HTTP/2, without traces. */
  readonly links?: Partial<LinkSettings>;
  /** The access token that HTTP clients must send as `Authorization: Bearer …`. List several during a rotation. */
  readonly token?: string | readonly string[];
  /** Allows a port without `token` on a non-loopback address: every client that reaches it may do everything. */
  readonly insecure?: boolean;
  /** Allows `token` without `tls` on a non-loopback address that a proxy or a private network protects. */
  readonly plaintext?: boolean;
  /** Tokens with limited rights that this node accepts, besides those stored in the cluster. Needs `token`. */
  readonly credentials?: readonly TokenCredential[];
  /** Simulated one-way milliseconds by pair of regions (`fra-iad`), in either order. */
  readonly delays?: ReadonlyMap<string, number>;
  /** How long to wait for readiness. By default, a standalone node waits while it makes progress, and one with peers does not wait (0). */
  readonly readyWithinMs?: number;
  /**
   * When checkpoints are written, and how fast they are fetched from peers. Defaults are in
   * edge/storage/checkpoints/limits.ts.
   */
  readonly checkpoints?: Partial<CheckpointLimits>;
  /**
   * The memory that this process may use, in MiB, from 128. Caches and buffers are sized from it. Default: the
   * container's limit, else the machine's memory.
   */
  readonly memoryMb?: number;
  /** The watches that clients may have open at this node's ports. Default: 1 000 000, fewer in a small memory budget. */
  readonly watches?: number;
  /** Requests at this node's ports that take this long are reported as `slow-request` events; 0: none. Default 500. */
  readonly slowRequestMs?: number;
  /** The largest value, and the length of the history. */
  readonly store?: StoreSettings;
  /** Scheduled backups. Give all nodes the same. Default: none. */
  readonly backup?: BackupSettings;
  /** Receives every node event, the same as `/v1/events`. Without this and `onNotice`, those that need an operator are printed. */
  readonly onEvent?: (event: NodeEvent) => void;
  /** Receives log messages for the operator. By default they are printed with `console.warn`. */
  readonly onNotice?: (message: string) => void;
  /**
   * Called when the node has closed itself after a disk failure or an invariant violation. All later calls throw
   * `closed`. By default the failure is printed.
   */
  readonly onCrash?: (error: Error) => void;
}

export type { PublicKeys };

/** A node in this process. */
export interface LocalCarillon extends CarillonWithAdmin {
  /** The bound HTTP address, such as `http://localhost:4100`, or null without a listener. */
  readonly url: string | null;
  /** The bound address for etcd clients, such as `http://127.0.0.1:2379`, or null without one. */
  readonly etcdUrl: string | null;
  /** The bound address for peers, or null for a standalone node. */
  readonly linkAddress: string | null;
  /** Resolves when every group that the node takes part in has a coordinator. Throws `joining` after `withinMs`. */
  ready(withinMs: number): Promise<void>;
  /**
   * Replaces the public keys of all nodes, and reloads this node's key file. Links that use a removed key are
   * closed immediately. For invalid keys, throws CarillonError `config` and changes nothing.
   */
  changeKeys(keys: PublicKeys): Promise<void>;
  /**
   * Replaces the access tokens. An empty list disables authentication, if `open` would allow that. Requests with any other token are rejected,
   * and streams opened with one end immediately with `unauthenticated`.
   * `credentials`, if given, replaces the option of that name.
   */
  changeTokens(tokens: readonly string[], credentials?: readonly TokenCredential[]): void;
  /** Publishes an event of the embedding program on `/v1/events`. */
  tell(event: Happening): void;
}
