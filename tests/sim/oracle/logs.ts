/**
 * Checks that each instance has one value, forever. It tracks the log of every ballot and each acceptor's durable
 * votes, outside the nodes and across crashes. So it knows that an entry is decided as soon as a quorum has it on disk,
 * before any node does.
 *
 * Oracles: `ballot-log` (I1: one log per ballot), `carried-over` (I5: a decided entry is in the log of every later
 * ballot), `agreement`, `durable-quorum` (no node considers an entry decided before a quorum has it), `late` (nothing
 * is decided at or below a frontier that a node relied on), `stamps` (I3), `slots` (I7).
 */
import type { Entry } from "../../../core/entry.ts";
import { type Epoch, readEpoch } from "../../../core/epoch.ts";
import type { Ballot, GroupId, Instance, NodeId } from "../../../core/ids.ts";
import { describeBallot } from "../../../core/message.ts";
import {
  commandPosition,
  comparePositions,
  formatPosition,
  type Order,
  type Position,
  start as beforeAll,
} from "../../../core/position.ts";
import type { GroupSpec } from "../../../core/topology.ts";
import { formatEntry, printEntry } from "./print.ts";
import { demand } from "./violation.ts";

/** The acceptors of the entries after `instance`. */
interface Voters extends Epoch {
  readonly instance: Instance;
}

interface BallotLog {
  /** The instance of its `start` entry; 0 until it is known. */
  start: Instance;
  /** Entries up to here were decided when the ballot started, which determines its epoch. */
  base: Instance;
  readonly entries: Map<Instance, Entry>;
  /** How far each acceptor has ever durably voted in it. */
  readonly votes: Map<NodeId, Instance>;
  /** Its entries up to here have been compared with what was decided. */
  compared: Instance;
  /** The nodes that have stored or sent any of it. */
  readonly holders: Set<string>;
  /** Its only holder has lost its memory, and no node has stored or sent it since. */
  isLost: boolean;
}

export interface Chosen {
  readonly entry: Entry;
  readonly ballot: Ballot;
}

export class GroupOracle {
  readonly spec: GroupSpec;
  /** Decided entries, instance i at index i − 1. */
  readonly chosen: Chosen[] = [];
  /** The greatest frontier that any node has relied on. Nothing more may be decided at or below it. */
  relied: Position = beforeAll;
  /** For the failure message. */
  #reliedBy = "nobody";
  readonly #order: Order;
  readonly #ballots = new Map<Ballot, BallotLog>();
  readonly #voters: Voters[];
  readonly #onChosen: (group: GroupId, chosen: Chosen) => void;

  constructor(spec: GroupSpec, order: Order, onChosen: (group: GroupId, chosen: Chosen) => void) {
    this.spec = spec;
    this.#order = order;
    this.#onChosen = onChosen;
    this.#voters = [{ instance: 0, number: 0, ...spec.founders ?? spec }];
  }

  /** The acceptors of the next entry. */
  get voters(): Epoch {
    return this.#voters.at(-1)!;
  }

  /** The acceptors of all epochs. Other nodes may still need decided entries from former ones. */
  get allVoters(): readonly Epoch[] {
    return this.#voters;
  }

  /** Number of times that the acceptors have changed. */
  get epochs(): number {
    return this.#voters.length - 1;
  }

  /** The acceptors of a ballot, and the last instance that it can decide. */
  #votersOf({ base }: BallotLog): { readonly voters: Epoch; readonly until: Instance } {
    const index = this.#voters.findLastIndex(({ instance }) => instance <= base);
    return { voters: this.#voters[index]!, until: this.#voters[index + 1]?.instance ?? Infinity };
  }

  get decided(): Instance {
    return this.chosen.length;
  }

