/** An accepted stream waits out an outage, an election or an overloaded node. Clients take its errors for final. */
import { policies, retry, type RetryHost } from "../../../services/call/retry.ts";

/**
 * Repeats `attempt`, which must be idempotent, while it fails for a reason that may pass. Throws the signal's reason once
 * that has aborted. `needsLeader`: the client would rather try another node, so only overload is waited out.
 */
export async function whenAvailable<T>(
  host: RetryHost,
  signal: AbortSignal,
  attempt: () => Promise<T>,
  needsLeader = false,
): Promise<T> {
  try {
    return await retry(host, policies.adapter, () => {
      signal.throwIfAborted();
      return attempt();
    }, { signal, givesUp: ({ code }) => needsLeader && code !== "overloaded" });
  } catch (error) {
    signal.throwIfAborted();
    throw error;
  }
}
