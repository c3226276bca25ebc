/** A cluster that makes backups on a schedule, and what its operator sees. */
import { expect } from "bun:test";
import "../../../edge/backups/schedule/schedule.ts";
import type { NodeEvent } from "../../../edge/health/event.ts";
import type { NodeOptions } from "../../../mod.ts";
import type { Cluster } from "../../harness/cluster.ts";
import type { Ended } from "../../harness/program.ts";
import { type RegionalOptions, startRegional } from "../../harness/regional_cluster.ts";
import { awsVariables, credentials, type FakeBucket } from "./bucket.ts";

export const everyMs = 4_000;
type Settings = NonNullable<NodeOptions["backup"]>;

export async function start(
  backup: Settings,
  regions: Record<string, number>,
  more: RegionalOptions = {},
): Promise<Cluster & { readonly events: NodeEvent[] }> {
  const events: NodeEvent[] = [];
  const options = (): NodeOptions => ({
    backup: { every: "4s", keepDays: 0, ...backup },
    onEvent: (event) => events.push(event),
  });
  return Object.assign(await startRegional({ regions, options, ...more }), { events });
}

export const inBucket = ({ url }: FakeBucket, to = "s3://b/orders"): Settings => ({
  to,
  endpoint: url,
  credentials,
  recipients: [],
});

export function namesIn({ objects }: FakeBucket, part: string): string[] {
  return [...objects.keys()].filter((key) => key.endsWith(`/${part}/part.json`)).map((key) =>
    key.split("/").at(-3)!
  );
}

export async function metric(cluster: Cluster, node: string, name: string): Promise<number> {
  const text = await cluster.node(node).admin.metrics();
  return Number(new RegExp(`^carillon_backup_${name} (\\S+)$`, "m").exec(text)![1]);
}

/** Resolves when a backup that began after this call is complete. */
export async function nextBackup(cluster: Cluster, node: string): Promise<void> {
  const nowMs = Date.now();
  while (await metric(cluster, node, "last_success_timestamp_seconds") * 1_000 <= nowMs) {
    expect(Date.now() - nowMs).toBeLessThan(4 * everyMs);
    await cluster.sleep(250);
  }
}

export function command(cluster: Cluster, bucket: FakeBucket, ...args: string[]): Promise<Ended> {
  return cluster.carillon(cluster.names[0]!, ["backup", ...args, "--endpoint", bucket.url], {
    env: awsVariables,
  });
}

export async function keysOf(cluster: Cluster): Promise<Record<string, string>> {
  const { entries } = await cluster.node(cluster.names[0]!).kv.scan({});
  return Object.fromEntries(entries.map((entry) => [entry.key, entry.text()]));
}

export async function doctor(cluster: Cluster, node: string): Promise<string[]> {
  const { findings } = JSON.parse((await cluster.carillon(node, ["doctor", "--json"])).stdout);
  return (findings as Record<string, string>[]).filter(({ what }) => what === "backups")
    .map(({ level, text }) => `${level}: ${text}`);
}
