/** Looks up the logs of a selection in the catalog. */
import type { GroupId } from "../../../core/ids.ts";
import type { ReadOptions } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { prefixEnd } from "../../machines/keys.ts";
import type { Homed } from "../../machines/log/command.ts";
import { catalogGroup, readCatalog } from "../../log/catalog_calls.ts";
import { defaultFailures } from "../../log/names.ts";
import type { LogSelection } from "../../log/selection.ts";
import { hasCatalog } from "../../dispatch/logs/catalog.ts";
import { stepwise } from "../../call/pacing/stepwise.ts";
import { type CatalogEntry, homedOf } from "../../machines/log/catalog_items.ts";

interface Filter {
  readonly group?: GroupId | undefined;
  readonly limit?: number;
  /** One log of each group suffices. */
  readonly onePerGroup?: true;
}

const what = (): string => "list logs";

/**
 * Reads the catalog. If this node lacks it, a peer reads it linearizably. Returns about `limit` logs: a queue is not
 * separated from its dead-letter log.
 */
export function selectedLogs(
  context: Context,
  selection: LogSelection,
  filter: Filter = {},
  options?: ReadOptions,
): Promise<readonly Homed[]> {
  const args = { ...filter, selection };
  if (hasCatalog(context)) return select(context, args, options);
  return context.peers.call(selectCall, [catalogGroup(context)!], args, { what, options });
}

/** The groups that have some of these logs. */
export async function logHomes(
  context: Context,
  selection: LogSelection,
  options?: ReadOptions,
): Promise<readonly GroupId[]> {
  return [
    ...new Set(
      (await selectedLogs(context, selection, { onePerGroup: true }, options)).map(({ home }) => home),
    ),
  ];
}

const selectCall = peerCall("log.select", select);

async function select(
  context: Context,
  { selection, group, limit = Infinity, onePerGroup }: Filter & { readonly selection: LogSelection },
  options?: ReadOptions,
): Promise<readonly Homed[]> {
  const catalog = (await readCatalog(context, options, what)).view();
  const logs: Homed[] = [];
  const homes = new Set<GroupId>();
  /** Dead-letter logs that were added before their turn. */
  const ahead = new Set<string>();
  const add = (entry: CatalogEntry | undefined): boolean => {
    if (!entry?.home || entry.home !== (group ?? entry.home)) return false;
    if (!ahead.delete(entry.name) && !(onePerGroup && homes.has(entry.home))) logs.push(homedOf(entry));
    homes.add(entry.home);
    return true;
  };
  if ("name" in selection) {
    for (const name of new Set([selection.name, defaultFailures(selection.name)])) add(catalog.get(name));
    return logs;
  }
  for await (
    const page of stepwise(context, catalog.entries(selection.prefix, prefixEnd(selection.prefix)))
  ) {
    for (const [name, entry] of page) {
      const failures = defaultFailures(name);
      if (add(entry) && failures !== name && add(catalog.get(failures))) ahead.add(failures);
      if (logs.length >= limit) return logs;
    }
  }
  return logs;
}
