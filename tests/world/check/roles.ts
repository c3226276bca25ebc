/** Which groups have lately had a key, and which nodes have had their roles, by the configurations of all running nodes. */
import type { GroupId, Millis } from "../../../core/ids.ts";
import { allGroups, type GroupSpec, type KeyRange, metaId, type Topology } from "../../../core/topology.ts";
import { type ClusterDocument, movesOf } from "../../../edge/cluster/document/document.ts";
import { settleMs } from "./disturbances.ts";

/** Something that a configuration has said. It concerns the calls that begin up to `until`. */
interface Recent {
  readonly group: GroupId;
  until: Millis;
}

export class Roles {
  readonly #ranges = new Map<string, Recent & KeyRange>();
  readonly #specs = new Map<string, Recent & { readonly spec: GroupSpec }>();
  readonly #known = new Set<GroupId>();

  constructor(initial: Topology) {
    for (const { id } of allGroups(initial)) this.#known.add(id);
  }

  /** `isChanging`: the cluster has a change pending, which may still need the earlier roles. */
  observe(topologies: readonly Topology[], isChanging: boolean, now: Millis): void {
    const until = now + settleMs;
    for (const one of this.#specs.values()) if (isChanging && one.until >= now) one.until = until;
    const distinct = new Map(topologies.map((one) => ["version" in one ? one.version : 0, one]));
    for (const topology of distinct.values()) this.#read(topology, until);
  }

  /** More than one if the key has been moving. */
  groupsOf(key: string, since: Millis): GroupId[] {
    const ranges = [...this.#ranges.values()].filter(({ from, to, until }) =>
      until >= since && key >= from && (to === null || key < to)
    );
    return [...new Set(ranges.map(({ group }) => group))];
  }

  /** A group has more than one if it is new, or its roles have been changing. */
  specsSince(since: Millis): Map<GroupId, GroupSpec[]> {
    const specs = new Map<GroupId, GroupSpec[]>();
    for (const { group, spec, until } of this.#specs.values()) {
      if (until >= since) specs.set(group, [...specs.get(group) ?? [], spec]);
    }
    return specs;
  }

  #read(topology: Topology | ClusterDocument, until: Millis): void {
    const own = (group: GroupId, { from, to }: KeyRange): void =>
      void this.#ranges.set(`${group} ${from} ${to}`, { group, from, to, until });
    for (const spec of allGroups(topology)) {
      const { id: group, acceptors, learners, next, epoch, leaseHolders, keys } = spec;
      if (!this.#known.has(group)) this.#specs.set(`${group} is new`, { group, spec, until });
      this.#known.add(group);
      this.#specs.set([group, acceptors, learners, next?.learners, epoch?.number, leaseHolders].join(" "), {
        group,
        spec,
        until,
      });
      for (const range of group === metaId ? [] : keys) own(group, range);
    }
    for (const move of "version" in topology ? movesOf(topology) : []) {
      for (const group of [move.source, move.target]) own(group, move);
    }
  }
}
