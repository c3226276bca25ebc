/** What an operator sets up, and changes while clients call and faults strike. */
import type { KeyRange } from "../../../core/topology.ts";
import { isGlobal, type LocalReads } from "../../../edge/cluster/document/policy.ts";
import type { LogSelection } from "../../../services/log/selection.ts";
import { excused } from "../../search/excusing.ts";
import type { Prng } from "../../sim/prng.ts";
import type { Order } from "../orders.ts";
import type { Plan } from "../plan.ts";
import { type Feature, has, homesOf, moments } from "./feature.ts";
import { nodeOf, placed, written } from "./layouts.ts";

/** The features after which a node must get data back from others. */
export const losses = ["wipe", "flip", "cut-tail", "async", "diskless"];
/** What a feature excludes if it takes a node away for good. */
export const whileAway = { "absence-during-loss": losses } as const;
const localReads: readonly LocalReads[] = ["none", "home", "all", "all"];
/** The group that is added and removed again. */
const spare = "spare";
/** The region adds it by itself. */
export const secondShard = "g1.2";
/** The logs of the clients in work/. */
const selections: readonly LogSelection[] = [
  ...["first-", "second-", "saved-", "f", "a/bank/"].map((prefix) => ({ prefix })),
  ...["first-g1", "second-g2", "queue", "jobs", "fleeting", "saved-ledger"].map((name) => ({ name })),
];

export const changes: readonly Feature[] = [
  {
    name: "leases",
    chance: 0.3,
    traits: ["peers", "timestamps", "independent groups"],
    favours: ["eager-reads", "silences", "drift"],
    apply({ topology }, prng) {
      if (topology.regions === undefined) {
        const groups = topology.groups.map((group) => ({
          ...group,
          shape: "star" as const,
          leaseHolders: group.learners,
        }));
        return { topology: { ...topology, groups } };
      }
      const regions = topology.regions.map(({ group: _, replicas, ...policy }) => {
        const reads = prng.pick(localReads.slice(1));
        return { ...policy, localReads: reads, replicas: reads === "all" ? reads : replicas };
      });
      return { topology: placed({ nodes: topology.nodes, regions }) };
    },
  },
  {
    name: "global-data",
    chance: 0.3,
    traits: ["region policies", "timestamps"],
    favours: ["eager-reads", "silences", "etcd", "deno-kv"],
    apply(plan, prng) {
      const { nodes, regions } = plan.topology;
      const [prefix, other] = prng.sample(["north/shared/", "a-", "z-"], 2) as [string, string];
      const global = { prefixes: ["deno/", "etcd/", "global/", ...prng.chance(0.5) ? [other] : []] };
      const at = prng.range(0, plan.safetyMs / 2);
      return {
        // Otherwise the first order adds the group, and the second removes it.
        ...!has(plan, "growth") && prng.chance(0.75) &&
          {
            topology: placed({ nodes, regions: regions!.map(({ group: _, ...policy }) => policy) }, {
              global,
            }),
          },
        ...ordering(plan, [
          { at, kind: "add-global", prefix },
          { at: prng.range(at, plan.safetyMs), kind: "remove-global", prefix, group: "g2" },
        ]),
      };
    },
  },
  {
    name: "growth",
    chance: 0.06,
    traits: ["region policies", "timestamps"],
    excludes: {
      "clients need the groups that it adds": ["bootstrap"],
      "its nodes have joined already": ["join"],
    },
    apply: () => ({ founding: written(["g1"], [{}]) }),
  },
  {
    name: "join",
    chance: 0.06,
    traits: ["peers", "lasting nodes"],
    apply({ topology, safetyMs, eligible }, prng) {
      const peer = prng.pick(topology.nodes);
      const newcomer = nodeOf(topology.nodes.length + 1, peer.region);
      const withNewcomer = Object.entries(eligible).map((
        [group, names],
      ) => [group, names.includes(peer.name) ? [...names, newcomer.name] : names]);
      return {
        founding: topology,
        topology: { ...topology, nodes: [...topology.nodes, newcomer] },
        eligible: Object.fromEntries(withNewcomer),
        membership: { invitedAt: prng.range(0, safetyMs / 3), peer: peer.id, departure: null },
      };
    },
  },
  {
    name: "departure",
    chance: 0.09,
    needs: ["join"],
    excludes: whileAway,
    apply(plan, prng) {
      const { membership, safetyMs, topology: { groups } } = plan;
      const keepsQuorums = !has(plan, "policies") &&
        groups.every(({ acceptors, q1, q2 }) =>
          acceptors.length > Math.max(q1, q2) || !acceptors.includes(membership!.peer) && !has(plan, "votes")
        );
      const how = keepsQuorums && prng.chance(0.4) ? "lost" : prng.pick(["removed", "replaced"] as const);
      return { membership: { ...membership!, departure: { at: prng.range(safetyMs / 4, safetyMs), how } } };
    },
  },
  {
    name: "key-moves",
    chance: 0.5,
    traits: ["timestamps"],
    favours: ["watches", "counts", "cancels", "lagging-node"],
    apply: (plan, prng) =>
      every(
        plan,
        prng,
        [100, 250, 250, 800],
        (at) => ({ at, kind: "move-keys", ...drawRange(plan, prng), group: prng.pick(targetsOf(plan)) }),
      ),
  },
  {
    name: "log-moves",
    chance: 0.2,
    traits: ["timestamps", "independent groups"],
    needs: ["logs"],
    favours: ["queues", "log-deletions", "cancels"],
    apply: (plan, prng) =>
      every(plan, prng, [300, 800], (at) => ({
        at,
        kind: "move-logs",
        selection: prng.chance(0.3) ? { prefix: "" } : prng.pick(selections),
        group: prng.pick(targetsOf(plan)),
      })),
  },
  {
    // Only moves bring it in.
    name: "cancels",
    chance: 0,
    apply: ({ orders }, prng) => ({
      orders: orders.map((order) =>
        (order.kind === "move-keys" || order.kind === "move-logs") && prng.chance(0.5)
          ? { ...order, cancelAfterMs: prng.range(0, prng.pick([50, 300, 300, 1_000])) }
          : order
      ),
    }),
  },
  {
    name: "group-removal",
    leastMs: 3_500,
    chance: 0.07,
    traits: ["timestamps"],
    apply(plan, prng) {
      const filling = every(
        plan,
        prng,
        [1_000],
        (at) => ({ at, kind: "move-keys", from: "n", to: "o", group: spare }),
      );
      return every({ ...plan, ...filling }, prng, [250], (at) => ({ at, kind: "retire", group: spare }));
    },
  },
  {
    name: "replicas",
    favours: ["watches", "stream-resets"],
    chance: 0.3,
    traits: ["manual roles"],
    apply: (plan, prng) =>
      every(plan, prng, [400, 1_000], (at) => {
        const group = prng.pick(targetsOf(plan));
        return {
          at,
          kind: "learners",
          group,
          learners: prng.sample(eligibleFor(plan, group), prng.pick([0, 1, 1, 9])),
        };
      }),
  },
  {
    name: "votes",
    chance: 0.2,
    traits: ["manual roles"],
    favours: ["join"],
    apply: (plan, prng) =>
      every(plan, prng, [400, 1_000], (at) => {
        const group = prng.pick(targetsOf(plan));
        const count = plan.topology.groups.find(({ name }) => name === group)?.acceptors.length ?? 3;
        return {
          at,
          kind: "votes",
          group,
          candidates: prng.shuffle(eligibleFor(plan, group)),
          count: count + prng.pick([0, 0, 1]),
          // The product lets no ring have leases.
          shape: !has(plan, "leases") && prng.chance(0.3) ? "ring" : "star",
        };
      }),
  },
  {
    name: "policies",
    favours: ["watches", "stream-resets"],
    chance: 0.3,
    traits: ["region policies", "timestamps"],
    apply: (plan, prng) =>
      every(plan, prng, [700, 2_000], (at) => {
        const { name } = prng.pick(plan.topology.regions!.filter((policy) => !isGlobal(policy)));
        const reads = prng.pick(localReads);
        const update = {
          localReads: reads,
          replicas: reads === "all" ? reads : prng.pick(["home", "all", ["g2"]] as const),
          survive: has(plan, ...losses, "rot", "dead-node", "permanent-fault") && excused("last-quorum") ||
              prng.chance(0.5)
            ? "region"
            : "node",
        } as const;
        return { at, kind: "policy", region: name, update };
      }),
  },
  {
    name: "drains",
    chance: 0.1,
    traits: ["peers"],
    apply: (plan, prng) =>
      ordering(
        plan,
        moments(plan, prng, 2_000).flatMap((at): Order[] => {
          const drain = { kind: "drain", node: prng.pick(plan.topology.nodes).name } as const;
          return [{ at, ...drain, isDrained: true }, {
            at: prng.range(at, plan.safetyMs),
            ...drain,
            isDrained: false,
          }];
        }),
      ),
  },
];

