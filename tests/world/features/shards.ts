/** A region with shards, which repairs and balances itself within seconds. See check/shards.ts and check/settling.ts. */
import type { NodeId } from "../../../core/ids.ts";
import type { BalanceTuning } from "../../../edge/cluster/controllers/balancer/balancer.ts";
import type { Domains } from "../../../edge/cluster/document/domains.ts";
import type { RegionalTopology } from "../../../edge/cluster/document/policy.ts";
import { type ShardingInput, withSharding } from "../../../edge/cluster/regions/sharding.ts";
import type { Prng } from "../../sim/prng.ts";
import { drawAtStep, type Fault, type FaultSpec, marked, type Step, steps } from "../fault.ts";
import type { Order } from "../orders.ts";
import type { Plan } from "../plan.ts";
import { whileAway } from "./changes.ts";
import { type Feature, has, moments } from "./feature.ts";
import { nodeOf } from "./layouts.ts";

export interface Sharding {
  /** Of the region's nodes. One without them is alone on its host. */
  readonly domains: Readonly<Record<NodeId, Domains>>;
  readonly tuning: Partial<BalanceTuning>;
  readonly fields: ShardingInput;
  /** The file lacks these fields, and the operator tries to set them from this time on. */
  readonly optInAt?: number;
  /** The operator invites the machines that the file lacks at this time, and later removes some nodes. */
  readonly invitedAt?: number;
  readonly removals?: readonly { readonly at: number; readonly node: NodeId }[];
}

export const shardedRegion = "g1";
/** Each folder below it stays together. See work/routed.ts. */
export const tenantsPrefix = "a/t/";
export const windowMs = 400;

const ofShards = { needs: ["shards"] } as const;

