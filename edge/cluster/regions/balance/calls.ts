/** The peer calls of the balancer. */
import { CarillonError } from "../../../../core/errors.ts";
import type { Millis, NodeId } from "../../../../core/ids.ts";
import type { NodeView } from "../../../../core/view.ts";
import type { Context } from "../../../../services/call/context.ts";
import { handledCall } from "../../../../services/call/peers/operations.ts";
import type { RegionalTopology, RegionPolicy } from "../../document/policy.ts";
import { balancerNode } from "./location.ts";
import type { BalanceReport } from "./report.ts";
import { type NodeUsage, usageOf, type UsageRequest, type UsageSources } from "./usage.ts";

export interface BalanceServer {
  readonly usage: UsageSources;
  readonly view: () => NodeView;
  /** Null unless this node runs the region's balancer. */
  readonly report: (region: string) => Promise<BalanceReport | null>;
}

/** A report takes up to two surveys, of which each may wait for a silent node. */
const usageTimeoutMs: Millis = 1_000;
const reportTimeoutMs: Millis = 4_000;

const usageCall = handledCall<UsageRequest, NodeUsage>("balance.usage");

/** A node that does not run the balancer returns the one that does, or 0. */
const reportCall = handledCall<Pick<RegionPolicy, "name" | "group">, BalanceReport | NodeId>(
  "balance.report",
);

export function serveBalance(context: Context, { usage, view, report }: BalanceServer): void {
  const { peers, orderer } = context;
  peers.handle(usageCall, (request) => usageOf(context, usage, request));
  peers.handle(
    reportCall,
    async (policy) => await report(policy.name) ?? balancerNode(orderer.topology, policy, view()),
  );
}

export function usageAt({ peers }: Context, node: NodeId, request: UsageRequest): Promise<NodeUsage> {
  const options = { timeoutMs: usageTimeoutMs };
  return peers.call(usageCall, [], request, { what: () => "get a node's usage", node, options });
}

/** Asks the balancer of each region with shards. */
export function balanceReports(
  context: Context,
  { regions = [] }: RegionalTopology,
  signal: AbortSignal | undefined,
): Promise<BalanceReport[]> {
  const sharded = regions.filter(({ shards }) => shards !== undefined);
  return Promise.all(sharded.map((policy) => reportOf(context, policy, signal)));
}

async function reportOf(
  { peers }: Context,
  { name, group }: RegionPolicy,
  signal: AbortSignal | undefined,
): Promise<BalanceReport> {
  const calling = {
    what: () => "ask the balancer",
    options: { timeoutMs: reportTimeoutMs, ...signal && { signal } },
  };
  try {
    let reply = await peers.call(reportCall, [group], { name, group }, calling);
    if (typeof reply === "number" && reply !== 0) {
      reply = await peers.call(reportCall, [], { name, group }, { ...calling, node: reply });
    }
    if (typeof reply !== "number") return reply;
  } catch (error) {
    if (!(error instanceof CarillonError) || signal?.aborted) throw error;
  }
  return {
    region: name,
    state: "unknown",
    description:
      "No keys move, because the first shard has no coordinator, or its voter in the region does not respond; try: carillon doctor",
    shards: [],
  };
}
