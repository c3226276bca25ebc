/** Validates the retention and the append times that callers pass. Shared with the HTTP client. */
import { CarillonError } from "../../core/errors.ts";
import type { Retention } from "../api.ts";
import { parseCount } from "../call/arguments/parse.ts";
import { isTime } from "../machines/log/time.ts";

/** Throws `bad-request`. `isTimed`: positions contain timestamps. */
export function parseRetention(retention: Retention, isTimed: boolean): Retention {
  const given = Object.entries(retention ?? {}).filter(([, limit]) => limit !== undefined);
  for (const [name, limit] of given) {
    if (!names.includes(name)) {
      throw new CarillonError(
        "bad-request",
        `Cannot use ${JSON.stringify(name)} as a retention limit: expected one of ${names.join(", ")}`,
      );
    }
    parseCount(limit, 0, Number.MAX_SAFE_INTEGER, `retention.${name}`);
  }
  if (given.length === 0) {
    throw new CarillonError(
      "bad-request",
      `Cannot use a retention without a limit: specify at least one of ${names.join(", ")}`,
    );
  }
  if (retention.ageMs !== undefined && !isTimed) {
    throw new CarillonError(
      "bad-request",
      "Cannot retain records by age: this cluster uses merge rr, whose positions have no timestamps",
    );
  }
  return Object.fromEntries(given);
}

const names: readonly string[] = ["ageMs", "bytes", "records"];

/** The option `appendedAtMs` of an append of `count` records; undefined if it has no time. Throws `bad-request`. */
export function parseTimes(
  times: readonly (number | undefined)[] | undefined,
  count: number,
): readonly (number | undefined)[] | undefined {
  if (times === undefined) return undefined;
  if (
    !Array.isArray(times) || times.length !== count || times.some((ms) => ms !== undefined && !isTime(ms))
  ) {
    throw new CarillonError(
      "bad-request",
      "Cannot use appendedAtMs: it must be a list with one time for each record, in whole milliseconds since 1970",
    );
  }
  return times.some((ms) => ms !== undefined) ? times : undefined;
}
