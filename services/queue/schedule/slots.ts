/** The times at which a schedule makes jobs, in Unix milliseconds. */
import { wallBeginsAtMs } from "../../../core/ids.ts";
import type { Context } from "../../call/context.ts";
import { ruleOf, timingOfRule } from "./timing.ts";

export interface Slots {
  /** The first slot after this time; null if there is none. */
  after(ms: number): number | null;
  /** The latest slot up to this time. */
  upTo(ms: number): number | null;
}

let cronModule: typeof import("./cron.ts") | undefined;

/** Throws `bad-request`. */
export async function slotsOf(rule: string): Promise<Slots> {
  const timing = timingOfRule(rule);
  // A restored rule has not been validated.
  ruleOf(timing);
  const { everyMs, cron, timeZone } = timing;
  if (everyMs === undefined) return (cronModule ??= await import("./cron.ts")).cronSlots(cron!, timeZone!);
  return { after: (ms) => ms - ms % everyMs + everyMs, upTo: (ms) => ms - ms % everyMs };
}

/** The cluster's time. While a downtime is unconfirmed, it is left out, because the clock may be wrong instead. */
export function scheduleTimeMs({ now, times }: Context): number {
  return wallBeginsAtMs + Math.floor((now() - Math.max(0, times().shift)) / 1_000);
}
