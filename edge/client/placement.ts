/** `place` and `locate` over HTTP. */
import { CarillonError } from "../../core/errors.ts";
import { reasonOf, reworded } from "../../core/reasons.ts";
import type { Located, LocateOptions, Placed, Placement, PlaceOptions } from "../../services/api.ts";
import { checkDuration } from "../../services/call/duration.ts";
import { changeTimeoutMs } from "../admin/api.ts";
import { checkedPlacement } from "../library/placement.ts";
import { NoResponse } from "../requests/failure.ts";
import { documentIn, documentsOf, textOf } from "./items.ts";
import { explainMissingRoute } from "./missing_route.ts";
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

/** A long poll, which is repeated while there is time. A repetition names its job, since a new one could undo a later move. */
async function place(
  transport: Transport,
  prefix: string,
  region: string,
  { signal, timeoutMs = changeTimeoutMs, dryRun = false, keepHistory, insist, job }: PlaceOptions,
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
  const isResumed = job !== undefined;
  let pollMs = Math.min(pollMsMax, Math.max(pollMsMin, Math.ceil(timeoutMs / 4)));
  let knowsJobs = true;
  /** From the first poll. A later one sees only what has yet to move. */
  let origin: object | undefined;
  for (;;) {
    const waitMs = Math.min(pollMs, Math.max(1, Math.ceil(until - clock.mono())));
    const namesJob = knowsJobs && job !== undefined;
    try {
      const document = documentIn(
        await transport.callNow({
          method: "PUT",
          path: `${path}&wait=${waitMs}ms${namesJob ? `&job=${job}` : ""}`,
          waitMs,
          ...waitMs === pollMs && { timeoutMs: Math.ceil(pollMs / 2) },
          signal,
          onlyReads: dryRun,
        }),
      );
      textOf(document, "group");
      documentsOf(document, "from");
      return { ...document, ...origin } as unknown as Placed;
    } catch (thrown) {
      const error = explainMissingRoute(thrown, what, "joining");
      if (!(error instanceof CarillonError)) throw error;
      const { code, outcome, facts: { job: begun, from, endsHistory } } = error;
      if (namesJob && !isResumed && code === "bad-request" && outcome === "none") {
        // A node before 0.4.0 refuses the parameter.
        knowsJobs = false;
        continue;
      }
      if (outcome !== "none") job ??= 0;
      if (typeof begun === "number") job = begun;
      // The move may need longer to start. At an older node, each repetition could start another.
      else if (code === "timeout" && !(error instanceof NoResponse)) pollMs = waitMsMax;
      if (Array.isArray(from)) origin ??= { from, endsHistory };
      const continues = code === "timeout" || outcome !== "none" && ["unreachable", "closed"].includes(code);
      if (!continues || clock.mono() >= until) {
        throw ofWholeCall(error, `${what} within ${timeoutMs} ms`, job !== undefined);
      }
    }
  }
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
  const response = await transport.callNow({ method: "GET", path, signal, timeoutMs }).catch(
    (error: unknown) => {
      throw explainMissingRoute(error, `locate ${JSON.stringify(prefix)}`, "joining");
    },
  );
  const document = documentIn(response);
  documentsOf(document, "homes");
  return document as unknown as Located;
}
