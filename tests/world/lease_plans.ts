/** Plans with read leases, and an operator who changes the policies behind them. */
import type { Millis } from "../../core/ids.ts";
import type { Topology } from "../../core/topology.ts";
import { drainNode } from "../../edge/cluster/changes.ts";
import type { ClusterControl } from "../../edge/cluster/control.ts";
import { withMeta } from "../../edge/cluster/document.ts";
import { setRegion } from "../../edge/cluster/regions/changes.ts";
import { parseCluster } from "../../edge/cluster/regions/input.ts";
import type { LocalReads, Survive } from "../../edge/cluster/regions/policy.ts";
import { defaultServiceLimits } from "../../services/limits.ts";
import type { Prng } from "../sim/prng.ts";
import { drawFaults, type Fault } from "./fault.ts";
import { order } from "./moves.ts";
import { addressOf } from "./network.ts";
import type { Plan } from "./plan.ts";
import { economical, goodNetwork } from "./sparse_plans.ts";
import type { World } from "./world.ts";

export type PolicyChange =
  & { readonly at: Millis }
  & (
    | {
      readonly kind: "region";
      readonly name: string;
      readonly localReads: LocalReads;
      readonly survive: Survive;
    }
    | { readonly kind: "add-global" | "remove-global"; readonly prefix: string }
    | { readonly kind: "drain" | "undrain"; readonly name: string }
  );

const regions = ["east", "north", "west"];
const localReads: readonly LocalReads[] = ["none", "home", "all", "all"];
/** Where the eager readers work. The first is global, and the second is so at times. */
export const eagerAreas: readonly string[] = ["global/", "north/shared/", "west/"];
/** The first leases are granted by then. */
const calmMs = 1_500;

/** Three regions and global data, which includes the keys of etcd and Deno KV. */
export function readLeases(plan: Plan, prng: Prng): Plan {
  const nodes = [...regions, ...prng.sample(regions, prng.pick([0, 0, 1]))]
    .map((region, index) => ({ name: `n${index + 1}`, region, link: addressOf(index + 1) }));
  const topology = withMeta(parseCluster({
    cluster: "world",
    nodes,
    regions: regions.map((name) => ({ name, localReads: prng.pick(localReads) })),
    global: { prefixes: ["deno/", "etcd/", "global/"] },
  }));
  const safetyMs = 7_000;
  const policyChanges = Array.from({ length: prng.between(1, 3) }).flatMap((): PolicyChange[] => {
    const at = prng.range(calmMs, safetyMs - 1_500);
    const [later, prefix, { name }] = [at + prng.range(300, 3_000), eagerAreas[1]!, prng.pick(nodes)];
    const policy = { localReads: prng.pick(localReads), survive: prng.pick(["node", "region"] as const) };
    return prng.pick<PolicyChange[]>([
      [{ at, kind: "region", name: prng.pick(["north", "west"]), ...policy }],
      [{ at, kind: "add-global", prefix }, { at: later, kind: "remove-global", prefix }],
      [{ at, kind: "drain", name }, { at: later, kind: "undrain", name }],
    ]);
  });
  const others = drawFaults(prng, topology, "sync", safetyMs).filter(({ at, kind }) =>
    // A region of one node would lose its data.
    at > calmMs && kind !== "wipe" && kind !== "flip" && prng.chance(0.3)
  );
  return {
    ...plan,
    ...economical(plan),
    topology,
    safetyMs,
    policyChanges,
    moves: [],
    durability: "sync",
    permanentFault: "none",
    network: { ...goodNetwork(plan), delayMinMs: prng.pick([1, 10, 40]) },
    clock: { ...plan.clock, drift: prng.pick([0.003, 0.1, 0.1]) },
    serviceLimits: {
      ...plan.serviceLimits,
      idempotencyKeys: defaultServiceLimits.idempotencyKeys,
      pageItems: defaultServiceLimits.pageItems,
    },
    faults: [...others, ...silences(topology, prng, safetyMs)].sort((a, b) => a.at - b.at),
    work: {
      ...plan.work,
      kinds: ["eager reads"],
      eagerWriters: 3,
      thinkMs: 150,
      timeoutMs: 4_000,
      visitors: 1,
    },
  };
}

/** Nodes fall silent for longer than a lease, and some have their wall clock set back meanwhile. */
function silences({ nodes }: Topology, prng: Prng, untilMs: Millis): Fault[] {
  const faults: Fault[] = [];
  for (let at = calmMs + prng.range(0, 1_500); at < untilMs - 2_500; at += prng.range(2_000, 4_000)) {
    const [target, lastsMs] = [prng.pick(nodes).id, prng.range(2_000, 3_000)];
    const shape = prng.pick(["deaf", "mute", "isolated", "isolated"] as const);
    faults.push(
      prng.chance(0.3)
        ? { at, kind: "pause", target, lastsMs }
        : { at, kind: "cut", shape, target, lastsMs, breaks: false },
    );
    if (prng.chance(0.5)) {
      faults.push({ at: at + prng.range(0, 1_000), kind: "clock-step", target, byMs: -3_000 });
    }
  }
  return faults;
}

/** Every replica of another aim's plan holds a lease, so that its clients and checks meet leased reads. */
export function withLeases(plan: Plan): Plan {
  const leased = <T extends Topology>(topology: T): T => ({
    ...topology,
    groups: topology.groups.map((group) => ({ ...group, shape: "star", leaseHolders: group.learners })),
  });
  const { topology, membership } = plan;
  return {
    ...plan,
    topology: leased(topology),
    ...membership && { membership: { ...membership, founding: leased(membership.founding) } },
    // Most faults would come before the first lease, or keep it from being granted.
    faults: plan.faults.filter(({ at }, index) => at > 700 && index % 3 === 0),
  };
}

export function beginPolicyChanges(world: World): void {
  const { policyChanges, safetyMs } = world.plan;
  if (policyChanges === undefined) return;
  for (const change of policyChanges) {
    world.loop.queue.at(change.at, () => {
      void order(world, JSON.stringify(change), async (control) => {
        const { pending } = await carryOut(control, change);
        world.coverage.add(`policy changes: ${change.kind}`);
        return pending;
      });
    });
  }
  world.loop.queue.at(safetyMs, () => replicateRegions(world));
}

function carryOut(control: ClusterControl, change: PolicyChange): ReturnType<ClusterControl["change"]> {
  switch (change.kind) {
    case "region":
      return control.change(
        setRegion(change.name, { localReads: change.localReads, survive: change.survive }),
        false,
      );
    case "add-global":
      return control.addGlobal(change.prefix, {}, false);
    case "remove-global":
      return control.removeGlobal(change.prefix, { to: "north" }, false);
    default:
      return control.change(drainNode(change.name, change.kind === "drain"), false);
  }
}

/** The final checks compare all nodes. This repeats, because earlier commands may still be in flight. */
function replicateRegions(world: World): void {
  const changes = [
    ...regions.map((name) => setRegion(name, { replicas: "all" })),
    ...world.plan.topology.nodes.map(({ name }) => drainNode(name, false)),
  ];
  void order(world, "replicas everywhere", async (control) => {
    for (const change of changes) await control.change(change, false);
    return [];
  });
  if (!world.work.finished) world.loop.queue.after(1_000, () => replicateRegions(world));
}