export const shards: readonly Feature[] = [
  {
    name: "shard-growth",
    chance: 0.35,
    ...ofShards,
    traits: ["room to grow"],
    excludes: { "its newcomers would have the same ids": ["join"] },
    apply({ topology }, prng) {
      const { nodes } = topology;
      const more = Array.from(
        { length: prng.pick([3, 3, 4]) },
        (_, at) => nodeOf(nodes.length + at + 1, shardedRegion),
      );
      return { founding: topology, topology: { ...topology, nodes: [...nodes, ...more] } };
    },
  },
  {
    name: "shards",
    chance: 1,
    traits: ["hosts"],
    needs: ["routed"],
    favours: ["at-mark", "backups", "skew", "watches", "fail-over", "etcd"],
    excludes: {
      "its regions begin with one node": ["growth"],
    },
    leastMs: 5_000,
    apply(plan, prng) {
      const { topology, founding, safetyMs } = plan;
      const home = homeOf(plan);
      const isDeployed = has(plan, "deployed-hosts");
      const hosts = isDeployed
        ? 3
        : prng.pick([has(plan, "host-outages", "host-maintenance", "host-loss") ? 3 : 0, 3, 3, 4]);
      const domains = home.slice(0, hosts && home.length).map((id, at) =>
        [id, { host: `h${at % hosts}`, ...!isDeployed && { zone: `z${at % hosts % 2}` } }] as const
      );
      const shards = isDeployed ? "auto" : prng.pick(["auto", "auto", 2] as const);
      const fields: ShardingInput = {
        shards,
        spares: shards === "auto" && home.length % 3 > 0 ? prng.int(2) : 0,
        together: [`${tenantsPrefix}*/`],
        replaceAfter: prng.pick(["1s", "1s", "2s"]),
      };
      const sharded = (given: RegionalTopology): RegionalTopology => ({
        ...given,
        regions: given.regions!.map((one) => one.name === shardedRegion ? withSharding(one, fields) : one),
      });
      return {
        ...!has(plan, "opt-in") &&
          { topology: sharded(topology), ...founding && { founding: sharded(founding) } },
        // Each call costs more on so many nodes.
        work: { ...plan.work, turns: plan.work.turns / 2 },
        sharding: {
          domains: Object.fromEntries(domains),
          fields,
          tuning: { quickPollMs: 200, pollMs: 1_000, retryMs: 500 },
          ...has(plan, "shard-growth") && { invitedAt: prng.range(0, safetyMs / 4) },
        },
      };
    },
  },
  {
    // The region has data on all of its nodes when it gets shards.
    name: "opt-in",
    chance: 0.3,
    ...ofShards,
    leastMs: 7_000,
    apply: ({ sharding, safetyMs }, prng) => ({
      sharding: { ...sharding!, optInAt: prng.range(0, 0.3 * safetyMs) },
    }),
  },
  {
    // See upgrade.ts.
    name: "upgrade",
    chance: 0.25,
    ...ofShards,
    favours: ["opt-in"],
    excludes: { "a hold is a file in the data directory": ["diskless"] },
    leastMs: 8_000,
    apply(plan, prng) {
      const upgradedAt = prng.range(0.1, 0.4) * plan.safetyMs;
      const restarts = prng.sample(homeOf(plan), prng.between(0, 3)).map((target): Fault => (
        { at: prng.range(0, 1.5 * upgradedAt), kind: "crash", how: "stop", target, downMs: 50 }
      ));
      return { upgradedAt, ...withFaults(plan, restarts) };
    },
  },
  {
    // Otherwise the balancer only fills new shards.
    name: "balancing",
    chance: 0.4,
    ...ofShards,
    leastMs: 7_000,
    apply: ({ sharding }) => ({
      sharding: {
        ...sharding!,
        tuning: { ...sharding!.tuning, pollMs: windowMs / 2, windowMs, busyAbove: 0.02, refillKeysMin: 30 },
      },
    }),
  },
  {
    name: "shard-counts",
    chance: 0.35,
    ...ofShards,
    leastMs: 7_000,
    apply: (plan, prng) => ({
      orders: [
        ...plan.orders,
        ...moments(plan, prng, prng.pick([1_500, 3_000])).slice(1).map((at, turn): Order => ({
          at,
          kind: "policy",
          region: shardedRegion,
          update: {
            // It may come before the opt-in.
            together: plan.sharding!.fields.together,
            shards: turn % 2 === 0 ? prng.pick([1, 1, "off"] as const) : prng.pick(["auto", 2] as const),
          },
        })),
      ],
    }),
  },
  {
    name: "shard-shrinking",
    chance: 0.25,
    ...ofShards,
    excludes: {
      ...whileAway,
      "they could remove the same node": ["departure"],
    },
    leastMs: 7_000,
    apply(plan, prng) {
      const removals = prng.sample(homeOf(plan), prng.between(1, 3))
        .map((node) => ({ at: prng.range(0.4, 1) * plan.safetyMs, node }));
      return { sharding: { ...plan.sharding!, removals: removals.sort((a, b) => a.at - b.at) } };
    },
  },
  {
    // A repair begins 2 to 4 s after the silence, so some of these end before it, some during it, and some afterwards.
    name: "long-silences",
    chance: 0.2,
    ...ofShards,
    leastMs: 9_000,
    apply: (plan, prng) =>
      withFaults(
        plan,
        moments({ ...plan, safetyMs: 0.6 * plan.safetyMs }, prng, 3_000).flatMap((at) =>
          longSilence(plan, prng, at)
        ),
      ),
  },
  {
    name: "host-outages",
    chance: 0.05,
    ...ofShards,
    leastMs: 12_000,
    apply: (plan, prng) => withFaults(plan, hostOutages(plan, prng)),
  },
  // These follow the other faults. See check/maintenance.ts.
  ...["host-maintenance", "host-loss"].map((name): Feature => ({
    name,
    chance: 0,
    ...ofShards,
    excludes: {
      "its oracle is for synced disks": ["async", "diskless"],
      "it needs all machines of three hosts": [
        "permanent-fault",
        "dead-node",
        "departure",
        "shard-shrinking",
        "region-loss",
      ],
    },
    apply: () => ({}),
  })),
  {
    // A silence before the configuration is stored causes no repair, so these begin at a step.
    name: "repairs",
    chance: 0.85,
    ...ofShards,
    apply: (plan, prng) =>
      withFaults(plan, [
        // The first placement leaves spares, and needs no calm in which all nodes are up.
        untilRepair(prng, has(plan, "shard-growth") || prng.chance(0.4) ? "create" : "placement drop"),
        ...prng.chance(0.25) ? [untilRepair(prng, prng.pick(["repair drop", "empty"]))] : [],
      ]),
  },
  {
    name: "at-step",
    chance: 0.75,
    ...ofShards,
    apply(plan, prng) {
      const share = prng.pick([0.2, 0.4, 0.7]);
      return withFaults(
        plan,
        steps.filter(() => prng.chance(share)).map((step) => drawAtStep(prng, plan.topology, step)),
      );
    },
  },
  // The region must repair its shards without the nodes that stay broken.
  { name: "lost-members", chance: 0.1, needs: ["shards", "permanent-fault"], apply: () => ({}) },
  {
    name: "wrong-hints",
    chance: 0.3,
    ...ofShards,
    apply: () => ({}),
  },
];

