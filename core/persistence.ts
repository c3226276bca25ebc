/**
 * Tells the parts of a node which records are persisted. Under `async` that usually means written, but some records
 * must be synced before they are acknowledged (docs/design/journal.md#what-async-syncs).
 */
import type { Context } from "./context.ts";
import type { Input, JournalRecord } from "./effects.ts";
import type { Entry } from "./entry.ts";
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

/** Whether the command that starts at `at` may be acknowledged only after a sync. A pure function. */
export type SyncRule = (bytes: Uint8Array, at: number) => boolean;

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

  setRoom(context: Pick<Context, "roomBytes">, bytes: number): void {
    const resumes = context.roomBytes <= 0 && bytes > 0;
    context.roomBytes = bytes;
    if (resumes) this.#groups.forEach((group) => group.advance());
  }

  /** The group that may acknowledge nothing more until this record is synced, if any. Call right after its drain. */
  awaitingSync(record: JournalRecord, mustSync: SyncRule): GroupId | null {
    // An acceptor that forgets the incarnation which an epoch names cannot vote in it.
    if (record.kind === "life") return noGroup;
    if (record.kind === "ceiling") return null;
    const group = this.#groups.get(record.group);
    if (group === undefined) return null;
    if (record.kind === "decided") return group.decidedHint.isStartUnsynced ? group.id : null;
    if (!group.isAcceptor) return null;
    // An acceptor that forgot an election could vote for a command that the new ballot has dropped, or revive an old log.
    const isElection = record.kind === "promise" || record.kind === "install";
    // The old acceptors must not forget that their epoch has ended. They drop their logs once the new ones have voted.
    const changesVoters = group.log.isClosed || !group.epochs.isSettled;
    // A restore would not notice that earlier pages are gone.
    const isRestoring = (group.context.topology.restoring ?? group.spec.restoring) !== undefined;
    if (group.id === metaId || isElection || changesVoters || isRestoring) return group.id;
    if (record.kind === "accept") return needsSync(record.entry, mustSync) ? group.id : null;
    return "entries" in record && record.entries.some((entry) => needsSync(entry, mustSync))
      ? group.id
      : null;
  }

  /** Null unless this node votes in the group, and has the log of the ballot that it has promised. */
  progress(id: GroupId): LogProgress | null {
    const group = this.#groups.get(id);
    if (!group?.isAcceptor || !group.voting || group.log.ballot !== group.acceptor.promised) return null;
    const { log: { ballot, last, decided }, spec: { acceptors, q2 }, coordinator } = group;
    return { ballot, last, decided, isCoordinator: coordinator.ballot !== 0, acceptors, q2 };
  }
}

function needsSync({ kind, batches }: Entry, mustSync: SyncRule): boolean {
  if (kind !== "batch") return false;
  for (const { bytes, isMultiGroup } of batches) {
    if (isMultiGroup) return true;
    // `eachCommand` would allocate a view for every write.
    for (let at = 4; at < bytes.byteLength;) {
      if (mustSync(bytes, at)) return true;
      at += 4 + ((bytes[at - 4]! | bytes[at - 3]! << 8 | bytes[at - 2]! << 16 | bytes[at - 1]! << 24) >>> 0);
    }
  }
  return false;
}
