/** Bare cores in distant regions, on an event queue. A run is cheap enough for the many timings that a bound must hold for. */
import type { Envelope, Input } from "../../core/effects.ts";
import type { Ballot, Millis, NodeId } from "../../core/ids.ts";
import { defaultLimits } from "../../core/limits.ts";
import { CoreNode } from "../../core/node.ts";
import { metaId, type Topology } from "../../core/topology.ts";
import { commandsOf } from "../harness/commands.ts";
import { Prng } from "../sim/prng.ts";
import { type Event, EventQueue } from "../sim/queue.ts";

const syncMs: Millis = 4;
/** A link that has been unused for this long needs a round trip to open. */
const linkIdleMs: Millis = 3_000;

interface Host {
  readonly core: CoreNode;
  wake: Event | null;
  records: number;
}

export class DistantCores {
  readonly queue = new EventQueue();
  /** When each node has delivered each command of the configuration group, by `node text`. */
  readonly deliveredAt = new Map<string, Millis>();
  /** Messages that are sent from now on get lost if this holds. */
  isCut: (from: NodeId, to: NodeId) => boolean = () => false;
  readonly #hosts = new Map<NodeId, Host>();
  readonly #links = new Map<string, { readonly opensAt: Millis; usedAt: Millis }>();
  readonly #delayMs: (from: NodeId, to: NodeId) => Millis;

  /** The nodes start at different times, so their heartbeats are not in step. */
  constructor(topology: Topology, delayMs: (from: NodeId, to: NodeId) => Millis, seed: number) {
    const random = new Prng(seed).split("starts");
    this.#delayMs = delayMs;
    for (const { id } of topology.nodes) {
      const options = { id, topology, limits: defaultLimits, seed: 1_000 * seed + id, incarnation: id };
      this.queue.after(250 * random.unit(), () => {
        this.#hosts.set(id, {
          core: new CoreNode({ ...options, durability: "sync" }),
          wake: null,
          records: 0,
        });
        this.step(id, {
          kind: "subscribe",
          subscription: 1,
          groups: [metaId],
          demand: Infinity,
          after: null,
        });
      });
    }
  }

  run(ms: Millis): void {
    const until = this.queue.now + ms;
    this.queue.at(until, () => {});
    while (this.queue.step(until));
  }

  propose(node: NodeId, text: string): void {
    this.step(node, { kind: "propose", group: metaId, ticket: 1, payload: new TextEncoder().encode(text) });
  }

  /** The node takes no further step. With `closesLinks`, its peers notice that. */
  stop(node: NodeId, closesLinks: boolean): void {
    this.#hosts.delete(node);
    for (const peer of closesLinks ? this.#hosts.keys() : []) {
      this.queue.after(this.#delayMs(node, peer), () => this.step(peer, { kind: "unreachable", node }));
    }
  }

  /** The highest ballot of the configuration group that the node has promised, and the one that it coordinates. */
  ballots(node: NodeId): { readonly promised: Ballot; readonly coordinates: Ballot } {
    return this.#hosts.get(node)!.core.view().groups.find(({ group }) => group === metaId)!;
  }

  step(node: NodeId, input: Input): void {
    const { queue, queue: { now } } = this;
    const host = this.#hosts.get(node);
    if (host === undefined) return;
    host.core.step(input, { mono: now, wall: 40_000_000_000_000 + Math.floor(1_000 * now) });
    const { send, records, sendAfterPersist, deliveries, wakeAt } = host.core.drain();
    this.#send(node, send);
    const upTo = host.records += records.length;
    if (records.length + sendAfterPersist.length > 0) {
      queue.after(syncMs, () => {
        if (this.#hosts.has(node)) this.#send(node, sendAfterPersist);
        this.step(node, { kind: "persisted", upTo });
      });
    }
    for (const batch of deliveries.flatMap(({ entry }) => entry.batches)) {
      commandsOf(batch, (payload) => {
        const key = `${node} ${new TextDecoder().decode(payload)}`;
        if (!this.deliveredAt.has(key)) this.deliveredAt.set(key, now);
      });
    }
    queue.cancel(host.wake);
    host.wake = queue.at(Math.max(wakeAt, now + 0.01), () => this.step(node, { kind: "wake" }));
  }

  #send(from: NodeId, envelopes: readonly Envelope[]): void {
    const { now } = this.queue;
    for (const { to: receivers, message } of envelopes) {
      for (const to of receivers.filter((to) => !this.isCut(from, to))) {
        const [delayMs, pair] = [this.#delayMs(from, to), `${Math.min(from, to)} ${Math.max(from, to)}`];
        let link = this.#links.get(pair);
        if (link === undefined || now > link.usedAt + linkIdleMs) {
          this.#links.set(pair, link = { opensAt: now + 2 * delayMs, usedAt: now });
        }
        link.usedAt = now;
        const sentAt = Math.max(now, link.opensAt);
        this.queue.at(sentAt + delayMs, () => this.step(to, { kind: "receive", from, message }));
      }
    }
  }
}
