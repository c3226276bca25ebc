/** Chooses between the queue commands of level 6 and their predecessors. */
import { CarillonError } from "../../core/errors.ts";
import type { CallOptions, Settlement } from "../api.ts";
import type { Context } from "../call/context.ts";
import { olderSettlement } from "./older_settlement.ts";

export function hasLevel6(context: Context, options: CallOptions | undefined): Promise<boolean> {
  return hasLevel(context, 6, options);
}

/** Right after startup, it waits to find out. A queue also works while the configuration group cannot record the level. */
export async function hasLevel(
  { upgraded }: Context,
  level: 5 | 6,
  options: CallOptions | undefined,
): Promise<boolean> {
  try {
    return await upgraded.supports(level, options);
  } catch (error) {
    if (error instanceof CarillonError && error.retryable) return false;
    throw error;
  }
}

/** For a settlement that `needsLevel6`. */
export async function supportedSettlement(context: Context, settlement: Settlement): Promise<Settlement> {
  return await hasLevel6(context, settlement) ? settlement : olderSettlement(settlement);
}
