/**
 * Every exception of the simulators: an outcome that an oracle accepts, a check that it skips, or a fault that is not
 * injected. See docs/design/testing.md#excuses.
 */
import type { Excuse } from "./excusing.ts";
import { ofLosses } from "./excuses_losses.ts";
import { ofPlans } from "./excuses_plans.ts";

export const excuses = {
  "fewer-than-all-acceptors": {
    covers:
      "No node stays broken in a plan whose nodes lose data, since those need all other acceptors to vote again.",
    page: "reference/guarantees.md",
    sentence: "One node at a time may lose or corrupt durable data, until it votes again.",
  },
  ...ofLosses,
  ...ofPlans,
} as const satisfies Record<string, Excuse>;

export type ExcuseName = keyof typeof excuses;
