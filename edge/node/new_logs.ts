/** Lets a log that was created during a move follow its prefix, even if its creator fails (docs/design/placement.md). */
import type { GroupId, Micros } from "../../core/ids.ts";
import { ownerOf } from "../../core/key_ranges.ts";
import { metaId } from "../../core/topology.ts";
import type { Context } from "../../services/call/context.ts";

/** A node that applies a creation later than this cannot tell whether the keys have moved since, deliberately without the log. */
const freshMicros: Micros = 15e6;

/** The creator always calls `check`. The voters of the configuration group call it only for a log that is not at its key. */
export function watchNewLogs(context: Context, check: (name: string, home: GroupId) => void): void {
  const { orderer: { topology, self }, replicas, adopters, now } = context;
  const startedAt = now();
  context.onLogPlaced.add(check);
  const catalog = replicas.catalogs.get(metaId)?.machine;
  if (catalog === undefined) return;
  catalog.onPlaced = async (name, home, { major }) => {
    if (topology.groups.length === 1 || !topology.meta!.acceptors.includes(self)) return;
    if (major < Math.max(startedAt, now() - freshMicros)) return;
    // The same group orders the configuration, so this node has every earlier change. It must read them outside `apply`.
    await Promise.allSettled(Array.from(adopters, (adopt) => Promise.resolve().then(adopt)));
    if (ownerOf(topology.groups, name)?.id !== home) check(name, home);
  };
}
