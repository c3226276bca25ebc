/** Which logs a move is about. */
import type { GroupId } from "../../core/ids.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { peerCall } from "../call/peers/operations.ts";
import { prefixEnd } from "../machines/keys.ts";
import type { Homed } from "../machines/log/command.ts";
import { catalogGroup, hasCatalog, readCatalog } from "./catalog_calls.ts";
import { defaultFailures } from "./names.ts";

/** One log with its default dead-letter log, or the logs that begin with a prefix. */
export type LogSelection = { readonly name: string } | { readonly prefix: string };

export function selects(selection: LogSelection, name: string): boolean {
  if ("prefix" in selection) return name.startsWith(selection.prefix);
  return name === selection.name || name === defaultFailures(selection.name);
}

export function selectionsOverlap(a: LogSelection, b: LogSelection): boolean {
  if ("name" in a) return selects(b, a.name) || selects(b, defaultFailures(a.name));
  return "name" in b ? selectionsOverlap(b, a) : selects(a, b.prefix) || selects(b, a.prefix);
}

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
): Promise<readonly Homed[]> {
  const args = { ...filter, selection };
  if (hasCatalog(context)) return select(context, args);
  return context.peers.call(selectCall, [catalogGroup(context)!], args, { what });
}

const selectCall = peerCall("log.select", select);

async function select(
  context: Context,
  { selection, group, limit = Infinity }: Filter & { readonly selection: LogSelection },
  options?: CallOptions,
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
