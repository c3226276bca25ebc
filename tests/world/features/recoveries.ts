/** Lost regions, recoveries and restores. */
import type { Prng } from "../../sim/prng.ts";
import type { Plan } from "../plan.ts";
import type { Lag, Wipe } from "../wipes.ts";
import { regions } from "../work/survivals.ts";
import { type Feature, has } from "./feature.ts";
import { withClients } from "./workloads.ts";
import { youngGroups } from "./young_groups.ts";

export const recoveries: readonly Feature[] = [
  {
    name: "region-loss",
    chance: 0.13,
    traits: ["region policies", "timestamps"],
    favours: ["growth", "full-restore"],
    excludes: { "its victims and survivors are chosen before the run": ["departure", "shard-shrinking"] },
    apply: (plan, prng) => ({
      wipe: drawWipe(plan, prng),
      // Clients continue through the loss, which takes several times as long as the faults.
      work: { ...withClients(plan, { survivals: 1, mirrors: 1 }).work, turns: plan.work.turns / 12 },
    }),
  },
  {
    // The region loses its only copies, and is closed until its backup is restored. See work/closed_data.ts.
    name: "closed-restore",
    chance: 0.02,
    needs: ["region-loss"],
    apply: (plan) => ({ wipe: withoutCopies(plan, plan.wipe!) }),
  },
  {
    // The disks of an intact region stall until after the recovery has begun, so its group logs neither parts nor decisions.
    name: "stalled-recovery",
    chance: 0.04,
    needs: ["region-loss"],
    apply: (plan, prng) => ({ wipe: withStall(plan, plan.wipe!, prng) }),
  },
  {
    // See run.ts, which runs the other cluster for this feature and the next.
    name: "full-restore",
    chance: 0,
    needs: ["region-loss"],
    apply: () => ({}),
  },
  {
    name: "restore",
    chance: 0.03,
    traits: ["timestamps", "lasting nodes"],
    favours: ["crash", "cut"],
    excludes: {
      "they write the keys that it restores": ["backups", "transfers"],
      "it compares expiry times, which count from a node's clock": [
        "clock-step",
        "clocks-back",
        "wrong-clocks",
      ],
    },
    apply: (plan) => withClients(plan, { restore: 1 }),
  },
  youngGroups,
  // See check/independence.ts.
  { name: "independence", chance: 0.12, traits: ["region policies"], apply: () => ({}) },
];

function withoutCopies(plan: Plan, wipe: Wipe): Wipe {
  return {
    ...wipe,
    policy: { survive: "node", replicas: "home", localReads: has(plan, "leases") ? "home" : "none" },
    nodes: plan.topology.nodes.filter(({ region }) => region === wipe.region).map(({ id }) => id),
    fate: wipe.fate === "destroyed" ? "destroyed" : "wiped",
    prelude: { ...wipe.prelude, takesBackup: true },
  };
}

function withStall({ topology }: Plan, wipe: Wipe, prng: Prng): Wipe {
  const { name } = prng.pick(regions.filter(({ name }) => name !== wipe.region));
  const nodes = topology.nodes.filter(({ region }) => region === name).map(({ id }) => id);
  const stall = {
    nodes,
    leadMs: prng.range(0, 4 * wipe.prelude.delayMs),
    lastsMs: prng.range(3_000, 10_000),
  };
  return { ...wipe, tallies: ["anz"], stall };
}

function drawWipe(plan: Plan, prng: Prng): Wipe {
  const isGrown = has(plan, "growth");
  const isSharded = has(plan, "shards");
  const nodesIn = (name: string): number[] =>
    plan.topology.nodes.filter(({ region }) => region === name).map(({ id }) => id);
  const bySize = prng.shuffle(regions).sort((a, b) => nodesIn(b.name).length - nodesIn(a.name).length);
  // Only the first region of a grown cluster has a past of its own.
  const victim = isGrown && prng.chance(0.6) ? regions[0]! : bySize[isSharded && prng.chance(0.2) ? 1 : 0]!;
  const [near, far] = prng.shuffle(regions.filter((region) => region !== victim));
  const fate = prng.pick(["wiped", "wiped", "wiped", "destroyed", "destroyed", "misplaced"] as const);
  const copied = { replicas: [near!.name] };
  // A group that keeps its quorum without these machines needs no recovery.
  const lasting = fate === "destroyed" ? [] : [{ survive: "region" } as const];
  const policy = prng.pick<Wipe["policy"]>([
    {},
    {},
    copied,
    copied,
    copied,
    { replicas: "all" },
    ...lasting,
    ...lasting,
  ]);
  const localReads = !has(plan, "leases") ? "none" : policy.replicas === "all" ? "all" : "home";
  const own = nodesIn(victim.name);
  const most = Math.max(2, own.length - 1);
  // With shards, these take the quorum or all copies of only one, or of none.
  const few = isSharded ? prng.between(2, 4) : 1;
  const [source, target] = prng.pick([[victim, far!], [victim, far!], [far!, victim]] as const);
  const lag: Lag = {
    node: nodesIn(near!.name)[0]!,
    isDown: prng.chance(0.6),
    missesDecision: prng.chance(0.7),
    beforeMs: prng.range(200, 3_000),
    afterMs: prng.pick([0, isGrown ? 2_500 : 0, 2_500]),
  };
  return {
    region: victim.name,
    policy: { survive: "node", replicas: "home", localReads, ...policy },
    ...(fate === "misplaced" || prng.chance(0.2)) && { spread: far!.name },
    key: `${victim.prefix}+kept`,
    nodes: prng.sample(
      own,
      own.length < 3 ? own.length : prng.pick([fate === "wiped" ? few : most, most, own.length, own.length]),
    ),
    fate,
    downMs: prng.pick([10, 900]),
    cutMs: prng.pick([0, 0, 1_000]),
    restartMs: prng.chance(0.25) ? prng.range(0, 1_200) : null,
    // Other transactions of its groups can unblock a command whose decision is lost.
    tallies: prng.chance(0.5) ? [victim.prefix + far!.prefix] : ["an", "az", "nz", "anz"],
    prelude: {
      delayMs: prng.pick([2, 10, 20]),
      etcdIn: prng.pick([victim, victim, far!]).name,
      exportsFile: has(plan, "growth", "shard-growth") || prng.chance(0.3),
      takesBackup: prng.chance(0.6),
      lag: fate !== "misplaced" && prng.chance(0.75) ? lag : null,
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
}
