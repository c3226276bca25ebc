/**
 * Proposes entries in one ballot (R6): assigns timestamps and slots, batches according to load, and
 * bounds the window. election.ts decides which node coordinates.
 */
import { assert } from "../assert.ts";
import { type Batch, batchOverheadBytes, type Entry, entryBytes, type EntryKind } from "../entry.ts";
import { packEpoch, type Quorums } from "../epoch.ts";
import type { Ballot, Instance, Micros, Millis, NodeId, Origin, Stamp } from "../ids.ts";
import { tickMicros } from "../multi_group.ts";
import { packRoster } from "../roster.ts";
import { isOpen, metaId } from "../topology.ts";
import type { Group } from "./group.ts";
import { Schedule } from "./schedule.ts";
import { mark } from "../mark.ts";

/** Timers are less precise than clocks, so an idle group does not wait for a timestamp that is this near. */
export const nearMicros: Micros = 500;

export class Coordinator {
  readonly #group: Group;
  /** The ballot in which this node proposes; 0 while it does not coordinate. */
  ballot: Ballot = 0;
  ledAt: Millis = 0;
  #base: Instance = 0;
  #start: Instance = 0;
  /** The ballot may still be abandoned, so nothing is ordered in it: see `Replicas.allowCommands`. */
  #awaitsReplica = false;
  #queue: Batch[] = [];
  #queueBytes = 0;
  readonly #schedule: Schedule;
  #scheduledAt: Millis = Infinity;
  /** Batches that are queued or logged here, but not decided yet. */
  readonly #taken = new Map<Origin, Set<number>>();
  #flightEntries = 0;
  /** Undecided entries that hold commands. */
  #flightBatches = 0;
  #flightBytes = 0;
  /** When slots were last levelled; Infinity if this node does not skip. */
  #levelledAt: Millis = Infinity;
  /** When commands were last proposed. */
  #newestAt: Millis = -Infinity;
  /** Commands accumulate until this time, unless an entry is decided earlier. */
  #gathersUntil: Millis = Infinity;

  constructor(group: Group) {
    this.#group = group;
    this.#schedule = new Schedule(group.clock);
  }

  /** Whether the next entry is not due yet, but will be within a tick. */
  get proposesSoon(): boolean {
    if (this.#queue.length > 0 || this.#group.isFull || this.#group.log.isClosed) return false;
    const wait = this.#waitMicros;
    return wait > 0 && wait <= tickMicros;
  }

  get #waitMicros(): Micros {
    return this.#schedule.waitMicros - (this.#flightBatches === 0 ? nearMicros : 0);
  }

