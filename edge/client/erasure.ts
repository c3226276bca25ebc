/** `erasure` over HTTP. A wait is a series of short requests, so it outlasts the restart of any node. */
import { CarillonError } from "../../core/errors.ts";
import type { Erasing, ErasureStatus } from "../../services/api.ts";
import { sleep } from "../../services/call/activities.ts";
import { checkErasure } from "../library/erasure.ts";
import { documentIn, documentsOf } from "./items.ts";
import type { Transport } from "./transport.ts";

const pollMs = 15_000;
const retryMs = 1_000;
/** The longest `node-timeout` that a node accepts. */
const nodeTimeoutMsMax = 60_000;

export function remoteErasing(transport: Transport): Erasing {
  const { clock, platform } = transport;
  return {
    async erasure(id, options = {}) {
      checkErasure(id, options);
      const { signal } = options;
      const timeoutMs = options.timeoutMs && Math.min(options.timeoutMs, nodeTimeoutMsMax);
      const until = clock.mono() + (options.waitMs ?? 0);
      for (let hasResponse = false;;) {
        // The first request does not wait, so a wrong address fails immediately.
        const waitMs = Math.min(hasResponse ? pollMs : 0, Math.max(0, Math.ceil(until - clock.mono())));
        const query = {
          id,
          wait: `${waitMs}ms`,
          ...timeoutMs && { "node-timeout": `${Math.ceil(timeoutMs)}ms` },
        };
        try {
          const path = `/v1/erasure?${new URLSearchParams(query)}`;
          const status = documentIn(
            await transport.callNow({ method: "GET", path, signal, waitMs: waitMs + (timeoutMs ?? 0) }),
          );
          documentsOf(status, "remaining");
          hasResponse = true;
          if (status["complete"] === true || clock.mono() >= until) return status as unknown as ErasureStatus;
        } catch (error) {
          const isRetryable = error instanceof CarillonError && error.retryable;
          if (!hasResponse || !isRetryable || clock.mono() >= until) throw error;
          await sleep(platform.clock.after, retryMs, signal ?? new AbortController().signal);
        }
      }
    },
  };
}
