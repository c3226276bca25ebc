/** Whether logs can be looked up on this node. */
import type { Context } from "../../call/context.ts";
import { catalogGroup } from "../../log/catalog_calls.ts";

export function hasCatalog(context: Context): boolean {
  const group = catalogGroup(context);
  return group === undefined || context.peers.has(group);
}
