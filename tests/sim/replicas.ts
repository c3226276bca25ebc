/**
 * Models how services use a node. Every node replicates the groups it learns, writes checkpoints periodically, and
 * restarts from the newest one. If the log that it needs has been trimmed, it installs a peer's checkpoint. The oracles
 * check what each subscription delivers; this file only tracks how far each replica is.
 *
 * The oracles `trimmed` and `recoverable` are in oracle/trims.ts. This file has `held`: a node keeps the entries after
 * a checkpoint while a peer fetches it.
 */
import type { Cursor, Effects, Input, Resume } from "../../core/effects.ts";
import type { GroupId, Instance, Millis, NodeId } from "../../core/ids.ts";
import { majority } from "../../core/quorum.ts";
import { groupById, groupsReaching, hasRole, replicates, type Topology } from "../../core/topology.ts";
import type { NodeView } from "../../core/view.ts";
import { excused } from "../search/excusing.ts";
import type { Host } from "./host.ts";
import { LostCheckpoints } from "./lost_checkpoints.ts";
import type { Oracles } from "./oracles.ts";
import { behind, compareReach, resumeOf, Trims } from "./oracle/trims.ts";
import { demand } from "./oracle/violation.ts";
import type { Plan } from "./plan.ts";
import type { Prng } from "./prng.ts";
import type { EventQueue } from "./queue.ts";

export interface CheckpointPlan {
  /** Mean time between two checkpoints of a replica; Infinity for no replicas at all. */
  readonly everyMs: Millis;
  readonly writeMs: Millis;
  /** Time to fetch a peer's checkpoint. */
  readonly fetchMs: Millis;
  /** Probability that the journal is rebased after a checkpoint. */
  readonly rebase: number;
}

type LogOffset = { readonly group: GroupId; readonly instance: Instance };

/** The first number for subscriptions of replicas. Those of users have lower numbers. */
const firstNumber = 1_000_000;
/** How often a new learner checks whether it has caught up. */
const readyMs: Millis = 10;
/** Fetching a checkpoint takes about `fetchMs`. The entries after it are kept for this many times as long. */
const holdFetches = 5;

class Replica {
  readonly node: NodeId;
  readonly name: string;
  readonly groups: readonly GroupId[];
  /** Number of the running subscription; 0 while there is none. */
  subscription = 0;
  durable: Cursor | null = null;
  readonly lost: LostCheckpoints;
  writing = false;
  fetching = false;
  /** Its node has removed it. */
  isGone = false;

  constructor(node: NodeId, groups: readonly GroupId[]) {
    this.node = node;
    this.groups = groups;
    this.name = groups.join("+");
    this.lost = new LostCheckpoints(node);
  }
}

