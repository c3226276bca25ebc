/**
 * Decides which groups a node hosts (R17): those in which it votes or has a replica. It leaves a group once the others no
 * longer need it, and keeps only a base record, so that it never forgets a promise or returns to an earlier epoch. That record
 * stays for ever, so it must hold no commands: no erasure would remove them.
 */
import type { Context } from "./context.ts";
import type { Directory } from "./directory.ts";
import type { JournalRecord } from "./effects.ts";
import { Group, type GroupNode } from "./group/group.ts";
import type { GroupId, Instance } from "./ids.ts";
import type { Merges } from "./merge/merges.ts";
import { Orphans } from "./orphans.ts";
import { allGroups, groupById, groupsOf, type GroupSpec, hasRole, nextGroupOf } from "./topology.ts";

export interface HostingParts {
  readonly groups: Map<GroupId, Group>;
  readonly node: GroupNode;
  readonly directory: Directory;
  readonly merges: Merges;
  readonly isDurable: boolean;
}

/** The node has left a group, or the group was removed. A restart repeats this as long as the journal has records of it. */
export interface Departure {
  readonly group: GroupId;
  /** The end of the node's log. */
  readonly last: Instance;
  /** The log had entries, so this is no repetition. If it had none, the journal's files may still have some. */
  readonly hadEntries: boolean;
}

export class Hosting {
  readonly orphans = new Orphans();
  readonly #context: Context;
  readonly #parts: HostingParts;
  /** Hosted groups in which the topology gives this node no role. */
  #leaving: Group[] = [];
  /** The epoch in which this node left each group. Reports from earlier ones do not bring it back. */
  readonly #leftIn = new Map<GroupId, number>();
  /** The last entry that the journal has of each removed group. A crash may have lost the trim. */
  readonly #removed = new Map<GroupId, Instance>();
  readonly #departures: Departure[] = [];

  constructor(context: Context, parts: HostingParts) {
    this.#context = context;
    this.#parts = parts;
  }

  restore(record: Extract<JournalRecord, { readonly group: GroupId }>): void {
    const { topology } = this.#context;
    const id = record.group;
    const group = this.#parts.groups.get(id);
    if (group) group.restart.restore(record);
    else if (id < nextGroupOf(topology) && allGroups(topology).every((spec) => spec.id !== id)) {
      this.#removed.set(id, Math.max(this.#removed.get(id) ?? 0, endOf(record)));
    } else this.orphans.add(record);
  }

  /** Those since the last call. */
  takeDepartures(): Departure[] {
    return this.#departures.splice(0);
  }

  /**
   * Applies the topology. Before the start, the node hosts every group of which it is a member, because only its journal
   * shows whether it still votes there.
   */
  configure(hasStarted: boolean): void {
    const { topology, self, isSparse, out } = this.#context;
    const { groups, node } = this.#parts;
    const there = new Set(allGroups(topology).map(({ id }) => id));
    for (const { id: group, log } of groups.values()) {
      if (there.has(group)) continue;
      groups.delete(group);
      if (log.last > 0) this.#departures.push({ group, last: log.last, hadEntries: log.last > log.trimmed });
      out.trim({ group, upTo: log.last });
    }
    node.multiGroup.keepOnly(there);
    for (const spec of groupsOf(topology, self)) {
      const known = groups.get(spec.id);
      if (known) known.epochs.configure(spec);
      else if (!hasStarted || !isSparse || hasRole(spec, self)) this.#join(spec, hasStarted);
    }
    this.#leaving = isSparse
      ? [...groups.values()].filter(({ id }) => !hasRole(groupById(topology, id), self))
      : [];
  }

  #join(spec: GroupSpec, hasStarted: boolean): Group {
    const { groups, node, isDurable } = this.#parts;
    const group = new Group(spec, this.#context, node, isDurable);
    groups.set(spec.id, group);
    for (const record of this.orphans.take(spec.id)) group.restart.restore(record);
    if (hasStarted) group.restored();
    return group;
  }

