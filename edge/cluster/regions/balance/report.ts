/** What `admin.balance` returns. It names no keys, so observers may read it. */
import { about, list, number, object, one, type Static, text } from "../../../util/schema.ts";

export type ShardPressure = Static<typeof ShardPressure>;
export const ShardPressure = object({
  group: text,
  pressure: about(number, "The greatest of the three shares."),
  cpu: about(number, "The share of a core that the main thread has used lately."),
  index: about(number, "The share of the key index's memory that is in use."),
  disk: about(number, "The size of the data, as a share of that size plus the free disk space."),
}, "Each share is from 0 to 1, and is that of the shard's busiest node in its region.");

export type BalanceReport = Static<typeof BalanceReport>;
export const BalanceReport = object({
  region: text,
  state: about(
    one("off", "waiting", "moving", "balanced", "stuck", "unknown"),
    "`stuck`: a shard is busy or empty, and no move would help. `unknown`: the balancer did not respond.",
  ),
  description: about(text, "What the balancer does next, or why it cannot help."),
  shards: list(ShardPressure, "Omits the shards of which no node has responded."),
}, "The balancer of a region that has `shards`.");