  /** A skip costs as much as a command, so it is rare while no merge waits. */
  get #skipAt(): Millis {
    const { now, skipsUntil, limits, topology: { skipIntervalMs } } = this.#group.context;
    return this.#levelledAt + Math.max(skipIntervalMs, now < skipsUntil ? 0 : limits.heartbeatIdleMs);
  }

  get wakeAt(): Millis {
    return Math.min(this.#skipAt, this.#gathersUntil, this.#scheduledAt);
  }

  /**
   * This node's acceptor has installed the ballot. Sends the adopted entries and the `start` to the
   * other members.
   */
  lead(ballot: Ballot, base: Instance, start: Instance): void {
    const { log, context } = this.#group;
    assert(ballot === log.ballot, `Cannot coordinate ballot ${ballot}: the log is of ballot ${log.ballot}`);
    this.ballot = ballot;
    this.ledAt = context.now;
    this.#base = base;
    this.#start = start;
    this.#awaitsReplica = true;
    this.#taken.clear();
    this.#queue = [];
    this.#queueBytes = 0;
    this.#schedule.clear();
    this.#flightEntries = 0;
    this.#flightBatches = 0;
    this.#flightBytes = 0;
    const { order, groups } = context.topology;
    if (order.merge === "rr" && groups.length > 1 && this.#group.id !== metaId) {
      this.#levelledAt = -Infinity;
    }
    for (let instance = Math.min(base, log.decided) + 1; instance <= log.last; instance++) {
      const entry = log.get(instance);
      if (!entry) continue;
      for (const batch of entry.batches) this.#take(batch);
      if (instance > log.decided) this.#count(entry, 1);
      if (instance > base) this.#send(entry, true);
    }
  }

  /** This node has promised a higher ballot. */
  preempted(by: Ballot): void {
    if (this.ballot === 0 || by <= this.ballot) return;
    this.stop();
    this.#group.election.preempted();
  }

  stop(): void {
    this.ballot = 0;
    this.#queue = [];
    this.#queueBytes = 0;
    this.#schedule.clear();
    this.#scheduledAt = Infinity;
    this.#taken.clear();
    this.#levelledAt = Infinity;
    this.#gathersUntil = Infinity;
  }

  enqueue(batches: readonly Batch[]): void {
    const { repeats, context } = this.#group;
    for (const batch of batches) {
      if (repeats.has(batch.origin, batch.sequence) || this.#taken.get(batch.origin)?.has(batch.sequence)) {
        continue;
      }
      // Each proposer has a bound on its pending batches. If more than four proposers reach theirs at once,
      // further batches are dropped here, and will be sent again.
      if (this.#queueBytes > 4 * context.limits.pendingBytes) return;
      this.#take(batch);
      if (batch.isMultiGroup) {
        this.#schedule.add(batch);
        continue;
      }
      this.#group.proposer.release();
      this.#queue.push(batch);
      this.#queueBytes += batch.bytes.byteLength + batchOverheadBytes;
    }
  }

  #take(batch: Batch): void {
    const taken = this.#taken.get(batch.origin);
    if (taken) taken.add(batch.sequence);
    else this.#taken.set(batch.origin, new Set([batch.sequence]));
  }

  #count(entry: Entry, sign: 1 | -1): void {
    this.#flightEntries += sign;
    if (entry.kind === "batch") this.#flightBatches += sign;
    this.#flightBytes += sign * entryBytes(entry);
  }

  learned(entry: Entry): void {
    if (this.ballot === 0) return;
    this.#group.election.transfer.decided(entry.instance);
    if (entry.instance > this.#base && this.#flightEntries > 0) this.#count(entry, -1);
    for (const batch of entry.batches) this.#taken.get(batch.origin)?.delete(batch.sequence);
  }

  /**
   * Proposes as much as the window allows: immediately while few command entries are in flight,
   * otherwise full entries or what has accumulated briefly. Skips in flight are ignored, because a
   * coordinator far from its acceptors always has some.
   */
  flush(): void {
    this.#gathersUntil = Infinity;
    this.#scheduledAt = Infinity;
    const { log, isFull, context: { now, limits } } = this.#group;
    if (this.ballot === 0) return;
    this.#awaitsReplica &&= !this.#group.replicas.allowCommands(this.ballot, this.#start);
    const isPaused = isFull || this.#awaitsReplica;
    if (!isPaused) this.#changeEpoch();
    if (this.#group.readLeases.areInUse && !log.isClosed) this.#changeRoster();
    this.#schedule.holdClock(!isPaused && !log.isClosed);
    if (isPaused || log.isClosed) return;
    while (this.#waitMicros <= 0 && this.#flightEntries < limits.windowEntries) {
      this.#proposeScheduled(0, this.#schedule.nextUpTo);
      this.#group.proposer.release();
    }
    this.#proposeQueued();
    // A full window opens with a decision, not with time.
    if (this.#flightEntries < limits.windowEntries) {
      this.#scheduledAt = now + Math.max(this.#schedule.waitMicros, 0) / 1_000;
    }
  }

  #proposeQueued(): void {
    const { limits } = this.#group.context;
    let taken = 0;
    let turnBytes = 0;
    while (taken < this.#queue.length) {
      // Large entries take time to encode and encrypt, so yield to heartbeats in between.
      if (turnBytes >= limits.fetchBytes) {
        this.#gathersUntil = this.#group.context.now;
        break;
      }
      if (this.#flightEntries >= limits.windowEntries || this.#flightBytes >= limits.windowBytes) break;
      if (!this.#group.hasRoom || this.#queueBytes < limits.entryBytes && this.#gathers()) break;
      const first = taken;
      let bytes = 0;
      let count = 0;
      while (taken < this.#queue.length) {
        const batch = this.#queue[taken]!;
        const size = batch.bytes.byteLength + batchOverheadBytes;
        if (
          taken > first && (bytes + size > limits.entryBytes || count + batch.count > limits.entryCommands)
        ) break;
        bytes += size;
        count += batch.count;
        taken++;
      }
      this.#proposeScheduled(count);
      if (this.#flightEntries >= limits.windowEntries) {
        MARK: mark?.("commit: a part takes the last place in the window");
        taken = first;
        break;
      }
      this.#queueBytes -= bytes;
      turnBytes += bytes;
      this.#proposeInTime(this.#queue.slice(first, taken));
    }
    if (taken > 0) this.#queue = this.#queue.slice(taken);
  }

  /** Drops the batches whose deadline has passed. Their proposers send them again, with a new deadline or void. */
  #proposeInTime(batches: readonly Batch[]): void {
    const stamp = this.#group.clock.ahead;
    const inTime: Batch[] = [];
    let count = 0;
    for (const batch of batches) {
      if (stamp > (batch.deadline ?? Infinity)) {
        MARK: mark?.("deadline: a coordinator drops a late batch");
        this.#taken.get(batch.origin)?.delete(batch.sequence);
        continue;
      }
      inTime.push(batch);
      count += batch.count;
    }
    if (count > 0) this.#propose("batch", inTime, count, count);
  }

  /**
   * Whether a queue smaller than a full entry waits for more commands. It does so only under load,
   * and briefly: waiting for a decision from distant acceptors would cost half a round trip and
   * save only cheap entries.
   */
  #gathers(): boolean {
    const { context } = this.#group;
    const until = this.#newestAt + context.limits.gatherMs;
    if (context.now >= until || this.#flightBatches < 2) return false;
    this.#gathersUntil = until;
    return true;
  }

  /** Proposes the multi-group batches whose timestamps are up to `upTo`, have come, or fall among the next `count`. */
  #proposeScheduled(count: number, upTo: Stamp = 0): void {
    const { clock, context: { limits, topology } } = this.#group;
    while (this.#flightEntries < limits.windowEntries) {
      const next = this.#schedule.take(Math.max(upTo, clock.ahead + count));
      if (next === null) return;
      const { batch, at, parts } = next;
      // A group that is being removed might never report its outcome, so miss the timestamp
      // deliberately.
      if (!parts.every(({ group }) => isOpen(topology, group))) clock.see(at);
      this.#propose("batch", [batch], batch.count, batch.count, at);
    }
  }

  /**
   * Ends the epoch if the topology specifies a new one and its acceptors are reachable and
   * caught up, so that its first ballot need not wait.
   */
  #changeEpoch(): void {
    const { epochs: { wanted }, log, context: { self, peers, incarnation, limits } } = this.#group;
    if (wanted === null || log.isClosed || log.decided < this.#start) return;
    if (this.#flightEntries >= limits.windowEntries) return;
    if (!this.#canTakeOver(wanted)) return;
    const lives = wanted.acceptors.map((node) => node === self ? incarnation : peers.incarnationOf(node));
    const bytes = packEpoch({ ...wanted, lives });
    // It fills a slot, so that a read which passes all slots of the old epoch notices that there is a new one.
    this.#propose("epoch", [{ origin: 0, sequence: wanted.number, count: 1, bytes }], 1, 1);
  }

  /** A silent acceptor that keeps its vote is not awaited if the group then survives a further failure, and no fewer than now. */
  #canTakeOver(wanted: Quorums): boolean {
    const { spec, context: { self, peers, now } } = this.#group;
    const isAbsent = (node: NodeId): boolean => node !== self && !this.#isCaughtUp(node);
    const absent = wanted.acceptors.filter(isAbsent);
    if (absent.length === 0) return true;
    if (!absent.every((node) => spec.acceptors.includes(node) && peers.suspected(node, now))) return false;
    const spareVotes = ({ acceptors, q1, q2 }: Quorums): number =>
      acceptors.length - acceptors.filter(isAbsent).length - Math.max(q1, q2);
    // The epoch cannot name their incarnations, so they will have to rejoin.
    const unknown = absent.filter((node) => peers.incarnationOf(node) === 0);
    return spareVotes(wanted) >= Math.max(1, spareVotes(spec) + unknown.length);
  }

  /** A removal ignores the window, which may be full of entries that wait for the holder. */
  #changeRoster(): void {
    const { log, readLeases, context: { limits } } = this.#group;
    const mayGrow = log.decided >= this.#start && this.#flightEntries < limits.windowEntries;
    const roster = readLeases.enrolment.next(mayGrow);
    if (roster === null) return;
    const batch = { origin: 0, sequence: log.last + 1, count: 1, bytes: packRoster(roster) };
    this.#propose("roster", [batch], 1, 1);
  }

  #isCaughtUp(node: NodeId): boolean {
    const { election: { transfer }, catchUp, log, context: { limits } } = this.#group;
    // The node may lack only a few entries, but if they are trimmed, it needs the whole state.
    if (catchUp.needsCheckpoint(node)) return false;
    const beat = this.#group.beatOf(node);
    return beat !== null && transfer.wouldReach(node) && beat.decided + limits.windowEntries >= log.decided;
  }

  /** `at`: the proposed timestamp of multi-group commands. */
  #propose(kind: EntryKind, batches: readonly Batch[], count: number, slots: number, at: Stamp = 0): void {
    const { log, clock, acceptor, context, election } = this.#group;
    if (kind === "batch") {
      this.#group.onEntry({ batches });
      this.#newestAt = context.now;
    }
    const entry: Entry = {
      instance: log.last + 1,
      ballot: this.ballot,
      stamp: at === 0 ? clock.stamp(count) : clock.stampAt(at, count),
      count,
      slotBase: log.slots,
      slots,
      kind,
      batches,
    };
    this.#count(entry, 1);
    this.#send(entry, false);
    acceptor.append(entry);
    election.transfer.proposed(entry.instance, context.out.lsn);
  }

  #send(entry: Entry, full: boolean): void {
    const { log, clock, shape, spec, id, acceptor } = this.#group;
    const isFollowed = !full && acceptor.fanout.leavesToNext(entry);
    shape.send({
      kind: "accept",
      group: id,
      ballot: this.ballot,
      base: this.#base,
      start: this.#start,
      ring: spec.shape === "ring",
      entry,
      decided: log.decided,
      clock: entry.instance < log.last || isFollowed ? 0 : clock.state(),
    }, full);
  }

  /**
   * Rate levelling (merge `rr`): skips slots so that this group keeps up with λ and with the
   * fastest known group. All skips of an interval share one entry.
   */
  wake(): void {
    const { context, clock, log, node } = this.#group;
    if (context.now < this.#skipAt || this.ballot === 0) return;
    this.#levelledAt = context.now;
    if (log.isClosed || this.#flightEntries >= context.limits.windowEntries) return;
    const paced = Math.floor((clock.state() / 1_000_000) * context.topology.skipRate);
    // Skips to the end of the turn that the fastest group is in. If only part of the turn were skipped, that
    // group's commands in the turn would still have to wait.
    const { order } = context.topology;
    const turn = order.merge === "rr" ? order.turn : 1;
    const target = Math.max(paced, Math.ceil(node.fastestSlots() / turn) * turn);
    const queued = this.#queue.reduce((sum, batch) => sum + batch.count, 0);
    const missing = target - log.slots - queued;
    if (missing > 0) this.#propose("skip", [], 1, missing);
  }
}
