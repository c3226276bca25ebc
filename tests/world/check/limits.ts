/** No workload reaches a default limit. So an error that reports a limit needs a plan that has lowered it. */
import type { ErrorKind } from "../../../core/reason_kinds.ts";
import { defaultCheckpointLimits } from "../../../edge/storage/checkpoints/limits.ts";
import { defaultServiceLimits } from "../../../services/limits.ts";
import type { Plan } from "../plan.ts";
import type { Facts } from "./facts.ts";

type Limit = "parkedCommands" | "idempotencyKeys" | "historyBytes" | "retainedMessages" | "everyBytes";

const limitsOf: Partial<Record<ErrorKind, readonly Limit[]>> = {
  "too-many-parked": ["parkedCommands"],
  "checkpoint-due": ["everyBytes"],
  // The real client throttles itself after nodes have refused its calls as overloaded.
  "client-busy": ["everyBytes", "parkedCommands"],
  "records-evicted": ["idempotencyKeys"],
};

export function isLowered({ serviceLimits, checkpoints }: Plan, limit: Limit): boolean {
  return limit === "everyBytes"
    ? checkpoints[limit] < defaultCheckpointLimits[limit]
    : serviceLimits[limit] < defaultServiceLimits[limit];
}

/** For `compacted`, the oracle of retention also checks the position. */
export function reportsLoweredLimit(plan: Plan, { code, kind }: Facts): boolean {
  const limits = (kind && limitsOf[kind]) ?? (code === "compacted" ? ["historyBytes"] as const : []);
  return limits.some((limit) => isLowered(plan, limit));
}
