/** Evaluates cron expressions. It is loaded on first use. */
import { Cron } from "croner";
import { dialectAdvice } from "./dialects.ts";
import { refuseTiming } from "./timing.ts";

/** Leap days can be eight years apart. Without a bound, the search for a time that never comes takes over a second. */
const horizonYears = 8;

/** See `Slots`. The functions throw `bad-request`. */
export function cronSlots(
  cron: string,
  timeZone: string,
): Record<"after" | "upTo", (ms: number) => number | null> {
  const find = (ms: number, search: (cron: Cron) => Date | null | undefined): number | null => {
    const [year, { length }] = [new Date(ms).getUTCFullYear(), cron.split(" ")];
    const years = `${year - horizonYears}-${year + horizonYears}`;
    const pattern = length === 1 ? cron : `${length === 5 ? "0 " : ""}${cron} ${years}`;
    try {
      return search(
        new Cron(pattern, { timezone: timeZone, fixedTimeRule: "no-wildcard", sloppyRanges: true }),
      )?.getTime() ??
        null;
    } catch (error) {
      checkZone(timeZone);
      return refuseTiming(
        `the cron expression "${cron}" is invalid (${(error as Error).message})${dialectAdvice(cron)}`,
      );
    }
  };
  return {
    after: (ms) => find(ms, (cron) => cron.nextRun(new Date(ms))),
    upTo: (ms) => find(ms, (cron) => cron.previousRuns(1, new Date(ms + 1))[0]),
  };
}

function checkZone(timeZone: string): void {
  try {
    new Intl.DateTimeFormat("en", { timeZone });
  } catch {
    refuseTiming(`the time zone "${timeZone}" is unknown; use a name such as "Europe/Zurich"`);
  }
}
