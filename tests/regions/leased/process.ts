/** One incarnation of a node: the real core, host, orderer and services, without links, files or checkpoints. */
import type { Envelope, JournalRecord } from "../../../core/effects.ts";
import type { Entry } from "../../../core/entry.ts";
import { type GroupId, type Instance, type Millis, type NodeId, origin } from "../../../core/ids.ts";
import type { Limits } from "../../../core/limits.ts";
import type { Message } from "../../../core/message.ts";
import { CoreNode } from "../../../core/node.ts";
import { replaceTopology, type Topology } from "../../../core/topology.ts";
import { decodeCbor, encodeCbor } from "../../../edge/codec/cbor.ts";
import { startExpiryTimer } from "../../../edge/node/services/expiry.ts";
import { Host } from "../../../edge/node/host/host.ts";
import { HostOrderer } from "../../../edge/node/host/orderer.ts";
import { MemoryJournal } from "../../../edge/storage/journal/memory_journal.ts";
import { createServices, type Services } from "../../../services/services.ts";
import type { Disk } from "../../sim/disk.ts";
import type { Prng } from "../../sim/prng.ts";
import type { Machine } from "./machine.ts";

export interface ProcessOptions {
  readonly self: NodeId;
  readonly machine: Machine;
  readonly disk: Disk;
  readonly topology: Topology;
  readonly limits: Limits;
  readonly tickMs: Millis;
  readonly prng: Prng;
  send(envelope: Envelope): void;
  fail(error: unknown): void;
}

export class Process {
  isAlive = true;
  readonly host: Host;
  readonly orderer: HostOrderer;
  readonly services: Services;
  /** Called when it ends. */
  readonly endings = new Set<() => void>();

  constructor({ self, machine, disk, topology, limits, tickMs, prng, send, fail }: ProcessOptions) {
    const incarnation = prng.between(1, 2_000_000_000);
    const core = new CoreNode({
      id: self,
      topology,
      limits,
      durability: "sync",
      seed: prng.next(),
      incarnation,
    });
    for (const record of disk.durable) core.restore(record);
    const clock = machine.clock(this, tickMs);
    const view = () => this.host.view();
    const orderer = this.orderer = new HostOrderer({
      self,
      topology: { ...topology },
      origin: origin(self, incarnation),
      view,
      now: clock.mono,
      cursor: (subscription) => core.cursor(subscription),
      send,
      roomBytes: () => Infinity,
    });
    this.host = new Host({
      core,
      clock,
      journal: new SimulatedJournal(disk, machine),
      outlets: {
        send,
        deliver: (delivery) => orderer.onDelivery(delivery),
        refuse: (refusal) => orderer.onRefusal(refusal),
        miss: (miss) => orderer.onMiss(miss),
        confirm: (confirmation) => orderer.onConfirmation(confirmation),
        lose: (lost) => orderer.onLost(lost),
        blocked: (blocked) => orderer.onBlocked(blocked),
        behind: (group) => fail(new Error(`n${self} needs a checkpoint of g${group}, whose log is whole`)),
        proposed: (ticket) => orderer.onProposed(ticket),
        crash: fail,
      },
    });
    orderer.attach(this.host);
    this.host.submit({ kind: "wake" });
    const { after, mono, now } = clock;
    this.services = createServices(orderer, { after, mono, now, encodeCbor, decodeCbor });
    startExpiryTimer(clock, this.services.expiry, { view, orderer }, (text) => fail(new Error(text)));
  }

  receive(from: NodeId, message: Message): void {
    if (message.kind === "note") this.orderer.onNote(from, message.bytes);
    else this.host.submit({ kind: "receive", from, message });
  }

  adopt(topology: Topology): void {
    replaceTopology(this.orderer.topology, topology);
    this.host.submit({ kind: "configure", topology });
    this.services.remap();
  }

  end(): void {
    this.isAlive = false;
    this.host.stop();
    for (const ending of this.endings) ending();
  }
}

class SimulatedJournal extends MemoryJournal {
  readonly #disk: Disk;
  readonly #machine: Machine;

  constructor(disk: Disk, machine: Machine) {
    super();
    this.#disk = disk;
    this.#machine = machine;
  }

  override append(records: readonly JournalRecord[], done: (error: Error | null) => void): void {
    this.#disk.append(records, () => this.#machine.run(() => done(null)));
  }

  override read(group: GroupId, from: Instance, to: Instance, bytesMax: number): Promise<Entry[]> {
    return new Promise((resolve) =>
      this.#disk.read({ request: 0, group, from, to, bytesMax }, (entries) => resolve([...entries]))
    );
  }
}
