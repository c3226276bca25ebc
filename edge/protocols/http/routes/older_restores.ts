/** `backup restore` of 0.3.0 moves ranges into closed groups without the option `restores`. */
import { CarillonError } from "../../../../core/errors.ts";
import type { Kv } from "../../../../services/api.ts";
import { rangesMaxHeader } from "../../../cluster/document/range_lists.ts";

/** It asks for a response without ranges. Other programs do that too, so only a range without keys passes for its move. */
export async function mayBeOlderRestore(
  kv: Pick<Kv, "scan">,
  given: Readonly<Record<string, unknown>>,
): Promise<boolean> {
  const { prefix, from = "", to } = given as { prefix?: string; from?: string; to?: string };
  if (given[rangesMaxHeader] !== 0 || prefix !== undefined) return false;
  try {
    return (await kv.scan({ start: from, ...to !== undefined && { end: to }, limit: 1 })).entries.length ===
      0;
  } catch (error) {
    if (error instanceof CarillonError) return false;
    throw error;
  }
}
