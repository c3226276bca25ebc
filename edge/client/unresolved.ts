/**
 * Remembers who sent the writes whose outcome is unknown. Nodes scope idempotency keys to the caller, so they would apply
 * a retry again if the token function had moved to another credential. The earlier token is not reused, since the function
 * may serve several users.
 */
import { CarillonError } from "../../core/errors.ts";
import { defaultServiceLimits } from "../../services/limits.ts";
import { fromBase64Url } from "../../services/memory/text.ts";
import type { CallSettings } from "./call.ts";

export class UnresolvedWrites {
  /** By idempotency key and lane, oldest first. The lane separates users who choose equal keys for different data. */
  readonly #callers = new Map<string, string>();

  /** Throws `key-reused`, with outcome `unknown`, instead of sending a retry as another caller. */
  async send<T>(
    { idempotencyKey, token }: CallSettings,
    lane: string,
    attempt: () => Promise<T>,
  ): Promise<T> {
    if (idempotencyKey === undefined) return await attempt();
    const [callers, name] = [this.#callers, `${idempotencyKey}\n${lane}`];
    if (callers.has(name) && callers.get(name) !== callerOf(token ?? "")) throw otherCaller(idempotencyKey);
    try {
      const result = await attempt();
      callers.delete(name);
      return result;
    } catch (error) {
      if (error instanceof CarillonError && error.outcome !== "none") {
        callers.set(name, callerOf(token ?? ""));
      }
      if (callers.size > defaultServiceLimits.idempotencyKeys) callers.delete(callers.keys().next().value!);
      throw error;
    }
  }
}

/** A refreshed JWT is the same caller. Any other token is opaque. */
function callerOf(token: string): string {
  const payload = fromBase64Url(token.split(".")[1] ?? "");
  if (!payload?.length) return token;
  try {
    const { iss, aud, sub } = JSON.parse(new TextDecoder().decode(payload));
    return typeof sub === "string" ? JSON.stringify([iss, aud, sub]) : token;
  } catch {
    return token;
  }
}

function otherCaller(idempotencyKey: string): CarillonError {
  return new CarillonError(
    "key-reused",
    "Cannot retry this write: the token function now returns another credential, and an idempotency key holds for only " +
      "one; the write may have been applied, so read before you repeat it",
    { outcome: "unknown", facts: { idempotencyKey } },
  );
}
