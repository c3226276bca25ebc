/** Power failures that may lose acknowledged writes. */
import type { Millis, NodeId } from "../../../core/ids.ts";
import { prefixRange } from "../../../edge/cluster/document/prefixes.ts";
import { isGlobal } from "../../../edge/cluster/document/policy.ts";
import type { Prng } from "../../sim/prng.ts";
import { ownerOf } from "../check/residency.ts";
import { drawFaults, type Fault } from "../fault.ts";
import type { Order } from "../orders.ts";
import type { Plan } from "../plan.ts";
import { oncePrefixes } from "../work/write_once.ts";
import { targetsOf } from "./changes.ts";
import { type Feature, has } from "./feature.ts";
import { placed } from "./layouts.ts";

export const writeLoss: Feature = {
  name: "write-loss",
  chance: 0.025,
  needs: ["async"],
  leastMs: 3_000,
  apply(plan, prng) {
    const faults = [...plan.faults, ...powerFailures(plan, prng)].sort((a, b) => a.at - b.at);
    if (has(plan, "voters-apart") && prng.chance(0.7)) return replicaReturns({ ...plan, faults }, prng);
    return has(plan, "key-moves") && prng.chance(0.7)
      ? afterUnsyncedMove({ ...plan, faults }, prng)
      : { faults };
  },
};

/**
 * Keys that have long been synced move to a group whose syncs stall. Then all machines lose power. The other faults begin only
 * then, since the move would rarely complete among them.
 */
function afterUnsyncedMove(plan: Plan, prng: Prng): Plan {
  const topology = apart(plan);
  const group = prng.pick(targetsOf(plan));
  const target = topology.groups.find(({ name }) => name === group);
  const [at, endsAt] = [0.15 * plan.safetyMs, 0.6 * plan.safetyMs];
  const stalls = (target ?? topology.meta!).acceptors.map((node): Fault => (
    { at, kind: "slow-disk", target: node, byMs: endsAt, lastsMs: endsAt - at }
  ));
  const moves = oncePrefixes.filter((prefix) => ownerOf(topology, prefix) !== target?.id)
    .map((prefix): Order => ({ at, kind: "move-keys", ...prefixRange(prefix), group }));
  // A later step of a clock may undo an earlier one.
  const later = plan.faults.filter((fault) => fault.at > endsAt || fault.kind === "clock-step");
  return {
    ...plan,
    topology,
    disk: { ...plan.disk, slowsOnlyJournalSyncs: true },
    // A journal waits for its sync at the end of a segment.
    segmentBytes: 1 << 23,
    orders: [...plan.orders, ...moves],
    faults: [...later, ...stalls, {
      at: endsAt,
      kind: "black-out",
      downMs: topology.nodes.map(() => prng.range(5, 100)),
    }],
  };
}

/**
 * The acceptors lose writes that only one replica has applied, and elect with another. That one then loses power, and meets the
 * first before it meets the acceptors again.
 */
function replicaReturns(plan: Plan, prng: Prng): Partial<Plan> {
  const { acceptors, learners } = plan.topology.groups[0]!;
  const [ahead, ...behind] = prng.shuffle(learners.filter((node) => !acceptors.includes(node)));
  const [at, lostAt] = [1_000, 1_500];
  const returnsAt = lostAt + prng.range(1_000, 3_000);
  const endsAt = returnsAt + prng.range(500, 2_000);
  const forgets = (target: NodeId, from: Millis, until: Millis): Fault[] => [
    { at: from, kind: "slow-disk", target, byMs: until - from, lastsMs: until - from - 1 },
    { at: until - 1, kind: "crash", how: "power", target, downMs: prng.range(5, 100) },
  ];
  const cut = (half: readonly NodeId[], from: Millis, until: Millis): Fault => (
    { at: from, kind: "cut", shape: { half }, target: 0, lastsMs: until - from, breaks: true }
  );
  const faults = [
    cut(behind, at, lostAt),
    ...acceptors.flatMap((node) => forgets(node, at, lostAt)),
    cut([ahead!], lostAt - 1, returnsAt),
    ...behind.flatMap((node) => forgets(node, lostAt, returnsAt)),
    cut([ahead!, ...behind], returnsAt, endsAt),
    ...plan.faults.filter((fault) => fault.at > endsAt || fault.kind === "clock-step"),
  ];
  return {
    safetyMs: Math.max(plan.safetyMs, endsAt + 1_000),
    disk: { ...plan.disk, slowsOnlyJournalSyncs: true },
    segmentBytes: 1 << 23,
    faults: faults.sort((a, b) => a.at - b.at),
  };
}

/** Regions get the default policy, under which their groups share no journal. */
function apart(plan: Plan): Plan["topology"] {
  const { nodes, regions = [] } = plan.topology;
  if (!has(plan, "regions", "large-regions") || plan.founding !== undefined || regions.some(isGlobal)) {
    return plan.topology;
  }
  return placed({
    nodes,
    regions: regions.map(({ group: _, ...policy }) => ({ ...policy, survive: "node" })),
  });
}

/** With `async`, several or all nodes lose power together. Writes that a quorum has lost are rolled back. */
function powerFailures({ topology, safetyMs }: Plan, prng: Prng): Fault[] {
  // Give the restarted nodes time to continue without the one that kept its power.
  let quietUntil = 0;
  const all = (["outage", "black-out"] as const).flatMap((kind) =>
    drawFaults(prng, topology, safetyMs, kind)
  );
  return all.sort((a, b) => a.at - b.at).flatMap((fault): Fault[] => {
    if (fault.at < quietUntil) return [];
    quietUntil = fault.at + (fault.kind === "outage" ? fault.lastsMs + 500 : 1_000);
    return [fault.kind === "outage" ? { ...fault, downMs: 5 } : fault];
  });
}
