/**
 * Tracks the epochs of a group and carries out the change from one to the next. core/epoch.ts has
 * the rules.
 */
import { type Batch, type Entry, type EntryKind, packCommands } from "../entry.ts";
import { type BegunEpoch, type Epoch, epochOf, type EpochStart, packEpoch } from "../epoch.ts";
import { type Ballot, ballot, ballotRound, type Instance, type NodeId, origin } from "../ids.ts";
import { mark } from "../mark.ts";
import { endOf, type Position, start as beforeAll } from "../position.ts";
import type { GroupSpec } from "../topology.ts";
import type { Group } from "./group.ts";

/** Checkpoints fall within the last few epochs. */
const begunMax = 8;

const founding: EpochStart = { instance: 0, ballot: 0 };

export class Epochs {
  readonly #group: Group;
  /** Logged in one record with the next forced epoch, so that no crash can separate them. */
  #forcedCommands: readonly Uint8Array[] = [];
  /** The group as the topology specifies it. */
  #given: GroupSpec;
  /** The most recent epochs, ascending. Empty during the first epoch. */
  #begun: BegunEpoch[] = [];
  /** The number of the restored epoch. Earlier ones are unknown. */
  #restored = 0;

  constructor(group: Group, given: GroupSpec) {
    this.#group = group;
    this.#given = given;
  }

  /** The entry that the present epoch began with. */
  get start(): EpochStart {
    return this.#begun.at(-1) ?? founding;
  }

