/** Validates when a schedule runs, for a node and for the client, and gives the rule that a log stores for it. */
import { CarillonError } from "../../../core/errors.ts";
import type { ScheduleTiming } from "../../api.ts";
import { dialectAdvice, dialectWarning } from "./dialects.ts";

export const everyMsMin = 1_000;
export const everyMsMax: number = 366 * 86_400_000;

/** The interval, or the time zone and the cron expression. Throws `bad-request`. */
export function ruleOf(timing: ScheduleTiming): string {
  const { everyMs, cron, timeZone, ...rest } = timing ?? {};
  if ((everyMs === undefined) === (cron === undefined)) {
    refuseTiming("give either an interval or a cron expression, as { everyMs } or { cron, timeZone }");
  }
  // A misspelt time zone would run every job at the wrong hour.
  for (const name in rest) refuseTiming(`"${name}" is unknown; it takes everyMs, cron and timeZone`);
  if (everyMs !== undefined) {
    if (timeZone !== undefined) refuseTiming("an interval has no time zone; use a cron expression");
    if (Number.isInteger(everyMs) && everyMs >= everyMsMin && everyMs <= everyMsMax) return String(everyMs);
    refuseTiming("the interval must be whole milliseconds, from 1 second to 366 days");
  }
  const [zone, fields] = [timeZone ?? "UTC", String(cron).trim().split(/\s+/).join(" ")];
  if (!/^[A-Za-z][\w/+-]{0,63}$/.test(zone)) {
    refuseTiming('the time zone must be a name such as "Europe/Zurich"');
  }
  if (fields.length > 190 || !/^(@[a-z]+|([\w*,/#?+-]+( |$)){5,6})$/.test(fields)) {
    refuseTiming(
      'a cron expression has five or six fields and at most 190 characters, such as "30 6 * * MON-FRI"' +
        (fields.length > 190 ? "" : dialectAdvice(fields)),
    );
  }
  return `${zone} ${fields}`;
}

/** For a schedule that is being declared. */
export function newRuleOf(timing: ScheduleTiming): string {
  const rule = ruleOf(timing);
  const doubt = timing.cron && dialectWarning(String(timing.cron));
  return doubt ? refuseTiming(doubt) : rule;
}

export function timingOfRule(rule: string): ScheduleTiming {
  const at = rule.indexOf(" ");
  return at === -1 ? { everyMs: Number(rule) } : { cron: rule.slice(at + 1), timeZone: rule.slice(0, at) };
}

export function refuseTiming(why: string): never {
  throw new CarillonError("bad-request", `Cannot use this schedule: ${why}`);
}
