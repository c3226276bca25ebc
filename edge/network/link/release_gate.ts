/**
 * Keeps this node apart from peers whose release cannot apply its commands, because a replica that skips a command
 * diverges permanently (docs/design/releases.md). Every message passes here, and every heartbeat shows its sender's release:
 *
 * - 0.1.x is refused.
 * - 0.2.0 is admitted until the cluster has level 4, but not by a node whose directory is still at level 2. Below level 3,
 *   0.2.0 sends commit votes in a form that this release ignores.
 * - 0.3.0 is admitted until the cluster has level 5, and 0.4.0 until it has level 6.
 *
 * Other directories do not prove the cluster's level, and 0.2.0 may pass commands on to a node of 0.1.2. That is safe,
 * because no command above level 2 is proposed until the cluster has recorded a higher one (services/call/levels/upgraded.ts).
 */
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { Heartbeat, Message } from "../../../core/message.ts";
import type { Topology } from "../../../core/topology.ts";
import { oldestLevel, oldestPeerLevel } from "../../../services/call/levels/command_levels.ts";

/** A refused peer that has been silent for this long has stopped, and may return with another release. */
const silentMs: Millis = 3_000;

export interface ReleaseGateOptions {
  readonly topology: Topology & { readonly unmixedVersion?: number };
  /** The level with which the directory was marked when the node started, or 0. */
  readonly markedLevel: number;
  /** Makes releases below this level refuse the directory. */
  readonly mark: (level: number) => void;
  readonly now: () => Millis;
  readonly log: (sentence: string) => void;
}

interface Peer {
  /** The newest commands that its release can apply; 0 for 0.1.x, which does not report it. */
  readonly level: number;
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
    if (topology.unmixedVersion !== undefined) this.#clusterLevel = oldestLevel;
  }

  get clusterLevel(): number {
    return this.#clusterLevel;
  }

  /** Whether the data directory shows that every node has had a level above that of the oldest peer. */
  get wasRaised(): boolean {
    return this.#markedLevel > oldestPeerLevel;
  }

  /** Call when every node of the cluster is known to have this level. */
  raise(level: number): void {
    this.#clusterLevel = Math.max(this.#clusterLevel, level);
    // Every cluster records level 2 first. A mark of 2 is left to earlier releases, where it shows an unfinished upgrade.
    if (level >= oldestPeerLevel) this.#mark(level);
  }

  /**
   * Call when the journal may get commands of this release. Until then, any release may still run on the directory, so
   * a node that was upgraded too early can go back. A directory of 0.1.2 keeps its mark, since the commands have its level.
   */
  onCommands(): void {
    if (this.#markedLevel === 0) this.#mark(oldestPeerLevel);
  }

  /** Whether the node may process this message. */
  mayReceive(from: NodeId, message: Message): boolean {
    if (message.kind === "heartbeat") this.#onHeartbeat(from, message);
    const peer = this.#peers.get(from);
    const hasEntries = message.kind === "accept" || message.kind === "entries";
    // A peer cannot vote for what it was never sent, so its first messages need not wait for its heartbeat.
    if (peer === undefined) return !hasEntries || this.#trustsUnheard;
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
    return kind === "heartbeat" || this.#trustsUnheard && kind !== "entries" && kind !== "piece";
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
    if (this.#markedLevel === oldestLevel) return level > oldestPeerLevel;
    return level >= Math.max(this.#markedLevel, oldestPeerLevel);
  }

  /**
   * Links open on demand, and their first request should not wait for a heartbeat. That is safe once the cluster has a level:
   * a release below it then starts only on an empty directory, and can apply nothing before it has caught up.
   */
  get #trustsUnheard(): boolean {
    return this.#clusterLevel > 0 && this.#markedLevel !== oldestLevel;
  }

  #hasStopped({ lastAt }: Peer): boolean {
    return this.#options.now() >= lastAt + silentMs;
  }

  #onHeartbeat(from: NodeId, { level = 0 }: Heartbeat): void {
    const now = this.#options.now();
    let peer = this.#peers.get(from);
    if (peer?.level !== level) this.#peers.set(from, peer = { level, lastAt: now, isReported: false });
    peer.lastAt = now;
    if (this.#admits(peer) || peer.isReported) return;
    peer.isReported = true;
    this.#options.log(`Cannot link: ${this.#explain(from, peer)}`);
  }

  #explain(node: NodeId, { level }: Peer): string {
    const name = this.#options.topology.nodes.find(({ id }) => id === node)?.name ?? String(node);
    const refused = `node ${name} is refused, because`;
    const orTogether = "or stop all nodes and upgrade them together";
    if (level === 0) {
      const steps = this.#markedLevel > oldestLevel
        ? "The cluster has been upgraded without it, so upgrade it too"
        : `Upgrade all nodes to 0.2.0 first, this one included (0.1.0 and 0.1.1 by way of 0.1.2), ${orTogether}`;
      return `${refused} it runs 0.1.x, which cannot run beside this release. ${steps}`;
    }
    return this.#markedLevel === oldestLevel
      ? `${refused} it runs 0.2.0, and this node's data is still at command level 2. Run 0.2.0 on all nodes, ` +
        `this one included, until they report command level 3, ${orTogether}`
      : `${refused} its release cannot apply the commands of level ${this.#markedLevel}, which the cluster uses. Upgrade it`;
  }
}
