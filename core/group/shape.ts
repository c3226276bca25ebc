/**
 * Routes messages (R7 to R9). In a star, the coordinator sends entries to all members, omitting
 * payloads that the receiver proposed, and vote_fanout.ts chooses the recipients of votes. In a ring,
 * everything goes to the successor, and a payload crosses each link once. Safety does not depend on
 * routing: the same votes are counted, and a skipped member fetches.
 */
import { type Batch, type Entry, isVoid } from "../entry.ts";
import type { Ballot, Instance, Millis, NodeId, Origin, Stamp } from "../ids.ts";
import { ballotNode, originNode } from "../ids.ts";
import type { Accept, AcceptorVote, Propose } from "../message.ts";
import { hasRole, metaId } from "../topology.ts";
import type { Group } from "./group.ts";
import { mark } from "../mark.ts";

const noBytes = new Uint8Array(0);
/** This many adjacent members of a ring, such as the nodes of a region, may fail together and be detected as soon as one. */
const watchingPredecessors = 3;

export class Shape {
  readonly #group: Group;
  /** The members that need the log, as far as this node knows. */
  holders: readonly NodeId[] = [];
  /** The other nodes that receive the log: holders, and members that have yet to leave (see core/hosting.ts). */
  others: readonly NodeId[] = [];
  /** This node gets the configuration group's log through the relay tree, and not from its coordinator. */
  isFollower = false;
  /** Those nodes and this one, in ring order. */
  #ring: readonly NodeId[] = [];
  /** Payloads of forwarded proposals, to which entries will refer. By origin, then sequence. */
  readonly #cache = new Map<Origin, Map<number, Batch>>();
  #cachedBytes = 0;
  /** Votes of other acceptors to pass on with the next flush: the newest of each. */
  readonly #votesToPass = new Map<NodeId, { readonly ballot: Ballot; readonly vote: AcceptorVote }>();
  /** By member: where this log ended at a time. It is renewed when the member has echoed a later heartbeat. */
  readonly #probes = new Map<NodeId, { readonly last: Instance; readonly at: Millis }>();
  /** They would discard a new entry and fetch it later, so it would cross their links twice (R9). */
  readonly #farBehind = new Set<NodeId>();

  constructor(group: Group) {
    this.#group = group;
  }

