/** The clusters that users get. Their groups are called g1, g2 and g3, and split the keys at "m" and "t". */
import { parseTopology, type Topology, type TopologyInput } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { type ClusterInput, parseCluster } from "../../../edge/cluster/regions/input.ts";
import type { RegionalTopology } from "../../../edge/cluster/document/policy.ts";
import type { Prng } from "../../sim/prng.ts";
import { urlOf } from "../fronts.ts";
import { addressOf } from "../network.ts";
import type { Layout, Trait } from "./feature.ts";

type GroupInput = NonNullable<TopologyInput["groups"]>[number];
type Roles = Omit<GroupInput, "name">;
type Drawn = ReturnType<Layout["draw"]>;

const usual: readonly Trait[] = ["peers", "timestamps", "independent groups", "redundancy", "lasting nodes"];
const manual: readonly Trait[] = [...usual, "manual roles"];
const regional: readonly Trait[] = [...usual, "region policies", "local groups"];
const sharded: readonly Trait[] = ["hosts", "room to grow"];
/** By region. The first also has the keys without a prefix. */
const prefixes: Readonly<Record<string, string>> = { g1: "a", g2: "mnopqrs", g3: "tuvwxyz" };

export const layouts: readonly Layout[] = [
  { name: "one-region", weight: 20, offers: manual, draw: () => ({ topology: written(local(3), [{}]) }) },
  {
    name: "groups",
    weight: 14,
    offers: manual,
    draw(prng, needed) {
      const count = prng.pick([3, 3, 3, 3, 4, 4, 5]);
      const groups = [anyRoles(prng, count), anyRoles(prng, count)];
      // A group that stalls whenever one of its nodes does.
      const fragile = { acceptors: namesOf(count).slice(-3), q1: 1, q2: 3 };
      const third = !needed.has("redundancy") && prng.chance(0.3) ? fragile : anyRoles(prng, count);
      return { topology: written(local(count), prng.chance(0.5) ? groups : [...groups, third]) };
    },
  },
  { name: "regions", weight: 30, offers: regional, draw: (prng, needed) => regions(prng, needed, [1, 1, 1]) },
  {
    name: "large-regions",
    weight: 5,
    offers: regional,
    draw(prng, needed) {
      const sizes = prng.chance(0.85) ? [[3, 1, 1], [3, 1, 1], [2, 1, 1]] : [[3, 3, 3], [3, 2, 2], [4, 2, 2]];
      return regions(prng, needed, prng.shuffle(prng.pick(sizes)));
    },
  },
  {
    name: "hosts",
    weight: 2,
    offers: [...usual, ...sharded],
    draw: (prng, needed) => oneHome(homeSize(prng, needed)),
  },
  {
    name: "hosts-in-regions",
    weight: 1,
    offers: [...regional, ...sharded],
    draw: (prng, needed) => regions(prng, new Set([...needed, "timestamps"]), [homeSize(prng, needed), 1, 1]),
  },
  {
    name: "single-node",
    weight: 7,
    offers: ["timestamps", "independent groups", "lasting nodes"],
    draw: () => ({ topology: written(local(1), [{}]) }),
  },
  {
    name: "spanning",
    weight: 5,
    offers: ["peers", "timestamps", "redundancy", "lasting nodes"],
    draw(prng, needed) {
      const count = prng.pick([3, 3, 3, 4, 5]);
      // A node that votes in two groups could infer the time of one from the other.
      const isApart = !needed.has("redundancy") && prng.chance(0.5);
      const [first, second, both] = namesOf(3).map((name) =>
        isApart ? { acceptors: [name] } : anyRoles(prng, count)
      );
      return { topology: written(local(count), [first!, second!], { groups: [spanning(both!)] }) };
    },
  },
  {
    name: "round-robin",
    weight: 5,
    offers: ["peers", "redundancy", "lasting nodes"],
    draw(prng) {
      const count = prng.pick([3, 3, 3, 4, 5]);
      const [first, ...others] = Array.from({ length: prng.pick([1, 2, 3, 3]) }, () => anyRoles(prng, count));
      const rest = { ...roundRobin(prng), groups: others.slice(1).map(spanning) };
      return { topology: written(local(count), [first!, ...others.slice(0, 1)], rest) };
    },
  },
  {
    // Only n1 begins with all groups.
    name: "partial-replicas",
    weight: 4,
    offers: manual,
    draw(prng, needed) {
      const names = namesOf(4);
      const groups = Array.from({ length: 3 }, () => {
        const others = prng.sample(names.slice(1), needed.has("redundancy") ? 2 : prng.between(0, 2));
        const acceptors = prng.shuffle(["n1", ...others]);
        return { acceptors, learners: [...new Set([...acceptors, prng.pick(names)])] };
      });
      return { topology: written(local(4), groups) };
    },
  },
  {
    // The acceptors of g1 can form a quorum without a replica. Its last two replicas do not vote.
    name: "voters-apart",
    weight: 1,
    offers: usual,
    draw(prng) {
      const learners = prng.chance(0.7) ? ["n4", "n5"] : ["n3", "n4", "n5"];
      const apart = { acceptors: prng.shuffle(namesOf(3)), learners };
      return { topology: written(local(5), prng.chance(0.5) ? [apart] : [apart, anyRoles(prng, 5)]) };
    },
  },
  { name: "sparse", weight: 9, offers: manual, draw: sparse },
  {
    // Four nodes follow the configuration group through the tree, and often have no link in common with others.
    name: "relay-tree",
    weight: 1,
    offers: manual,
    draw(prng) {
      const groups = [1, 2].map(() => ({ acceptors: prng.shuffle(namesOf(3)), learners: namesOf(3) }));
      return { topology: written(local(7).map((_, index) => `r${index >> 1}`), groups) };
    },
  },
  { name: "quorum-loss", weight: 3, offers: ["peers", "timestamps", "independent groups"], draw: quorumLoss },
  // `carillon deploy` generates these, and also `single-node` and `one-region`. mixture.test.ts compares them.
  {
    name: "stretched-group",
    weight: 1,
    offers: manual,
    draw: (prng) => ({ topology: written(["r0", "r1", "r2"], [{}]), ...apart(prng) }),
  },
  {
    // Each region has room for one shard.
    name: "deployed-regions",
    weight: 1,
    offers: regional,
    draw(prng) {
      const regions = Object.keys(prefixes).map((name) => ({ name, shards: "auto" } as const));
      return { topology: placed({ nodes: nodesIn([3, 3, 3]), regions }), visitors: 1, ...apart(prng) };
    },
  },
  {
    // The feature `shards` puts two nodes on each of three hosts.
    name: "deployed-hosts",
    weight: 1,
    offers: [...usual, "hosts"],
    draw: () => oneHome(6),
  },
];

