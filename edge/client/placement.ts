/** `place` and `locate` over HTTP. */
import { CarillonError, restated } from "../../core/errors.ts";
import type { Located, LocateOptions, Placed, Placement, PlaceOptions } from "../../services/api.ts";
import { checkDuration } from "../../services/call/duration.ts";
import { changeTimeoutMs } from "../admin/api.ts";
import { checkedPlacement } from "../library/placement.ts";
import { documentIn, documentsOf, textOf } from "./items.ts";
import { explainMissingRoute } from "./missing_route.ts";
import type { Transport } from "./transport.ts";

/** The longest time that a node waits in one request. */
const waitMsMax = 60_000;

export function remotePlacement(transport: Transport): Placement {
  return checkedPlacement({
    place: (prefix, region, options = {}) => place(transport, prefix, region, options),
    locate: (prefix, options = {}) => locate(transport, prefix, options),
  });
}

/** A long poll. It is repeated while there is time, also at the next node, since that only waits for the same move. */
async function place(
  transport: Transport,
  prefix: string,
  region: string,
  { signal, timeoutMs = changeTimeoutMs, dryRun = false, keepHistory }: PlaceOptions,
): Promise<Placed> {
  const { clock } = transport;
  const until = clock.mono() + checkDuration(timeoutMs, "timeoutMs", { minMs: 1 });
  const flags = { ...dryRun && { "dry-run": "1" }, ...keepHistory && { "keep-history": "1" } };
  const path = `/v1/placement?${new URLSearchParams({ prefix, region, ...flags })}`;
  for (let mayHaveBegun = false;; mayHaveBegun = true) {
    const waitMs = Math.min(waitMsMax, Math.max(1, Math.ceil(until - clock.mono())));
    try {
      const request = { path: `${path}&wait=${waitMs}ms`, waitMs, signal, onlyReads: dryRun };
      const document = documentIn(await transport.callNow({ method: "PUT", ...request }));
      textOf(document, "group");
      documentsOf(document, "from");
      return document as unknown as Placed;
    } catch (thrown) {
      const what = `place ${JSON.stringify(prefix)} in ${JSON.stringify(region)}`;
      const error = explainMissingRoute(thrown, what, "joining");
      if (!(error instanceof CarillonError)) throw error;
      if (error.outcome === "none") {
        if (!mayHaveBegun) throw error;
        const reason = error.message.replace(/[.;] Nothing was .*$/is, "");
        const state = "The move may have begun; repeat the call to wait for it";
        throw restated(error, `${reason}. ${state}`, { outcome: "unknown" });
      }
      if (!["timeout", "unreachable", "closed"].includes(error.code)) throw error;
      if (clock.mono() < until) continue;
      throw restated(error, error.message.replace(/ within \d+ ms\./, ` within ${timeoutMs} ms.`));
    }
  }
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
