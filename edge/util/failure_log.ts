/** Logs failures of retried background work without flooding the log. */
import { CarillonError, type ErrorCode } from "../../core/errors.ts";

/** Retrying does not fix these. Other errors are transient (a lost race) or have their own event (a lost quorum). */
const permanent: readonly ErrorCode[] = ["corrupt", "internal", "too-large", "bad-request", "config"];
const rememberedMax = 100;

/** Returns a handler that logs "`what`: reason" once for each reason that needs an operator. */
export function failureLog(log: (message: string) => void, what: string): (error: unknown) => void {
  const logged = new Set<string>();
  return (error) => {
    if (error instanceof CarillonError && !permanent.includes(error.code)) return;
    const reason = error instanceof CarillonError ? error.message : String(error);
    if (logged.has(reason)) return;
    if (logged.size === rememberedMax) logged.clear();
    logged.add(reason);
    log(`${what}: ${reason}; retrying`);
  };
}
