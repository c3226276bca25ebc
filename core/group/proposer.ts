/**
 * Keeps this node's commands until they are decided: batches the commands of one tick, sends the
 * batch to the coordinator, and resends it after a coordinator change or a timeout.
 *
 * Replicas recognize a repeated batch by its number, so a batch that is resent must not be split or merged.
 *
 * A batch may expire. Each copy then carries the time that is left as a timestamp, after which the coordinator drops it. Only this
 * node's monotonic clock ends the resends, so a wrong timestamp costs one of them (docs/design/calls.md#deadlines-of-writes).
 */
import { type Batch, batchOverheadBytes, type Entry, packCommands, voided } from "../entry.ts";
import type { Pace, Refusal } from "../effects.ts";
import type { Context } from "../context.ts";
import { noCoordinator } from "../founding.ts";
import { type Ballot, type GroupId, type Millis, type NodeId, type Origin, origin } from "../ids.ts";
import { mark } from "../mark.ts";
import { hasCommitVotes } from "../multi_group.ts";
import type { GroupSpec } from "../topology.ts";

/** What a proposer needs of a group, which this node need not host (see core/outside.ts). */
export interface ProposerGroup {
  readonly id: GroupId;
  readonly spec: GroupSpec;
  readonly context: Context;
  /** The coordinator: see `Lease`. */
  readonly lease: { readonly holder: NodeId; readonly ballot: Ballot; readonly vacantSince: Millis };
  /** The batches that are known to be decided. */
  readonly repeats: { has(origin: Origin, sequence: number): boolean };
  send(batches: readonly Batch[]): void;
  /** A command is under way, so heartbeats become frequent. */
  activate(): void;
}

interface Pending {
  readonly batch: Batch;
  readonly isFollowed: boolean;
  readonly expiresAt: Millis;
  /** The ballot of the coordinator that it was last sent to; 0 if it has not been sent. */
  sentIn: Ballot;
  sendAgainAt: Millis;
  waitMs: Millis;
}

/** A group that has had no coordinator for this long takes no more proposals: they would only time out. */
const noCoordinatorMs = 2_000;
/** How long commands of pace `entry` are held. They may then wait for one more tick. */
const holdMs = 95;
/** A command shares a batch only with those that expire this close to the first one. */
const expirySpreadMs = 125;
/** Added to a deadline, because this node's hybrid clock may be behind the coordinator's. */
const graceMs = 1_000;

export class Proposer {
  readonly #group: ProposerGroup;
  readonly #origin: Origin;
  #open: Uint8Array[] = [];
  #openBytes = 0;
  /** When the first of the open commands expires. */
  #expiresAt: Millis = Infinity;
  /** None of the open commands needs an entry of its own. */
  #canWait = true;
  /** All open commands have the pace `followed`. */
  #areFollowed = true;
  /** Null unless there are open commands, and all of them wait for the next entry. */
  #heldUntil: Millis | null = null;
  /** Undecided batches, in order of sequence. */
  readonly #pending = new Map<number, Pending>();
  #pendingBytes = 0;
  #pendingCommands = 0;
  #fresh: Batch[] = [];
  #resendAt: Millis = Infinity;

  constructor(group: ProposerGroup) {
    this.#group = group;
    this.#origin = origin(group.context.self, group.context.incarnation);
  }

  get pendingCommands(): number {
    return this.#pendingCommands + this.#open.length;
  }

  get pendingBytes(): number {
    return this.#pendingBytes + this.#openBytes;
  }

  get isIdle(): boolean {
    return this.pendingCommands === 0 && this.#pending.size === 0;
  }

