/** A region with shards, which repairs and balances itself within seconds. See check/shards.ts and check/settling.ts. */
import type { NodeId } from "../../../core/ids.ts";
import type { BalanceTuning } from "../../../edge/cluster/regions/balance/balancer.ts";
import type { Domains } from "../../../edge/cluster/regions/domains.ts";
import type { RegionalTopology } from "../../../edge/cluster/regions/policy.ts";
import { withSharding } from "../../../edge/cluster/regions/sharding.ts";
import type { Prng } from "../../sim/prng.ts";
import type { Fault } from "../fault.ts";
import type { Order } from "../orders.ts";
import type { Plan } from "../plan.ts";
import { losses } from "./changes.ts";
import { type Feature, has, moments } from "./feature.ts";
import { nodeOf } from "./layouts.ts";

export interface Sharding {
  /** Of the region's nodes. One without them is alone on its host. */
  readonly domains: Readonly<Record<NodeId, Domains>>;
  readonly tuning: Partial<BalanceTuning>;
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
      "it recovers and restores one group for each region": ["region-loss"],
      "its regions begin with one node": ["growth"],
      "logs move, and its appends are atomic only while they stay in place": ["legacy-commit"],
    },
    leastMs: 5_000,
    apply(plan, prng) {
      const { topology, founding, safetyMs } = plan;
      const home = homeOf(plan);
      const hosts = prng.pick([0, 3, 3, 4]);
      const domains = home.slice(0, hosts && home.length).map((id, at) =>
        [id, { host: `h${at % hosts}`, zone: `z${at % hosts % 2}` }] as const
      );
      const sharding = {
        shards: prng.pick(["auto", "auto", 2] as const),
        spares: home.length % 3 > 0 ? prng.int(2) : 0,
        together: [`${tenantsPrefix}*/`],
        replaceAfter: prng.pick(["1s", "1s", "2s"]),
      };
      const sharded = (given: RegionalTopology): RegionalTopology => ({
        ...given,
        regions: given.regions!.map((one) => one.name === shardedRegion ? withSharding(one, sharding) : one),
      });
      return {
        topology: sharded(topology),
        ...founding && { founding: sharded(founding) },
        // Each call costs more on so many nodes.
        work: { ...plan.work, turns: plan.work.turns / 2 },
        sharding: {
          domains: Object.fromEntries(domains),
          tuning: { quickPollMs: 200, pollMs: 1_000, retryMs: 500 },
          ...has(plan, "shard-growth") && { invitedAt: prng.range(0, safetyMs / 4) },
        },
      };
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
      "a node that has lost data needs all other acceptors to vote again": losses,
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
    chance: 0.55,
    ...ofShards,
    leastMs: 9_000,
    apply: (plan, prng) => ({
      faults: [
        ...plan.faults,
        ...moments({ ...plan, safetyMs: 0.6 * plan.safetyMs }, prng, 3_000).flatMap((at) =>
          longSilence(plan, prng, at)
        ),
      ]
        .sort((a, b) => a.at - b.at),
    }),
  },
  {
    name: "wrong-hints",
    chance: 0.3,
    ...ofShards,
    apply: () => ({}),
  },
];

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
