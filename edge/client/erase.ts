/** `erase` over HTTP: a long poll, which is repeated while there is time. Its idempotency key keeps a late copy from erasing again. */
import { CarillonError } from "../../core/errors.ts";
import { reworded } from "../../core/reasons.ts";
import type { Erased, EraseOptions, PrefixErasing } from "../../services/api.ts";
import { checkDuration } from "../../services/call/arguments/duration.ts";
import { changeTimeoutMs } from "../admin/api.ts";
import { checkedErase } from "../library/erase.ts";
import { randomId } from "../util/timer.ts";
import { documentIn, textOf } from "./items.ts";
import type { Transport } from "./transport.ts";

/** Long enough to begin between distant regions, and short enough that a frozen node leaves time for the others. */
const firstPollMs = 10_000;
/** The longest time that a node waits in one request. */
const pollMsMax = 60_000;

export function remoteErase(transport: Transport): PrefixErasing["erase"] {
  return checkedErase((prefix, options = {}) => erase(transport, prefix, options));
}

async function erase(transport: Transport, prefix: string, options: EraseOptions): Promise<Erased> {
  const { clock, platform } = transport;
  const { signal, timeoutMs = changeTimeoutMs, dryRun = false, idempotencyKey = randomId(platform) } =
    options;
  const until = clock.mono() + checkDuration(timeoutMs, "timeoutMs", { minMs: 1 });
  const query = new URLSearchParams({
    prefix,
    ...dryRun && { "dry-run": "1" },
    ...options.severalTenants && { "several-tenants": "1" },
    ...options.unplace && { unplace: "1" },
  });
  let pollMs = firstPollMs;
  let begun: CarillonError | undefined;
  for (;;) {
    const waitMs = Math.min(pollMs, Math.max(1, Math.ceil(until - clock.mono())));
    const path = `/v1/erase?${query}&wait=${waitMs}ms`;
    try {
      const terms = {
        waitMs,
        timeoutMs: Math.min(1_000, timeoutMs),
        signal,
        // Given as a setting, it would make the transport repeat a poll and drop what the node has said.
        headers: { "idempotency-key": JSON.stringify(idempotencyKey) },
        onlyReads: dryRun,
      };
      const document = documentIn(await transport.callNow({ method: "POST", path, ...terms }));
      textOf(document, "prefix");
      return document as unknown as Erased;
    } catch (error) {
      if (!(error instanceof CarillonError)) throw error;
      const { code, outcome, facts } = error;
      if (facts["isErasing"] || outcome !== "none" && begun === undefined) begun = error;
      // Each poll counts anew until the erase has begun.
      if (code === "timeout" && outcome === "none") pollMs = pollMsMax;
      const continues = code === "timeout" || outcome !== "none" && ["unreachable", "closed"].includes(code);
      if (continues && clock.mono() < until) continue;
      // The last poll may have been too short to learn what an earlier one knew.
      if (begun === undefined || code === "timeout") throw begun ?? error;
      const remark = ". The erase may have begun; repeat the call to wait for it";
      throw reworded(error, { remark, next: undefined }, { outcome: "unknown" });
    }
  }
}
