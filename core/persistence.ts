/**
 * Tells the parts of a node which records are persisted. Under `async` that usually means written, but some records
 * must be synced before they are acknowledged (docs/design/journal.md#what-async-syncs).
 */
import type { Input, JournalRecord } from "./effects.ts";
import type { Group } from "./group/group.ts";
import type { Ballot, GroupId, Instance, Lsn, NodeId } from "./ids.ts";
import { metaId } from "./topology.ts";

/** Stands for the node's incarnation, which belongs to no group. */
export const noGroup: GroupId = 0;

/** How far a node has the log of the ballot that it has promised. */
export interface LogProgress {
  readonly ballot: Ballot;
  readonly last: Instance;
  readonly decided: Instance;
  readonly isCoordinator: boolean;
  readonly acceptors: readonly NodeId[];
  readonly q2: number;
}

interface Recorder {
  persisted(upTo: Lsn): void;
}

export class Persistence {
  readonly #groups: ReadonlyMap<GroupId, Group>;
  readonly #incarnations: Recorder;
  readonly #others: readonly Recorder[];

  constructor(groups: ReadonlyMap<GroupId, Group>, incarnations: Recorder, others: readonly Recorder[]) {
    this.#groups = groups;
    this.#incarnations = incarnations;
    this.#others = others;
  }

  step({ upTo, except }: Input & { kind: "persisted" }): void {
    this.#incarnations.persisted(except?.get(noGroup) ?? upTo);
    for (const other of this.#others) other.persisted(upTo);
    for (const group of this.#groups.values()) group.persisted(except?.get(group.id) ?? upTo);
  }

  /** The group that may acknowledge nothing more until this record is synced, if any. Call right after its drain. */
  awaitingSync(record: JournalRecord): GroupId | null {
    // An acceptor that forgets the incarnation which an epoch names cannot vote in it.
    if (record.kind === "life") return noGroup;
    if (record.kind === "ceiling") return null;
    const group = this.#groups.get(record.group);
    if (group === undefined) return null;
    if (record.kind === "decided") return group.decidedHint.isStartUnsynced ? group.id : null;
    // The old acceptors must not forget that their epoch has ended. They drop their logs once the new ones have voted.
    const changesVoters = (group.log.isClosed || !group.epochs.isSettled) && record.kind !== "promise";
    // A restore would not notice that earlier pages are gone, and a node before 0.5.0 does not ask for their sync.
    const isRestoring = (group.context.topology.restoring ?? group.spec.restoring) !== undefined;
    return (group.id === metaId || changesVoters || isRestoring) && group.isAcceptor ? group.id : null;
  }

  /** Null unless this node votes in the group, and has the log of the ballot that it has promised. */
  progress(id: GroupId): LogProgress | null {
    const group = this.#groups.get(id);
    if (!group?.isAcceptor || !group.voting || group.log.ballot !== group.acceptor.promised) return null;
    const { log: { ballot, last, decided }, spec: { acceptors, q2 }, coordinator } = group;
    return { ballot, last, decided, isCoordinator: coordinator.ballot !== 0, acceptors, q2 };
  }
}
