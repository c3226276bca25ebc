/** The due time of a job in a URL, a body or a flag. */
import { CarillonError } from "../../core/errors.ts";
import { wallBeginsAtMs } from "../../core/ids.ts";
import { parseMoment } from "../../services/call/arguments/moment.ts";

/** Returns Unix milliseconds, which `parseJobOptions` checks. Throws `bad-request`. */
export function dueAtOf(value: unknown, parameter = "dueAt"): number {
  if (typeof value === "number" || typeof value === "string" && /^\d{1,15}$/.test(value)) {
    return Number(value);
  }
  try {
    const moment = typeof value === "string" ? parseMoment(value) : null;
    if (moment?.kind === "time") return wallBeginsAtMs + Math.floor(moment.time / 1_000);
  } catch (error) {
    // Its message would offer positions and ages.
    if (!(error instanceof CarillonError)) throw error;
  }
  const why = "it must be a time with its zone, such as 2030-01-31T09:30:00Z, or Unix milliseconds";
  throw new CarillonError("bad-request", `Cannot use this ${parameter}: ${why}`, { facts: { parameter } });
}
