/**
 * Detects nodes that do not respond. Nodes without a common group exchange no heartbeats, and a request may rightly wait for
 * a long time. So a node is pinged while requests wait for it, at a rate that does not depend on their number.
 */
import type { NodeId } from "../../../core/ids.ts";
import type { After } from "../activities.ts";

/** Time is counted in ticks, so that a pause of this process does not look like silence of others. */
const tickMs = 250;
const pingTicks = 2;
/** From here on the alternatives are pinged too, so that a lost region is detected in one period. */
const doubtTicks = 4;
const silentTicks = 8;
/** How long a node that has refused a request is tried after others. */
const refusedMs = 5_000;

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
  readonly #ping: (node: NodeId) => Promise<void>;
  readonly #monitored = new Map<NodeId, Monitored>();
  readonly #pinging = new Set<NodeId>();
  readonly #silent = new Set<NodeId>();
  /** With the function that cancels the entry's expiry. */
  readonly #refused = new Map<NodeId, () => void>();
  #cancelTick: (() => void) | null = null;
  #isClosed = false;

  /** `ping` sends a request, which reports to this object like any other. It must not reject. */
  constructor(after: After, ping: (node: NodeId) => Promise<void>) {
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
  }

  /** The node responds, but cannot serve requests at the moment. */
  refused(node: NodeId): void {
    if (this.#isClosed || this.#refused.has(node)) return;
    this.#refused.set(node, this.#after(refusedMs, () => this.#refused.delete(node)));
  }

  isSilent(node: NodeId): boolean {
    return this.#silent.has(node);
  }

  /** Moves the nodes that have failed to the end, and checks whether the silent ones are back. */
  healthyFirst(nodes: readonly NodeId[]): readonly NodeId[] {
    if (this.#silent.size + this.#refused.size === 0) return nodes;
    for (const node of nodes) if (this.#silent.has(node)) this.#probe(node);
    const rank = (node: NodeId): number => this.#silent.has(node) ? 2 : this.#refused.has(node) ? 1 : 0;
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
    void this.#ping(node).then(() => this.#pinging.delete(node));
  }

  #schedule(): void {
    if (!this.#isClosed) this.#cancelTick ??= this.#after(tickMs, () => this.#tick());
  }

  #tick(): void {
    this.#cancelTick = null;
    for (const [node, monitored] of [...this.#monitored]) {
      const quietTicks = ++monitored.quietTicks;
      if (quietTicks >= silentTicks) {
        monitored.quietTicks = 0;
        this.#silent.add(node);
        for (const { onSilent } of [...monitored.waiters]) onSilent();
      } else if (quietTicks >= pingTicks) this.#probe(node);
      if (quietTicks !== doubtTicks) continue;
      for (const { alternatives } of monitored.waiters) for (const other of alternatives) this.#probe(other);
    }
    if (this.#monitored.size > 0) this.#schedule();
  }
}
