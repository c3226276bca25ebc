/** A purge over HTTP. */
import type { DeletedRange, Purged, PurgingKv } from "../../services/api.ts";
import { refuseNeighbours } from "../../services/call/arguments/neighbours.ts";
import { defaultServiceLimits } from "../../services/limits.ts";
import { parseErased } from "../../services/machines/keys.ts";
import { kvOperations } from "../../services/operations/kv.ts";
import { textOf } from "./items.ts";
import { laneOf } from "./lanes.ts";
import { rangeQuery, send, withQuery } from "./request.ts";
import type { Transport } from "./transport.ts";

export async function remotePurge(
  transport: Transport,
  ...[range, options = {}]: Parameters<PurgingKv["purge"]>
): Promise<Purged> {
  const keys = parseErased(range as DeletedRange, defaultServiceLimits, "purge");
  refuseNeighbours("purge these keys", range, options);
  return await send(transport, kvOperations.purge, options, {
    method: "POST",
    path: withQuery("/v1/purge", rangeQuery(keys)),
    lane: laneOf(keys.from),
    others: [{ key: keys.from, end: keys.to }],
    result: (result) => ({
      position: textOf(result, "position"),
      groups: result["groups"] as string[],
      ...Array.isArray(result["unconfirmed"]) && { unconfirmed: result["unconfirmed"] },
      ..."erasure" in result && { erasure: textOf(result, "erasure") },
    }),
  });
}
