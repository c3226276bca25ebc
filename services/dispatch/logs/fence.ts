/** Fences a group or a prefix against new logs, at a node that has the catalog; see services/log/fences.ts. */
import type { GroupId } from "../../../core/ids.ts";
import type { ReadOptions } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { catalogGroup, orderInCatalog } from "../../log/catalog_calls.ts";
import { type Configuration, rankOf, readConfiguration } from "../../log/fences.ts";
import { encodeFence, encodeFencePrefix } from "../../machines/log/catalog.ts";
import { hasCatalog } from "./catalog.ts";

const what = (): string => "close a group to new logs";

type Fence = { readonly rank: number } & ({ readonly group: GroupId } | { readonly prefix: string });

/** Afterwards, only a node that has a configuration later than `closedIn` can create a log in the group. */
export function fenceGroup(context: Context, group: GroupId, closedIn: Configuration): Promise<void> {
  return fence(context, { group, rank: rankOf(closedIn) });
}

/**
 * Afterwards, only a node that has `movedIn` or a later configuration can place a log with the prefix like its key. Returns the
 * options for a read of the catalog that sees all logs from before.
 */
export async function fencePrefix(
  context: Context,
  prefix: string,
  movedIn: Configuration,
): Promise<ReadOptions> {
  if (!context.upgraded.isFinished) await readConfiguration(context, what, undefined);
  // A move must not wait for the end of an upgrade.
  if (!context.upgraded.isFinished) return {};
  const isLocal = hasCatalog(context);
  await fence(context, { prefix, rank: rankOf(movedIn) });
  return isLocal ? { consistency: "local" } : {};
}

async function fence(context: Context, args: Fence): Promise<void> {
  if (hasCatalog(context)) await fenceCall.run(context, args, {});
  else await context.peers.call(fenceCall, [catalogGroup(context)!], args, { what });
}

const fenceCall = peerCall("log.fence", async (context, args: Fence, options) => {
  const isNew = "prefix" in args;
  const bytes = isNew ? encodeFencePrefix(args.prefix, args.rank) : encodeFence(args.group, args.rank, true);
  await orderInCatalog(context, { bytes, what, options, isNew });
  return null;
});
