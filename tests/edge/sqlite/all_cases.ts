/** The cases that every driver must pass. */
import { type Case, cases } from "./cases.ts";
import { effectsCases } from "./effects_cases.ts";
import { restoreCases } from "./restore_cases.ts";
import { sinkCases } from "./sink_cases.ts";

export const allCases: Record<string, Case> = { ...cases, ...effectsCases, ...restoreCases, ...sinkCases };
