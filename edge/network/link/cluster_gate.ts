/**
 * Keeps this node apart from peers of another cluster, which has the same names and keys if it was bootstrapped from the same
 * files (docs/design/recovery.md). A handshake shows the peer's cluster id before its first message. Heartbeats show an id
 * that it has got since.
 */
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { Heartbeat } from "../../../core/message.ts";
import { metaId } from "../../../core/topology.ts";
import { baseLevel } from "../../../services/call/levels/command_levels.ts";

/** A peer that has been silent for this long has stopped. */
const silentMs: Millis = 3_000;

/** What a peer has last shown. */
export interface Claim {
  /** Empty if it has none. */
  readonly id: string;
  readonly since: Millis;
  lastAt: Millis;
  /** It has entries of the configuration group, so its id is more than a setting. */
  hasLog: boolean;
  readsIds: boolean;
}

export interface ClusterGateOptions {
  /** Empty if this node has none. */
  readonly own: () => string;
  readonly now: () => Millis;
  /** A claim has changed, or a refused peer has repeated it. */
  readonly onClaim: () => void;
}

export class ClusterGate {
  readonly #options: ClusterGateOptions;
  readonly #claims = new Map<NodeId, Claim>();
  /** Without an id of its own, the node keeps to the first that it hears, so that it never mixes two clusters' logs. */
  followed = "";
  /** The cluster had its id when this process met its first peer. */
  isLatecomer = false;

  constructor(options: ClusterGateOptions) {
    this.#options = options;
  }

  get own(): string {
    return this.#options.own();
  }

  get claims(): ReadonlyMap<NodeId, Readonly<Claim>> {
    return this.#claims;
  }

  refuses(peer: NodeId): boolean {
    const id = this.#claims.get(peer)?.id ?? "";
    return id !== "" && id !== (this.own || this.followed);
  }

  isLive({ lastAt }: Claim): boolean {
    return this.#options.now() < lastAt + silentMs;
  }

  /** Whether heartbeats to the peer may have the id. A refused release must still decode them, to be told apart from a node that is down. */
  readsIds(peer: NodeId): boolean {
    return this.#claims.get(peer)?.readsIds === true;
  }

  onHandshake(peer: NodeId, id: string): void {
    if (this.#claims.size === 0) this.isLatecomer = id !== "";
    this.#note(peer, id).readsIds = id !== "";
    this.#options.onClaim();
  }

  onHeartbeat(peer: NodeId, { clusterId, level = 0, beats }: Heartbeat): void {
    const before = this.#claims.get(peer);
    const claim = this.#note(peer, clusterId ?? before?.id ?? "");
    const hasLog = beats.some(({ group, last }) => group === metaId && last > 0);
    const isNews = claim !== before || claim.hasLog !== hasLog;
    claim.hasLog = hasLog;
    claim.readsIds = level >= baseLevel;
    if (isNews || this.refuses(peer)) this.#options.onClaim();
  }

  #note(peer: NodeId, id: string): Claim {
    const now = this.#options.now();
    let claim = this.#claims.get(peer);
    if (claim?.id !== id) {
      this.#claims.set(peer, claim = { id, since: now, lastAt: now, hasLog: false, readsIds: false });
    }
    claim.lastAt = now;
    if (id !== "" && id !== this.followed && !this.#isFollowing) this.followed = id;
    return claim;
  }

  get #isFollowing(): boolean {
    return this.followed !== "" &&
      [...this.#claims.values()].some((one) => one.id === this.followed && this.isLive(one));
  }
}
