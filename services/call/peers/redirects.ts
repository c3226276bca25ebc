/** Repeats a call whose data was not where the call looked for it, because it has moved or a topology is stale. */
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { CallOptions } from "../../api.ts";
import type { Context } from "../context.ts";
import { within } from "../ready.ts";
import { callerEndOf } from "../deadline.ts";

const pauseMsMax = 200;

/** Whether nothing was done because a node lacks the data. `facts.group` then names its group, if that is known. */
export function isRedirect(error: unknown): error is CarillonError {
  return error instanceof CarillonError && error.code === "unreachable" && error.outcome === "none" &&
    ("group" in error.facts || "moving" in error.facts);
}

/** For an operation that was sent to a group for keys that it does not own, as far as the serving node knows. */
export function keysMoving(what: string): CarillonError {
  return new CarillonError("unreachable", `Cannot ${what}: the keys are moving to another group; try again`, {
    retryable: true,
    facts: { moving: true },
  });
}

/** Calls `attempt` again after each redirect, until the pauses add up to the timeout. */
export async function followingRedirects<T>(
  context: Context,
  what: () => string,
  options: CallOptions | undefined,
  attempt: (redirect: CarillonError | null) => Promise<T>,
): Promise<T> {
  let redirect: CarillonError | null = null;
  for (let pausedMs = 0, tries = 0;; tries++) {
    try {
      return await attempt(redirect);
    } catch (error) {
      if (!isRedirect(error)) throw error;
      if ("group" in error.facts && !context.peers.isReady) throw error;
      redirect = error;
    }
    // The first redirects are usual: from this node to the data, perhaps by way of the catalog.
    if (tries < 2) continue;
    const pauseMs = Math.min(2 ** tries, pauseMsMax);
    const isOver = context.mono() + pauseMs >= callerEndOf(options);
    if (isOver || pausedMs >= (options?.timeoutMs ?? context.limits.timeoutMs)) {
      const text = "the nodes do not agree yet on which of them have the data";
      const remark = "; nothing was written, so try again";
      throw errorFrom("timeout", { action: what(), text, remark }, { retryable: true, cause: redirect });
    }
    pausedMs += pauseMs;
    await within(
      context,
      what,
      options,
      new Promise<void>((resolve) => void context.after(pauseMs, resolve)),
      "forwarding",
    );
  }
}
