/** A cluster for the tests of quotas, and ways to read their refusals. */
import type { CarillonError } from "../../../core/errors.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { Quota } from "../../../services/api/quota.ts";
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts";

/** Region `eu` has the groups `main`, on nodes `a` and `b`, and `shard`, on `c`. Node `far` has the keys from `x` on. */
export async function start(options: ClusterOptions = {}): Promise<Cluster> {
  const topology = parseTopology({
    nodes: [...["a", "b", "c"].map((name) => ({ name, region: "eu" })), { name: "far", region: "us" }],
    groups: [
      { name: "main", acceptors: ["a"], learners: ["a", "b"], keys: [{ from: "", to: "w" }] },
      { name: "shard", acceptors: ["c"], learners: ["c"], keys: [{ from: "w", to: "x" }] },
      { name: "us", acceptors: ["far"], learners: ["far"], keys: [{ from: "x" }] },
    ],
  });
  const cluster = await Cluster.start(withMeta(topology), options);
  await cluster.settled();
  return cluster;
}

export async function startAlone(options: ClusterOptions = {}): Promise<Cluster> {
  const cluster = await Cluster.start(withMeta(parseTopology({ nodes: [{ name: "a" }] })), options);
  await cluster.settled();
  return cluster;
}

export async function limit(cluster: Cluster, quota: Quota, pattern = "t/*/"): Promise<void> {
  await cluster.node("a").admin.setQuota(pattern, quota, { replace: true });
  await cluster.sleep(200);
}

/** "ok", the limit that has refused the call, or the code of another error. */
export function outcomeOf(call: Promise<unknown>): Promise<string> {
  return call.then(
    () => "ok",
    (error: CarillonError) =>
      error.code === "too-large" ? String(error.facts["quota"]) : error.code ?? String(error),
  );
}

/** Starts all calls at once, and counts their outcomes. */
export async function burst(
  count: number,
  call: (n: number) => Promise<unknown>,
): Promise<Record<string, number>> {
  const counts: Record<string, number> = {};
  for (const one of await Promise.all(Array.from({ length: count }, (_, n) => outcomeOf(call(n))))) {
    counts[one] = (counts[one] ?? 0) + 1;
  }
  return counts;
}
