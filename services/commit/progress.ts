/**
 * Finds out how far the logs of other groups have the decisions of commands that a replica remembers, so that it can
 * drop them (see parking/commits.ts). A group without a local replica is asked, and its response is used next time.
 */
import type { GroupId, NodeId } from "../../core/ids.ts";
import { groupById, hasGroup } from "../../core/topology.ts";
import type { Progress } from "../machines/parking/commits.ts";
import type { Orderer } from "../replica/orderer.ts";
import type { Replica } from "../replica/replica.ts";
import type { LocalVotes } from "./local_votes.ts";
import type { Note } from "./vote_notes.ts";

/** So many queries go to the node that sends a group's votes, and share its stream. Further ones go to the replicas in turn. */
const sharedQueries = 6;

export interface ProgressOptions {
  readonly orderer: Orderer;
  /** From this number of stored commits on, a group is told which it may drop. */
  readonly commitsKept: number;
  readonly local: LocalVotes;
  readonly ask: (nodes: readonly NodeId[], note: Note) => void;
  /** See call/ordering/synced.ts. */
  readonly readSynced?: <T>(replica: Replica, read: () => T) => Promise<T> | null;
}

export class GroupProgress {
  readonly #options: ProgressOptions;
  /** Replicas that have been told since the last tick. */
  readonly #told = new Set<Replica>();
  /** Responses that have not been used, by asking group, asked group and service. */
  readonly #reported = new Map<string, Progress>();
  /** The number of queries to each group since its last response. */
  readonly #queries = new Map<GroupId, number>();
  readonly #senders = new Map<GroupId, NodeId>();
  /** The same key as `#reported`, for local replicas that need a sync. Null while the sync is pending. */
  readonly #synced = new Map<string, Progress | null>();

  constructor(options: ProgressOptions) {
    this.#options = options;
  }

  tick(): void {
    this.#told.clear();
  }

  onVotes(group: GroupId, sender: NodeId): void {
    this.#senders.set(group, sender);
  }

  /** What to add to the replica's next `resolve` command. */
  for(replica: Replica): readonly Progress[] {
    const { commitsKept, local } = this.#options;
    const { commits } = replica.parking;
    if (commits.size < commitsKept || this.#told.has(replica)) return [];
    this.#told.add(replica);
    const asked = new Map<number, readonly [GroupId, number]>();
    for (const { service, others } of commits.all) {
      for (const group of others) asked.set(group * 256 + service, [group, service]);
    }
    return [...asked.values()].flatMap(([group, service]): Progress | readonly Progress[] => {
      if (local.isRemoved(group)) return { group, service, upTo: replica.applied, open: [] };
      const progress = local.healthy(group, service) !== undefined
        ? this.#local(replica.home, group, service)
        : this.#remote(replica.home, group, service);
      if (progress === undefined) return [];
      // After a recovery, a command can be open again. Its dropped commit must not pass for an abort: see losses/decisions.ts.
      const open = progress.open.filter((position) => !commits.hasDecided(group, service, position));
      return { ...progress, open };
    });
  }

  onNote(note: Note & { readonly kind: "progress-query" | "progress" }, reply: (note: Note) => void): void {
    const { asker, group } = note;
    if (note.kind === "progress") {
      this.#queries.delete(group);
      return void this.#reported.set(`${asker} ${group} ${note.progress.service}`, note.progress);
    }
    const progress = this.#local(asker, group, note.service);
    if (progress !== undefined) reply({ kind: "progress", asker, group, progress });
  }

  /** A group that loses a decision has to ask for it again. So if an acceptor may not have synced it, the progress is synced, and used next time. */
  #local(asker: GroupId, group: GroupId, service: number): Progress | undefined {
    const { local, readSynced } = this.#options;
    const name = `${asker} ${group} ${service}`;
    const synced = this.#synced.get(name);
    if (synced) this.#synced.delete(name);
    const other = local.healthy(group, service);
    if (synced !== undefined || other === undefined) return synced ?? undefined;
    const reading = readSynced?.(other, () => this.#applied(asker, group, service));
    if (!reading) return this.#applied(asker, group, service);
    this.#synced.set(name, null);
    // After a failure, the next question starts over.
    void reading.catch(() => undefined).then((progress) =>
      progress === undefined ? this.#synced.delete(name) : this.#synced.set(name, progress)
    );
  }

  #applied(asker: GroupId, group: GroupId, service: number): Progress | undefined {
    const other = this.#options.local.healthy(group, service);
    if (other === undefined) return undefined;
    const open = [...other.parking.all].filter(({ participants, outcome }) =>
      outcome === null && participants.includes(asker)
    );
    return { group, service, upTo: other.applied, open: open.map(({ position }) => position) };
  }

  #remote(asker: GroupId, group: GroupId, service: number): Progress | undefined {
    const { ask, orderer: { topology, self } } = this.#options;
    const name = `${asker} ${group} ${service}`;
    const reported = this.#reported.get(name);
    if (this.#reported.delete(name) || !hasGroup(topology, group)) return reported;
    const nodes = groupById(topology, group).learners.filter((node) => node !== self);
    if (nodes.length === 0) return undefined;
    const count = this.#queries.get(group) ?? 0;
    this.#queries.set(group, count + 1);
    const sender = count < sharedQueries
      ? nodes.find((node) => node === this.#senders.get(group))
      : undefined;
    ask([sender ?? nodes[count % nodes.length]!], { kind: "progress-query", asker, group, service });
  }
}
