/** The open findings about losses. */
import type { Finding } from "./finding.ts";

export const ofLosses: readonly Finding[] = [];
