/**
 * The open findings: failures that the search has found, and that are not fixed. No simulator imports this file, so editing it
 * draws no new seeds. CONTRIBUTING.md says when an entry may be added or removed.
 */
import type { Finding } from "./finding.ts";

export const findings: readonly Finding[] = [];
