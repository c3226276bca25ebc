/** Three cores in virtual time. Only the network takes time, with the same one-way delay between all nodes. */
import type { Delivery, Input } from "../../core/effects.ts";
import type { Millis, NodeId } from "../../core/ids.ts";
import { defaultLimits } from "../../core/limits.ts";
import type { Message } from "../../core/message.ts";
import { CoreNode } from "../../core/node.ts";
import { parseTopology, type Topology } from "../../core/topology.ts";

const oneGroup = parseTopology({ nodes: ["n1", "n2", "n3"].map((name) => ({ name })) });

export class Apart {
  now: Millis = 1_000;
  onSend: (from: NodeId, message: Message) => void = () => {};
  /** What the links do to a message; null loses it. */
  carry: (from: NodeId, message: Message) => Message | null = (_, message) => message;
  onDelivery: (node: NodeId, delivery: Delivery) => void = () => {};
  readonly #oneWayMs: Millis;
  readonly #topology: Topology;
  readonly #cores = new Map<NodeId, { readonly core: CoreNode; wakeAt: Millis; lsn: number }>();
  readonly #flight: {
    readonly due: Millis;
    readonly from: NodeId;
    readonly to: NodeId;
    readonly message: Message;
  }[] = [];

  constructor(oneWayMs: Millis, topology: Topology = oneGroup) {
    this.#topology = topology;
    this.#oneWayMs = oneWayMs;
  }

  start(id: NodeId): void {
    const core = new CoreNode({
      id,
      topology: this.#topology,
      limits: defaultLimits,
      durability: "sync",
      seed: id,
      incarnation: id,
    });
    this.#cores.set(id, { core, wakeAt: this.now, lsn: 0 });
  }

  coordinator(): NodeId {
    for (const [id, { core }] of this.#cores) if (core.view().groups[0]!.coordinates !== 0) return id;
    return 0;
  }

  suspects(id: NodeId, peer: NodeId): boolean {
    this.step(id, { kind: "wake" });
    return this.#cores.get(id)!.core.view().peers.find(({ node }) => node === peer)!.suspected;
  }

  /** Steps a node, if it is running. Its records are durable immediately. */
  step(id: NodeId, ...inputs: Input[]): void {
    const node = this.#cores.get(id);
    if (node === undefined) return;
    for (const input of inputs) node.core.step(input, { mono: this.now, wall: this.now * 1_000 });
    const { send, sendAfterPersist, records, deliveries, wakeAt } = node.core.drain();
    node.wakeAt = wakeAt;
    for (const { to, message } of [...send, ...sendAfterPersist]) {
      this.onSend(id, message);
      const carried = this.carry(id, message);
      if (carried === null) continue;
      for (const peer of to) {
        this.#flight.push({ due: this.now + this.#oneWayMs, from: id, to: peer, message: carried });
      }
    }
    for (const delivery of deliveries) this.onDelivery(id, delivery);
    node.lsn += records.length;
    if (records.length > 0) this.step(id, { kind: "persisted", upTo: node.lsn });
  }

  /** Runs everything that is due in this millisecond, and advances to the next one. */
  tick(): void {
    while (this.#flight[0] !== undefined && this.#flight[0].due <= this.now) {
      const { from, to, message } = this.#flight.shift()!;
      this.step(to, { kind: "receive", from, message });
    }
    for (const [id, { wakeAt }] of this.#cores) if (wakeAt <= this.now) this.step(id, { kind: "wake" });
    this.now++;
  }
}
