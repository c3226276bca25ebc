/** A new group may still be replaced, so it gets no logs or messages (docs/design/placement.md#adding-a-group). */
import type { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { hasGroup, isNewGroup } from "../../../core/topology.ts";
import type { CallOptions } from "../../api.ts";
import type { Context } from "../context.ts";
import { prolongedOutage } from "../outages.ts";
import { polled } from "../pacing/polled.ts";

/** Waits until the groups have begun. Returns null if they have. */
export function untilBegun(
  context: Context,
  groups: readonly GroupId[],
  what: () => string,
  options: CallOptions | undefined,
): Promise<void> | null {
  const { orderer, orderer: { topology } } = context;
  const isNew = (id: GroupId): boolean => isNewGroup(topology, id);
  if (!groups.some(isNew)) return null;
  MARK: mark?.("new group: a call waits for its beginning");
  let outage: CarillonError | null = null;
  return polled(context, what, options, () => {
    const awaited = groups.find(isNew);
    return awaited === undefined || (outage = prolongedOutage(orderer, awaited, what())) !== null;
  }).then(() => {
    if (outage !== null) throw outage;
    if (groups.every((id) => hasGroup(topology, id))) return;
    throw errorFrom("joining", {
      action: what(),
      text: "a new group was replaced or removed",
      remark: "; nothing was written, so try again",
    }, { retryable: true });
  });
}
