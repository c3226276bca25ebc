/**
 * Compares the messages that each node sends with its disk, and with its earlier messages.
 *
 * Oracles: `vote-before-disk`, `promise-before-disk` (no message depends on a record that is not durable),
 * `borrowed-vote` (a ring forwards only votes that were cast), `clock-promise` (I6: a phase-1 reply carries at least
 * every clock stated before), `coordinator-clock` (a coordinator assigns timestamps above the clock it stated),
 * `abstains` (a recovering node does not vote), `ballots` (I2), `retreat` (I4 and promises never regress, even across
 * restarts).
 */
import type { Effects, Envelope } from "../../../core/effects.ts";
import type { Ballot, GroupId, Instance, NodeId, Stamp } from "../../../core/ids.ts";
import {
  type Accept,
  describe,
  describeBallot,
  type Heartbeat,
  type Message,
  type Promise1,
  type Vote,
} from "../../../core/message.ts";
import type { GroupView } from "../../../core/view.ts";
import type { JournalState } from "../journal_state.ts";
import type { GroupOracle } from "./logs.ts";
import { formatEntry } from "./print.ts";
import { demand } from "./violation.ts";

interface GroupClaims {
  /** The highest promise of this incarnation. */
  promised: Ballot;
  decided: Instance;
  voting: boolean;
  /** As of the last view of this incarnation; Infinity before the first. */
  epoch: number;
  /** The greatest clock value stated by any incarnation. A diskless node resets it. */
  clock: Stamp;
  readonly votes: Map<Ballot, Instance>;
  /** Ballots in which this incarnation was allowed to vote. A vote may be sent after an epoch has ended that right. */
  readonly rights: Set<Ballot>;
  /** Per ballot coordinated: clocks stated and the last instance proposed. */
  readonly coordinated: Map<Ballot, { clock: Stamp; last: Instance }>;
}

export class NodeClaims {
  readonly #node: NodeId;
  readonly #groups: ReadonlyMap<GroupId, GroupOracle>;
  readonly #remembers: boolean;
  readonly #claims = new Map<GroupId, GroupClaims>();

  constructor(node: NodeId, groups: ReadonlyMap<GroupId, GroupOracle>, remembers: boolean) {
    this.#node = node;
    this.#groups = groups;
    this.#remembers = remembers;
  }

  /** Records became durable: the node may now acknowledge the log of `ballot` up to `upTo`. */
  durable(group: GroupId, ballot: Ballot, upTo: Instance): void {
    if (ballot === 0) return;
    const { votes } = this.#claimsOf(group);
    if (upTo > (votes.get(ballot) ?? 0)) votes.set(ballot, upTo);
  }

  /** Whether the node's entries of this ballot count as votes, according to its views. */
  mayVote(group: GroupId, ballot: Ballot): boolean {
    const { voting, rights } = this.#claimsOf(group);
    return voting || rights.has(ballot);
  }

  restarted(): void {
    for (const [group, claims] of this.#claims) {
      claims.promised = 0;
      claims.decided = 0;
      claims.voting = this.#remembers;
      claims.epoch = Infinity;
      claims.rights.clear();
      if (!this.#remembers) this.#claims.delete(group);
    }
  }

  /**
   * Checks the messages of a tick against those of earlier ticks. Within a tick, messages that wait for the disk are
   * not ordered relative to the others.
   */
  says(effects: Effects): void {
    for (const envelope of [...effects.send, ...effects.sendAfterPersist]) this.#before(envelope.message);
    for (const envelope of [...effects.send, ...effects.sendAfterPersist]) this.#note(envelope.message);
  }

  /** Called when the message is actually sent. */
  leaves({ message }: Envelope, disk: JournalState): void {
    switch (message.kind) {
      case "vote":
        return this.#voteLeaves(message);
      case "promise": {
        const promised = disk.groups.get(message.group)?.promised ?? 0;
        demand(
          !message.granted || message.preVote || promised >= message.ballot,
          "promise-before-disk",
          () =>
            `n${this.#node} sends ${describe(message)}; its disk knows of a promise to ${
              describeBallot(promised)
            }`,
        );
        return;
      }
      case "heartbeat":
        for (const beat of message.beats) {
          if (!beat.voting) continue;
          this.#durablyVoted(beat.group, beat.logBallot, beat.voted, message);
        }
        return;
      default:
        return;
    }
  }

  /** Checks the node's view of a group after a step. */
  shows(view: GroupView): void {
    const who = `n${this.#node} g${view.group}`;
    const claims = this.#claimsOf(view.group);
    demand(
      view.promised >= view.logBallot,
      "ballots",
      () =>
        `${who} holds the log of ${describeBallot(view.logBallot)} and promised only ${
          describeBallot(view.promised)
        } (I2)`,
    );
    demand(
      view.promised >= claims.promised,
      "retreat",
      () => `${who} promised ${describeBallot(claims.promised)} and now ${describeBallot(view.promised)}`,
    );
    demand(
      view.decided >= claims.decided,
      "retreat",
      () => `${who} regressed from decided ${claims.decided} to ${view.decided} (I4)`,
    );
    demand(
      view.decided <= view.last,
      "retreat",
      () => `${who} considers ${view.decided} decided, but its log ends at ${view.last} (I4)`,
    );
    demand(
      view.voted <= view.last,
      "retreat",
      () => `${who} voted up to ${view.voted} and its log ends at ${view.last}`,
    );
    claims.promised = view.promised;
    claims.decided = view.decided;
    // In one step, a voter can install a ballot's log, vote for it, and so decide the epoch that ends its right.
    if (claims.voting && !view.voting && view.epoch > claims.epoch) claims.rights.add(view.promised);
    if (view.voting) claims.rights.add(view.logBallot);
    claims.voting = view.voting;
    claims.epoch = view.epoch;
  }

  #voteLeaves(message: Vote): void {
    for (const vote of message.votes) {
      if (vote.node === this.#node) {
        demand(
          this.mayVote(message.group, message.ballot),
          "abstains",
          () => `n${this.#node} sends ${describe(message)} and has no right to vote yet`,
        );
        this.#durablyVoted(message.group, message.ballot, vote.upTo, message);
      } else {
        const given = this.#groups.get(message.group)!.votedUpTo(vote.node, message.ballot);
        demand(
          vote.upTo <= given,
          "borrowed-vote",
          () => `n${this.#node} sends ${describe(message)}; n${vote.node} durably voted only up to ${given}`,
        );
      }
    }
  }

