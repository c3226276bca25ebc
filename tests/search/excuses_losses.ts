/** The excuses about losses. */
import type { Excuse } from "./excusing.ts";

export const ofLosses = {} as const satisfies Record<string, Excuse>;
