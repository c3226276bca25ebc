/** Nodes that replicate two groups, and the network between them, which loses, delays and reorders messages. */
import type { Envelope } from "../../../core/effects.ts";
import { CarillonError } from "../../../core/errors.ts";
import type { Millis, NodeId } from "../../../core/ids.ts";
import { checkLimits, defaultLimits, type Limits } from "../../../core/limits.ts";
import { parseTopology } from "../../../core/topology.ts";
import { type ClusterDocument, initialDocument } from "../../../edge/cluster/document/document.ts";
import type { Services } from "../../../services/services.ts";
import { Disk } from "../../sim/disk.ts";
import type { Prng } from "../../sim/prng.ts";
import type { Loop } from "../../world/loop.ts";
import { Cuts } from "../cuts.ts";
import { Machine } from "./machine.ts";
import { Process } from "./process.ts";

export interface Node {
  readonly id: NodeId;
  readonly machine: Machine;
  readonly disk: Disk;
  /** Null while it is down. */
  process: Process | null;
  /** The number of changes of the configuration that it knows. */
  version: number;
}

/** Between a client and its node, each way. */
const latencyMs = 0.01;
/** What a call may fail with while there are faults. */
const expected = ["timeout", "no-quorum", "in-progress", "behind", "overloaded", "cancelled", "unreachable"];

export class Cluster {
  readonly counts = { leased: 0, unleased: 0 };
  readonly nodes: readonly Node[];
  readonly cuts: Cuts;
  /** Extra delays, by `pathOf`. */
  readonly slowPaths = new Map<number, Millis>();
  loss: number;
  readonly #loop: Loop;
  readonly #prng: Prng;
  readonly #limits: Limits;
  readonly #tickMs: Millis;
  readonly #distances = new Map<number, Millis>();
  /** Every configuration so far. */
  readonly #documents: ClusterDocument[];

  constructor(loop: Loop, prng: Prng) {
    this.#loop = loop;
    this.#prng = prng;
    this.cuts = new Cuts(loop);
    this.loss = prng.pick([0, 0, 0.02]);
    this.#tickMs = prng.pick([0.1, 2, 5]);
    this.#limits = checkLimits({
      ...defaultLimits,
      heartbeatMs: prng.pick([60, 120]),
      leaseMs: prng.pick([800, 1_000]),
      windowEntries: prng.pick([3, defaultLimits.windowEntries]),
      entryCommands: prng.pick([2, defaultLimits.entryCommands]),
    });
    const document = drawDocument(prng);
    this.#documents = [document];
    const { queue } = loop;
    const faults = { syncMinMs: prng.pick([0.1, 4]), syncTypicalMs: 1, stallMs: 200, stallChance: 0.005 };
    this.nodes = document.nodes.map(({ id }): Node => ({
      id,
      machine: new Machine(queue, prng),
      disk: new Disk({
        durability: "sync",
        queue,
        prng,
        faults: { ...faults, keepTornTail: 0.5 },
        onDurable() {},
      }),
      process: null,
      version: 0,
    }));
    const farthestMs = prng.pick([2, 30, 90]);
    for (const { id: a } of this.nodes) {
      for (let b = 1; b < a; b++) {
        const ms = prng.range(0.5, farthestMs);
        this.#distances.set(pathOf(a, b), ms).set(pathOf(b, a), ms);
      }
    }
  }

  get document(): ClusterDocument {
    return this.#documents.at(-1)!;
  }

  /** Each node learns of the change in its own time. */
  change(change: (document: ClusterDocument) => ClusterDocument): void {
    const version = this.#documents.push(change(this.document)) - 1;
    for (const node of this.nodes) {
      const adopt = (): void => {
        if (version <= node.version) return;
        node.version = version;
        node.process?.adopt(this.#documents[version]!);
      };
      this.#loop.queue.after(
        this.#prng.range(0, this.#prng.pick([20, 20, 600])),
        () => node.machine.run(adopt),
      );
    }
  }

  start(node: Node): void {
    const { id: self, machine, disk } = node;
    const { orderer } = node.process = new Process({
      self,
      machine,
      disk,
      topology: this.#documents[node.version]!,
      limits: this.#limits,
      tickMs: this.#tickMs,
      prng: this.#prng,
      send: (envelope) => this.#send(self, envelope),
      fail: (error) => this.#loop.fail(error),
    });
    const underLease = orderer.underLease.bind(orderer);
    orderer.underLease = (subscription) => {
      const undelivered = underLease(subscription);
      this.counts[undelivered === null ? "unleased" : "leased"]++;
      return undelivered;
    };
  }

  crash(node: Node): void {
    node.process!.end();
    node.process = null;
    node.disk.crash();
  }

  /** Resolves to null if the call fails, or the node is down or goes down. */
  ask<T>(id: NodeId, call: (services: Services) => Promise<T>): Promise<T | null> {
    const { process, machine } = this.nodes[id - 1]!;
    const { queue } = this.#loop;
    return new Promise((resolve) => {
      const respond = (value: T | null = null): void => {
        process?.endings.delete(respond);
        queue.after(latencyMs, () => resolve(value));
      };
      if (process === null) return respond();
      process.endings.add(respond);
      const serve = (): void => {
        if (!process.isAlive) return;
        call(process.services).then(respond, (error) => {
          if (error instanceof CarillonError && expected.includes(error.code)) respond();
          else this.#loop.fail(error);
        });
      };
      queue.after(latencyMs, () => machine.run(serve));
    });
  }

  #send(from: NodeId, { to, message }: Envelope): void {
    const prng = this.#prng;
    for (const id of to) {
      if (this.cuts.has(from, id) || this.loss > 0 && prng.chance(this.loss)) continue;
      const [node, path] = [this.nodes[id - 1]!, pathOf(from, id)];
      const jitter = this.loss > 0 ? prng.range(1, 1.2) : 1;
      this.#loop.queue.after(
        this.#distances.get(path)! * jitter + (this.slowPaths.get(path) ?? 0),
        () => node.machine.run(() => node.process?.receive(from, message)),
      );
    }
  }
}

export function pathOf(from: NodeId, to: NodeId): number {
  return from * 16 + to;
}

function drawDocument(prng: Prng): ClusterDocument {
  const names = Array.from({ length: prng.pick([3, 3, 3, 4]) }, (_, index) => `n${index + 1}`);
  const topology = parseTopology({
    nodes: names.map((name) => ({ name })),
    groups: [{ to: "m" }, { from: "m" }].map((range, index) => ({
      name: `g${index + 1}`,
      keys: [range],
      acceptors: prng.sample(names, prng.pick([3, 3, 3, 1, names.length])),
    })),
  });
  const all = topology.nodes.map(({ id }) => id);
  const groups = topology.groups.map((group) =>
    group.id === 1 || prng.chance(0.6) ? { ...group, leaseHolders: all } : group
  );
  return initialDocument({ ...topology, groups }, {});
}
