/** The open findings about plans. */
import type { Finding } from "./finding.ts";

export const ofPlans: readonly Finding[] = [];
