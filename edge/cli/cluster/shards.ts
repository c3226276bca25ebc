/** What `regions ls` and `nodes ls` show of shards, spares and the balancer. */
import { CarillonError } from "../../../core/errors.ts";
import type { Admin, BalanceReport, ClusterConfig, RegionConfig } from "../../admin/api.ts";
import type { NodeConfig } from "../../cluster/document/config_view.ts";
import { quoted } from "../../cluster/document/refusals.ts";
import { homeReplicas, isBalancing, shardNames, shardsText } from "../../cluster/regions/owner.ts";
import type { Call } from "../command.ts";
import { timeoutOf, withFewRanges } from "../connect.ts";

export type IsReachable = (node: string) => boolean;

type Column = readonly [heading: string, cellOf: (node: NodeConfig) => string | null];

/** The balancer's node may be down, which must not hold up the commands that show that. */
const balanceMs = 5_000;

/** Empty if no region has shards, or if the node does not tell, as when it refuses the token. */
export async function balanceOf(
  call: Call,
  admin: Pick<Admin, "balance">,
  config: ClusterConfig,
): Promise<readonly BalanceReport[]> {
  if (shardedIn(config).length === 0) return [];
  return await admin.balance({ timeoutMs: balanceMs, ...timeoutOf(call) }).catch((error: unknown) => {
    if (error instanceof CarillonError && error.code !== "cancelled") return [];
    throw error;
  });
}

/** Asks only if there are spares. If the node does not tell, all count as reachable. */
export async function reachability(call: Call, config: ClusterConfig): Promise<IsReachable> {
  if (shardedIn(config).every(({ spareNodes = [] }) => spareNodes.length === 0)) return () => true;
  const status = await withFewRanges(call, (node) => node.status(timeoutOf(call))).catch((error: unknown) => {
    if (error instanceof CarillonError && error.code !== "cancelled") return null;
    throw error;
  });
  return (node) => status?.nodes.find(({ name }) => name === node)?.connected ?? true;
}

/** For `--no-pin`. A move to a region pins nothing anyway, and with the option it would go to the first shard. */
export async function pinOption(
  call: Call,
  admin: Pick<Admin, "config">,
  target: string,
): Promise<{ readonly pin?: false }> {
  if (!call.on("no-pin")) return {};
  const sharded = shardedIn(await admin.config(timeoutOf(call)));
  return sharded.length === 0 || sharded.some(({ name }) => name === target) ? {} : { pin: false };
}

/** Scripts treat each row of the output as a region, so a pipe gets only the sentences, on standard error. */
export async function showShards(
  { output }: Call,
  config: ClusterConfig,
  reports: readonly BalanceReport[],
  isReachable: IsReachable,
): Promise<void> {
  const sharded = shardedIn(config);
  if (sharded.length === 0) return;
  if (output.human) {
    const percent = (share: number | undefined): string | null =>
      share === undefined ? null : `${Math.round(100 * share)} %`;
    const rows = sharded.flatMap((region) =>
      shardNames(region).map((name) => {
        const { cpu, index, disk } = reports.flatMap(({ shards }) => shards).find(({ group }) =>
          group === name
        ) ?? {};
        const title = name === region.policy!.emptying ? `${name} (emptying)` : name;
        return [title, homeReplicas(config, region, name).join(" "), ...[cpu, index, disk].map(percent)];
      })
    );
    await output.line("");
    await output.table(["SHARD", "NODES", "CPU", "KEY INDEX", "DISK"], rows);
    await output.line("");
  }
  for (const region of sharded) {
    const { state, description } = reports.find((report) => report.region === region.name) ?? {};
    await output.note(
      `${region.name} has ${shardsText(region, isReachable)}${
        description ? `. Balancer: ${description}` : ""
      }`,
    );
    if (isBalancing(config, region) && (state === "moving" || state === "waiting")) {
      await output.note(`  to stop it: carillon regions set ${quoted(region.name)} --balance off`);
    }
  }
}

/** Only the columns in which some node has a value. */
export function placementColumns(config: ClusterConfig, isReachable: IsReachable): Column[] {
  const shardsOf = ({ name, region }: NodeConfig): string | null => {
    const home = shardedIn(config).find((one) => one.name === region);
    if (home === undefined) return null;
    const own = shardNames(home).filter((shard) => homeReplicas(config, home, shard).includes(name));
    if (home.spareNodes?.includes(name)) return isReachable(name) ? "spare" : "none (unreachable)";
    return own.join(" ") || null;
  };
  const columns: Column[] = [["SHARD", shardsOf], ["ZONE", ({ zone }) => zone ?? null], [
    "HOST",
    ({ host }) => host ?? null,
  ]];
  return columns.filter(([, cellOf]) => config.nodes.some((node) => cellOf(node) !== null));
}

function shardedIn({ regions = [] }: ClusterConfig): RegionConfig[] {
  return regions.filter(({ policy }) => policy?.shards !== undefined);
}
