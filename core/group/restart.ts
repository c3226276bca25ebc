/**
 * Restores a group from individual journal records, from a base record that replaces all earlier
 * ones, or from a checkpoint that is ahead of the local log. Also produces base records and the
 * snapshot metadata for checkpoints.
 */
import type { JournalRecord, Resume } from "../effects.ts";
import type { Entry } from "../entry.ts";
import type { Repetition, SnapshotMetadata, SparseIndexEntry } from "../snapshot_metadata.ts";
import type { Instance } from "../ids.ts";
import type { Group } from "./group.ts";

export class Restart {
  readonly #group: Group;

  constructor(group: Group) {
    this.#group = group;
  }

  restore(record: JournalRecord): void {
    const { log, acceptor } = this.#group;
    switch (record.kind) {
      case "promise":
        return acceptor.restore(record.ballot);
      case "accept":
        log.append(record.entry);
        return acceptor.restore(record.ballot);
      case "install":
        // The journal's hints may not reach this far. Entries above are dropped in any case.
        this.#restoreDecided(record.above);
        log.install(record.ballot, record.base, record.start, record.above, record.entries);
        acceptor.restore(record.ballot);
        // See `Acceptor.installAhead`.
        return this.#restoreDecided(this.#group.replicas.mayLoseEntries ? record.base : record.above);
      case "learn":
        this.#restoreDecided(record.above);
        log.learn(record.above, record.entries);
        acceptor.restore(record.promised);
        return this.#restoreDecided(log.decided);
      case "decided":
        return this.#restoreDecided(record.upTo);
      case "settled":
        return this.#group.node.multiGroup.restore(this.#group, record.upTo, record.missed);
      case "rejoins":
        return this.#group.rejoins.restore(record);
      case "base":
        this.#restoreBase(record);
        return acceptor.restore(record.promised);
      case "ceiling":
        return;
    }
  }

  #restoreBase(
    { snapshotMetadata, trimmed, sparseIndex, repeated, ballot, base, start, entries }: JournalRecord & {
      kind: "base";
    },
  ): void {
    const { log } = this.#group;
    this.#resetTo(snapshotMetadata, sparseIndex, repeated);
    log.restoreTrimmed(trimmed);
    log.install(ballot, base, start, snapshotMetadata.instance, entries);
    // Snapshot metadata that precedes unsettled multi-group commands may belong to an epoch that
    // this node had left. It must not return to that epoch.
    const decided = ballot === 0 ? log.last : base;
    if (entries.some(({ kind, instance }) => kind === "epoch" && instance <= decided)) {
      this.#restoreDecided(decided);
    }
  }

  /** Everything up to the snapshot metadata is decided, and the log holds nothing else. */
  #resetTo(
    snapshotMetadata: SnapshotMetadata,
    sparseIndex: readonly SparseIndexEntry[],
    repeated: readonly Repetition[],
  ): void {
    const { log, learner, frontier, repeats, decidedHint, epochs, node } = this.#group;
    log.resetTo(snapshotMetadata, sparseIndex);
    learner.restore(snapshotMetadata.instance);
    frontier.restore(snapshotMetadata);
    epochs.restore(snapshotMetadata.epoch);
    repeats.restore(snapshotMetadata.seen, repeated);
    decidedHint.restore();
    node.multiGroup.resetTo(this.#group, snapshotMetadata.instance);
  }

  /**
   * Resumes from a checkpoint. Everything that it covers is decided, whether or not this node has
   * seen it.
   */
  resume({ promised, snapshotMetadata }: Resume): void {
    const { log, acceptor, coordinator, history, context } = this.#group;
    // A diverged node resumes only from the others' history, even if that is shorter than its own
    // log.
    if (
      history.isDiverged
        ? !history.isAdopting && history.sharesHistory(snapshotMetadata) === true
        : snapshotMetadata.instance <= log.decided
    ) {
      return;
    }
    // A heartbeat of the same tick may have asked for a checkpoint, which would transfer the state a second time.
    context.out.resumed(this.#group.id);
    if (!history.isDiverged && log.get(snapshotMetadata.instance)?.ballot === snapshotMetadata.ballot) {
      // The same entry at the same instance implies the same log up to there, so nothing is
      // missing.
      acceptor.conclude(promised);
      return this.#group.advance(snapshotMetadata.instance);
    }
    if (history.isDiverged || history.sharesHistory(snapshotMetadata) === false) {
      history.giveUp(snapshotMetadata);
      this.#group.frontier.reset();
    }
    acceptor.raise(promised);
    if (coordinator.ballot !== 0) {
      coordinator.stop();
      this.#group.election.preempted();
    }
    this.#group.node.forgetting();
    this.#resetTo(snapshotMetadata, [], []);
    log.restoreTrimmed(snapshotMetadata.instance);
    this.#group.clock.see(snapshotMetadata.stamp);
    acceptor.onSnapshot(context.out.record(this.base(snapshotMetadata.instance)));
    this.#group.proposer.forget();
  }

  /** Everything needed to resume after the learned `instance`; null if that is no longer known. */
  snapshotMetadata(instance: Instance): Resume | null {
    const { log, learner, frontier, repeats, acceptor, epochs } = this.#group;
    const summary = log.summary(instance);
    if (!summary || instance > learner.learned) return null;
    const above: Entry[] = [];
    for (let next = instance + 1; next <= learner.learned; next++) above.push(log.get(next)!);
    const started = frontier.started.filter((start) => start.instance <= instance);
    const epoch = epochs.at(instance);
    const roster = log.rosters.at(instance);
    const snapshotMetadata = {
      instance,
      ...summary,
      started,
      seen: repeats.before(above),
      ...(epoch === undefined ? {} : { epoch }),
      ...(roster.length === 0 ? {} : { roster }),
    };
    return { group: this.#group.id, promised: acceptor.promised, snapshotMetadata };
  }

  /** Records that replace all journal records of this group. */
  bases(): JournalRecord[] {
    const { learner, node } = this.#group;
    // A restart determines the outcomes of multi-group commands again, unless all their groups have
    // recorded them.
    const upTo = Math.min(learner.learned, node.multiGroup.firstNeeded(this.#group) - 1);
    // Later commands may be needed only in this group, so their recorded outcomes are carried over.
    return [this.base(upTo), ...node.multiGroup.records(this.#group, upTo), ...this.#group.rejoins.records()];
  }

  /**
   * The log in one record, with snapshot metadata at `upTo`. It omits the outcomes of later
   * multi-group commands.
   */
  base(upTo: Instance): JournalRecord & { kind: "base" } {
    const { log, acceptor, repeats } = this.#group;
    return {
      kind: "base",
      group: this.#group.id,
      promised: acceptor.promised,
      ballot: log.ballot,
      base: log.base,
      start: log.start,
      snapshotMetadata: this.snapshotMetadata(upTo)!.snapshotMetadata,
      trimmed: log.trimmed,
      sparseIndex: log.sparseIndex.filter(({ instance }) => instance <= upTo).map(asIndexEntry),
      repeated: repeats.repeated,
      entries: log.suffix.filter(({ instance }) => instance > upTo),
    };
  }

  #restoreDecided(upTo: Instance): void {
    const { log, learner, decidedHint } = this.#group;
    log.decide(Math.min(upTo, log.last));
    decidedHint.restore();
    learner.learn();
  }
}

function asIndexEntry({ instance, stamp, slotBase }: SparseIndexEntry): SparseIndexEntry {
  return { instance, stamp, slotBase };
}
