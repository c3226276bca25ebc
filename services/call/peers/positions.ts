/** Positions that one group reports and another is asked to reach. As text, they compare like the order. */
import type { Version } from "../../api.ts";
import type { Context } from "../context.ts";

/**
 * A position that covers the same commands, but is not that of a command. Replicas do not check whether it belongs to their
 * history (history_check.ts), which only a client's position needs.
 */
export function boundary({ orderer }: Context, position: Version): Version {
  return orderer.topology.order.merge === "ts" ? `${position.slice(0, -2)}ff` : position;
}
