/** The excuses about plans. */
import type { Excuse } from "./excusing.ts";

export const ofPlans = {} as const satisfies Record<string, Excuse>;