export function nodeOf(id: number, region: string): Topology["nodes"][number] {
  return { id, name: `n${id}`, region, link: addressOf(id), http: urlOf(id, "http") };
}

/** What the file of a cluster with these nodes and policies gives. */
export function placed(
  { nodes, regions = [] }: Pick<ClusterInput, "nodes" | "regions">,
  rest: Partial<ClusterInput> = {},
): RegionalTopology {
  const withKeys = regions.map((region) => ({ ...region, prefixes: [...prefixes[region.name]!] }));
  return withMeta(parseCluster({ cluster: "world", nodes, regions: withKeys, ...rest }));
}

/** `places`: the region of each node. */
export function written(
  places: readonly string[],
  homes: readonly Roles[],
  rest: Partial<TopologyInput> = {},
): Topology {
  const bounds = ["", "m", "t"].slice(0, homes.length);
  const groups = homes.map((roles, index) => ({
    name: `g${index + 1}`,
    keys: [{ from: bounds[index]!, to: bounds[index + 1] ?? null }],
    ...roles,
  }));
  const nodes = places.map((region, index) => nodeOf(index + 1, region));
  return withMeta(
    parseTopology({ cluster: "world", nodes, ...rest, groups: [...groups, ...rest.groups ?? []] }),
  );
}

function regions(prng: Prng, needed: ReadonlySet<Trait>, sizes: readonly number[]): Drawn {
  const regions = Object.keys(prefixes).map((name, index) => ({
    name,
    survive: needed.has("redundancy") && sizes[index]! < 3 || prng.chance(0.15) && !needed.has("local groups")
      ? "region"
      : "node",
    replicas: prng.chance(0.2) ? "all" : "home",
  } as const));
  const merge = !needed.has("timestamps") && prng.chance(0.1) ? roundRobin(prng) : {};
  return { topology: placed({ nodes: nodesIn(sizes), regions }, merge), visitors: 1, ...apart(prng) };
}

