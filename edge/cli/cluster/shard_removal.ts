/** Tells an operator that a region is about to lose a shard, or what keeps it from losing or gaining one. */
import type { ClusterConfig } from "../../admin/api.ts";
import { quoted } from "../../cluster/document/refusals.ts";
import { shardNames } from "../../cluster/regions/owner.ts";
import { shardsWanted } from "../../cluster/document/policy.ts";
import type { Call } from "../command.ts";
import { adviceAt } from "../doctor/deployed.ts";
import { missingShards } from "../doctor/shards.ts";

/** With `before`, only what has changed since. */
export async function warnOfShardRemoval(
  call: Call,
  config: ClusterConfig,
  before?: ClusterConfig,
): Promise<void> {
  const { output } = call;
  const known = before === undefined ? [] : warnings(before);
  for (const text of warnings(config).filter((one) => !known.includes(one))) {
    await output.note(`${output.paint("yellow", "!", "stderr")} ${await adviceAt(call, text)}`);
  }
}

function warnings(config: ClusterConfig): string[] {
  const { regions = [], nodes } = config;
  return regions.flatMap((region) => {
    const { name, policy } = region;
    if (policy?.shards === undefined || policy.state === "leaving") return [];
    const missing = missingShards(config, region);
    if (missing !== null) return `Region ${name} ${missing.text}\n  → ${missing.remedy}`;
    const { shards } = policy;
    const { length: has } = shardNames(region);
    const home = nodes.filter((node) => node.region === name && node.state !== "leaving");
    const invited = home.filter(({ state }) => state === "invited").map((node) => node.name);
    const kept = shardsWanted({ shards }, home.length);
    if (kept < has) {
      return `Region ${name} goes from ${has} shards to ${kept}. A shard's keys and logs move, but its history is deleted: ` +
        `reads with --at, kv revert and watches will not reach it\n` +
        `  → to keep the shards: carillon regions set ${quoted(name)} --shards ${has}`;
    }
    if (shardsWanted({ shards }, home.length - invited.length) >= has) return [];
    return `Region ${name} keeps ${has} shards only because it expects ${invited.join(", ")} to join\n` +
      `  → to withdraw an invitation: carillon nodes remove ${invited[0]}`;
  });
}
