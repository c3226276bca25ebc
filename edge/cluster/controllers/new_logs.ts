/**
 * Lets a log that was created during a move follow its prefix, even if its creator fails (docs/design/placement.md#move-jobs).
 *
 * A node with an old configuration may create a log in the source after the move job has read the catalog. So the configuration is
 * read again after each creation. Each side writes before it reads, so at least one sees the other. A fence in the catalog would
 * cost a command and replicated state for every tenant. A periodic comparison could not tell a missed log from one that an
 * operator has left in place.
 */
import type { GroupId, Micros } from "../../../core/ids.ts";
import { ownerOf } from "../../../core/key_ranges.ts";
import { groupById, hasGroup, metaId } from "../../../core/topology.ts";
import type { Context } from "../../../services/call/context.ts";

/** A node that applies a creation later than this cannot tell whether the keys have moved since, deliberately without the log. */
const freshMicros: Micros = 15e6;

/** The creator always calls `check`. The voters of the catalog's group call it if the log may not be at its key. */
export function watchNewLogs(context: Context, check: (name: string, home: GroupId) => void): void {
  const { orderer, orderer: { topology, self }, replicas, adopters, now } = context;
  const startedAt = now();
  context.onLogPlaced.add(check);
  for (const [group, { machine }] of replicas.catalogs) {
    machine.onPlaced = async (name, home, { major }) => {
      if (topology.groups.length === 1 || major < Math.max(startedAt, now() - freshMicros)) return;
      if (!hasGroup(topology, group) || !groupById(topology, group).acceptors.includes(self)) return;
      // The configuration must be read outside `apply`. It has every earlier change only if the same group orders both.
      await Promise.allSettled(Array.from(adopters, (adopt) => Promise.resolve().then(adopt)));
      const asksQuorum = group !== metaId && orderer.coordinatorOf(group) === self;
      if (asksQuorum || ownerOf(topology.groups, name)?.id !== home) check(name, home);
    };
  }
}
