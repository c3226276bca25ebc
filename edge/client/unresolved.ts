/**
 * Remembers who sent the writes whose outcome is unknown. Nodes scope idempotency keys to the caller, so they would apply
 * a retry again if the token function had moved to another credential. The earlier token is not reused, since the function
 * may serve several users.
 */
import { CarillonError } from "../../core/errors.ts";
import { defaultServiceLimits } from "../../services/limits.ts";
import { binaryString } from "../../services/memory/bytes.ts";
import { fromBase64Url } from "../../services/memory/text.ts";
import type { Call, CallSettings } from "./call.ts";

interface Caller {
  readonly id: string;
  readonly subject?: string;
}

interface Pending {
  readonly caller: Caller;
  readonly request: () => Call;
}

export class UnresolvedWrites {
  /** By idempotency key and lane, oldest first. The lane separates users who choose equal keys for different data. */
  readonly #callers = new Map<string, string>();
  /** The writes that are still running, by the same names. */
  readonly #pending = new Map<string, Set<Pending>>();

  /** Throws `key-reused`, with outcome `unknown`, instead of sending a retry as another caller. */
  async send<T>(
    { idempotencyKey, token }: CallSettings,
    lane: string,
    attempt: () => Promise<T>,
    request: () => Call,
  ): Promise<T> {
    if (idempotencyKey === undefined) return await attempt();
    const [callers, name] = [this.#callers, `${idempotencyKey}\n${lane}`];
    const caller = callerOf(token ?? "");
    if (callers.has(name) && callers.get(name) !== caller.id) throw otherCaller(idempotencyKey);
    const [write, pending] = [{ caller, request }, this.#pending.get(name) ?? new Set<Pending>()];
    for (const other of pending) if (isRetryByOther(other, write)) throw otherCaller(idempotencyKey);
    this.#pending.set(name, pending.add(write));
    try {
      const result = await attempt();
      callers.delete(name);
      return result;
    } catch (error) {
      if (error instanceof CarillonError && error.outcome !== "none") {
        callers.set(name, caller.id);
      }
      if (callers.size > defaultServiceLimits.idempotencyKeys) callers.delete(callers.keys().next().value!);
      throw error;
    } finally {
      pending.delete(write);
      if (pending.size === 0) this.#pending.delete(name);
    }
  }
}

/** Users may choose equal keys at the same time, so only an equal request counts, and none of another JWT subject. */
function isRetryByOther(first: Pending, second: Pending): boolean {
  if (first.caller.id === second.caller.id) return false;
  const [one, other] = [first.caller.subject, second.caller.subject];
  if (one !== undefined && other !== undefined && one !== other) return false;
  return textOf(first.request()) === textOf(second.request());
}

function textOf({ method, path, body = "" }: Call): string {
  return `${method} ${path} ${typeof body === "string" ? body : binaryString(body)}`;
}

/** A refreshed JWT is the same caller. Any other token is opaque. */
function callerOf(token: string): Caller {
  const payload = fromBase64Url(token.split(".")[1] ?? "");
  if (!payload?.length) return { id: token };
  try {
    const { iss, aud, sub } = JSON.parse(new TextDecoder().decode(payload));
    return typeof sub === "string" ? { id: JSON.stringify([iss, aud, sub]), subject: sub } : { id: token };
  } catch {
    return { id: token };
  }
}

function otherCaller(idempotencyKey: string): CarillonError {
  return new CarillonError(
    "key-reused",
    "Cannot retry this write: the token function now returns another credential, and an idempotency key holds for only " +
      "one; the write may have been applied, or may still be, so repeat it only with the first credential",
    { outcome: "unknown", facts: { idempotencyKey } },
  );
}
