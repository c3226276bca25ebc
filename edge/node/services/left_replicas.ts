/** Drops the replicas of groups that this node no longer replicates, once they have answered the calls in flight. */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { allGroups, replicates, type Topology } from "../../../core/topology.ts";
import type { Services } from "../../../services/services.ts";

/** Lets a call that has several steps reach its last one. */
const lingerMs = 2_000;
const pollMs = 50;

export interface LeftReplicasOptions {
  readonly topology: Topology;
  readonly self: NodeId;
  readonly services: Pick<Services, "replicas" | "dropReplicas" | "callsInFlight">;
  readonly after: (ms: number, callback: () => void) => () => void;
  readonly onDropped: () => void;
}

export class LeftReplicas {
  readonly #options: LeftReplicasOptions;
  /** The groups whose replicas linger, each with the function that cancels its timer, or null before `linger`. */
  readonly #lingering = new Map<GroupId, (() => void) | null>();
  #isClosed = false;

  constructor(options: LeftReplicasOptions) {
    this.#options = options;
  }

  /**
   * Call when the topology has changed, before the core applies it. The replicas of removed groups are dropped at
   * once, so that they do not query the core for a group that it no longer has.
   */
  adopt(): void {
    const { topology, self, services } = this.#options;
    const groups = new Map(allGroups(topology).map((group) => [group.id, group]));
    for (const { home } of services.replicas) {
      const group = groups.get(home);
      if (group === undefined || replicates(group, self)) {
        this.#lingering.get(home)?.();
        this.#lingering.delete(home);
      } else if (!this.#lingering.has(home)) this.#lingering.set(home, null);
    }
    if (services.replicas.some(({ home }) => !groups.has(home))) this.#drop();
  }

  /** Call when the topology is on disk, because a restart with the previous one needs the replicas' files. */
  linger(): void {
    const { services, after } = this.#options;
    for (const [group, cancel] of this.#lingering) {
      if (cancel !== null || this.#isClosed) continue;
      this.#lingering.set(group, after(lingerMs, () => this.#dropAfter(group, services.callsInFlight())));
    }
  }

  close(): void {
    this.#isClosed = true;
    for (const cancel of this.#lingering.values()) cancel?.();
  }

  #dropAfter(group: GroupId, areWaiting: () => boolean): void {
    if (areWaiting()) {
      this.#lingering.set(group, this.#options.after(pollMs, () => this.#dropAfter(group, areWaiting)));
    } else {
      this.#lingering.delete(group);
      this.#drop();
    }
  }

  #drop(): void {
    const { services, onDropped } = this.#options;
    if (!this.#isClosed && services.dropReplicas([...this.#lingering.keys()])) onDropped();
  }
}
