/**
 * Chooses the log that a new ballot begins with (R2). The candidate first learns everything that
 * any promising acceptor knows to be decided. Then it adopts the whole log with the greatest
 * (ballot, length). If that log differs from ours at the end of the decided prefix, it is older
 * than the ballot that decided this entry, and adds nothing.
 */
import type { Entry } from "../entry.ts";
import type { Ballot, Instance, Lsn, Millis, NodeId } from "../ids.ts";
import type { Entries, Promise1 } from "../message.ts";
import type { Group } from "./group.ts";

/** The node from which a candidate adopts a log up to `last`. `decided`: only decided entries. */
export interface LogSource {
  readonly node: NodeId;
  readonly logBallot: Ballot;
  readonly last: Instance;
  readonly decided: boolean;
  /** Its log is known to agree with ours at the end of the decided prefix. */
  readonly agrees: boolean;
  /** The instance at which the last fetch began. */
  readonly asked: Instance;
  /** Undecided entries received so far, by instance, without gaps. */
  readonly fetched: Map<Instance, Entry>;
}

/** A candidate's promises, and then the log that it adopts (R1, R2). */
export interface Candidacy {
  readonly ballot: Ballot;
  readonly preVote: boolean;
  readonly released: Ballot;
  /** The candidate's own promise counts once this record is durable. */
  readonly lsn: Lsn;
  readonly deadline: Millis;
  readonly grants: Map<NodeId, Promise1>;
  /** Null while promises are gathered. */
  source: LogSource | null;
}

export interface SelectionOutcome {
  /** The ballot's log is the decided prefix here, followed by these entries. */
  win(suffix: readonly Entry[]): void;
  /** The log is currently unavailable. */
  retire(): void;
}

export class Selection {
  readonly #group: Group;
  readonly #outcome: SelectionOutcome;

  constructor(group: Group, outcome: SelectionOutcome) {
    this.#group = group;
    this.#outcome = outcome;
  }

  /** A phase 1 quorum has promised the ballot. */
  begin(candidacy: Candidacy): void {
    const { log, catchUp } = this.#group;
    for (const [node, { decided, logBallot }] of candidacy.grants) {
      if (decided > log.decided) {
        // That node has trimmed the entry that is needed first. So this node needs a checkpoint, and others
        // are better placed to coordinate.
        if ((this.#group.beatOf(node)?.trimmed ?? 0) > log.decided) return this.#outcome.retire();
        return this.#fetch(candidacy, {
          node,
          logBallot,
          last: decided,
          decided: true,
          agrees: true,
          asked: 0,
          fetched: new Map(),
        });
      }
    }
    const { node, ballot: logBallot, last } = this.#greatest(candidacy);
    // A quorum has at least everything that is decided, unless its disks have lost some of it. If a member
    // that can be reached has more, this node first learns that.
    if (catchUp.isDecidedElsewhere(Math.max(last, log.decided))) return this.#outcome.retire();
    if (node === this.#group.context.self) {
      return this.#outcome.win(log.suffix.filter((entry) => entry.instance > log.decided));
    }
    if (last <= log.decided) return this.#outcome.win([]);
    this.#fetch(candidacy, {
      node,
      logBallot,
      last,
      decided: false,
      agrees: log.decided === 0,
      asked: 0,
      fetched: new Map(),
    });
  }

  #greatest(
    { grants }: Candidacy,
  ): { readonly node: NodeId; readonly ballot: Ballot; readonly last: Instance } {
    const { context, log } = this.#group;
    let best = { node: context.self, ballot: log.ballot, last: log.last };
    for (const [node, { logBallot: ballot, last }] of grants) {
      const better = ballot > best.ballot || (ballot === best.ballot && last > best.last);
      if (node !== context.self && ballot !== 0 && better) best = { node, ballot, last };
    }
    return best;
  }

  #fetch(candidacy: Candidacy, source: LogSource): void {
    const { context, log, id } = this.#group;
    // The first fetch begins with the last decided entry, to see whether the two logs agree there.
    const from = source.agrees ? log.decided + source.fetched.size + 1 : log.decided;
    candidacy.source = { ...source, asked: Math.max(from, source.asked) };
    // The fetch is still in flight; these entries were a response to `CatchUp`. Fetching again for
    // each of them would add one more fetch with every chunk.
    if (from <= source.asked) return;
    context.out.send([source.node], { kind: "fetch", group: id, from, bytesMax: context.limits.fetchBytes });
  }

  /** The entries may be part of the chosen log. Those of them that are decided have been learned already. */
  onEntries(from: NodeId, message: Entries, candidacy: Candidacy): void {
    const { log, acceptor } = this.#group;
    const { source } = candidacy;
    if (!source || source.node !== from) return;
    if (message.ballot !== source.logBallot || acceptor.promised !== candidacy.ballot) {
      return this.#outcome.retire();
    }
    if (source.decided) {
      return log.decided >= source.last ? this.begin(candidacy) : this.#fetch(candidacy, source);
    }
    let { agrees } = source;
    for (const entry of message.entries) {
      if (!agrees && entry.instance === log.decided) {
        if (entry.ballot !== log.ballotAt(entry.instance)) return this.#outcome.win([]);
        agrees = true;
      }
      if (entry.instance > log.decided && entry.instance <= source.last) {
        source.fetched.set(entry.instance, entry);
      }
    }
    for (const instance of source.fetched.keys()) {
      if (instance <= log.decided) source.fetched.delete(instance);
    }
    const entries: Entry[] = [];
    for (let instance = log.decided + 1; instance <= source.last; instance++) {
      const entry = source.fetched.get(instance);
      if (!entry) {
        return this.#fetch(candidacy, {
          ...source,
          agrees,
          fetched: new Map(entries.map((known) => [known.instance, known])),
        });
      }
      entries.push(entry);
    }
    // A response to `CatchUp` has overtaken the one that begins with the last decided entry.
    if (!agrees && (message.entries[0]?.instance ?? 0) > log.decided) return;
    if (agrees && log.fits(log.decided, entries)) this.#outcome.win(entries);
    else this.#outcome.retire();
  }
}