  get wakeAt(): Millis {
    return Math.min(this.#resendAt, this.#heldUntil ?? Infinity);
  }

  propose(ticket: number, payload: Uint8Array, expiresAt: Millis, pace?: Pace): void {
    const { context, context: { limits } } = this.#group;
    const refusal = this.refusal(payload.byteLength);
    if (refusal !== null) return context.out.refuse({ ticket, ...refusal });
    if (pace !== "entry") this.#heldUntil = null;
    else if (this.#open.length === 0) this.#heldUntil = context.now + holdMs;
    const fits = expiresAt === this.#expiresAt || Math.abs(expiresAt - this.#expiresAt) <= expirySpreadMs;
    if (this.#open.length > 0 && !fits) this.#close();
    if (this.#open.length === 0) this.#expiresAt = expiresAt;
    this.#open.push(payload);
    this.#canWait &&= pace !== undefined;
    this.#areFollowed &&= pace === "followed";
    this.#openBytes += payload.byteLength + 4;
    if (pace === undefined) this.#group.activate();
    if (this.#openBytes >= limits.batchBytes || this.#open.length >= limits.batchCommands) this.#close();
  }

  /** Why `count` commands of `bytes` in all cannot be proposed now; null if they can. */
  refusal(largest: number, count: number = 1, bytes: number = largest): Omit<Refusal, "ticket"> | null {
    const { context, context: { limits }, spec, lease } = this.#group;
    if (largest > limits.payloadBytesMax) {
      const reason = `a command of ${largest} bytes exceeds ${limits.payloadBytesMax}`;
      return { code: "too-large", reason };
    }
    if (!spec.proposers.includes(context.self)) {
      return { code: "internal", reason: `this node is not a proposer of group ${spec.name}` };
    }
    if (
      this.pendingCommands + count > limits.pendingCommands ||
      this.pendingBytes + bytes > limits.pendingBytes
    ) {
      const reason = `${this.pendingCommands} commands of group ${spec.name} are waiting to be ordered`;
      return { code: "overloaded", reason };
    }
    if (lease.holder === 0 && context.now > lease.vacantSince + noCoordinatorMs) {
      const reason = noCoordinator(context, spec.name);
      return { code: "no-quorum", reason };
    }
    return null;
  }

  /**
   * How long a batch may take to be decided: to the coordinator, to the acceptors and back,
   * with their work in between.
   */
  #backOffMs(): Millis {
    const { spec, context } = this.#group;
    return context.limits.resendMs + 2 * context.peers.farthestMs(spec.acceptors);
  }

  #close(): void {
    const count = this.#open.length;
    const bytes = packCommands(this.#open);
    this.#open = [];
    this.#openBytes = 0;
    this.#canWait = true;
    this.#heldUntil = null;
    const batch = { origin: this.#origin, sequence: this.reserve(), count, bytes };
    this.#add(batch, this.#areFollowed, this.#expiresAt + expirySpreadMs);
    this.#areFollowed = true;
  }

  /** A sequence number that no other batch gets. */
  reserve(): number {
    const { id, context: { sequences } } = this.#group;
    const sequence = (sequences.get(id) ?? 0) + 1;
    sequences.set(id, sequence);
    return sequence;
  }

  /** Proposes this group's part of a multi-group batch (see core/multi_group.ts). */
  join(sequence: number, count: number, bytes: Uint8Array): void {
    const batch = { origin: this.#origin, sequence, count, bytes, isMultiGroup: true } as const;
    this.#add(batch, hasCommitVotes(batch), Infinity);
    // A coordinator logs the part only at its timestamp, and releases the held commands then.
    if (this.#group.lease.holder !== this.#group.context.self) this.#heldUntil = null;
  }

  /** Whether this node has proposed the batch, and it takes effect only with a later entry. */
  isFollowed({ origin, sequence }: Batch): boolean {
    return origin === this.#origin && this.#pending.get(sequence)?.isFollowed === true;
  }

  #add(batch: Batch, isFollowed: boolean, expiresAt: Millis): void {
    const { now } = this.#group.context;
    const waitMs = this.#backOffMs();
    const sendAgainAt = now + waitMs;
    this.#pending.set(batch.sequence, { batch, isFollowed, expiresAt, sentIn: 0, sendAgainAt, waitMs });
    this.#count(batch, 1);
    this.#fresh.push(batch);
    this.#resendAt = Math.min(this.#resendAt, sendAgainAt);
  }

  /** `isEntrySoon`: this node coordinates, and will propose another entry within a tick. */
  flush(isEntrySoon = false): void {
    const { now, isStopping } = this.#group.context;
    if (this.#heldUntil !== null && (now >= this.#heldUntil || isStopping)) this.#heldUntil = null;
    if (this.#open.length > 0 && this.#heldUntil === null && !(isEntrySoon && this.#canWait)) this.#close();
    if (this.#fresh.length === 0) return;
    const batches = this.#fresh;
    this.#fresh = [];
    this.#send(batches);
  }

  /** This node coordinates and is about to log an entry, so the commands that wait for one are sent. */
  release(): void {
    if (this.#heldUntil === null) return;
    this.#heldUntil = null;
    this.flush();
  }

  /**
   * A coordinator was found. A new one lacks the batches that the old one had not logged, so they
   * are resent. One that was only briefly silent still has them, and resending would add to the
   * load that may have stalled it.
   */
  coordinatorChanged(): void {
    this.#fresh = [];
    const waitMs = this.#backOffMs();
    const later = this.#group.context.now + waitMs;
    const batches: Batch[] = [];
    for (const pending of this.#pending.values()) {
      const sent = pending.sentIn === this.#group.lease.ballot;
      if (!sent) batches.push(pending.batch);
      // The batch may still have been lost with a link that broke, so it is due again no later
      // than if it were sent now.
      pending.sendAgainAt = sent ? Math.min(pending.sendAgainAt, later) : later;
      pending.waitMs = waitMs;
    }
    if (this.#pending.size > 0) this.#resendAt = Math.min(this.#resendAt, later);
    this.#send(batches);
  }

  wake(): void {
    const { now, limits } = this.#group.context;
    if (now < this.#resendAt) return;
    this.#resendAt = Infinity;
    const most = 16 * this.#backOffMs();
    const batches: Batch[] = [];
    let bytes = 0;
    for (const pending of this.#pending.values()) {
      if (now >= pending.sendAgainAt && bytes < limits.fetchBytes) {
        bytes += pending.batch.bytes.byteLength;
        pending.waitMs = Math.min(pending.waitMs * 2, most);
        pending.sendAgainAt = now + pending.waitMs;
        batches.push(pending.batch);
      }
      this.#resendAt = Math.min(this.#resendAt, Math.max(pending.sendAgainAt, now + limits.resendMs / 4));
    }
    this.#send(batches);
  }

  #send(originals: readonly Batch[]): void {
    const { lease, context } = this.#group;
    if (lease.holder === 0) return;
    const batches = originals.map(({ sequence }) => {
      const pending = this.#pending.get(sequence)!;
      pending.sentIn = lease.ballot;
      return this.#copyOf(pending);
    });
    // Send in chunks: links limit the message size, and a new coordinator may need everything
    // pending.
    for (let from = 0, end = 0, bytes = 0; end < batches.length; from = end, bytes = 0) {
      while (end < batches.length && bytes < context.limits.fetchBytes) {
        bytes += batches[end++]!.bytes.byteLength;
      }
      this.#group.send(batches.slice(from, end));
    }
  }

  /** The original is kept, because an earlier copy may have been logged, and its entry arrives without the payload. */
  #copyOf({ batch, expiresAt }: Pending): Batch {
    if (expiresAt === Infinity) return batch;
    const { spec, context: { now, clock } } = this.#group;
    MARK: mark?.("deadline: a batch has expired at its proposer", now > expiresAt);
    if (now > expiresAt) return voided(batch);
    const deadline = Math.ceil(clock.last + spec.leadMicros + (expiresAt - now + graceMs) * 1_000);
    return {
      origin: batch.origin,
      sequence: batch.sequence,
      count: batch.count,
      bytes: batch.bytes,
      deadline,
    };
  }

  /** A receipt names these batches as decided. */
  ordered(of: Origin, sequences: readonly number[]): void {
    for (const sequence of sequences) this.#remove(of, sequence);
  }

  learned(entry: Entry): void {
    for (const { origin, sequence } of entry.batches) this.#remove(origin, sequence);
    if (this.#pending.size === 0) this.#resendAt = Infinity;
  }

  /** Drops batches that are known to be decided although their entries have not been learned. */
  forget(): void {
    for (const [sequence, { batch }] of this.#pending) {
      if (!this.#group.repeats.has(this.#origin, sequence)) continue;
      this.#pending.delete(sequence);
      this.#count(batch, -1);
    }
  }

  /** Subtracts the size of the original, since the decided batch may be a void one. */
  #remove(of: Origin, sequence: number): void {
    const batch = this.pending(of, sequence);
    if (batch !== null && this.#pending.delete(sequence)) this.#count(batch, -1);
  }

  #count({ bytes, count }: Batch, sign: 1 | -1): void {
    this.#pendingBytes += sign * (bytes.byteLength + batchOverheadBytes);
    this.#pendingCommands += sign * count;
  }

  /** Returns an undecided batch of this proposer, or null. */
  pending(of: Origin, sequence: number): Batch | null {
    return of === this.#origin ? this.#pending.get(sequence)?.batch ?? null : null;
  }
}
