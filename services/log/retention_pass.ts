/** Chooses the logs whose retention one pass checks, so that its cost does not grow with the number of logs. */
import type { GroupId } from "../../core/ids.ts";
import { metaId } from "../../core/topology.ts";
import type { Context } from "../call/context.ts";
import { homedOf } from "../machines/log/catalog_items.ts";
import type { Homed } from "../machines/log/command.ts";

/** Of each group, and of the catalog. */
export const logsPerPass = 4_000;

/** By machine: the name with which the next pass continues. */
const cursors = new WeakMap<object, string>();

/**
 * Yields the next logs in turn that may have a policy, and those that have grown since the last pass. Yields none on a node without a
 * catalog.
 */
export function* logsToCheck(
  { replicas }: Context,
  isTrimmer: (group: GroupId) => boolean,
): Generator<Homed, void> {
  const own = replicas.catalogs.get(metaId);
  const catalog = (own?.machine.hasMoved ? own : replicas.catalogs.get(replicas.firstGroup ?? 0))?.machine;
  if (catalog === undefined) return;
  if (catalog.mayRetain) {
    for (const [, entry] of inTurn(catalog, catalog.view())) {
      if (entry.retention !== null) yield homedOf(entry);
    }
  }
  for (const [home, { machine }] of [...replicas.retentions]) {
    if (!isTrimmer(home)) continue;
    const grown = replicas.logs.get(home)!.machine.takeGrown();
    const isWhole = machine.all.size <= logsPerPass && !(catalog.mayRetain && catalog.size > logsPerPass);
    if (!isWhole) { for (const name of grown) yield { name, home }; }
    for (const [name] of inTurn(machine, machine.all)) yield { name, home };
  }
}

function* inTurn<Entry extends readonly [string, unknown]>(
  owner: object,
  map: { entries(from?: string): Iterable<Entry> },
): Generator<Entry, void> {
  let checked = 0;
  for (const entry of map.entries(cursors.get(owner))) {
    if (checked++ >= logsPerPass) return void cursors.set(owner, entry[0]);
    yield entry;
  }
  cursors.delete(owner);
}
