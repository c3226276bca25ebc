/**
 * The oracle `stale-lease`: whenever a node would serve a read under its lease, it has every entry that any node knows to be
 * decided. It is checked after every tick of any node, also for nodes that are paused.
 */
import type { Entry } from "../../../core/entry.ts";
import type { GroupId, Instance, Millis, NodeId } from "../../../core/ids.ts";
import { readRoster } from "../../../core/roster.ts";
import type { Host } from "../host.ts";
import type { Oracles } from "../oracles.ts";
import { demand } from "./violation.ts";

/** Whether the entry is a roster that adds no holder. */
export function isRemoval({ kind, instance, batches }: Entry): boolean {
  return kind === "roster" && readRoster(batches[0]!.bytes)!.every(({ since }) => since < instance);
}

export class LeaseOracle {
  /** How often a node could have served a read. */
  reads = 0;
  readonly #oracles: Oracles;
  readonly #hosts: ReadonlyMap<NodeId, Host>;
  readonly #decided = new Map<GroupId, Instance>();

  constructor(oracles: Oracles, hosts: ReadonlyMap<NodeId, Host>) {
    this.#oracles = oracles;
    this.#hosts = hosts;
  }

  ticked(host: Host, now: Millis): void {
    let hasGrown = false;
    for (const { group, decided } of host.view!.groups) {
      if (decided <= (this.#decided.get(group) ?? 0)) continue;
      this.#decided.set(group, decided);
      hasGrown = true;
    }
    for (const { node, subscription, groups: [group], who } of this.#oracles.subscriptions.values()) {
      if (!hasGrown && node !== host.id) continue;
      const { core, clock } = this.#hosts.get(node)!;
      const undelivered = core?.underLease(subscription, clock.now(now)) ?? null;
      if (undelivered === null) continue;
      this.reads++;
      const instance = this.#decided.get(group!)!;
      const { entry } = this.#oracles.groups.get(group!)!.chosen[instance - 1]!;
      demand(
        undelivered.first > instance || undelivered.log.get(instance)?.ballot === entry.ballot,
        "stale-lease",
        () => `${who} holds a lease, but lacks g${group}/${instance}, which is decided`,
      );
    }
  }
}