  #durablyVoted(group: GroupId, ballot: Ballot, upTo: Instance, message: Message): void {
    if (ballot === 0 || upTo === 0) return;
    const durable = this.#claimsOf(group).votes.get(ballot) ?? 0;
    demand(
      upTo <= durable,
      "vote-before-disk",
      () =>
        `n${this.#node} sends ${describe(message)}; its disk holds ballot ${
          describeBallot(ballot)
        } of g${group} up to ${durable}`,
    );
  }

  #before(message: Message): void {
    if (message.kind === "promise") return this.#promises(message);
    if (message.kind === "accept") return this.#proposes(message);
  }

  #promises(message: Promise1): void {
    if (!message.granted || message.preVote) return;
    const { clock } = this.#claimsOf(message.group);
    demand(
      message.clock >= clock,
      "clock-promise",
      () =>
        `n${this.#node} sends ${
          describe(message)
        } with clock ${message.clock}, having stated ${clock} before (I6)`,
    );
  }

  #proposes(message: Accept): void {
    const { entry, ballot, group } = message;
    if (entry.ballot !== ballot) return;
    const told = this.#claimsOf(group).coordinated.get(ballot);
    if (told === undefined || entry.instance <= told.last) return;
    demand(
      entry.stamp > told.clock,
      "coordinator-clock",
      () =>
        `n${this.#node} proposes ${
          formatEntry(entry)
        } in g${group}, having stated that whatever follows ${told.last} is stamped above ${told.clock}`,
    );
  }

  #note(message: Message): void {
    switch (message.kind) {
      case "promise":
        if (message.granted && !message.preVote) this.#stated(message.group, message.clock);
        return;
      case "vote":
        for (const vote of message.votes) {
          if (vote.node === this.#node) this.#stated(message.group, vote.clock);
        }
        return;
      case "accept":
        // Other nodes forward this message along a ring. It binds only the coordinator.
        if (message.ballot % 65_536 === this.#node) {
          this.#coordinates(message.group, message.ballot, message.entry.instance, message.clock);
        }
        return;
      case "heartbeat":
        return this.#noteBeats(message);
      default:
        return;
    }
  }

  #noteBeats(message: Heartbeat): void {
    for (const beat of message.beats) {
      this.#stated(beat.group, beat.clock);
      if (beat.coordinates !== 0) this.#coordinates(beat.group, beat.coordinates, beat.last, beat.clock);
    }
  }

  #stated(group: GroupId, clock: Stamp): void {
    const claims = this.#claimsOf(group);
    if (clock > claims.clock) claims.clock = clock;
  }

  #coordinates(group: GroupId, ballot: Ballot, last: Instance, clock: Stamp): void {
    const { coordinated } = this.#claimsOf(group);
    const told = coordinated.get(ballot);
    if (told === undefined) {
      coordinated.set(ballot, { clock, last });
      return;
    }
    told.last = Math.max(told.last, last);
    told.clock = Math.max(told.clock, clock);
  }

  #claimsOf(group: GroupId): GroupClaims {
    let claims = this.#claims.get(group);
    if (claims === undefined) {
      this.#claims.set(
        group,
        claims = {
          promised: 0,
          decided: 0,
          voting: this.#remembers,
          epoch: Infinity,
          clock: 0,
          votes: new Map(),
          coordinated: new Map(),
          rights: new Set(),
        },
      );
    }
    return claims;
  }
}
