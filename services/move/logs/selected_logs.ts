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

interface Filter {
  readonly group?: GroupId | undefined;
  readonly limit?: number;
}

const what = (): string => "list logs";

/**
 * Reads the catalog linearizably, at another node if this one lacks it. Returns about `limit` logs: a queue is not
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
  return context.peers.call(selectCall, [catalogGroup(context)!], args, { what });
}

/** The groups that have some of these logs. */
export async function logHomes(
  context: Context,
  selection: LogSelection,
  options?: ReadOptions,
): Promise<readonly GroupId[]> {
  return [...new Set((await selectedLogs(context, selection, {}, options)).map(({ home }) => home))];
}

const selectCall = peerCall("log.select", select);

async function select(
  context: Context,
  { selection, group, limit = Infinity }: Filter & { readonly selection: LogSelection },
  options?: ReadOptions,
): Promise<readonly Homed[]> {
  const catalog = await readCatalog(context, options, what);
  const names = new Set<string>();
  const add = (name: string): void => {
    const home = catalog.home(name);
    if (home !== undefined && home === (group ?? home)) names.add(name);
  };
  if ("name" in selection) {
    for (const name of [selection.name, defaultFailures(selection.name)]) {
      add(name);
    }
  } else {
    catalog.walk(selection.prefix, prefixEnd(selection.prefix), (name) => {
      add(name);
      if (names.has(name)) add(defaultFailures(name));
      return names.size < limit;
    });
  }
  return Array.from(names, (name) => catalog.find(name)!);
}
