/**
 * Detects an old data directory that returns after its node has voted on another (docs/design/recovery.md). The members of a
 * group count how often each acceptor has rejoined it. A directory whose own count is lower lacks promises and votes.
 */
import type { JournalRecord } from "../effects.ts";
import type { Lsn, NodeId } from "../ids.ts";
import { mark } from "../mark.ts";
import type { Heartbeat, RejoinCount } from "../message.ts";
import type { Group } from "./group.ts";

/** In place of a node: the count with which this directory, or the sender's, last gained its vote. */
const directory: NodeId = 0;
/** A journal record has 21 bits for a count. */
const rejoinsMax = 2 ** 20;

export class Rejoins {
  readonly #group: Group;
  /** The highest known counts. Empty until an acceptor has rejoined. */
  readonly #counts = new Map<NodeId, number>();
  /** Those in the journal. Only they are sent, so a heartbeat acknowledges them. */
  #durable: readonly RejoinCount[] = [];
  #unpersisted: Lsn | null = null;
  /** What the current incarnation of each member has sent. */
  readonly #reported = new Map<NodeId, ReadonlyMap<NodeId, number>>();
  /** The count with which this incarnation is about to vote; 0 for none. */
  #claimed = 0;

  constructor(group: Group) {
    this.#group = group;
  }

  /** Whether this node may have voted on another directory since it last did on this one. */
  get isSuperseded(): boolean {
    const { isDurable, context: { self } } = this.#group;
    return isDurable && this.#of(self) > Math.max(this.#of(directory), this.#claimed);
  }

  /** Whether a member may run on an old directory without knowing it yet. It then counts towards no quorum. */
  isUnaware(node: NodeId): boolean {
    return this.#counts.size > 0 && this.#lags(node, node);
  }

  /** Whether a member may run on an old directory, and has not rejoined. */
  isOutdated(node: NodeId): boolean {
    return this.#lags(node, directory);
  }

  /** Announces the next count. Returns true once all other acceptors have stored it. */
  claim(): boolean {
    const { spec, context: { self, peers } } = this.#group;
    const witnesses = spec.acceptors.filter((node) => node !== self && peers.isHeard(node));
    if (witnesses.length === 0) return true;
    if (this.#claimed === 0 || this.isSuperseded) this.#raise(self, this.#claimed = this.#of(self) + 1);
    MARK: mark?.("rejoin: an acceptor announces its new directory");
    return witnesses.every((node) => this.#reported.get(node)?.get(self) === this.#claimed);
  }

  /** This node has regained its vote. */
  complete(): void {
    this.#claimed = 0;
    this.#raise(directory, this.#of(this.#group.context.self));
  }

  /** An epoch names this incarnation, so it votes without waiting for the others. */
  renew(): void {
    const { shape, isDurable, context: { self, peers } } = this.#group;
    if (!isDurable || !this.isSuperseded && !shape.others.some((node) => peers.isHeard(node))) return;
    this.#claimed = 0;
    // In this order, a crash between the records does not supersede the directory.
    this.#raise(directory, Math.max(this.#of(self), this.#of(directory)) + 1);
    this.#raise(self, this.#of(directory));
  }

  /** The counts for the next heartbeat. While both nodes vote, they only accompany probes. */
  countsFor(to: NodeId, hasProbe: boolean): readonly RejoinCount[] {
    if (this.#durable.length === 0 || hasProbe) return this.#durable;
    const { spec, voting, isAcceptor } = this.#group;
    const isAwaited = !this.#reported.has(to) || isAcceptor && !voting ||
      spec.acceptors.includes(to) && this.#group.beatOf(to)?.voting !== true;
    return isAwaited ? this.#durable : [];
  }

  /** Call before the heartbeat's beats, whose votes may not count. */
  onHeartbeat(from: NodeId, { rejoins = [] }: Heartbeat): void {
    const { id, spec, rejoining } = this.#group;
    const counts = rejoins.filter(({ group, count }) => group === id && count < rejoinsMax);
    if (counts.length === 0 || !spec.members.includes(from)) return;
    const wasSuperseded = this.isSuperseded;
    this.#reported.set(from, new Map(counts.map(({ node, count }) => [node, count])));
    for (const { node, count } of counts) if (spec.members.includes(node)) this.#raise(node, count);
    MARK: mark?.("rejoin: an old directory is superseded", this.isSuperseded && !wasSuperseded);
    if (this.isSuperseded && !wasSuperseded) rejoining.onSuperseded();
  }

  onNewIncarnation(of: NodeId): void {
    this.#reported.delete(of);
  }

  persisted(upTo: Lsn): void {
    if (this.#unpersisted === null || upTo < this.#unpersisted) return;
    this.#unpersisted = null;
    this.#durable = this.#all;
    this.#group.node.beatNow();
  }

  restore({ node, count }: RejoinCount): void {
    this.#counts.set(node, Math.max(count, this.#of(node)));
    this.#durable = this.#all;
  }

  records(): (JournalRecord & { kind: "rejoins" })[] {
    return this.#all.map((count) => ({ kind: "rejoins", ...count }));
  }

  get #all(): RejoinCount[] {
    return [...this.#counts].map(([node, count]) => ({ group: this.#group.id, node, count }));
  }

  #of(node: NodeId): number {
    return this.#counts.get(node) ?? 0;
  }

  #raise(node: NodeId, count: number): void {
    if (count <= this.#of(node)) return;
    const { id: group, context: { out } } = this.#group;
    this.#counts.set(node, count);
    this.#unpersisted = out.record({ kind: "rejoins", group, node, count });
  }

  /** Whether one of a member's counts is below the number of its rejoins. */
  #lags(node: NodeId, which: NodeId): boolean {
    const { self, peers } = this.#group.context;
    return node !== self && (this.#reported.get(node)?.get(which) ?? 0) < this.#of(node) &&
      (peers.incarnationOf(node) === 0 || peers.isHeard(node));
  }
}
