/** What the tests of times and reverts share. */
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { Carillon, Kv, Reverted } from "../../../services/api.ts";
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts";

export async function started(
  nodes: number,
  options: ClusterOptions = {},
  more: object = {},
): Promise<Cluster> {
  const names = Array.from({ length: nodes }, (_, index) => ({ name: `n${index + 1}` }));
  const cluster = await Cluster.start(withMeta(parseTopology({ nodes: names, ...more })), options);
  await cluster.settled();
  return cluster;
}

/** Writes `count` keys below the prefix, and returns the position after them. */
export async function fill(
  carillon: Pick<Carillon, "txn">,
  prefix: string,
  count: number,
  valueOf: (index: number) => string,
): Promise<string> {
  let position = "";
  for (let first = 0; first < count; first += 500) {
    const txn = carillon.txn();
    for (let index = first; index < Math.min(first + 500, count); index++) {
      txn.put(prefix + String(index).padStart(5, "0"), valueOf(index));
    }
    ({ position } = await txn.commit());
  }
  return position;
}

export async function state(kv: Kv, prefix = ""): Promise<Record<string, string>> {
  return Object.fromEntries((await Array.fromAsync(kv.list({ prefix }))).map((one) => [one.key, one.text()]));
}

export async function now(kv: Kv): Promise<string> {
  return (await kv.count()).position;
}

export function lines({ changes }: Reverted): string[] {
  return changes.map(({ action, key, reason }) => [action, key, reason].join(" ").trim());
}
