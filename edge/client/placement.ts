/** `place` and `locate` over HTTP. */
import { CarillonError } from "../../core/errors.ts";
import { reasonOf, reworded } from "../../core/reasons.ts";
import type { Located, LocateOptions, Placed, Placement, PlaceOptions } from "../../services/api.ts";
import { refuseNeighbours } from "../../services/call/arguments/neighbours.ts";
import { checkDuration } from "../../services/call/arguments/duration.ts";
import { changeTimeoutMs } from "../admin/api.ts";
import { checkedPlacement } from "../library/placement.ts";
import { NoResponse } from "../requests/failure.ts";
import { documentIn, documentsOf, textOf } from "./items.ts";
import type { Transport } from "./transport.ts";

/** The longest time that a node waits in one request. */
const waitMsMax = 60_000;
/** A request takes a quarter of the call's time, within these bounds, so that a frozen node leaves time for the others. */
const pollMsMin = 1_000;
const pollMsMax = 15_000;

export function remotePlacement(transport: Transport): Placement {
  return checkedPlacement({
    place: (prefix, region, options = {}) => place(transport, prefix, region, options),
    locate: (prefix, options = {}) => locate(transport, prefix, options),
  });
}

/**
 * A long poll, which is repeated while there is time. A repetition names its job, since a new one could undo a later move.
 * The response with that job may be lost, so a dry run first learns the cluster's last job, and only one request can follow that.
 */
async function place(
  transport: Transport,
  prefix: string,
  region: string,
  { signal, timeoutMs = changeTimeoutMs, dryRun = false, keepHistory, insist, job, lastJob }: PlaceOptions,
): Promise<Placed> {
  const { clock } = transport;
  const until = clock.mono() + checkDuration(timeoutMs, "timeoutMs", { minMs: 1 });
  const flags = {
    ...dryRun && { "dry-run": "1" },
    ...keepHistory && { "keep-history": "1" },
    ...insist && { insist: "1" },
  };
  const path = `/v1/placement?${new URLSearchParams({ prefix, region, ...flags })}`;
  const what = `place ${JSON.stringify(prefix)} in ${JSON.stringify(region)}`;
  // A node of 0.5.0 would only warn.
  refuseNeighbours(what, { prefix }, { insist });
  let pollMs = Math.min(pollMsMax, Math.max(pollMsMin, Math.ceil(timeoutMs / 4)));
  const learnsLastJob = !dryRun && lastJob === undefined && !job;
  let isLearning = learnsLastJob;
  /** From the first poll. A later one sees only what has yet to move. */
  let origin: object | undefined;
  for (;;) {
    const waitMs = Math.min(pollMs, Math.max(1, Math.ceil(until - clock.mono())));
    const condition = isLearning
      ? "&dry-run=1&last-job=0"
      : lastJob === undefined
      ? ""
      : `&last-job=${lastJob}`;
    try {
      const document = documentIn(
        await transport.callNow({
          method: "PUT",
          path: `${path}&wait=${waitMs}ms${job === undefined ? "" : `&job=${job}`}${condition}`,
          waitMs,
          ...waitMs === pollMs && { timeoutMs: Math.ceil(pollMs / 2) },
          signal,
          onlyReads: dryRun || isLearning,
        }),
      );
      textOf(document, "group");
      documentsOf(document, "from");
      if (isLearning) {
        isLearning = false;
        if (typeof document["lastJob"] === "number") lastJob = document["lastJob"];
        continue;
      }
      return { ...document, ...origin } as unknown as Placed;
    } catch (error) {
      if (!(error instanceof CarillonError)) throw error;
      const { code, outcome, facts: { job: begun, from, endsHistory } } = error;
      if (learnsLastJob && typeof error.facts["lastJob"] === "number") {
        if (job !== undefined) throw perhapsFollowed(what, error);
        // No request of this call has started that job.
        lastJob = error.facts["lastJob"];
        if (clock.mono() < until) continue;
      }
      if (outcome !== "none") job ??= 0;
      if (typeof begun === "number") job = begun;
      // The move may need longer to start.
      else if (code === "timeout" && !(error instanceof NoResponse)) pollMs = waitMsMax;
      if (Array.isArray(from)) origin ??= { from, endsHistory };
      const continues = code === "timeout" || outcome !== "none" && ["unreachable", "closed"].includes(code);
      if (!continues || clock.mono() >= until) {
        throw ofWholeCall(error, `${what} within ${timeoutMs} ms`, job !== undefined);
      }
    }
  }
}

function perhapsFollowed(what: string, cause: CarillonError): CarillonError {
  return new CarillonError(
    "exists-differently",
    `Cannot ${what}: a response was lost, and the prefix is not there now. It may have moved there, and another move may have ` +
      "followed. Its keys and logs are intact; repeat the call to place it again",
    { outcome: "unknown", cause },
  );
}

/** The error of the last poll knows neither the caller's timeout nor the earlier polls. */
function ofWholeCall(error: CarillonError, late: string, mayHaveBegun: boolean): CarillonError {
  const isMoving = error.facts["isMoving"] === true;
  const isLate = error.code === "timeout" && (isMoving || reasonOf(error)?.kind === "not-placed-yet");
  const restated = isLate ? reworded(error, { action: undefined, text: `Cannot ${late}` }) : error;
  // The node's remark then names the groups.
  if (isMoving && error.facts["blockedBy"] !== undefined) return restated;
  if (!mayHaveBegun || !isLate && error.outcome !== "none") return restated;
  const remark = `. The move ${isMoving ? "continues" : "may have begun"}; repeat the call to wait for it`;
  return reworded(restated, { remark, next: undefined }, { outcome: "unknown" });
}

async function locate(
  transport: Transport,
  prefix: string,
  { signal, timeoutMs, local }: LocateOptions,
): Promise<Located> {
  const path = `/v1/placement?${new URLSearchParams({ prefix, ...local && { local: "1" } })}`;
  const document = documentIn(await transport.callNow({ method: "GET", path, signal, timeoutMs }));
  documentsOf(document, "homes");
  return document as unknown as Located;
}
