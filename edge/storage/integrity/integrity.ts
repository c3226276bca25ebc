/** Prevents a node from serving a diverged state, by running a checker for each replica. */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { hasGroup, isPartial, metaId, type Topology } from "../../../core/topology.ts";
import type { Replica } from "../../../services/replica/replica.ts";
import type { StateHealth } from "../../health/health.ts";
import { type CheckedReplica, Checker, type CheckerOptions } from "./checker.ts";
import { decodeCheck } from "./messages.ts";

export interface IntegrityOptions extends CheckerOptions {
  readonly tracked: readonly CheckedReplica[];
}

const comparedMax = 7;
const removedReason = "another node reports that the cluster has removed this one";

export class Integrity {
  readonly #options: IntegrityOptions;
  readonly #checkers = new Map<Replica, Checker>();
  #isRunning = false;

  constructor(options: IntegrityOptions) {
    this.#options = options;
    options.quarantine.onRepaired = (replica) => this.#checkers.get(replica)?.onRepaired();
  }

  start(): void {
    this.#isRunning = true;
    this.update();
  }

  /** Call this when the node's set of replicas has changed. */
  update(): void {
    const { tracked: all, quarantine } = this.#options;
    if (!this.#isRunning) return;
    for (const tracked of all) {
      if (this.#checkers.has(tracked.replica)) continue;
      const checker = this.#checkerOf(tracked);
      this.#checkers.set(tracked.replica, checker);
      if (quarantine.isSuspected(tracked.replica)) checker.suspect();
    }
    for (const [replica, checker] of this.#checkers) {
      if (all.some((tracked) => tracked.replica === replica)) continue;
      checker.close();
      this.#checkers.delete(replica);
      quarantine.setSuspected(replica, false);
      void quarantine.leave(replica, false);
    }
  }

  close(): Promise<void> {
    this.#isRunning = false;
    for (const checker of this.#checkers.values()) checker.close();
    return this.#options.quarantine.saved();
  }

  health(): StateHealth[] {
    return Array.from(this.#checkers.values(), ({ health }) => health);
  }

  onNote(from: NodeId, bytes: Uint8Array): void {
    const message = this.#isRunning ? decodeCheck(bytes) : null;
    if (message === null) return;
    for (const [{ name, home }, checker] of this.#checkers) {
      if (name === message.replica && home === message.home) checker.onMessage(from, message);
    }
  }

  /**
   * This node is rolling back decisions of the group. Other groups may have applied transactions that depended on
   * them.
   */
  onDiverged(group: GroupId): void {
    const { tracked, quarantine, everyMs } = this.#options;
    if (group === metaId || everyMs === 0) return;
    for (const { replica } of tracked) {
      if (replica.home === metaId || replica.groups.includes(group)) continue;
      // During the start there are no checkers yet.
      quarantine.setSuspected(replica, true);
      if (this.#isRunning) this.#checkers.get(replica)?.suspect();
    }
  }

  /**
   * Nodes removed by a forced recovery may return with their old directories, and even form their old quorum.
   * Writes that they acknowledged would never reach the cluster.
   */
  onRemoved(): void {
    for (const { replica } of this.#options.tracked) {
      if (replica.home !== metaId) replica.withhold(removedReason);
    }
  }

  /** A replica briefly outlives its group, or this node's membership in it. During that time it has no peers. */
  #checkerOf(tracked: CheckedReplica): Checker {
    const { topology, self } = this.#options;
    const { replica } = tracked;
    return new Checker({
      replica,
      get members() {
        if (replica.home === metaId && isPartial(topology)) return comparedWith(topology, self);
        const members = replica.groups.every((group) => hasGroup(topology, group)) ? tracked.members : [];
        return members.includes(self) ? members : [self];
      },
    }, this.#options);
  }
}

/**
 * All nodes have a replica of the configuration group, and a round among all would connect every pair. So its acceptors
 * compare theirs, and so do the other nodes of each region, in sets of bounded size.
 */
function comparedWith({ nodes, meta }: Topology, self: NodeId): readonly NodeId[] {
  const { acceptors } = meta!;
  if (acceptors.includes(self)) return acceptors;
  const home = nodes.find(({ id }) => id === self)?.region;
  const others = nodes.filter(({ id, region }) => region === home && !acceptors.includes(id)).map(({ id }) =>
    id
  );
  const sets = Math.ceil(others.length / comparedMax);
  const own = others.indexOf(self);
  return own < 0 ? [self] : others.filter((_, index) => index % sets === own % sets);
}