export class Replicas {
  checkpoints = 0;
  installed = 0;
  trims = 0;
  readonly #plan: Plan;
  readonly #queue: EventQueue;
  readonly #prng: Prng;
  readonly #oracles: Oracles;
  readonly #hosts: ReadonlyMap<NodeId, Host>;
  readonly #all = new Map<NodeId, Replica[]>();
  readonly trimmed = new Trims((node) => this.#all.get(node)!);
  /** Each node's topology after its last tick. */
  readonly #known = new Map<NodeId, Topology>();
  /** The furthest that any member has trimmed each group. */
  readonly #trimmedTo = new Map<GroupId, Instance>();
  /** Each node's view after its last tick. */
  readonly #views = new Map<NodeId, NodeView>();
  /** Whether a node knows the newest change of the cluster. */
  isKnownTo: (host: Host) => boolean = () => true;
  /** Called when a new learner has caught up. */
  onReady: (node: NodeId, group: GroupId) => void = () => {};
  /** Called when a node has removed replicas. */
  onUnlearned: (host: Host) => void = () => {};
  /** By holder: the instances after which a node is asked to trim nothing. */
  readonly #holds = new Map<
    number,
    { readonly host: Host; readonly incarnation: number; readonly offsets: readonly LogOffset[] }
  >();
  #next = firstNumber;
  #holders = 0;

  constructor(
    options: {
      plan: Plan;
      queue: EventQueue;
      prng: Prng;
      oracles: Oracles;
      hosts: ReadonlyMap<NodeId, Host>;
    },
  ) {
    this.#plan = options.plan;
    this.#queue = options.queue;
    this.#prng = options.prng;
    this.#oracles = options.oracles;
    this.#hosts = options.hosts;
    for (const { id } of this.#plan.topology.nodes) {
      this.#all.set(id, this.#replicatedBy(id, this.#plan.topology));
    }
  }

  begin(): void {
    for (const replicas of this.#all.values()) {
      for (const replica of replicas) this.#every(() => this.#write(replica));
    }
  }

  /** The node has received a learner change. */
  configured(host: Host): void {
    const known = this.#all.get(host.id)!;
    const wanted = this.#replicatedBy(host.id, host.topology);
    const kept = known.filter(({ name }) => wanted.some((one) => one.name === name));
    const made = wanted.filter(({ name }) => known.every((one) => one.name !== name));
    this.#all.set(host.id, [...kept, ...made]);
    for (const replica of known.filter((one) => !kept.includes(one))) {
      this.trimmed.gone(host.id, replica);
      replica.isGone = true;
      if (host.up && replica.subscription !== 0) {
        host.submit({ kind: "unsubscribe", subscription: replica.subscription });
        this.#oracles.unsubscribed(host.id, replica.subscription);
      }
    }
    for (const replica of made) {
      this.#every(() => this.#write(replica), () => !replica.isGone);
      if (host.up) this.#subscribe(host, replica);
    }
    if (host.up) this.#tell(host);
    if (kept.length < known.length) this.onUnlearned(host);
    for (const { id, next } of host.topology.groups) {
      if (next?.learners.includes(host.id) && !next.ready.includes(host.id)) this.#getReady(host, id);
    }
  }

  /** Waits until the node's checkpoint covers everything that was decided when it received the change. */
  #getReady(host: Host, id: GroupId): void {
    const { decided } = this.#oracles.groups.get(id)!;
    const { next } = host.topology.groups.find((group) => group.id === id)!;
    const poll = (): void => {
      // A later learner change may have superseded this one.
      const now = host.topology.groups.find((group) => group.id === id)!.next;
      if (`${now?.learners}` !== `${next!.learners}` || now!.ready.includes(host.id)) return;
      const replica = this.#all.get(host.id)!.find(({ groups }) => `${groups}` === `${id}`)!;
      if (behind(replica.durable, id) >= decided) this.onReady(host.id, id);
      else this.#queue.after(readyMs, poll);
    };
    poll();
  }

  started(host: Host): void {
    this.#known.set(host.id, host.topology);
    this.#resume(host);
    for (const replica of this.#all.get(host.id)!) {
      replica.writing = replica.fetching = false;
      this.#subscribe(host, replica);
    }
    this.#tell(host);
  }

