/**
 * Feeds inputs to the core and executes its effects, without making decisions of its own. All inputs of one event
 * loop tick are stepped together and drained once, which yields one journal append and one frame per peer.
 */
import type {
  BlockedSubscription,
  Confirmation,
  Contest,
  Delivery,
  Effects,
  Envelope,
  Input,
  JournalRecord,
  LogEnd,
  Lost,
  Miss,
  ReadRequest,
  Refusal,
} from "../../../core/effects.ts";
import type { Departure } from "../../../core/hosting.ts";
import type { GroupId, Lsn, Micros, Millis, NodeId, Stamp } from "../../../core/ids.ts";
import type { Timing } from "../../../core/group/parts.ts";
import type { Undelivered } from "../../../core/group/read_leases/holding.ts";
import type { CoreNode } from "../../../core/node.ts";
import type { Outage } from "../../../core/outage.ts";
import type { LogProgress } from "../../../core/persistence.ts";
import type { Leap, Times } from "../../../core/timekeeper.ts";
import type { NodeView, Trust } from "../../../core/view.ts";
import { mustSync } from "../../../services/machines/must_sync.ts";
import type { Journal } from "../../storage/journal/journal.ts";
import type { Clock } from "../../runtime.ts";
import { SyncHolds } from "./sync_holds.ts";

/** The consumers of effects. They are called from a tick, never inside `submit`. */
export interface Outlets {
  send(envelope: Envelope): void;
  deliver(delivery: Delivery): void;
  refuse(refusal: Refusal): void;
  miss(miss: Miss): void;
  confirm(confirmation: Confirmation): void;
  /** The subscription has ended, because the log that it needs next has been trimmed. */
  lose(lost: Lost): void;
  /** The subscription is blocked until other nodes report an outcome. */
  blocked(blocked: BlockedSubscription): void;
  /**
   * This node needs a checkpoint to make progress in the group. Repeated until it has one. `isInvalid` is set once:
   * its own checkpoints are unusable, because they have diverged from what the quorum decided.
   */
  behind(group: GroupId, isInvalid: boolean): void;
  contest?(contest: Contest): void;
  /** Proposals up to this ticket have been stepped. Those not yet rejected will not be. */
  proposed(ticket: number): void;
  /** Whether deliveries would add to data that already waits for the disk. Entries are not read back meanwhile. */
  isBacklogged?(): boolean;
  /** How much more may be queued for the journal. */
  roomBytes?(): number;
  /** The node has stopped after an invariant violation or a disk failure. This is the last call. */
  crash(error: Error): void;
}

/** Maximum inputs per tick. The rest wait for the next tick, so that other work is not starved. */
const tickInputsMax = 2_048;

const backlogPollMs: Millis = 10;
const roomPollMs: Millis = 100;

interface Held {
  readonly lsn: Lsn;
  readonly envelopes: readonly Envelope[];
  readonly onWritten?: () => void;
}

