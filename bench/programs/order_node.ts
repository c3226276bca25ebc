/**
 * One node of the baseline experiment: keeps a number of messages in flight and counts deliveries. Prints `ready`, then
 * reads an `OrderLoad` from each line of its input and responds with an `OrderOutcome`. The load continues in between.
 */
import { runtime } from "#runtime";
import type { Delivery } from "../../core/effects.ts";
import { type Batch, eachCommand } from "../../core/entry.ts";
import type { Durability } from "../../core/node.ts";
import { parseTopology, type TopologyInput } from "../../core/topology.ts";
import { startNode } from "../../edge/node/start_node.ts";
import type { Orderer } from "../../services/replica/orderer.ts";
import { testIdentity } from "../../tests/harness/identity.ts";
import { Histogram, type HistogramData } from "../report/histogram.ts";

export interface OrderPlan {
  readonly self: string;
  readonly topology: TopologyInput;
  readonly link: { readonly host: string; readonly port: number };
  readonly durability: Durability;
  readonly data: string;
}

export interface OrderLoad {
  readonly messageBytes: number;
  /** How many of its own messages may be undelivered here at any time. */
  readonly window: number;
  readonly warmUpMs: number;
  readonly measureMs: number;
}

export interface OrderOutcome {
  /** Messages of all nodes, delivered here while measuring. */
  readonly delivered: number;
  /** The entries that held them. */
  readonly entries: number;
  readonly seconds: number;
  /** Of this node's own messages, from propose to delivery here. */
  readonly latency: HistogramData;
  readonly cpuSeconds: number;
  readonly isCoordinator: boolean;
}

/** A checkpoint is reported after this many bytes, so that the log can be truncated. */
const checkpointBytes = 64 << 20;
/** The log is retained from the oldest of these, because a lagging node has no real checkpoint to install. */
const checkpointsKept = 4;

/** More than any window. */
const slots = 8_192;

/** Proposes into group 1; each delivery of one of its own messages makes room for the next. */
class Proposer {
  latency = new Histogram();
  delivered = 0;
  entries = 0;
  readonly #orderer: Orderer;
  readonly #sentAt = new Float64Array(slots);
  #load = { messageBytes: 0, window: 0 };
  #inFlight = 0;
  #next = 0;
  /** Delivered since the last checkpoint. */
  #bytes = 0;
  /** The instances of the latest checkpoints. */
  readonly #covered: number[] = [];
  readonly #checkpointed: (instance: number) => void;

  constructor(orderer: Orderer, checkpointed: (instance: number) => void) {
    this.#checkpointed = checkpointed;
    this.#orderer = orderer;
    orderer.subscribe({
      groups: [1],
      after: "now",
      demand: Infinity,
      onDelivery: (delivery) => this.#onDelivery(delivery),
    });
  }

  offer(load: OrderLoad): void {
    this.#load = load;
    this.#fill();
  }

  #fill(): void {
    for (; this.#inFlight < this.#load.window; this.#inFlight++) this.#propose();
  }

  /** Allocates a buffer per message, because the orderer retains it. It holds the message's number, then padding. */
  #propose(): void {
    const payload = new Uint8Array(this.#load.messageBytes);
    const number = this.#next++;
    payload[0] = number;
    payload[1] = number >>> 8;
    payload[2] = number >>> 16;
    payload[3] = number >>> 24;
    this.#sentAt[number % slots] = performance.now();
    this.#orderer.propose(1, payload, () => setTimeout(() => this.#propose(), 10));
  }

  #onDelivery({ entry, from, to, repeated }: Delivery): void {
    this.delivered += to - from;
    if (from === 0) this.entries++;
    this.#bytes += (to - from) * this.#load.messageBytes;
    if (this.#bytes > checkpointBytes) {
      this.#bytes = 0;
      if (this.#covered.push(entry.instance) > checkpointsKept) this.#checkpointed(this.#covered.shift()!);
    }
    let index = 0;
    entry.batches.forEach((batch: Batch, at) => {
      const first = index;
      index += batch.count;
      if (batch.origin !== this.#orderer.origin || repeated?.has(at)) return;
      const now = performance.now();
      eachCommand(batch.bytes, (payload, command) => {
        if (first + command < from || first + command >= to) return;
        this.#inFlight--;
        const number = (payload[0]! | payload[1]! << 8 | payload[2]! << 16 | payload[3]! << 24) >>> 0;
        this.latency.record((now - this.#sentAt[number % slots]!) * 1_000);
      });
    });
    this.#fill();
  }
}

async function main(): Promise<void> {
  const plan: OrderPlan = JSON.parse(process.argv[2]!);
  const topology = parseTopology(plan.topology);
  const self = topology.nodes.find(({ name }) => name === plan.self)!.id;
  const node = await startNode({
    runtime,
    topology,
    self,
    data: plan.data,
    durability: plan.durability,
    link: plan.link,
    identity: testIdentity(runtime.cryptography, topology, self),
    log: (sentence) => console.error(sentence),
    onFatal: (error) => {
      throw error;
    },
  });
  const proposer = new Proposer(
    node.orderer,
    (instance) => node.checkpointing.submit({ kind: "checkpointed", groups: [{ group: 1, instance }] }),
  );
  while (node.view().groups[0]!.coordinator === 0) await Bun.sleep(10);
  console.log("ready");
  for await (const line of console) {
    if (line === "") break;
    const load: OrderLoad = JSON.parse(line);
    proposer.offer(load);
    await Bun.sleep(load.warmUpMs);
    const [startedAt, cpu] = [performance.now(), process.cpuUsage()];
    proposer.delivered = 0;
    proposer.entries = 0;
    proposer.latency = new Histogram();
    await Bun.sleep(load.measureMs);
    const { user, system } = process.cpuUsage(cpu);
    const outcome: OrderOutcome = {
      delivered: proposer.delivered,
      entries: proposer.entries,
      seconds: (performance.now() - startedAt) / 1_000,
      latency: proposer.latency.toJSON(),
      cpuSeconds: (user + system) / 1e6,
      isCoordinator: node.view().groups[0]!.coordinator === self,
    };
    console.log(JSON.stringify(outcome));
  }
  process.exit(0);
}

await main();
