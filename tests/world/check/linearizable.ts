/** Checks that the calls on one key are linearizable, up to the first loss that strikes it. */
import { findRegisterViolation, type RegisterOperation } from "../../harness/register.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { World } from "../world.ts";

export function demandLinearizable(
  { losses, coverage }: Pick<World, "losses" | "coverage">,
  key: string,
  history: readonly RegisterOperation[],
): void {
  const end = losses.strikes(key) && excused("struck-data") ? losses.since(key) : Infinity;
  // A write that was in flight may have been read before the loss, whatever its response says.
  const checked = history.filter(({ calledAt }) => calledAt < end)
    .map((call) => call.answeredAt < end ? call : { ...call, answer: null });
  if (losses.any) {
    coverage.add(`checked despite a loss: registers ${end < Infinity ? "up to it" : "to the end"}`);
  }
  const violation = findRegisterViolation(checked);
  demand(violation === null, "linearizable", () => `${JSON.stringify(key)} is ${violation}`);
}