export class Host {
  /** Called when the steady time has leapt, before anything with a later timestamp is delivered. */
  onLeap: (leap: Leap) => void = () => {};
  /** The journal reports records as done before they are synced. */
  readonly isAsync: boolean;
  #leaps: readonly Leap[] = [];
  readonly #core: CoreNode;
  readonly #journal: Journal;
  readonly #clock: Clock;
  readonly #outlets: Outlets;
  #inbox: Input[] = [];
  readonly #beforeTick: (() => void)[] = [];
  #scheduled = false;
  #stopped = false;
  /** The core counts the deliveries of this tick as done, but their subscribers may not have them yet. */
  #isDelivering = false;
  #tickMs: Millis | null = null;
  /** Records handed to the journal, and those known to be durable. */
  #handed: Lsn = 0;
  #durable: Lsn = 0;
  /** Messages that wait for their records to become durable, oldest first. */
  readonly #held: Held[] = [];
  readonly #syncHolds = new SyncHolds();
  #view: NodeView | null = null;
  #wakeAt: Millis = Infinity;
  #cancelWake: () => void = () => {};
  readonly #onTick = (): void => this.#guard(() => this.#tick());
  readonly #onWake = (): void => {
    this.#wakeAt = Infinity;
    this.submit({ kind: "wake" });
  };

  /** `core` has been restored from its records, and has not been stepped yet. */
  constructor(
    options: {
      readonly core: CoreNode;
      readonly journal: Journal;
      readonly clock: Clock;
      readonly outlets: Outlets;
      readonly isAsync?: boolean;
    },
  ) {
    this.isAsync = options.isAsync ?? false;
    this.#core = options.core;
    this.#journal = options.journal;
    this.#clock = options.clock;
    this.#outlets = options.outlets;
  }

  /** Queues an input for the next tick. */
  submit(input: Input): void {
    if (this.#stopped) return;
    this.#inbox.push(input);
    this.#schedule();
  }

  /** Calls back at the start of the next tick, which steps what the callback submits. */
  beforeTick(callback: () => void): void {
    if (this.#stopped) return;
    this.#beforeTick.push(callback);
    this.#schedule();
  }

  /** Writes the node's current state to the journal, so that recovery starts there. Call this between ticks. */
  rebase(): void {
    this.#guard(() => {
      this.#journal.rebase(this.#core.bases(), (error) => {
        if (error !== null) this.crash(error);
      });
    });
  }

  /** Makes the decided entries durable, with the fact that they are decided. Call this between ticks. */
  syncDecided(): Promise<void> {
    const hints = this.#stopped ? [] : this.#core.decidedHints();
    // The journal reports a failure itself.
    if (hints.length > 0) this.#journal.append(hints, () => {});
    return this.#journal.sync();
  }

  /** Like `syncDecided`, but waits for a full disk too. It never calls back if the node stops first. */
  sync(done: () => void): void {
    this.beforeTick(() => {
      const hints = this.#core.decidedHints();
      const written = (): void => this.#afterSync(done);
      // After a failed write, the sync fails too.
      if (hints.length > 0) this.#journal.append(hints, written);
      else if (this.#durable === this.#handed) written();
      else this.#held.push({ lsn: this.#handed, envelopes: [], onWritten: written });
    });
  }

  progress(group: GroupId): LogProgress | null {
    return this.#core.persistence.progress(group);
  }

  takeDepartures(): Departure[] {
    return this.#core.takeDepartures();
  }

  decidedEnds(groups: readonly GroupId[]): LogEnd[] {
    return this.#core.decidedEnds(groups);
  }

  contradicts(end: LogEnd): boolean {
    return this.#core.contradicts(end);
  }

  get stopped(): boolean {
    return this.#stopped;
  }

  /** Records handed to the journal so far, and how many of them are durable. */
  get records(): { readonly handed: Lsn; readonly durable: Lsn } {
    return { handed: this.#handed, durable: this.#durable };
  }

  /** Returns the same object until the next tick, because nothing changes in between. */
  view(): NodeView {
    return this.#view ??= this.#core.view();
  }

  lagging(): ReadonlySet<GroupId> {
    return this.#core.lagging();
  }

  trustIn(group: GroupId): Trust {
    return this.#core.trustIn(group);
  }

  underLease(subscription: number): Undelivered | null {
    return this.#stopped || this.#isDelivering
      ? null
      : this.#core.underLease(subscription, this.#clock.now());
  }

  coordinatorOf(group: GroupId): NodeId {
    return this.#core.coordinatorOf(group);
  }

  outage(group: GroupId): Outage | null {
    return this.#core.outage(group);
  }

  clock(): { readonly mono: Millis; readonly stamp: Stamp } {
    const now = this.#clock.now();
    return { mono: now.mono, stamp: this.#core.clock(now) };
  }

  /** Null between ticks. */
  get tickMs(): Millis | null {
    return this.#stopped ? null : this.#tickMs;
  }

  get delivered(): Stamp {
    return this.#core.delivered;
  }

  get times(): Times {
    return this.#core.times;
  }

  /** The steady time now, rather than at the last step. */
  steady(): Micros {
    this.clock();
    return this.times.steady;
  }

  timing(group: GroupId): Timing | null {
    return this.#core.timing(group, this.#clock.now());
  }

  /** Stops stepping inputs and executing effects. */
  stop(): void {
    this.#stopped = true;
    this.#inbox = [];
    this.#held.length = 0;
    this.#cancelWake();
  }

  /** Stops the node because of an error outside a tick. */
  crash(error: Error): void {
    if (this.#stopped) return;
    this.stop();
    this.#outlets.crash(error);
  }

  #schedule(): void {
    if (this.#scheduled) return;
    this.#scheduled = true;
    this.#clock.soon(this.#onTick);
  }

  #tick(): void {
    if (this.#stopped) return;
    while (this.#beforeTick.length > 0) this.#beforeTick.shift()!();
    this.#scheduled = false;
    const inputs = this.#inbox.length > tickInputsMax ? this.#inbox.splice(0, this.#due()) : this.#inbox;
    if (inputs === this.#inbox) this.#inbox = [];
    else this.#schedule();
    const roomBytes = this.#outlets.roomBytes?.() ?? Infinity;
    const ticket = this.#step(inputs, roomBytes);
    const effects = this.#core.drain();
    this.#view = null;
    this.#isDelivering = true;
    this.#send(effects.send);
    this.#persist(effects);
    for (const request of effects.reads) this.#read(request);
    if (this.times.leaps !== this.#leaps) this.#reportLeaps();
    for (const delivery of effects.deliveries) this.#outlets.deliver(delivery);
    this.#isDelivering = false;
    for (const refusal of effects.refusals) this.#outlets.refuse(refusal);
    for (const miss of effects.misses) this.#outlets.miss(miss);
    for (const confirmation of effects.confirmations) this.#outlets.confirm(confirmation);
    for (const { group, upTo } of effects.trims) this.#journal.trim(group, upTo);
    for (const lost of effects.lost) this.#outlets.lose(lost);
    for (const blocked of effects.blocked) this.#outlets.blocked(blocked);
    for (const group of effects.behind) this.#outlets.behind(group, effects.diverged.includes(group));
    if (ticket > 0) this.#outlets.proposed(ticket);
    this.#tickMs = null;
    // No input follows the records that the core has not asked for.
    this.#wake(
      roomBytes > 0 ? effects.wakeAt : Math.min(effects.wakeAt, this.#clock.now().mono + roomPollMs),
    );
    if (effects.contest) this.#outlets.contest?.(effects.contest);
  }

  #reportLeaps(): void {
    const known = this.#leaps;
    this.#leaps = this.times.leaps;
    for (const leap of this.#leaps) if (!known.includes(leap)) this.onLeap(leap);
  }

  /**
   * Returns how many inputs this tick steps. An input that resumes a replica is never deferred: until the core sees
   * it, the other replicas pass the barriers of multi-group commands without it, and would find its state at an
   * earlier position.
   */
  #due(): number {
    const last = this.#inbox.findLastIndex((input) =>
      input.kind === "subscribe" && input.usesBarrier === true
    );
    return Math.max(tickInputsMax, last + 1);
  }

  /** Returns the last ticket among the inputs, or 0 if there is none. */
  #step(inputs: readonly Input[], roomBytes: number): number {
    const now = this.#clock.now();
    this.#tickMs = now.mono;
    if (this.#outlets.roomBytes) this.#core.step({ kind: "room", bytes: roomBytes }, now);
    let ticket = 0;
    for (const input of inputs) {
      if (input.kind === "propose" || input.kind === "attempt") ticket = input.ticket;
      this.#core.step(input, now);
    }
    return ticket;
  }

  #persist({ records, sendAfterPersist }: Effects): void {
    if (sendAfterPersist.length > 0) this.#hold(records.length, sendAfterPersist);
    if (records.length > 0) {
      const needsSync = this.isAsync && this.#holdForSync(records);
      const upTo = this.#handed += records.length;
      this.#journal.append(records, (error) => {
        // A failed sync is not retried, because the contents of the disk are unknown.
        if (error !== null) return this.crash(error);
        this.#guard(() => {
          this.#durable = upTo;
          this.#release();
          this.#reportPersisted();
          if (needsSync) this.#afterSync(() => this.#onSynced(upTo));
        });
      });
    }
    this.#release();
  }

  /** Returns whether some of these records, which are about to be appended, must be synced even under `async`. */
  #holdForSync(records: readonly JournalRecord[]): boolean {
    let needsSync = false;
    for (const record of records) {
      const group = this.#core.persistence.awaitingSync(record, mustSync);
      if (group === null) continue;
      this.#syncHolds.add(group, this.#handed);
      needsSync = true;
    }
    return needsSync;
  }

  #afterSync(done: () => void): void {
    this.#journal.syncWritten().then(() => this.#guard(done), (error: Error) => this.crash(error));
  }

  #onSynced(upTo: Lsn): void {
    this.#send(this.#syncHolds.release(upTo));
    this.#reportPersisted();
  }

  #reportPersisted(): void {
    const upTo = this.#durable;
    if (this.#syncHolds.isEmpty) this.submit({ kind: "persisted", upTo });
    else this.submit({ kind: "persisted", upTo, except: this.#syncHolds.limits(upTo) });
  }

  #hold(records: number, envelopes: readonly Envelope[]): void {
    this.#held.push({ lsn: this.#handed + records, envelopes });
  }

  /** A message waits for every record handed over before it, also those of earlier turns. */
  #release(): void {
    let released = 0;
    while (released < this.#held.length && this.#held[released]!.lsn <= this.#durable) {
      const { lsn, envelopes, onWritten } = this.#held[released++]!;
      const holds = this.#syncHolds;
      this.#send(holds.isEmpty ? envelopes : envelopes.filter((envelope) => !holds.keeps(envelope, lsn)));
      onWritten?.();
    }
    if (released > 0) this.#held.splice(0, released);
  }

  #send(envelopes: readonly Envelope[]): void {
    for (const envelope of envelopes) this.#outlets.send(envelope);
  }

  #read(wanted: ReadRequest): void {
    if (this.#outlets.isBacklogged?.() === true) {
      this.#clock.wakeAt(this.#clock.now().mono + backlogPollMs, () => this.#guard(() => this.#read(wanted)));
      return;
    }
    const { request, group, from, to, bytesMax } = wanted;
    this.#journal.read(group, from, to, bytesMax).then(
      (entries) => this.submit({ kind: "read", request, entries }),
      (error: Error) => this.crash(error),
    );
  }

  #wake(at: Millis): void {
    if (at === this.#wakeAt) return;
    const cancel = this.#cancelWake;
    this.#wakeAt = at;
    // Set the new alarm before cancelling the old one, so that the clock can keep its timer.
    this.#cancelWake = this.#clock.wakeAt(at, this.#onWake);
    cancel();
  }

  /** Stops the node on the first invariant violation, so that the error cannot spread. */
  #guard(action: () => void): void {
    if (this.#stopped) return;
    try {
      action();
    } catch (error) {
      this.crash(error instanceof Error ? error : new Error(String(error)));
    }
  }
}
