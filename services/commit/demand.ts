/**
 * Whether anybody waits for a group's decisions to be logged. Otherwise they go with its next entry. Callers wait at any
 * replica, and only one proposes, so the replicas tell each other. A note that is lost costs a caller 100 ms.
 */
import type { GroupId, Millis } from "../../core/ids.ts";
import { groupById, hasGroup } from "../../core/topology.ts";
import type { Orderer } from "../replica/orderer.ts";
import { anyIncarnation, type Courier } from "./courier.ts";

/** A note holds for this long, and is repeated after half of it. */
const demandMs: Millis = 2_000;

export interface DemandOptions {
  readonly orderer: Orderer;
  readonly courier: Pick<Courier, "send">;
  readonly isUpgraded: () => boolean;
}

export class Demand {
  readonly #options: DemandOptions;
  readonly #heardMs = new Map<GroupId, Millis>();
  readonly #toldMs = new Map<GroupId, Millis>();

  constructor(options: DemandOptions) {
    this.#options = options;
  }

  has(group: GroupId): boolean {
    return this.#since(this.#heardMs, group) < demandMs;
  }

  /** Somebody waits at this node. It gets the note too. */
  raise(group: GroupId): void {
    const { orderer: { topology }, courier, isUpgraded } = this.#options;
    if (this.#since(this.#toldMs, group) < demandMs / 2 || !isUpgraded() || !hasGroup(topology, group)) {
      return;
    }
    this.#toldMs.set(group, this.#now());
    for (const node of groupById(topology, group).learners) {
      courier.send(anyIncarnation(node), { kind: "awaited", group });
    }
  }

  /** Returns whether the demand is new. */
  onNote(group: GroupId): boolean {
    const isNew = !this.has(group);
    this.#heardMs.set(group, this.#now());
    return isNew;
  }

  #since(times: ReadonlyMap<GroupId, Millis>, group: GroupId): Millis {
    return this.#now() - (times.get(group) ?? -Infinity);
  }

  #now(): Millis {
    return this.#options.orderer.multiGroup.clock().mono;
  }
}