function apart(prng: Prng): Pick<Drawn, "distanceMs" | "safetyMs"> {
  const distanceMs = prng.pick([0, 1, 1, 3, 3, 10, 10, 35]);
  return { distanceMs, safetyMs: 120 * distanceMs };
}

/** `sizes`: those of the regions g1, g2 and so on. */
function nodesIn(sizes: readonly number[]): Topology["nodes"] {
  return sizes.flatMap((size, index) => Array<string>(size).fill(`g${index + 1}`))
    .map((region, index) => nodeOf(index + 1, region));
}

function oneHome(size: number): Drawn {
  return { topology: placed({ nodes: nodesIn([size]), regions: [{ name: "g1" }] }), visitors: 2 };
}

function homeSize(prng: Prng, needed: ReadonlySet<Trait>): number {
  return needed.has("room to grow") ? 3 : prng.pick([6, 6, 7]);
}

/** Each node is barred from at least one group, also when roles change. */
function sparse(prng: Prng, needed: ReadonlySet<Trait>): Drawn {
  const isRedundant = needed.has("redundancy") || prng.chance(0.2);
  const names = namesOf(prng.chance(0.05) ? prng.between(6, 8) : isRedundant ? 5 : prng.pick([3, 3, 4]));
  const allowed = names.map((_, index) => [index % 3, (index + (isRedundant ? 1 : prng.int(3))) % 3]);
  const eligible = [0, 1, 2].map((group) => names.filter((_, index) => allowed[index]!.includes(group)));
  const groups = eligible.map((able) => {
    const acceptors = prng.sample(able, able.length >= 3 ? 3 : prng.pick([1, 1, 2]));
    return { acceptors, learners: acceptors };
  });
  return {
    topology: written(prng.pick([local(names.length), names.map((_, index) => `r${index % 3}`)]), groups),
    visitors: 1,
    eligible: Object.fromEntries(eligible.map((able, index) => [`g${index + 1}`, able])),
  };
}

/** The second group depends on two nodes that will be lost: see disaster.ts. */
function quorumLoss(prng: Prng): Drawn {
  const survivors = namesOf(3);
  const whole = written(local(5), [
    { acceptors: prng.shuffle(survivors) },
    { acceptors: ["n4", "n5", ...prng.sample(survivors, prng.between(0, 1))] },
  ]);
  // Otherwise the meta group also needs the witness, and so forces the operator to name it.
  const isMetaIntact = prng.chance(0.7);
  const witness = prng.between(1, 3);
  const skipsWitness = isMetaIntact && !whole.groups[1]!.acceptors.includes(witness) && prng.chance(0.4);
  return {
    topology: isMetaIntact
      ? { ...whole, meta: { ...whole.meta!, acceptors: [1, 2, 3], q1: 2, q2: 2 } }
      : whole,
    safetyMs: 4_000,
    loss: {
      at: prng.range(500, 1_500),
      lost: [4, 5],
      intact: "g1",
      witness,
      deafMs: prng.pick(skipsWitness ? [30, 60, 120] : [0, 60, 400]),
      downMs: skipsWitness ? 3_500 : prng.pick([1, 1_000, 3_000]),
      skipsWitness,
      isTwice: prng.chance(0.3),
      returns: prng.chance(0.3),
    },
  };
}

function anyRoles(prng: Prng, count: number): Roles {
  return {
    acceptors: prng.sample(namesOf(count), prng.chance(0.8) ? 3 : count),
    shape: prng.pick(["star", "ring"]),
  };
}

function spanning(roles: Roles): GroupInput {
  return { name: "all", spans: ["g1", "g2"], ...roles };
}

function roundRobin(prng: Prng): Partial<TopologyInput> {
  return {
    merge: "rr",
    turn: prng.pick([1, 2, 10]),
    skipRate: prng.pick([200, 1_000]),
    skipIntervalMs: prng.pick([20, 60]),
  };
}

/** The founders of one named region would first spend seconds listening for an earlier cluster. */
function local(count: number): string[] {
  return Array<string>(count).fill("local");
}

function namesOf(count: number): string[] {
  return Array.from({ length: count }, (_, index) => `n${index + 1}`);
}