  /** A node stores or sends this entry as part of the log of `ballot`. */
  inLog(ballot: Ballot, entry: Entry, who: string): void {
    const log = this.#log(ballot);
    log.holders.add(who);
    log.isLost = false;
    const known = log.entries.get(entry.instance);
    demand(
      known === undefined || printEntry(known) === printEntry(entry),
      "ballot-log",
      () =>
        `${who}: two logs of ballot ${this.#tell(ballot)} differ: ${formatEntry(known)} and ${
          formatEntry(entry)
        }`,
    );
    if (known !== undefined) return;
    log.entries.set(entry.instance, entry);
    this.#checkNeighbour(log, entry, entry.instance - 1, who);
    this.#checkNeighbour(log, entry, entry.instance + 1, who);
    const chosen = this.chosen[entry.instance - 1];
    if (chosen === undefined || chosen.ballot >= ballot || entry.instance > this.#votersOf(log).until) return;
    this.#checkCarried(ballot, entry, chosen, who);
  }

  /** The log of `ballot` begins with its `start` entry at this instance. */
  starts(ballot: Ballot, { start, base }: { start: Instance; base: Instance }, who: string): void {
    const log = this.#log(ballot);
    demand(
      log.start === 0 || log.start === start,
      "ballot-log",
      () => `${who}: ballot ${this.#tell(ballot)} starts at ${log.start} and at ${start}`,
    );
    if (log.start !== 0) return;
    log.start = start;
    log.base = base;
    // Entries decided in an earlier ballot precede the start of every later ballot of the same epoch.
    for (let at = Math.min(this.chosen.length, this.#votersOf(log).until); at >= start; at--) {
      const { ballot: earlier, entry } = this.chosen[at - 1]!;
      demand(
        earlier >= ballot,
        "carried-over",
        () =>
          `${who}: ballot ${this.#tell(ballot)} starts at ${start}, yet ${
            formatEntry(entry)
          } was decided in ${this.#tell(earlier)}`,
      );
    }
  }

  /** The acceptor's disk holds the log of `ballot` up to `upTo`. */
  durable(node: NodeId, ballot: Ballot, upTo: Instance): void {
    if (ballot === 0) return;
    const log = this.#log(ballot);
    const before = log.votes.get(node) ?? 0;
    if (upTo <= before) return;
    log.votes.set(node, upTo);
    const { acceptors, q2 } = this.#votersOf(log).voters;
    const votes = acceptors.map((acceptor) => log.votes.get(acceptor) ?? 0).sort((a, b) => b - a);
    const reached = votes[q2 - 1]!;
    // Votes in a ballot count only once they include its `start` entry.
    if (log.start === 0 || reached < log.start) return;
    // An `epoch` entry among them is the last that the ballot can decide. It may be one of these.
    for (let at = this.chosen.length + 1; at <= Math.min(reached, this.#votersOf(log).until); at++) {
      this.#choose(ballot, log, at);
    }
    const who = `n${node}'s vote in ${this.#tell(ballot)}`;
    const known = Math.min(reached, this.chosen.length, this.#votersOf(log).until);
    for (let at = Math.max(log.compared + 1, log.start); at <= known; at++) {
      const entry = log.entries.get(at);
      if (entry === undefined) continue;
      this.#checkSame(at, entry, who);
      if (at === Math.max(log.compared + 1, log.start)) log.compared = at;
    }
  }

  /**
   * A node has lost its memory. With a phase 1 quorum of one, it may have had a ballot that no other node knows. An earlier
   * ballot can then still decide, which is safe unless that log appears again.
   */
  forgets(who: string): void {
    for (const log of this.#ballots.values()) log.isLost ||= log.holders.size === 1 && log.holders.has(who);
  }

  votedUpTo(node: NodeId, ballot: Ballot): Instance {
    return this.#ballots.get(ballot)?.votes.get(node) ?? 0;
  }

  /** A node reports everything up to `upTo` as decided. */
  believes(who: string, upTo: Instance): void {
    demand(
      upTo <= this.chosen.length,
      "durable-quorum",
      () =>
        `${who} considers ${upTo} of g${this.spec.id} decided; a quorum has it on disk only up to ${this.chosen.length}`,
    );
  }

  /** A node considers this entry decided. */
  decides(who: string, entry: Entry): void {
    this.believes(who, entry.instance);
    this.#checkSame(entry.instance, entry, who);
  }

  /**
   * `who` relies on knowing everything at or below `frontier`, and knows the instances up to `known` (null:
   * this is checked elsewhere). From now on nothing new may be decided there, for any node.
   */
  relies(who: string, frontier: Position, known: Instance | null): void {
    const next = known === null ? undefined : this.chosen[known];
    if (next !== undefined) {
      const first = this.#first(next.entry);
      demand(
        comparePositions(first, frontier) > 0,
        "late",
        () =>
          `${who} relies on knowing all of g${this.spec.id} up to ${formatPosition(frontier)} and lacks ${
            formatEntry(next.entry)
          } at ${formatPosition(first)}`,
      );
    }
    if (comparePositions(frontier, this.relied) <= 0) return;
    this.relied = frontier;
    this.#reliedBy = who;
  }

  #choose(ballot: Ballot, log: BallotLog, instance: Instance): void {
    const entry = log.entries.get(instance);
    demand(
      entry !== undefined,
      "ballot-log",
      () =>
        `g${this.spec.id}: instance ${instance} is decided in ${
          this.#tell(ballot)
        }, whose log nobody has seen there`,
    );
    const chosen = { entry, ballot };
    this.chosen.push(chosen);
    if (entry.kind === "epoch") this.#voters.push({ instance, ...readEpoch(entry.batches[0]!.bytes)! });
    demand(
      comparePositions(this.#first(entry), this.relied) > 0,
      "late",
      () =>
        `g${this.spec.id}: ${formatEntry(entry)} is decided at ${
          formatPosition(this.#first(entry))
        }, at or below ` +
        `${formatPosition(this.relied)} on which ${this.#reliedBy} relied`,
    );
    for (const [later, other] of this.#ballots) {
      if (later <= ballot || other.isLost || instance > this.#votersOf(other).until) continue;
      const there = other.entries.get(instance);
      if (there !== undefined) this.#checkCarried(later, there, chosen, "its log");
      demand(
        other.start === 0 || other.start > instance,
        "carried-over",
        () =>
          `g${this.spec.id}: ballot ${this.#tell(later)} started at ${other.start}, and ${
            formatEntry(entry)
          } was decided in ${this.#tell(ballot)}`,
      );
    }
    this.#onChosen(this.spec.id, chosen);
  }

  #checkSame(instance: Instance, entry: Entry, who: string): void {
    const chosen = this.chosen[instance - 1]!;
    demand(
      printEntry(chosen.entry) === printEntry(entry),
      "agreement",
      () =>
        `${who}: g${this.spec.id}/${instance} is ${formatEntry(entry)}, but ${
          formatEntry(chosen.entry)
        } was decided in ${this.#tell(chosen.ballot)}`,
    );
  }

  #checkCarried(ballot: Ballot, entry: Entry, chosen: Chosen, who: string): void {
    demand(
      printEntry(entry) === printEntry(chosen.entry),
      "carried-over",
      () =>
        `${who}: the log of ${this.#tell(ballot)} has ${formatEntry(entry)} where ${
          formatEntry(chosen.entry)
        } was decided in ${this.#tell(chosen.ballot)}`,
    );
  }

  #checkNeighbour(log: BallotLog, entry: Entry, at: Instance, who: string): void {
    const other = log.entries.get(at);
    if (other === undefined) return;
    const [low, high] = at < entry.instance ? [other, entry] : [entry, other];
    demand(
      high.stamp >= low.stamp + low.count,
      "stamps",
      () => `${who}: timestamps do not increase from ${formatEntry(low)} to ${formatEntry(high)}`,
    );
    demand(
      high.slotBase === low.slotBase + low.slots,
      "slots",
      () => `${who}: slots do not continue from ${formatEntry(low)} to ${formatEntry(high)}`,
    );
  }

  #first(entry: Entry): Position {
    return commandPosition(this.#order, this.spec.id, entry, 0);
  }

  #log(ballot: Ballot): BallotLog {
    let log = this.#ballots.get(ballot);
    if (log === undefined) {
      // Until its start entry is seen, assume the current epoch.
      const base = this.#voters.at(-1)!.instance;
      this.#ballots.set(
        ballot,
        log = {
          start: 0,
          base,
          entries: new Map(),
          votes: new Map(),
          compared: 0,
          holders: new Set(),
          isLost: false,
        },
      );
    }
    return log;
  }

  #tell(ballot: Ballot): string {
    return `g${this.spec.id} ${describeBallot(ballot)}`;
  }
}
