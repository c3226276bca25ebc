/** A revert over HTTP: one request for each step, so that no request outlasts its timeout. */
import type { Kv, Reverted, RevertedKey } from "../../services/api.ts";
import { refuseNeighbours } from "../../services/call/arguments/neighbours.ts";
import { carrying, Effects } from "../../services/call/effects.ts";
import { momentText } from "../../services/call/arguments/moment.ts";
import { RatePacer } from "../../services/call/pacing/rate_pacer.ts";
import { defaultServiceLimits } from "../../services/limits.ts";
import { inSteps, parseReverted } from "../../services/revert/steps.ts";
import { type Document, documentsOf, keyIn, maybeNumber, numberOf, textOf } from "./items.ts";
import { laneOf } from "./lanes.ts";
import { callOf, rangeQuery, withQuery } from "./request.ts";
import type { Transport } from "./transport.ts";

export async function remoteRevert(
  transport: Transport,
  ...[range, moment, options]: Parameters<Kv["revert"]>
): Promise<Reverted> {
  const keys = parseReverted(range, defaultServiceLimits);
  refuseNeighbours("revert these keys", range, options);
  const asked = { ...rangeQuery(keys), to: momentText(moment), paged: true };
  return await inSteps(options || {}, ({ dryRun, cursor, ...options }) => {
    const path = withQuery("/v1/revert", { ...asked, dryRun, cursor });
    return new RatePacer(transport).run(options, (options) =>
      transport.run({
        item: null,
        bytes: 0,
        lane: laneOf(keys.from),
        others: [{ key: keys.from, end: keys.to }],
        writes: !dryRun,
        // A step may have written nothing, which `inSteps` knows better than the transport.
        settings: carrying(callOf(options), new Effects()),
        request: () => ({ method: "POST", path, onlyReads: Boolean(dryRun) }),
        fromResult: revertedOf,
      }));
  });
}

function revertedOf(result: Document): Reverted {
  return {
    to: textOf(result, "to"),
    ...maybeNumber(result, "toAtMs"),
    from: textOf(result, "from"),
    position: textOf(result, "position"),
    restored: numberOf(result, "restored"),
    recreated: numberOf(result, "recreated"),
    deleted: numberOf(result, "deleted"),
    skipped: numberOf(result, "skipped"),
    transactions: numberOf(result, "transactions"),
    changes: documentsOf(result, "changes").map((change) =>
      ({
        ...keyIn(change),
        action: textOf(change, "action"),
        ...change.reason !== undefined && { reason: textOf(change, "reason") },
      }) as RevertedKey
    ),
    cursor: result.cursor === null ? null : textOf(result, "cursor"),
  };
}