  /** Where the last epoch ended: nothing at or before this position was decided by the present acceptors. */
  get end(): Position {
    const epoch = this.#begun.at(-1);
    return epoch === undefined ? beforeAll : endOf(this.#group.context.topology.order, this.#group.id, epoch);
  }

  get number(): number {
    return this.#begun.at(-1)?.number ?? 0;
  }

  /** Whether the present acceptors have decided an entry, so that a quorum of them has the earlier epochs' log. */
  get isSettled(): boolean {
    return this.#begun.length === 0 || this.#group.log.decided > this.start.instance;
  }

  /** The epoch that the coordinator should propose; null if it has begun. */
  get wanted(): Epoch | null {
    const { epoch } = this.#given;
    return epoch !== undefined && epoch.number > this.number ? epoch : null;
  }

  /** The acceptors of the first epoch. */
  get founders(): readonly NodeId[] {
    return (this.#given.founders ?? this.#given).acceptors;
  }

  /** This node's incarnation as named by the current epoch; null if it names none. */
  get ownIncarnation(): number | null {
    return this.incarnationOf(this.#group.context.self);
  }

  incarnationOf(node: NodeId): number | null {
    const epoch = this.#begun.at(-1) ?? this.#given.founders;
    const index = epoch?.acceptors.indexOf(node) ?? -1;
    return index === -1 ? null : epoch!.lives?.[index] ?? null;
  }

  /** The group as the topology specifies it, but with the acceptors of the current epoch. */
  get spec(): GroupSpec {
    const { acceptors, q1, q2 } = this.#begun.at(-1) ?? this.#given.founders ?? this.#given;
    const members = [...new Set([...this.#given.members, ...acceptors])];
    return { ...this.#given, acceptors, q1, q2, members };
  }

  /** Applies a changed topology. */
  configure(given: GroupSpec): void {
    this.#given = given;
    this.#group.adopt(this.spec);
  }

  /** The epoch of the entries after `instance`; undefined for the first epoch. */
  at(instance: Instance): BegunEpoch | undefined {
    return this.#begun.findLast((epoch) => epoch.instance <= instance);
  }

  /** Whether this log is known to have no epoch with this number. */
  lacks(number: number): boolean {
    const oldest = this.#begun.at(-begunMax)?.number ?? this.#restored;
    return number > oldest && this.#begun.every((epoch) => epoch.number !== number);
  }

  /** Whether the entry of one of the recent epochs has this ballot. */
  hasBegunIn(ballot: Ballot): boolean {
    return this.#begun.some((epoch) => epoch.ballot === ballot);
  }

  /** Resumes in the epoch of a checkpoint or a base record. */
  restore(epoch: BegunEpoch | undefined): void {
    const { frontier, rejoining, election, coordinator, node, id, hasStarted } = this.#group;
    const before = this.start.instance;
    this.#begun = epoch === undefined ? [] : [epoch];
    this.#restored = this.number;
    if (this.start.instance === before) return;
    this.#group.adopt(this.spec);
    frontier.enterEpoch();
    if (!hasStarted) return;
    rejoining.enter();
    // A ballot of the old acceptors may be higher than any of the new ones, and would keep this node from following them.
    if (coordinator.ballot === 0) election.enter(0);
    node.epochBegan(id);
  }

  /** Whether a ballot that began after `base` belongs to an epoch that is over. */
  isOver(base: Instance): boolean {
    return base < this.start.instance;
  }

  /**
   * Whether a candidate campaigns in the current epoch. A candidate of the next epoch proves that
   * the entry which begins it is decided, so this node learns that too.
   */
  admits({ instance, ballot }: EpochStart = founding): boolean {
    const { log } = this.#group;
    if (instance > this.start.instance && log.ballotAt(instance) === ballot) this.#group.advance(instance);
    return instance === this.start.instance && ballot === this.start.ballot;
  }

  /** An `epoch` entry is decided: the new acceptors vote on what follows. */
  enter(entry: Entry): void {
    const { log, acceptor, frontier, rejoining, election, coordinator, node, hasStarted } = this.#group;
    const led: Ballot = coordinator.ballot;
    this.#begun = [...this.#begun, epochOf(entry)].slice(-begunMax);
    this.#group.adopt(this.spec);
    const isCut = log.last > log.decided;
    // A restart may replay this entry with the log of a later epoch, for which this node has voted.
    if (hasStarted || this.isOver(log.base)) log.endBallot();
    if (isCut && hasStarted) this.#recordCut();
    acceptor.endBallot(entry.instance);
    frontier.enterEpoch();
    if (!hasStarted) return;
    coordinator.stop();
    rejoining.enter();
    election.enter(led);
    node.epochBegan(this.#group.id);
  }

  /** Forces an epoch once the read leases have run out. */
  requestForce(commands: readonly Uint8Array[]): void {
    this.#forcedCommands = commands;
    this.#group.readLeases.force();
  }

  /**
   * Begins an epoch with this node as the only acceptor. Its whole log becomes decided; anything
   * that a quorum acknowledged and this node lacks is lost.
   */
  force(): void {
    MARK: mark?.("recovery: an epoch is forced");
    const { log, acceptor, clock, context, proposer } = this.#group;
    const { self, incarnation } = context;
    const number = Math.max(this.number, this.#given.epoch?.number ?? 0, this.#given.abandonedEpoch ?? 0) + 1;
    const round = ballotRound(acceptor.promised) + 1;
    const own = ballot(round + 1, self);
    const bytes = packEpoch({ number, acceptors: [self], q1: 1, q2: 1, lives: [incarnation] });
    // Probes tell histories apart by their `start` entries. Without this one, a node with a few more entries could append the
    // new log to them unnoticed. Its ballot differs from the epoch's, by which forced.ts recognizes that.
    const start: Entry = {
      instance: log.last + 1,
      ballot: ballot(round, self),
      stamp: clock.stamp(1),
      count: 1,
      slotBase: log.slots,
      slots: 0,
      kind: "start",
      batches: [],
    };
    const added = [start];
    const add = (kind: EntryKind, batch: Omit<Batch, "count">): void =>
      void added.push({
        instance: log.last + 1 + added.length,
        ballot: own,
        stamp: clock.stamp(1),
        count: 1,
        slotBase: added.reduce((sum, { slots }) => sum + slots, log.slots),
        slots: 1,
        kind,
        batches: [{ ...batch, count: 1 }],
      });
    for (const command of this.#forcedCommands) {
      const bytes = packCommands([command]);
      add("batch", { origin: origin(self, incarnation), sequence: proposer.reserve(), bytes });
    }
    add("epoch", { origin: 0, sequence: number, bytes });
    const undecided = log.suffix.filter(({ instance }) => instance > log.decided);
    acceptor.learn(own, log.decided, [...undecided, ...added]);
  }

  /** Records the truncation, because the journal still has the dropped entries. */
  #recordCut(): void {
    const { context, acceptor, log, id } = this.#group;
    const { promised } = acceptor;
    context.out.record({ kind: "learn", group: id, promised, above: log.decided, entries: [] });
  }
}
