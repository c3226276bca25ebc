/**
 * Keeps this node apart from peers whose release cannot apply its commands, because a replica that skips a command
 * diverges permanently (docs/design/releases.md). Every message passes here, and every heartbeat shows its sender's release:
 *
 * - 0.2.0 or a later release is admitted, until the cluster has a higher level. It keeps older nodes out in the same way.
 * - 0.1.1 and 0.1.0 are refused.
 * - 0.1.2 would pass our commands on to those two. So it is admitted only once every node of the cluster is known to
 *   have level 2, and only until the cluster has a higher level.
 */
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { Heartbeat, Message } from "../../../core/message.ts";
import type { Topology } from "../../../core/topology.ts";
import { oldestLevel } from "../../../services/call/command_levels.ts";

/** The level of 0.2.0, the first release that has this gate. */
const gatedLevel = 3;
/** A refused peer that has been silent for this long has stopped, and may return with another release. */
const silentMs: Millis = 3_000;
/** A peer of 0.1.2 is usually admitted within a round of heartbeats, which is not worth a report. */
const reportAfterMs: Millis = 2_000;

export interface ReleaseGateOptions {
  readonly self: NodeId;
  readonly topology: Topology & { readonly unmixedVersion?: number };
  /** The level with which the directory was marked when the node started, or 0. */
  readonly markedLevel: number;
  /** Makes releases below this level refuse the directory. */
  readonly mark: (level: number) => void;
  /** Asks these nodes for heartbeats. */
  readonly contact: (nodes: readonly NodeId[]) => void;
  readonly now: () => Millis;
  readonly log: (sentence: string) => void;
}

interface Peer {
  /** The newest commands that its release can apply. Below `oldestLevel`, the exact level is unknown. */
  readonly level: number;
  readonly firstAt: Millis;
  lastAt: Millis;
  isReported: boolean;
}

export class ReleaseGate {
  readonly #options: ReleaseGateOptions;
  readonly #peers = new Map<NodeId, Peer>();
  /** The level that every node of the cluster is known to have, or 0. Never decreases. */
  #clusterLevel = 0;
  #markedLevel: number;

  constructor(options: ReleaseGateOptions) {
    const { markedLevel, topology } = options;
    this.#options = options;
    this.#markedLevel = markedLevel;
    // A mark of 3 proves nothing about the other nodes: see `onCommands`.
    if (markedLevel === oldestLevel || topology.unmixedVersion !== undefined) {
      this.#clusterLevel = oldestLevel;
    }
  }

  get clusterLevel(): number {
    return this.#clusterLevel;
  }

  /** Call when every node of the cluster is known to have this level. */
  raise(level: number): void {
    this.#clusterLevel = Math.max(this.#clusterLevel, level);
    this.#mark(level);
  }

  /**
   * Call when the journal may get commands of this release. Until then, any release may still run on the directory, so
   * a node that was upgraded too early can go back. Afterwards, 0.1.2 may do so only if it can meet no older node.
   */
  onCommands(): void {
    if (this.#markedLevel === 0) this.#mark(this.#clusterLevel || gatedLevel);
  }

  /** Whether the node may process this message. */
  mayReceive(from: NodeId, message: Message): boolean {
    if (message.kind === "heartbeat") this.#onHeartbeat(from, message);
    const peer = this.#peers.get(from);
    const hasEntries = message.kind === "accept" || message.kind === "entries";
    // A peer cannot vote for what it was never sent, so its first messages need not wait for its heartbeat.
    if (peer === undefined) return !hasEntries || this.#clusterLevel > 0;
    if (!this.#admits(peer)) return false;
    if (hasEntries) this.onCommands();
    return true;
  }

  maySend(to: NodeId, { kind }: Message): boolean {
    const peer = this.#peers.get(to);
    if (peer !== undefined) {
      if (!this.#admits(peer)) return kind === "heartbeat" && this.#hasStopped(peer);
      if (kind === "accept") this.onCommands();
      return true;
    }
    // Links open on demand, and their first request should not wait. That is safe once the cluster has a level: an older
    // release then starts only on an empty directory, and can apply nothing before it has caught up.
    return kind === "heartbeat" || this.#clusterLevel > 0 && kind !== "entries" && kind !== "piece";
  }

  /** For each running peer that is refused: why, and what the operator can do. */
  refusals(): ReadonlyMap<NodeId, string> {
    const refused = [...this.#peers].filter(([, peer]) =>
      peer.isReported && !this.#admits(peer) && !this.#hasStopped(peer)
    );
    return new Map(refused.map(([node, peer]) => [node, this.#explain(node, peer)]));
  }

  #mark(level: number): void {
    if (level > this.#markedLevel) this.#options.mark(this.#markedLevel = level);
  }

  #admits({ level }: Peer): boolean {
    return level >= (this.#provenLevel || gatedLevel);
  }

  /** Only `raise` marks a directory above `gatedLevel`, so such a mark holds before the node has read the cluster's record. */
  get #provenLevel(): number {
    return this.#markedLevel > gatedLevel ? this.#markedLevel : this.#clusterLevel;
  }

  #hasStopped({ lastAt }: Peer): boolean {
    return this.#options.now() >= lastAt + silentMs;
  }

  #onHeartbeat(from: NodeId, heartbeat: Heartbeat): void {
    const now = this.#options.now();
    const level = heartbeat.level ?? (heartbeat.mode === undefined ? 0 : oldestLevel);
    let peer = this.#peers.get(from);
    if (peer?.level !== level) {
      this.#peers.set(from, peer = { level, firstAt: now, lastAt: now, isReported: false });
    }
    peer.lastAt = now;
    if (this.#admits(peer)) return;
    if (level === oldestLevel && this.#provenLevel === 0) {
      const unproven = this.#unproven();
      if (unproven.length === 0) return this.raise(oldestLevel);
      this.#options.contact(unproven);
      if (now < peer.firstAt + reportAfterMs) return;
    }
    if (!peer.isReported) this.#options.log(`Cannot link: ${this.#explain(from, peer)}`);
    peer.isReported = true;
  }

  /** The nodes that have not shown that they have level 2. */
  #unproven(): NodeId[] {
    const { topology, self } = this.#options;
    return topology.nodes.map(({ id }) => id).filter((id) =>
      id !== self && (this.#peers.get(id)?.level ?? 0) < oldestLevel
    );
  }

  #explain(node: NodeId, { level }: Peer): string {
    const nameOf = (id: NodeId): string =>
      this.#options.topology.nodes.find((one) => one.id === id)?.name ?? String(id);
    const name = nameOf(node);
    if (level < oldestLevel) {
      const steps = this.#markedLevel > 0
        ? "The cluster has been upgraded without it, so upgrade it too"
        : "Upgrade all nodes to 0.1.2 first, this one included, or stop all nodes and upgrade them together";
      return `node ${name} is refused, because it runs 0.1.1 or 0.1.0, which cannot run beside ` +
        `this release. ${steps}`;
    }
    if (this.#provenLevel > 0) {
      return `node ${name} is refused, because its release cannot apply the commands of level ${this.#provenLevel}, ` +
        `which the cluster uses. Upgrade it`;
    }
    const others = this.#unproven().map(nameOf).join(", ");
    return `node ${name} is refused, because it runs 0.1.2, and ${others} may run an older release, to which ` +
      `it would pass this node's commands. Start ${others} with 0.1.2 or later, or upgrade ${name}`;
  }
}
