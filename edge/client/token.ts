/** The access token of a call: a fixed text, or what the program's function returns for this call. */
import { CarillonError } from "../../core/errors.ts";
import { errorFrom } from "../../core/reasons.ts";
import { effectsOf } from "../../services/call/effects.ts";
import { cancelled, closed } from "../requests/failure.ts";
import type { Timers } from "../util/timer.ts";
import { type Call, type CallSettings, remainderOf, timeoutOf } from "./call.ts";
import type { Closing } from "./closing.ts";
import { Deadline } from "./deadline.ts";

/** Without a result, the call is sent without a token. */
export type TokenFunction = () => string | null | undefined | Promise<string | null | undefined>;

/** Removes the white space around a token, such as the line break that ends a file. Throws `config`. */
export function parseToken(given: unknown): string | null {
  if (given === undefined || given === null) return null;
  // JavaScript programs also pass the Buffer that `readFileSync` returns.
  const token = String(given).trim();
  if (/^[\t\x20-\x7e\x80-\xff]*$/.test(token)) return token;
  throw errorFrom("config", {
    action: "use the access token",
    text: "it has a line break or another character that HTTP does not allow",
    remark: "; nothing was sent, so pass only the token itself",
  });
}

/** Calls the function immediately, and waits for it no longer than the call may take. All errors have outcome `none`. */
export async function askForToken(
  clock: Timers,
  ask: TokenFunction,
  settings: CallSettings,
  closing: Closing,
): Promise<string | null> {
  if (closing.closed) throw closed("none");
  const timeoutMs = timeoutOf(settings);
  let deadline: Deadline | undefined;
  let token: unknown;
  try {
    token = ask();
    if (typeof token === "object") {
      const { signal } = deadline = new Deadline(clock, settings.signal, closing, timeoutMs);
      token = await new Promise((resolve, reject) => {
        Promise.resolve(token).then(resolve, reject);
        signal.throwIfAborted();
        signal.addEventListener("abort", () => reject(signal.reason));
      });
    }
  } catch (cause) {
    if (deadline?.ended === "closed") throw closed("none");
    if (deadline?.ended === "cancelled") throw cancelled("none", cause);
    const isLate = deadline?.ended === "timeout";
    const why = isLate ? `has not returned in ${timeoutMs} ms` : `has failed (${String(cause)})`;
    throw errorFrom(isLate ? "timeout" : "unauthenticated", {
      action: "get the access token",
      text: `the token function ${why}`,
      remark: "; nothing was sent, so try again",
    }, { retryable: true, cause });
  } finally {
    deadline?.clear();
  }
  return parseToken(token);
}

/** A token that is refused after this long was valid at first, and has expired while the call waited. */
const acceptedMs = 1_000;

/** Runs `attempt` with the `first` token. If a node refuses that and `again` has another, it repeats the attempt. */
export async function withRenewal<S extends Partial<Call>, T>(
  clock: Timers,
  settings: S,
  first: Promise<string | null>,
  again: () => Promise<string | null>,
  attempt: (settings: S) => Promise<T>,
): Promise<T> {
  const calledAt = clock.mono();
  for (let token = await first, isRenewed = false;; isRenewed = true) {
    const sentAt = clock.mono();
    try {
      return await attempt({ ...remainderOf(settings, Math.floor(sentAt - calledAt)), token });
    } catch (error) {
      if (!(error instanceof CarillonError) || error.code !== "unauthenticated") throw error;
      if (isRenewed && clock.mono() - sentAt < acceptedMs) throw error;
      if (error.outcome !== "none") {
        // Only a take waits and writes. It may be repeated, because lost jobs are redelivered.
        if (!settings.waitMs) throw error;
        effectsOf(settings)?.add();
      }
      const refused = token;
      token = await again();
      if (token === refused) throw error;
    }
  }
}
