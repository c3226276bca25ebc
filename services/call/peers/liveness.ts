/**
 * Detects nodes that do not respond. Nodes without a common group exchange no heartbeats, and a request may rightly wait for
 * a long time. So a node is pinged while requests wait for it, at a rate that does not depend on their number.
 *
 * A node that responds again has usually missed entries. It is tried after others until a ping shows that it has caught up.
 */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import type { After } from "../activities.ts";

/** Time is counted in ticks, so that a pause of this process does not look like silence of others. */
const tickMs = 250;
const pingTicks = 2;
/** From here on the alternatives are pinged too, so that a lost region is detected in one period. */
const doubtTicks = 4;
const silentTicks = 8;
/** How long a node that has refused a request is tried after others. */
const refusedMs = 5_000;

/**
 * Sends a request, which reports to `Liveness` like any other. With `behind`, it resolves to the groups in which the node
 * has yet to catch up. Resolves to null if it fails.
 */
export type Ping = (node: NodeId, behind: boolean) => Promise<readonly GroupId[] | null>;

export interface Waiter {
  /** The other nodes that could serve the request. */
  readonly alternatives: readonly NodeId[];
  readonly onSilent: () => void;
}

interface Monitored {
  readonly waiters: Set<Waiter>;
  quietTicks: number;
}

export class Liveness {
  readonly #after: After;
  readonly #ping: Ping;
  readonly #monitored = new Map<NodeId, Monitored>();
  readonly #pinging = new Set<NodeId>();
  readonly #silent = new Set<NodeId>();
  /** Nodes that have been away, with the groups in which they are behind; null until they have told. */
  readonly #behind = new Map<NodeId, readonly GroupId[] | null>();
  /** Those of them that have told since the last tick. */
  readonly #told = new Set<NodeId>();
  /** With the function that cancels the entry's expiry. */
  readonly #refused = new Map<NodeId, () => void>();
  #cancelTick: (() => void) | null = null;
  #isClosed = false;

  constructor(after: After, ping: Ping) {
    this.#after = after;
    this.#ping = ping;
  }

  /** Monitors the node until the returned function is called. */
  monitor(node: NodeId, waiter: Waiter): () => void {
    const monitored = this.#monitored.get(node) ?? { waiters: new Set(), quietTicks: 0 };
    this.#monitored.set(node, monitored);
    monitored.waiters.add(waiter);
    this.#schedule();
    return () => {
      if (monitored.waiters.delete(waiter) && monitored.waiters.size === 0) this.#monitored.delete(node);
    };
  }

  responded(node: NodeId): void {
    this.#silent.delete(node);
    const monitored = this.#monitored.get(node);
    if (monitored !== undefined) monitored.quietTicks = 0;
  }

  failed(node: NodeId): void {
    this.#silent.add(node);
    this.mayBeBehind(node);
  }

  mayBeBehind(node: NodeId): void {
    this.#behind.set(node, null);
  }

  /** The node responds, but cannot serve requests at the moment. */
  refused(node: NodeId): void {
    if (this.#isClosed || this.#refused.has(node)) return;
    this.#refused.set(node, this.#after(refusedMs, () => this.#refused.delete(node)));
  }

  isSilent(node: NodeId): boolean {
    return this.#silent.has(node);
  }

  /** It has not responded for half of the time after which it counts as silent. */
  isDoubtful(node: NodeId): boolean {
    return (this.#monitored.get(node)?.quietTicks ?? 0) >= doubtTicks;
  }

  /** Moves the nodes that have failed, or are behind in one of the groups, to the end. Checks whether they are back. */
  healthyFirst(nodes: readonly NodeId[], groups: readonly GroupId[]): readonly NodeId[] {
    if (this.#silent.size + this.#refused.size + this.#behind.size === 0) return nodes;
    const isBehind = (node: NodeId): boolean =>
      this.#behind.has(node) && (this.#behind.get(node)?.some((group) => groups.includes(group)) ?? true);
    for (const node of nodes) {
      if (this.#silent.has(node) || this.#behind.has(node) && !this.#told.has(node)) this.#probe(node);
    }
    const rank = (node: NodeId): number =>
      this.#silent.has(node) ? 2 : this.#refused.has(node) || isBehind(node) ? 1 : 0;
    return nodes.toSorted((a, b) => rank(a) - rank(b));
  }

  close(): void {
    this.#isClosed = true;
    this.#cancelTick?.();
    for (const cancel of this.#refused.values()) cancel();
  }

  #probe(node: NodeId): void {
    if (this.#isClosed || this.#pinging.has(node)) return;
    this.#pinging.add(node);
    const asks = this.#behind.has(node);
    void this.#ping(node, asks).then((behind) => {
      this.#pinging.delete(node);
      if (!asks || behind === null) return;
      if (behind.length === 0) return void this.#behind.delete(node);
      this.#behind.set(node, behind);
      this.#told.add(node);
      this.#schedule();
    });
  }

  #schedule(): void {
    if (!this.#isClosed) this.#cancelTick ??= this.#after(tickMs, () => this.#tick());
  }

  #tick(): void {
    this.#cancelTick = null;
    this.#told.clear();
    for (const [node, monitored] of [...this.#monitored]) {
      const quietTicks = ++monitored.quietTicks;
      if (quietTicks >= silentTicks) {
        monitored.quietTicks = 0;
        this.failed(node);
        for (const { onSilent } of [...monitored.waiters]) onSilent();
      } else if (quietTicks >= pingTicks) this.#probe(node);
      if (quietTicks !== doubtTicks) continue;
      for (const { alternatives } of monitored.waiters) for (const other of alternatives) this.#probe(other);
    }
    if (this.#monitored.size > 0) this.#schedule();
  }
}