  /** Call when reports have changed. A node may still be an acceptor of an epoch that its journal does not show. */
  joinReported(): void {
    const { topology, self } = this.#context;
    for (const spec of topology.groups) {
      if (spec.epoch === undefined || this.#parts.groups.has(spec.id) || !spec.members.includes(self)) {
        continue;
      }
      const reported = this.#parts.directory.epochOf(spec.id);
      if (reported?.acceptors.includes(self) && reported.epoch > (this.#leftIn.get(spec.id) ?? -1)) {
        this.#leaving.push(this.#join(spec, true));
      }
    }
  }

  /** Call before each drain. Returns whether the node has left a group. */
  review(): boolean {
    if (this.#removed.size > 0) this.#dropRemoved();
    if (this.#leaving.length === 0) return false;
    const left = this.#leaving.filter((group) => !this.#isNeeded(group));
    if (left.length === 0) return false;
    this.#leaving = this.#leaving.filter((group) => !left.includes(group));
    for (const group of left) this.#leave(group);
    this.#parts.node.multiGroup.keepOnly(new Set(this.#parts.groups.keys()));
    return true;
  }

  #dropRemoved(): void {
    for (const [group, last] of this.#removed) {
      if (last === 0) continue;
      this.#departures.push({ group, last, hadEntries: false });
      this.#context.out.trim({ group, upTo: last });
    }
    this.#removed.clear();
  }

  #isNeeded(group: Group): boolean {
    const { id, epochs, log, spec, proposer, acceptor } = group;
    const { self, topology } = this.#context;
    if (!proposer.isIdle || group.trimmer.isHeld || group.readLeases.holding.isAwaited) return true;
    if ([...this.#parts.merges].some(({ groups }) => groups.includes(id))) return true;
    // An acceptor's base record would pass for a complete and durable state. A learner's disk may never catch up under load.
    if (group.isAcceptor && group.isDurable && (!group.voting || acceptor.durable < log.last)) return true;
    // It may have voted for its undecided entries. Were it to forget them, it could help to decide others in their epoch.
    if (group.isAcceptor && log.last > log.decided) return true;
    const own = { epoch: epochs.number, acceptors: spec.acceptors, isSettled: epochs.isSettled };
    const reported = this.#parts.directory.epochOf(id);
    const isLater = reported !== null &&
      (reported.epoch > own.epoch || reported.epoch === own.epoch && !own.isSettled);
    const { epoch, acceptors, isSettled } = isLater ? reported : own;
    if (acceptors.includes(self)) return true;
    // Until a quorum of the new acceptors has the log, this node may hold one of the few copies of its end.
    const isChanging = !isSettled || epoch < (groupById(topology, id).epoch?.number ?? 0);
    // Without a coordinator, it may hold the only copy. The part that a wiped node has fetched would then pass for the whole log.
    const isStopped = this.#parts.directory.ballotOf(id) === 0;
    return (isChanging || isStopped) && log.last > log.trimmed;
  }

  #leave({ id, epochs, log, acceptor, learner, trimmer, restart, rejoins }: Group): void {
    const { out } = this.#context;
    if (log.last > 0 || acceptor.promised !== 0) {
      this.#departures.push({ group: id, last: log.decided, hadEntries: log.last > log.trimmed });
      if (log.last > log.decided) log.endBallot();
      trimmer.cut(learner.learned);
      const base = restart.base(learner.learned);
      out.record(base);
      this.orphans.add(base);
    }
    for (const record of rejoins.records()) this.orphans.add(record);
    this.#leftIn.set(id, epochs.number);
    this.#parts.groups.delete(id);
  }
}

/** The last instance that the record names as part of the log; 0 if it names none. */
function endOf(record: JournalRecord): Instance {
  if (record.kind === "accept") return record.entry.instance;
  if (record.kind === "base") return record.snapshotMetadata.instance + record.entries.length;
  return record.kind === "install" || record.kind === "learn" ? record.above + record.entries.length : 0;
}
