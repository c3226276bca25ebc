/**
 * Changes the acceptors and learners of groups at random. Nodes receive a change at different times, some only after
 * others have acted on it.
 */
import type { Epoch, Quorums } from "../../core/epoch.ts";
import type { GroupId, Millis, NodeId } from "../../core/ids.ts";
import {
  groupById,
  type GroupSpec,
  groupsReaching,
  hasRole,
  replicates,
  type Topology,
} from "../../core/topology.ts";
import type { ClusterDocument } from "../../edge/cluster/document/document.ts";
import { markReady } from "../../edge/cluster/changes/learners.ts";
import type { Host } from "./host.ts";
import type { Network } from "./network.ts";
import { drawQuorums, type Plan } from "./plan.ts";
import type { Prng } from "./prng.ts";
import type { EventQueue } from "./queue.ts";
import type { Replicas } from "./replicas.ts";

/** Some nodes learn of a change this much later than the first. */
const tellMs: Millis = 300;
const pausedMs: Millis = 5;

export class Changes {
  count = 0;
  /** Number of completed learner changes. */
  relearned = 0;
  #topology: Topology;
  #version = 0;
  #isOver = false;
  readonly #wanted: GroupSpec[] = [];
  /** Every version of every group so far. */
  readonly #versions: GroupSpec[];
  readonly #isAsync: boolean;
  readonly #everyMs: Millis;
  readonly #relearnEveryMs: Millis;
  readonly #reassignEveryMs: Millis;
  readonly #replicas: Replicas;
  readonly #queue: EventQueue;
  readonly #prng: Prng;
  readonly #network: Network;
  readonly #hosts: ReadonlyMap<NodeId, Host>;

  constructor(
    { plan, queue, prng, network, hosts, replicas }: {
      plan: Plan;
      replicas: Replicas;
      queue: EventQueue;
      prng: Prng;
      network: Network;
      hosts: ReadonlyMap<NodeId, Host>;
    },
  ) {
    this.#topology = plan.topology;
    this.#versions = [...plan.topology.groups];
    this.#isAsync = plan.durability === "async";
    this.#everyMs = plan.faultRates.changeEveryMs ?? Infinity;
    this.#relearnEveryMs = plan.faultRates.relearnEveryMs ?? Infinity;
    this.#reassignEveryMs = plan.faultRates.reassignEveryMs ?? Infinity;
    this.#replicas = replicas;
    replicas.isKnownTo = (host) => host.topology === this.#topology;
    replicas.onReady = (node, group) => this.#ready(node, group);
    this.#queue = queue;
    this.#prng = prng;
    this.#network = network;
    this.#hosts = hosts;
  }

  begin(): void {
    this.#every(this.#everyMs, this.#prng, () => this.#change());
    this.#every(this.#relearnEveryMs, this.#prng.split("learners"), (prng) => this.#relearn(prng));
    this.#every(this.#reassignEveryMs, this.#prng.split("leases"), (prng) => this.#reassign(prng));
  }