/** The groups that exist, or that a move may add. */
export function targetsOf(plan: Plan): string[] {
  const homes = homesOf(plan.topology);
  const added = homes.length < 3 && has(plan, "key-moves", "log-moves") ? [`g${homes.length + 1}`] : [];
  const shards = has(plan, "shards") ? [secondShard] : [];
  return [...homes, ...added, ...shards, ...has(plan, "group-removal") ? [spare] : []];
}

/** Most clients' keys begin with "a-" or "z-". */
function drawRange(plan: Plan, prng: Prng): KeyRange {
  const end = plan.topology.regions === undefined ? null : "{";
  const letter = (): string => prng.pick([..."abcdefghijklmnopqrstuvwxyz"]);
  const [from, to] = prng.pick<readonly [string, string | null]>(
    prng.chance(0.6) ? [["a-", "b"], ["z-", end]] : [
      ["m", "o"],
      [letter(), letter()].sort() as [string, string],
      ...has(plan, "history") ? [["a-h2", "b"], ["a-h1", "a-h3"], ["z-h3", end]] as const : [],
      ...has(plan, "eager-reads") ? [["global/", "global0"], ["west/", "west0"]] as const : [],
      ...has(plan, "etcd") ? [["etcd/", "etcd0"]] as const : [],
      ...has(plan, "deno-kv") ? [["deno/world/", "deno/world0"]] as const : [],
    ],
  );
  return { from, to };
}

function eligibleFor({ eligible, topology }: Plan, group: string): readonly string[] {
  return eligible[group] ?? topology.nodes.map(({ name }) => name);
}

function every(
  plan: Plan,
  prng: Prng,
  gapsMs: readonly number[],
  draw: (at: number) => Order,
): Pick<Plan, "orders"> {
  return ordering(plan, moments(plan, prng, prng.pick(gapsMs)).map(draw));
}

function ordering({ orders }: Plan, more: readonly Order[]): Pick<Plan, "orders"> {
  return { orders: [...orders, ...more] };
}
