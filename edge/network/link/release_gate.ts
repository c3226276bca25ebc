/**
 * Keeps this node apart from peers whose release cannot apply its commands, because a replica that skips a command
 * diverges permanently (docs/design/releases.md). Every message passes here, and every heartbeat shows its sender's release.
 *
 * Only 0.5.0 may run beside this release, and only while this node's directory has the base level. A lower level shows a
 * cluster in which 0.5.0 would pass commands on to earlier releases. Such a directory is marked when the node first meets
 * an upgraded peer, and receives nothing before. Until then, a node that was upgraded too early can go back.
 */
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { Heartbeat, Message } from "../../../core/message.ts";
import type { Topology } from "../../../core/topology.ts";
import { baseLevel, currentLevel } from "../../../services/call/levels/command_levels.ts";

/** A refused peer that has been silent for this long has stopped, and may return with another release. */
const silentMs: Millis = 3_000;

export interface ReleaseGateOptions {
  readonly topology: Topology;
  /** The level with which the directory was marked when the node started, or 0. */
  readonly markedLevel: number;
  /** Makes earlier releases refuse the directory. Durable when it resolves. */
  readonly mark: () => Promise<void>;
  readonly now: () => Millis;
  readonly log: (sentence: string) => void;
}

interface Peer {
  /** The newest commands that its release can apply; 0 if it does not report that. */
  readonly level: number;
  lastAt: Millis;
  isReported: boolean;
}

export class ReleaseGate {
  readonly #options: ReleaseGateOptions;
  readonly #peers = new Map<NodeId, Peer>();
  #markedLevel: number;
  #marking: Promise<void> | null = null;
  #isFinished = false;

  constructor(options: ReleaseGateOptions) {
    this.#options = options;
    this.#markedLevel = options.markedLevel;
  }

  /** Whether a peer of 0.5.0 is admitted. */
  get hasOlderPeer(): boolean {
    return this.#peers.values().some((peer) => peer.level < currentLevel && this.#admits(peer));
  }

  /** Whether a release before 0.5.0 may still run on the directory. */
  get isUnmarked(): boolean {
    return this.#markedLevel < baseLevel;
  }

  /** Call when every node of the cluster has the current level. */
  finish(): void {
    this.#isFinished = true;
    this.#mark();
  }

  /** Whether the node may process this message. */
  mayReceive(from: NodeId, message: Message): boolean {
    if (message.kind === "heartbeat") this.#onHeartbeat(from, message);
    const peer = this.#peers.get(from);
    if (this.isUnmarked) return false;
    if (peer !== undefined) return this.#admits(peer);
    // A peer cannot vote for what it was never sent, so its first messages need not wait for its heartbeat.
    return message.kind !== "accept" && message.kind !== "entries" || this.#trustsUnheard;
  }

  maySend(to: NodeId, { kind }: Message): boolean {
    const peer = this.#peers.get(to);
    if (peer !== undefined) return this.#admits(peer) || kind === "heartbeat" && this.#hasStopped(peer);
    return kind === "heartbeat" || this.#trustsUnheard && kind !== "entries" && kind !== "piece";
  }

  /** For each running peer that is refused: why, and what the operator can do. */
  refusals(): ReadonlyMap<NodeId, string> {
    const refused = [...this.#peers].filter(([, peer]) =>
      peer.isReported && !this.#admits(peer) && !this.#hasStopped(peer)
    );
    return new Map(refused.map(([node, peer]) => [node, this.#explain(node, peer)]));
  }

  #mark(): void {
    this.#marking ??= this.#options.mark().then(() => void (this.#markedLevel = currentLevel));
  }

  #admits({ level }: Peer): boolean {
    return level >= (this.#markedLevel === baseLevel && !this.#isFinished ? baseLevel : currentLevel);
  }

  /**
   * Links open on demand, and their first request should not wait for a heartbeat. That is safe once the cluster has a level:
   * a release below it then starts only on an empty directory, and can apply nothing before it has caught up.
   */
  get #trustsUnheard(): boolean {
    return this.#isFinished || this.#markedLevel === baseLevel;
  }

  #hasStopped({ lastAt }: Peer): boolean {
    return this.#options.now() >= lastAt + silentMs;
  }

  #onHeartbeat(from: NodeId, { level = 0 }: Heartbeat): void {
    const now = this.#options.now();
    let peer = this.#peers.get(from);
    if (peer?.level !== level) this.#peers.set(from, peer = { level, lastAt: now, isReported: false });
    peer.lastAt = now;
    if (level >= currentLevel && this.isUnmarked) this.#mark();
    if (this.#admits(peer) || peer.isReported) return;
    peer.isReported = true;
    this.#options.log(`Cannot link: ${this.#explain(from, peer)}`);
  }

  #explain(node: NodeId, { level }: Peer): string {
    const name = this.#options.topology.nodes.find(({ id }) => id === node)?.name ?? String(node);
    const refused = `node ${name} is refused, because it runs ${
      level < baseLevel ? "a release before 0.5.0" : "0.5.0"
    }`;
    if (this.#isFinished || this.#markedLevel === currentLevel) {
      return `${refused}, which cannot apply this node's commands. Upgrade it`;
    }
    if (!this.isUnmarked) {
      return `${refused}. Upgrade it to 0.5.0 or later. If the other nodes run its release too, stop all nodes, and ` +
        "upgrade them together";
    }
    const why = level < baseLevel ? "" : `, and this node's data is below command level ${baseLevel}`;
    return `${refused}${why}. Stop all nodes, and upgrade them together. To avoid the outage, first run 0.5.0 on all nodes, ` +
      'this one included, and end any hold with "carillon upgrade finish"';
  }
}