  crashed(host: Host): void {
    for (const replica of this.#all.get(host.id)!) {
      replica.subscription = 0;
      if (this.#plan.durability !== "memory" || replica.durable === null) continue;
      replica.lost.add(replica.durable, this.#views.get(host.id)!.incarnation);
      replica.durable = null;
    }
  }

  /** Called after all other effects of the tick have been executed. */
  ticked(host: Host, inputs: readonly Input[], effects: Effects): void {
    const topologies = [
      this.#known.get(host.id) ?? this.#plan.topology,
      ...inputs.flatMap((input) => input.kind === "configure" ? [input.topology] : []),
    ];
    this.#known.set(host.id, topologies.at(-1)!);
    const before = this.#views.get(host.id);
    this.#views.set(host.id, host.view!);
    const holds = inputs.filter((input) => input.kind === "hold");
    for (const { holder, groups } of holds) if (groups.length === 0) this.#holds.delete(holder);
    for (const { group, upTo } of effects.trims) {
      this.trims++;
      // A node that leaves a group drops its copy of the log. If another needed it, `liveness` fails.
      const hasLeft = host.view!.groups.every((view) => view.group !== group);
      demand(
        !hasLeft || !hasRole(groupById(topologies.at(-1)!, group), host.id),
        "trimmed",
        () => `n${host.id} leaves g${group}, in which it has a role`,
      );
      // Without disks, a checkpoint may have been lost since.
      if (this.#plan.durability !== "memory" && !hasLeft) {
        this.trimmed.trim(host.id, { group, upTo }, { topologies, isLate: !this.isKnownTo(host) });
      }
      if (!hasLeft) this.#trimmedTo.set(group, Math.max(upTo, this.#trimmedTo.get(group) ?? 0));
      // The trim may have come before or after a peer's restart became known in this tick.
      const peers = [...before?.peers ?? [], ...host.view!.peers];
      for (const { lost } of [...this.#all.values()].flat()) lost.onTrim(peers, group, upTo);
      this.#checkHolds(host, group, upTo);
      host.disk.trim(group, upTo);
    }
    // Registered last, because entries may have been trimmed earlier in the same tick.
    for (const { holder, groups } of holds) {
      if (groups.length > 0) {
        this.#holds.set(holder, { host, incarnation: host.incarnation, offsets: groups });
      } else this.#holds.delete(holder);
    }
    for (const { subscription } of effects.lost) {
      const replica = this.#all.get(host.id)!.find((one) => one.subscription === subscription);
      if (replica === undefined) continue;
      this.#oracles.unsubscribed(host.id, subscription);
      replica.subscription = 0;
      this.#fetch(host, replica);
    }
    for (const group of effects.behind) {
      const replicas = this.#all.get(host.id)!.filter(({ groups }) => groups.includes(group));
      for (const replica of replicas) this.#fetch(host, replica);
      if (replicas.length === 0) this.#fetchSnapshotMetadata(host, group);
    }
  }

  /**
   * Whether no replica would have to begin at the start of a trimmed log, and for each replica of this node,
   * another node has a checkpoint that covers what has been trimmed.
   */
  mayLose(node: NodeId): boolean {
    const trimmed = new Set<GroupId>();
    for (const { disk } of this.#hosts.values()) {
      for (const [group, { floor }] of disk.state.groups) if (floor > 0) trimmed.add(group);
    }
    const covers = (durable: Cursor | null, groups: readonly GroupId[]): boolean =>
      groups.every((group) => behind(durable, group) >= (this.#trimmedTo.get(group) ?? 0));
    for (const replicas of this.#all.values()) {
      for (const { durable, groups } of replicas) {
        if (durable === null && groups.some((group) => trimmed.has(group))) return false;
      }
    }
    const others = [...this.#all.values()].flat().filter((replica) => replica.node !== node);
    return this.#all.get(node)!.every(({ name, groups }) =>
      covers(null, groups) || others.some((other) => other.name === name && covers(other.durable, groups))
    );
  }

  /** What the replicas of healthy nodes have not delivered yet. */
  *owed(isHealthy: (node: NodeId) => boolean): Iterable<string> {
    for (const [node, replicas] of this.#all) {
      if (!isHealthy(node)) continue;
      for (const replica of replicas) {
        const oracle = this.#oracles.subscriptions.get(`${node}/${replica.subscription}`);
        if (oracle === undefined) yield `n${node} has no replica of ${replica.name}`;
        else if (!oracle.drained) yield `${oracle.who} (${oracle.owes})`;
      }
    }
  }

  #replicatedBy(node: NodeId, topology: Topology): Replica[] {
    if (this.#plan.checkpoints.everyMs === Infinity) return [];
    const learns = (id: GroupId) => replicates(topology.groups.find((group) => group.id === id)!, node);
    const replicas: Replica[] = [];
    for (const group of topology.groups) {
      if (learns(group.id)) replicas.push(new Replica(node, [group.id]));
      const reaching = groupsReaching(topology, group.id);
      if (group.spans.length === 0 && reaching.length > 1 && reaching.every(learns)) {
        replicas.push(new Replica(node, reaching));
      }
    }
    return replicas;
  }

  /** Resumes from the oldest checkpoint of the node's replicas, so that no entry that one of them needs is skipped. */
  #resume(host: Host): void {
    const from: Resume[] = [];
    for (const { id } of this.#plan.topology.groups) {
      const ends = this.#all.get(host.id)!.filter(({ groups }) => groups.includes(id)).map(({ durable }) =>
        resumeOf(durable, id)
      );
      if (ends.length === 0 || ends.includes(undefined)) continue;
      from.push(
        (ends as Resume[]).reduce((least, end) =>
          end.snapshotMetadata.instance < least.snapshotMetadata.instance ? end : least
        ),
      );
    }
    if (from.length > 0) host.submit({ kind: "resume", from });
  }

  /** From its newest checkpoint, or from the beginning. */
  #subscribe(host: Host, replica: Replica): void {
    const { durable } = replica;
    replica.subscription = ++this.#next;
    host.submit({
      kind: "subscribe",
      subscription: replica.subscription,
      groups: replica.groups,
      demand: Infinity,
      usesBarrier: true,
      after: durable?.position ?? null,
      ...(durable === null ? {} : {
        from: durable.groups.map(({ group, snapshotMetadata }) => ({
          group,
          instance: snapshotMetadata.instance,
        })),
      }),
    });
  }

  #write(replica: Replica): void {
    const host = this.#hosts.get(replica.node)!;
    if (
      replica.isGone || !host.up || host.paused || replica.writing || replica.fetching ||
      replica.subscription === 0
    ) return;
    const cursor = host.core!.cursor(replica.subscription);
    if (cursor === null) return;
    const { incarnation } = host;
    replica.writing = true;
    this.#queue.after(this.#prng.longTail(this.#plan.checkpoints.writeMs), () => {
      if (incarnation !== host.incarnation || !host.up || replica.isGone) return;
      replica.writing = false;
      // A peer's newer checkpoint may have been installed in the meantime.
      if (replica.durable !== null && compareReach(replica.durable, cursor) > 0) return;
      replica.durable = cursor;
      this.checkpoints++;
      this.#tell(host);
      if (this.#prng.chance(this.#plan.checkpoints.rebase) && !host.paused) host.rebase();
    });
  }

  /** Tells the node how far the durable checkpoints of all its replicas cover each group. */
  #tell(host: Host): void {
    const groups: { group: GroupId; instance: Instance }[] = [];
    for (const { id } of this.#plan.topology.groups) {
      const instances = this.#all.get(host.id)!.filter((replica) => replica.groups.includes(id)).map((
        replica,
      ) => behind(replica.durable, id));
      if (instances.length > 0) groups.push({ group: id, instance: Math.min(...instances) });
    }
    host.submit({ kind: "checkpointed", groups });
  }

  /**
   * Asks a majority of the nodes that have the same replica, and takes the newest checkpoint. The peer that
   * has it keeps the entries after it for a while.
   */
  #fetch(host: Host, replica: Replica): void {
    if (replica.fetching) return;
    replica.fetching = true;
    this.#laterIn(host, () => {
      const members = this.#membersOf(host, replica);
      const there = [...this.#all.values()].flatMap((all) =>
        all.filter(({ groups, node }) =>
          `${groups}` === `${replica.groups}` && (node === host.id || this.#hosts.get(node)!.up)
        )
      );
      const asked = this.#prng.sample(
        there.filter(({ node }) => members.includes(node)),
        majority(members.length),
      );
      const isMajority = asked.length === majority(members.length);
      if (isMajority && this.#plan.durability !== "memory") {
        const durable = newestOf(asked)?.durable ?? null;
        this.trimmed.newest(replica.name, { groups: replica.groups, durable }, members);
      }
      // New learners may already have a checkpoint too.
      const others = there.filter(({ node }) => !members.includes(node));
      const best = newestOf(isMajority ? [...asked, ...others] : others);
      if (replica.isGone) return;
      if (best === undefined || !isBehind(replica, best.durable!)) {
        replica.fetching = false;
        const copies = [...this.#all.values()].flat().filter(({ name }) => name === replica.name);
        const lost = replica.lost.irreplaceable(copies.map(({ durable }) => durable));
        if (lost !== null && excused("diskless-checkpoint")) this.#install(host, replica, lost);
        else if (replica.subscription === 0) this.#subscribe(host, replica);
        return;
      }
      const cursor = best.durable!;
      this.#hold(this.#hosts.get(best.node)!, cursor);
      this.#laterIn(host, () => {
        replica.fetching = false;
        if (replica.isGone) return;
        if (isBehind(replica, cursor)) this.#install(host, replica, cursor);
        else if (replica.subscription === 0) this.#subscribe(host, replica);
      });
    });
  }

  #install(host: Host, replica: Replica, cursor: Cursor): void {
    this.installed++;
    replica.durable = cursor;
    if (replica.subscription !== 0) {
      host.submit({ kind: "unsubscribe", subscription: replica.subscription });
      this.#oracles.unsubscribed(host.id, replica.subscription);
    }
    this.#resume(host);
    this.#subscribe(host, replica);
    this.#tell(host);
  }

  /** Keeps the entries after a checkpoint until the peer has had the time to fetch them as well. */
  #hold(host: Host, cursor: Cursor): void {
    const holder = ++this.#holders;
    const { incarnation } = host;
    host.submit({
      kind: "hold",
      holder,
      groups: cursor.groups.map(({ group, snapshotMetadata: { instance } }) => ({ group, instance })),
    });
    this.#queue.after(holdFetches * this.#plan.checkpoints.fetchMs, () => {
      if (host.incarnation === incarnation) host.submit({ kind: "hold", holder, groups: [] });
      else this.#holds.delete(holder);
    });
  }

  #laterIn(host: Host, act: () => void): void {
    const { incarnation } = host;
    this.#queue.after(this.#prng.range(0, 2 * this.#plan.checkpoints.fetchMs), () => {
      if (incarnation === host.incarnation && host.up) act();
    });
  }

  /** An acceptor without a replica needs no state. It only has to know how far the log is decided. */
  #fetchSnapshotMetadata(host: Host, group: GroupId): void {
    const holders = [...this.#all.values()].flat().filter(({ node, durable }) =>
      this.#hosts.get(node)!.up && behind(durable, group) > 0
    );
    if (holders.length === 0) return;
    host.submit({ kind: "resume", from: [resumeOf(this.#prng.pick(holders).durable, group)!] });
  }

  #checkHolds(host: Host, group: GroupId, upTo: Instance): void {
    for (const { host: holding, incarnation, offsets } of this.#holds.values()) {
      if (holding !== host || incarnation !== host.incarnation) continue;
      const offset = offsets.find((one) => one.group === group);
      demand(
        offset === undefined || upTo <= offset.instance,
        "held",
        () =>
          `n${host.id} forgets g${group} up to ${upTo}, and a peer is fetching a checkpoint from it that goes on behind ${
            offset!.instance
          }`,
      );
    }
  }

  /** The nodes that a node asks for a checkpoint: those that have the same replica, and not those that are getting it. */
  #membersOf({ topology }: Host, { groups }: Replica): NodeId[] {
    return topology.nodes.map(({ id }) => id).filter((node) =>
      groups.every((id) => topology.groups.find((group) => group.id === id)!.learners.includes(node))
    );
  }

  #every(act: () => void, shouldContinue: () => boolean = () => true): void {
    const { everyMs } = this.#plan.checkpoints;
    if (everyMs === Infinity) return;
    const next = (): void => {
      this.#queue.after(this.#prng.range(0, 2 * everyMs), () => {
        if (!shouldContinue()) return;
        act();
        next();
      });
    };
    next();
  }
}

function isBehind({ durable }: Replica, cursor: Cursor): boolean {
  return durable === null || compareReach(cursor, durable) > 0;
}

function newestOf(replicas: readonly Replica[]): Replica | undefined {
  return replicas.filter(({ durable }) => durable !== null)
    .sort((a, b) => compareReach(b.durable!, a.durable!))[0];
}