/** A replica falls silent after `step`, and returns at a step of its repair. */
function untilRepair(prng: Prng, step: Step): Fault {
  const [target, lastsMs] = [marked, 7_000];
  const cut = (shape: "mute" | "isolated"): FaultSpec => ({
    kind: "cut",
    shape,
    target,
    lastsMs,
    breaks: prng.chance(0.5),
  });
  return {
    at: 0,
    kind: "at-step",
    step,
    skips: 0,
    afterMs: prng.range(0, 1_000),
    victim: "replica",
    until: {
      step: prng.pick(["before repair", "repair copy", "repair copy", "repair vote", "repair drop"]),
      skips: 0,
      afterMs: prng.range(0, prng.pick([0, 20, 200])),
    },
    fault: prng.pick<FaultSpec>([
      cut("isolated"),
      cut("isolated"),
      cut("mute"),
      { kind: "crash", how: "power", target, downMs: lastsMs },
      { kind: "pause", target, lastsMs },
    ]),
  };
}

function withFaults({ faults }: Plan, more: readonly Fault[]): Pick<Plan, "faults"> {
  return { faults: [...faults, ...more].sort((a, b) => a.at - b.at) };
}

/** Whole hosts fail or are serviced, one after another. The first is away for long enough to be replaced. */
function hostOutages(plan: Plan, prng: Prng): Fault[] {
  const hosts = Map.groupBy(homeOf(plan), (node) => plan.sharding!.domains[node]!.host);
  let next = prng.range(1_500, 2_500);
  return prng.shuffle([...hosts.values()]).flatMap((nodes, turn) => {
    const [at, downMs] = [next, turn === 0 ? prng.range(5_000, 6_000) : prng.range(500, 1_500)];
    const how = prng.pick(["power", "power", "kill"] as const);
    next += downMs + prng.range(500, 1_000);
    return nodes.map((target): Fault => ({ at, kind: "crash", how, target, downMs }));
  });
}

function longSilence(plan: Plan, prng: Prng, at: number): Fault[] {
  const { domains } = plan.sharding!;
  const target = prng.pick(homeOf(plan));
  const host = domains[target]?.host;
  const half = host !== undefined && prng.chance(0.25)
    ? homeOf(plan).filter((node) => domains[node]!.host === host)
    : [target];
  const lastsMs = prng.range(3_000, prng.pick([6_000, 9_000]));
  const how = prng.pick(["crash", "crash", "cut", "cut", "pause"] as const);
  if (how === "cut") {
    const shape = half.length > 1 ? { half } : prng.pick(["deaf", "mute", "isolated", "isolated"] as const);
    return [{ at, kind: "cut", shape, target, lastsMs, breaks: prng.chance(0.5) }];
  }
  return half.map((target) =>
    how === "pause"
      ? { at, kind: "pause", target, lastsMs }
      : { at, kind: "crash", how: "power", target, downMs: lastsMs }
  );
}

function homeOf({ topology }: Plan): NodeId[] {
  return topology.nodes.filter(({ region }) => region === shardedRegion).map(({ id }) => id);
}