  #every(everyMs: Millis, prng: Prng, change: (prng: Prng) => void): void {
    if (everyMs === Infinity) return;
    this.#queue.after(prng.range(0, 2 * everyMs), () => {
      if (this.#isOver) return;
      change(prng);
      this.#every(everyMs, prng, change);
    });
  }

  /** Whether this node has the only replica of a group that other nodes are about to replicate, or that needs it to elect. */
  alone(node: NodeId): boolean {
    return this.#topology.groups.some(({ id, learners, next }) => {
      const needsReplica = this.#isAsync &&
        this.#versions.some((spec) =>
          spec.id === id && spec.acceptors.filter((one) => one !== node).length >= Math.min(spec.q1, spec.q2)
        );
      return (next !== undefined || needsReplica) &&
        [...learners, ...next?.ready ?? []].every((one) => one === node);
    });
  }

  /** Whether the node has a replica of the group in the end, or is getting one. */
  replicates(node: NodeId, group: GroupId): boolean {
    return replicates(groupById(this.#topology, group), node);
  }

  hasHadRole(node: NodeId, group: GroupId): boolean {
    return this.#versions.some((spec) => spec.id === group && hasRole(spec, node));
  }

  /** Starts no further changes. Those in progress continue. */
  stop(): void {
    this.#isOver = true;
  }

  /** The acceptor sets requested for epochs after `number`. */
  after(group: GroupId, number: number): readonly Quorums[] {
    return this.#wanted.filter(({ id, epoch }) => id === group && epoch!.number > number);
  }

  #change(): void {
    this.count++;
    const prng = this.#prng;
    const { nodes, groups } = this.#topology;
    const changed = prng.pick(groups).id;
    const acceptors = prng.sample(nodes.map(({ id }) => id), prng.between(1, nodes.length));
    const majority = Math.floor(acceptors.length / 2) + 1;
    const quorums = { q1: majority, q2: majority, ...drawQuorums(prng, acceptors.length) };
    const group = withEpoch(groupById(this.#topology, changed), { acceptors, ...quorums });
    this.#wanted.push(group);
    this.#tell(prng, group, (host) => {
      if (!this.#isOver && prng.chance(0.4)) this.#interrupt(host, changed);
    });
  }

  /** Picks new learners for a group that is not merged with others. */
  #relearn(prng: Prng): void {
    const { nodes, groups } = this.#topology;
    const able = groups.filter(({ id, spans }) =>
      spans.length === 0 && groupsReaching(this.#topology, id).length === 1
    );
    if (able.length === 0) return;
    const { next: _, ...group } = prng.pick(able);
    const learners = prng.sample(nodes.map(({ id }) => id), prng.between(1, nodes.length));
    this.#replicas.trimmed.relearning(group, learners);
    const members = [...new Set([...group.members, ...learners])];
    this.#tell(prng, { ...group, members, next: { learners, ready: [] } });
  }

  #reassign(prng: Prng): void {
    const group = prng.pick(this.#topology.groups);
    this.#tell(prng, { ...group, leaseHolders: group.learners.filter(() => prng.chance(0.7)) });
  }

  /** A new learner reports that it has caught up with the group. */
  #ready(node: NodeId, id: GroupId): void {
    const before = groupById(this.#topology, id);
    const document = markReady(id, node)(this.#topology as ClusterDocument);
    const group = groupById(document, id);
    if (group === before) return;
    if (group.next === undefined) {
      this.relearned++;
      this.#replicas.trimmed.relearned(before);
    }
    this.#tell(this.#prng, group);
  }

  /** Delivers the change to each node after a random delay. `first` runs just before. */
  #tell(prng: Prng, changed: GroupSpec, first: (host: Host) => void = () => {}): void {
    const topology = this.#topology = {
      ...this.#topology,
      groups: this.#topology.groups.map((group) => group.id === changed.id ? changed : group),
    };
    this.#versions.push(changed);
    const version = ++this.#version;
    for (const host of this.#hosts.values()) {
      const tell = (): void => {
        // A paused process receives nothing.
        if (host.paused) return void this.#queue.after(pausedMs, tell);
        if (host.configure(topology, version)) this.#replicas.configured(host);
      };
      this.#queue.after(prng.range(0, tellMs), () => {
        first(host);
        tell();
      });
    }
  }

  /** Lets only one node receive from the coordinator that ends the epoch, so that the others start an election. */
  #interrupt(host: Host, group: GroupId): void {
    if (!host.view?.groups.some((view) => view.group === group && view.coordinates !== 0)) return;
    const others = this.#prng.shuffle([...this.#hosts.keys()].filter((node) => node !== host.id));
    const until = this.#queue.now + this.#prng.range(50, 500);
    for (const other of others.slice(1)) this.#network.hold(host.id, other, until);
  }
}

function withEpoch(group: GroupSpec, quorums: Omit<Epoch, "number">): GroupSpec {
  const { acceptors, q1, q2, members, epoch, founders = { acceptors, q1, q2 } } = group;
  return {
    ...group,
    ...quorums,
    founders,
    epoch: { number: (epoch?.number ?? 0) + 1, ...quorums },
    members: [...new Set([...members, ...quorums.acceptors])],
  };
}
