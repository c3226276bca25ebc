/** Closes a group to new logs, at a node that has the catalog; see services/log/fences.ts. */
import type { GroupId } from "../../../core/ids.ts";
import type { Context } from "../../call/context.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { catalogGroup, orderInCatalog } from "../../log/catalog_calls.ts";
import { type Configuration, rankOf } from "../../log/fences.ts";
import { encodeFence } from "../../machines/log/catalog.ts";
import { hasCatalog } from "./catalog.ts";

const what = (): string => "close a group to new logs";

/** Afterwards, only a node that has a configuration later than `closedIn` can create a log in the group. */
export async function fenceGroup(context: Context, group: GroupId, closedIn: Configuration): Promise<void> {
  const args = { group, rank: rankOf(closedIn) };
  if (hasCatalog(context)) await fenceCall.run(context, args, {});
  else await context.peers.call(fenceCall, [catalogGroup(context)!], args, { what });
}

const fenceCall = peerCall(
  "log.fence",
  async (context, { group, rank }: { group: GroupId; rank: number }, options) => {
    await orderInCatalog(context, { bytes: encodeFence(group, rank, true), what, options });
    return null;
  },
);