  /** Called when the group's members may have changed. */
  adopt(): void {
    const { spec, epochs: { wanted }, context: { self, isSparse } } = this.#group;
    const isRelayed = isSparse && spec.id === metaId;
    const needs = (node: NodeId): boolean =>
      !isSparse || wanted?.acceptors.includes(node) === true ||
      (isRelayed ? spec.acceptors.includes(node) : hasRole(spec, node));
    this.isFollower = isRelayed && !needs(self);
    this.holders = this.isFollower ? [] : spec.members.filter(needs);
    const holders = new Set(this.holders);
    this.#ring = spec.members.filter((node) =>
      node === self || holders.has(node) || !isRelayed && this.#group.beatOf(node) !== null
    );
    this.others = this.#ring.filter((node) => node !== self);
  }

  /** Sends batches of this node towards the coordinator, which must be known. */
  propose(batches: readonly Batch[]): void {
    const { coordinator, lease, id, spec, clock } = this.#group;
    const after = this.#after();
    if (coordinator.ballot !== 0) {
      if (after !== undefined) clock.follow(after);
      return coordinator.enqueue(batches);
    }
    const message = { kind: "propose", group: id, batches } as const;
    const to = spec.shape === "ring" ? this.successors() : [lease.holder];
    this.#group.context.out.send(to, after === undefined ? message : { ...message, after });
  }

  /**
   * A client that has seen another group's command on this node and then writes to this group must
   * be ordered later, even if this group's coordinator has a slow clock. Undefined if everything
   * delivered precedes its next timestamp anyway.
   */
  #after(): Stamp | undefined {
    const { context: { delivered, topology }, frontier } = this.#group;
    return topology.order.merge === "rr" || frontier.hasPassed(delivered) ? undefined : delivered;
  }

  /** Forwards to the coordinator a batch of another proposer, which may have crashed. */
  bring(batch: Batch): void {
    const { coordinator, lease, context: { out }, id } = this.#group;
    if (coordinator.ballot !== 0) coordinator.enqueue([batch]);
    else if (lease.holder !== 0) out.send([lease.holder], { kind: "propose", group: id, batches: [batch] });
  }

  /** The next member in ring order that is connected in both directions, and shares this history: one node, or none. */
  successors(): NodeId[] {
    const members = this.#ring;
    const here = members.indexOf(this.#group.context.self);
    for (let step = 1; step < members.length; step++) {
      const node = members[(here + step) % members.length]!;
      if (this.#isConnected(node)) return [node];
    }
    return [];
  }

  /**
   * Whether `peer` is this node's successor or one of its nearest predecessors, counting only connected members. A predecessor
   * that passes over several failed members must suspect each of them.
   */
  isNeighbour(peer: NodeId): boolean {
    return this.#isWithin(peer, 1, 1) || this.#isWithin(peer, this.#ring.length - 1, watchingPredecessors);
  }

  /** Whether steps of `stride` from this node reach `peer` before they have passed `count` connected members. */
  #isWithin(peer: NodeId, stride: number, count: number): boolean {
    const members = this.#ring;
    const here = members.indexOf(this.#group.context.self);
    for (let step = 1, passed = 0; step < members.length && passed < count; step++) {
      const node = members[(here + step * stride) % members.length]!;
      if (node === peer) return true;
      if (this.#isConnected(node)) passed++;
    }
    return false;
  }

  #isConnected(node: NodeId): boolean {
    const { context: { peers, now }, history } = this.#group;
    return !history.isForeign(node) && !peers.suspected(node, now) && !peers.deaf(node, now);
  }

  /** Number of hops from one member to another, in ring order. */
  #distance(from: NodeId, to: NodeId): number {
    const members = this.#ring;
    return (members.indexOf(to) - members.indexOf(from) + members.length) % members.length;
  }

  /**
   * Whether a step from here to `to` stays within the one round that a message makes, beginning at `origin`.
   * The round may pass over `origin` itself.
   */
  #withinRound(origin: NodeId, to: NodeId): boolean {
    return this.#distance(origin, this.#group.context.self) < this.#distance(origin, to);
  }

  /**
   * Sends the coordinator's entry to the group. `full`: with all payloads, because members may no
   * longer have them.
   */
  send(message: Accept, full: boolean): void {
    const { context } = this.#group;
    if (!message.ring) return this.#sendAll(message, full);
    const to = this.successors();
    if (to.length > 0) {
      context.out.send(
        to,
        full ? message : { ...message, entry: this.#refer(message.entry, message.ballot, to[0]!) },
      );
    }
  }

  /** Leaves out payloads that the receiver proposed: it keeps its batches until they are decided. */
  #sendAll(message: Accept, full: boolean): void {
    const { out } = this.#group.context;
    const rest: NodeId[] = [];
    for (const node of this.others) {
      if (!full && this.#farBehind.has(node)) continue;
      const entry = full ? message.entry : referring(message.entry, (proposer) => proposer === node);
      if (entry === message.entry) rest.push(node);
      else out.send([node], { ...message, entry });
    }
    if (rest.length > 0) out.send(rest, message);
  }

  /** `reached`: the end of the member's log. Entries that are still on a long path to it do not count as missing. */
  onBeat(from: NodeId, reached: Instance): void {
    const { log, context: { peers, now, limits } } = this.#group;
    const { last = 0, at = -Infinity } = this.#probes.get(from) ?? {};
    const missing = Math.min(last, log.last) - reached;
    // Any earlier, new entries would slow down the fetch so much that it never ends. Any later, they would leave a wide gap.
    const perRoundTrip = Math.max(0, log.last - last) * peers.rttMs(from) / Math.max(1, now - at);
    if (missing <= Math.min(perRoundTrip, limits.aheadEntries / 2)) this.#farBehind.delete(from);
    if (peers.sawUsAt(from) < at) return;
    if (missing > limits.aheadEntries) this.#farBehind.add(from);
    this.#probes.set(from, { last: log.last, at: now });
  }

  /** Passes an entry on along the ring, until it has come back to its coordinator. */
  passOn(message: Accept, resolved: Entry | null): void {
    const { context } = this.#group;
    const to = this.successors();
    if (to.length === 0 || !this.#withinRound(ballotNode(message.ballot), to[0]!)) return;
    const full = message.entry.ballot !== message.ballot;
    const entry = resolved && !full
      ? this.#refer(resolved, message.ballot, to[0]!)
      : resolved ?? message.entry;
    context.out.send(to, { ...message, entry });
  }

  /**
   * A proposal on its way round the ring: every node on the way keeps the payload, and
   * the coordinator takes it.
   */
  onPropose(message: Propose): void {
    const { coordinator } = this.#group;
    for (const batch of message.batches) this.#keep(batch);
    if (coordinator.ballot !== 0) return;
    const to = this.successors();
    if (to.length === 0) return;
    // Drop a batch that has circled the ring without finding a coordinator. Its proposer resends it
    // once it knows one.
    const batches = message.batches.filter((batch) => this.#withinRound(originNode(batch.origin), to[0]!));
    MARK: mark?.("ring: a proposal has found no coordinator", batches.length < message.batches.length);
    if (batches.length > 0) {
      this.#group.context.out.send(
        to,
        batches.length === message.batches.length ? message : { ...message, batches },
      );
    }
  }

  /** The entry with all its payloads, or null if one of them never reached this node. */
  resolve(entry: Entry): Entry | null {
    if (!entry.batches.some((batch) => batch.bytes.byteLength === 0)) return entry;
    const batches: Batch[] = [];
    for (const batch of entry.batches) {
      const full = batch.bytes.byteLength > 0 ? batch : this.#find(batch);
      if (full?.count !== batch.count) return null;
      batches.push(full);
    }
    return { ...entry, batches };
  }

  forget(entry: Entry): void {
    if (this.#cachedBytes === 0) return;
    for (const batch of entry.batches) {
      const cached = this.#cache.get(batch.origin);
      const known = cached?.get(batch.sequence);
      if (!known) continue;
      cached!.delete(batch.sequence);
      this.#cachedBytes -= known.bytes.byteLength;
    }
  }

  passVote(ballot: Ballot, vote: AcceptorVote): void {
    this.#votesToPass.set(vote.node, { ballot, vote });
  }

  /** Sends the votes of others on, except to the acceptor that cast them. */
  flush(): void {
    if (this.#votesToPass.size === 0) return;
    const { context, id } = this.#group;
    const to = this.successors();
    const byBallot = new Map<Ballot, AcceptorVote[]>();
    for (const [node, { ballot, vote }] of this.#votesToPass) {
      if (node === to[0]) continue;
      const votes = byBallot.get(ballot);
      if (votes) votes.push(vote);
      else byBallot.set(ballot, [vote]);
    }
    this.#votesToPass.clear();
    for (const [ballot, votes] of byBallot) {
      context.out.send(to, { kind: "vote", group: id, ballot, ring: true, votes });
    }
  }

  #keep(batch: Batch): void {
    const { repeats, context } = this.#group;
    if (isVoid(batch) || repeats.has(batch.origin, batch.sequence)) return;
    let cached = this.#cache.get(batch.origin);
    if (!cached) this.#cache.set(batch.origin, cached = new Map());
    if (cached.has(batch.sequence)) return;
    cached.set(batch.sequence, batch);
    this.#cachedBytes += batch.bytes.byteLength;
    if (this.#cachedBytes > context.limits.pendingBytes) this.#dropOldest();
  }

  #dropOldest(): void {
    for (const [origin, cached] of this.#cache) {
      for (const [sequence, batch] of cached) {
        cached.delete(sequence);
        this.#cachedBytes -= batch.bytes.byteLength;
        if (this.#cachedBytes <= this.#group.context.limits.pendingBytes / 2) return;
      }
      this.#cache.delete(origin);
    }
  }

  #find(batch: Batch): Batch | null {
    return this.#cache.get(batch.origin)?.get(batch.sequence) ??
      this.#group.proposer.pending(batch.origin, batch.sequence);
  }

  /** Leaves out the payloads of batches whose proposals passed `to` on their way to the coordinator. */
  #refer(entry: Entry, ballot: Ballot, to: NodeId): Entry {
    const coordinator = ballotNode(ballot);
    return referring(
      entry,
      (proposer) =>
        this.#ring.includes(proposer) &&
        this.#distance(proposer, to) <= this.#distance(proposer, coordinator),
    );
  }
}

/** The entry without the payloads of these proposers; the same object if it has none of them. */
function referring(entry: Entry, whose: (proposer: NodeId) => boolean): Entry {
  if (entry.kind !== "batch") return entry;
  let changed = false;
  const batches = entry.batches.map((batch) => {
    // The receiver would fill in the commands that a void batch replaces.
    if (isVoid(batch) || !whose(originNode(batch.origin))) return batch;
    changed = true;
    return { ...batch, bytes: noBytes };
  });
  return changed ? { ...entry, batches } : entry;
}
