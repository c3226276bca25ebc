/** Plans in which one of three regions loses its disks or machines, beside clients that check what a recovery promises. */
import { parseTopology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document.ts";
import { parseCluster } from "../../edge/cluster/regions/input.ts";
import type { Prng } from "../sim/prng.ts";
import { urlOf } from "./fronts.ts";
import { addressOf } from "./network.ts";
import type { Plan } from "./plan.ts";
import { economical, goodNetwork } from "./sparse_plans.ts";
import type { Lag, Wipe } from "./wipes.ts";
import { regions } from "./work/survivals.ts";

export function recoveries(plan: Plan, prng: Prng): Plan {
  const isGrown = prng.chance(0.4);
  // Only the first region of a grown cluster has a past of its own.
  const victim = isGrown && prng.chance(0.6) ? regions[0]! : prng.pick(regions);
  const [near, far] = prng.shuffle(regions.filter((region) => region !== victim));
  const size = prng.pick([1, 1, 1, 3]);
  const nodes = regions.flatMap((region) => Array<string>(region === victim ? size : 1).fill(region.name))
    .map((region, index) => {
      const id = index + 1;
      return { id, name: `n${id}`, region, link: addressOf(id), http: urlOf(id, "http") };
    });
  const nodesIn = (name: string): number[] =>
    nodes.filter(({ region }) => region === name).map(({ id }) => id);
  const fate = prng.pick(
    ["wiped", "wiped", isGrown ? "wiped" : "destroyed", "destroyed", "misplaced"] as const,
  );
  const copied = { replicas: [near!.name] };
  // A group that keeps its quorum without these machines needs no recovery.
  const lasting = fate === "destroyed" ? [] : [{ survive: "region" } as const];
  const [source, target] = prng.pick([[victim, far!], [victim, far!], [far!, victim]] as const);
  const lag: Lag = {
    node: nodesIn(near!.name)[0]!,
    isDown: prng.chance(0.6),
    missesDecision: prng.split("decision").chance(0.7),
    beforeMs: prng.range(200, 3_000),
    afterMs: prng.pick([0, isGrown ? 2_500 : 0, 2_500]),
  };
  const wipe: Wipe = {
    region: victim.name,
    policy: prng.pick([{}, {}, copied, copied, copied, copied, { replicas: "all" }, ...lasting] as const),
    ...(fate === "misplaced" || prng.chance(0.2)) && { spread: far!.name },
    key: `${victim.prefix}0-kept`,
    nodes: prng.sample(nodesIn(victim.name), Math.min(size, prng.pick([2, 3, 3]))),
    fate,
    downMs: prng.pick([10, 900]),
    cutMs: prng.pick([0, 0, 1_000]),
    restartMs: prng.chance(0.2) ? prng.range(0, 1_200) : null,
    prelude: {
      delayMs: prng.pick([2, 10, 20]),
      etcdIn: prng.pick([victim, victim, far!]).name,
      exportsFile: isGrown || prng.chance(0.3),
      takesBackup: prng.chance(0.6),
      lag: fate !== "misplaced" && prng.chance(0.85) ? lag : null,
      move: prng.chance(0.7)
        ? {
          prefix: `${source.prefix}-moving/`,
          group: target.name,
          leadMs: prng.pick([0, prng.range(0, 800)]),
        }
        : null,
    },
    ...prng.chance(0.2) && { interruptMs: prng.range(800, 2_000) },
  };
  const [cluster, first] = ["world", { name: regions[0]!.name, keys: [{ from: "" }] }];
  const founding = withMeta(parseTopology({ cluster, nodes: nodes.slice(0, 1), groups: [first] }));
  const placed = regions.map(({ name, prefix }) => ({ name, prefixes: [prefix] }));
  const { checkpoints, ...cheap } = economical(plan);
  return {
    ...plan,
    ...cheap,
    // These runs are ten times as long as those of `sparse`.
    checkpoints: {
      ...checkpoints,
      everyBytes: 3 * checkpoints.everyBytes,
      everyMs: 3 * checkpoints.everyMs,
      stateCheckMs: 3 * checkpoints.stateCheckMs,
    },
    // Otherwise no group would drop a commit before the lag ends.
    serviceLimits: {
      ...plan.serviceLimits,
      commitsKept: prng.pick([1, 1, 5, plan.serviceLimits.commitsKept]),
    },
    tickMs: Math.max(2, plan.tickMs),
    topology: withMeta(parseCluster({ cluster, nodes, regions: placed })),
    ...isGrown && { growth: { founding, regions } },
    network: goodNetwork(plan),
    durability: "sync",
    permanentFault: "none",
    safetyMs: 100,
    faults: [],
    moves: [],
    wipe,
    work: {
      ...plan.work,
      kinds: ["survivals", "mirrors"],
      callsEtcd: true,
      // Other transactions of its groups can unblock a command whose decision is lost.
      tallies: prng.chance(0.5) ? [victim.prefix + far!.prefix] : ["an", "az", "nz", "anz"],
      thinkMs: 120,
      timeoutMs: 1_000,
      visitors: 1,
    },
  };
}

/** An hour later, the last backup of such a cluster is restored into a single node. */
export function recoveredBackups(plan: Plan, prng: Prng): Plan {
  const source = recoveries(plan, prng);
  const { wipe: _wipe, growth: _growth, ...rest } = source;
  return {
    ...rest,
    source,
    topology: withMeta(parseTopology({ cluster: "world", nodes: [{ name: "n1" }] })),
    faults: [{ at: 0, kind: "clock-step", target: 1, byMs: 3_600_000 }],
    work: { ...source.work, kinds: ["a full restore"] },
  };
}
