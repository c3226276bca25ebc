/**
 * Keeps an entry undecided until every holder of a read lease has it (R22). Deliveries, frontiers, receipts, checkpoints and
 * what peers are told all follow the decided prefix, so none of them can show a write of which a holder is unaware.
 */
import { assert } from "../../assert.ts";
import type { Ballot, Instance, NodeId, Origin } from "../../ids.ts";
import { mark } from "../../mark.ts";
import type { Acknowledged, Decided, Lapsed, Marked, Promise1 } from "../../message.ts";
import { reachedByQuorum } from "../../quorum.ts";
import { type Holder, names } from "../../roster.ts";
import type { Group } from "../group.ts";

export class Gate {
  readonly #group: Group;
  /** The newest report of each holder, and of each acceptor. */
  readonly #marked = new Map<Origin, Acknowledged>();
  readonly #lapsed = new Map<NodeId, Acknowledged>();
  /** The ballot that this node coordinated at the last flush, or 0, and its decided prefix then. */
  #announcedIn: Ballot = 0;
  #announced: Instance = 0;

  constructor(group: Group) {
    this.#group = group;
  }

  onMarked({ holder, ballot, upTo }: Marked): void {
    this.#note(this.#marked, holder, { ballot, upTo });
  }

  onLapsed(from: NodeId, { ballot, upTo }: Lapsed): void {
    this.#note(this.#lapsed, from, { ballot, upTo });
  }

  onDecided({ ballot, upTo, entryBallot }: Decided): void {
    const { log, acceptor } = this.#group;
    if (upTo <= log.decided || ballot !== log.ballot && log.ballotAt(upTo) !== entryBallot) return;
    acceptor.conclude(ballot);
    this.#group.advance(upTo);
  }

  /** A candidate gets no reports from holders, so it is usually behind. It would fetch entries that it has, while writes wait. */
  onPromise({ granted, preVote, promised, logBallot, decided }: Promise1): void {
    const { log, acceptor } = this.#group;
    if (!granted || preVote || decided <= log.decided || log.rosters.areEmptyFrom(log.decided)) return;
    if (logBallot === 0 || logBallot !== log.ballot) return;
    MARK: mark?.("read lease: a candidate learns decisions from a promise");
    acceptor.conclude(promised);
    this.#group.advance(decided);
  }

  #note(reports: Map<number, Acknowledged>, of: number, report: Acknowledged): void {
    const known = reports.get(of);
    if (known && (known.ballot - report.ballot || known.upTo - report.upTo) >= 0) return;
    reports.set(of, report);
    this.#group.learner.count();
    this.#group.advance();
  }

  /** How far the holder has this node's log. */
  markedBy({ origin }: Holder): Instance {
    return this.#inBallot(this.#marked.get(origin));
  }

  /** In another ballot, the same instance may be another entry. */
  #inBallot(report: Acknowledged | undefined): Instance {
    return report?.ballot === this.#group.log.ballot ? report.upTo : 0;
  }

  /** How far the log is decided, if a quorum has voted up to `voted`. */
  limit(voted: Instance): Instance {
    const { log, log: { rosters }, spec } = this.#group;
    if (voted <= log.decided || rosters.areEmptyFrom(log.decided)) return voted;
    const lapses = spec.acceptors.map((node) => this.#inBallot(this.#lapsed.get(node)));
    const lapsed = reachedByQuorum(lapses, spec.q2, 0);
    const changes = rosters.from(log.decided);
    assert(changes[0]!.instance <= log.decided, "Cannot decide: the holders of read leases are not known");
    let limit = voted;
    changes.forEach(({ instance, roster }, index) => {
      // A roster applies up to and including the entry that replaces it.
      const end = changes[index + 1]?.instance ?? Infinity;
      for (const holder of roster) {
        const hasLapsed = holder.since <= lapsed && !names(rosters.at(lapsed), holder);
        const marked = this.markedBy(holder);
        MARK: mark?.("read lease: a write passes a lapsed holder", marked < end && hasLapsed);
        if (marked < end && !hasLapsed) limit = Math.min(limit, Math.max(marked, instance));
      }
    });
    return limit;
  }

  /** Forgets the reports of processes that are no longer holders. */
  prune(): void {
    const { log } = this.#group;
    const named = log.rosters.from(log.decided).flatMap(({ roster }) => roster.map(({ origin }) => origin));
    for (const origin of this.#marked.keys()) if (!named.includes(origin)) this.#marked.delete(origin);
  }

  /**
   * Holders report only to the coordinator and the proposers, so the other members cannot count for themselves. A new ballot is
   * announced too: a holder that does not know its base to be decided would have to fetch entries that it has, while writes wait.
   */
  flush(): void {
    const { id: group, log, coordinator: { ballot }, shape, context: { out } } = this.#group;
    const isNews = ballot !== this.#announcedIn || log.decided > this.#announced;
    if (ballot !== 0 && isNews && !log.rosters.areEmptyFrom(this.#announced)) {
      const [upTo, entryBallot] = [log.decided, log.ballotAt(log.decided)!];
      out.send(shape.others, { kind: "decided", group, ballot, upTo, entryBallot });
    }
    this.#announcedIn = ballot;
    this.#announced = log.decided;
  }
}
