/**
 * Plans in which no node ever has all groups, while keys, logs, votes and members move, and clients take backups. Each
 * machine is barred from at least one group.
 */
import { parseTopology, type Topology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document.ts";
import { defaultPolicy, type RegionalTopology } from "../../edge/cluster/regions/policy.ts";
import type { LogSelection } from "../../services/log/selection.ts";
import type { Prng } from "../sim/prng.ts";
import { harmless } from "./datagrams.ts";
import { drawFaults, type Fault, type FaultKind } from "./fault.ts";
import { urlOf } from "./fronts.ts";
import type { Membership } from "./members.ts";
import { addressOf, type NetworkFaults } from "./network.ts";
import type { Plan, Work } from "./plan.ts";
import type { Kind } from "./work/workload.ts";

const groups = [
  { name: "g1", keys: [{ from: "", to: "m" }] },
  { name: "g2", keys: [{ from: "m", to: "t" }] },
  { name: "g3", keys: [{ from: "t" }] },
];
const groupNames = groups.map(({ name }) => name);
/** Keys that clients scan together stay together. */
const ranges = [
  { from: "a-", to: "b" },
  { from: "z-", to: null },
  { from: "m", to: "o" },
];
/** Every plan has the log `saved-ledger`, at first in g2. */
const selections: readonly LogSelection[] = [
  { name: "saved-ledger" },
  { prefix: "saved-" },
  { prefix: "" },
  { prefix: "" },
  { prefix: "f" },
];
const otherFaults: readonly FaultKind[] = [
  "break",
  "slow-path",
  "black-out",
  "pause",
  "clock-step",
  "slow-disk",
  "full-disk",
  "failed-sync",
  "failed-write",
  "handover",
];

/** Sets of clients and their kinds, besides those that take backups. */
const clients: readonly (readonly [readonly Kind[], Partial<Work>])[] = [
  [["registers"], { registers: 2, roamingReaders: 1 }],
  [["registers", "watches"], { registers: 2, watchers: 2 }],
  [["logs"], { appenders: 2 }],
  [["lists"], { listers: 2 }],
  [["messages"], { callers: 2 }],
  [["transfers"], { transferUsers: 2, singleKeyReaders: 1, scansAccounts: true }],
  [["counts"], { counters: 2 }],
  [["ranges"], { rangeUsers: 3 }],
  [["queues", "logs that are deleted", "expiring entries"], { consumers: 2 }],
  [["outcomes"], { outcomeCheckers: 1 }],
];

interface Size {
  readonly founders: number;
  /** The most changes of each kind. */
  readonly changes: number;
}

/** A short run of a small cluster, with one or two kinds of clients besides the backups. */
export function sparse(plan: Plan, prng: Prng): Plan {
  const safetyMs = prng.range(1_000, 1_500);
  const size = { founders: prng.pick([3, 3, 3, 4, 4, 5]), changes: 2 };
  const chosen = prng.sample(clients, prng.chance(0.2) ? 2 : 1);
  const changing = withChanges({ ...plan, safetyMs }, prng, size);
  const often = [prng.pick(["crash", "cut"] as const), prng.pick(["crash", "cut", ...otherFaults] as const)];
  // Little is left of a run whose faults begin before the groups have coordinators.
  const calmMs = prng.chance(0.15) ? 0 : 350;
  return {
    ...changing,
    ...economical(plan),
    faults: drawFaults(prng, changing.topology, "sync", safetyMs, often).filter(({ at }) =>
      at > calmMs && prng.chance(0.5)
    ),
    // On a slow or lossy network, the cluster takes most of so short a run to start.
    ...prng.split("network").chance(0.75) && { network: goodNetwork(plan) },
    work: { ...workOf(plan, chosen), thinkMs: 120, visitors: 1 },
  };
}

/** Busy clients whose writes are forwarded to one of three replicas, while those keep losing their replies. */
export function sparseCalls(plan: Plan, prng: Prng): Plan {
  const nodes = [1, 2, 3, 4, 5].map((id) => ({ id, name: `n${id}`, link: addressOf(id) }));
  const placed = [["n1", "n2", "n3"], ["n2", "n3", "n4"], ["n1", "n4", "n5"]]
    .map((acceptors, index) => ({ ...groups[index]!, acceptors, learners: acceptors }));
  const safetyMs = 2_000;
  const faults: Fault[] = [];
  for (let at = 700; at < safetyMs; at += prng.range(100, 400)) {
    const target = prng.pick(nodes).id;
    faults.push({ at, kind: "cut", shape: "mute", target, lastsMs: prng.range(5, 40), breaks: true });
    // Only a restart breaks a link over UDP.
    if (prng.chance(0.5)) faults.push({ at: at + 5, kind: "crash", target, how: "kill", downMs: 1 });
  }
  const writers = clients.filter(([[kind]]) => ["logs", "counts", "outcomes"].includes(kind!));
  return {
    ...plan,
    ...economical(plan),
    isSparse: true,
    topology: withMeta(parseTopology({ cluster: "world", nodes, groups: placed })),
    network: goodNetwork(plan),
    durability: "sync",
    permanentFault: "none",
    safetyMs,
    faults,
    moves: [],
    work: { ...workOf(plan, writers), appenders: 4, thinkMs: 10, visitors: 1 },
  };
}

/** Each group belongs to a region. Two regions at a time lose each other, during transfers and messages for any two groups. */
export function sparseCrossing(plan: Plan, prng: Prng): Plan {
  const sizes = prng.shuffle([1, 1, 3]);
  const homes = groups.flatMap((_, region) => Array<number>(sizes[region]!).fill(region));
  const nodes = homes.map((_, index) => ({
    id: index + 1,
    name: `n${index + 1}`,
    link: addressOf(index + 1),
  }));
  const regions = groups.map((_, region) => nodes.filter(({ id }) => homes[id - 1] === region));
  const placed = groups.map((group, region) => {
    const acceptors = regions[region]!.map(({ name }) => name);
    return { ...group, acceptors, learners: acceptors };
  });
  const topology = withMeta(parseTopology({ cluster: "world", nodes, groups: placed }));
  const safetyMs = 3_000;
  const faults = drawFaults(prng, topology, "sync", safetyMs, ["crash", "handover"])
    .filter(({ at, kind }) =>
      at > 700 && ["crash", "handover", "pause", "slow-path", "clock-step"].includes(kind) &&
      prng.chance(0.15)
    );
  for (let at = 700; at < safetyMs; at += prng.range(500, 1_500)) {
    const [near, far] = prng.sample(regions, 2).map((region) => region.map(({ id }) => id)) as [
      number[],
      number[],
    ];
    const between = [prng.chance(0.3) ? [prng.pick(near)] : near, far] as const;
    faults.push({
      at,
      kind: "cut",
      shape: { between },
      target: near[0]!,
      lastsMs: prng.range(100, 1_500),
      breaks: prng.chance(0.5),
    });
  }
  const senders = clients.filter(([[kind]]) => ["messages", "transfers", "logs"].includes(kind!));
  return {
    ...plan,
    ...economical(plan),
    isSparse: true,
    topology,
    network: { ...goodNetwork(plan), delayTypicalMs: prng.pick([1, 10]) },
    durability: "sync",
    permanentFault: "none",
    safetyMs,
    faults: faults.sort((a, b) => a.at - b.at),
    moves: [],
    work: {
      ...workOf(plan, senders),
      callers: 3,
      transferUsers: 4,
      chainsMessages: true,
      backupUsers: 0,
      thinkMs: 30,
      visitors: 1,
    },
  };
}

/** A longer run of a larger cluster, with all kinds of clients and faults. */
export function sparseLarge(plan: Plan, prng: Prng): Plan {
  const changing = withChanges(plan, prng, { founders: prng.between(5, 8), changes: 6 });
  return {
    ...changing,
    limits: { ...plan.limits, heartbeatMs: 50, heartbeatIdleMs: 100, leaseMs: 400 },
    faults: drawFaults(prng, changing.topology, "sync", plan.safetyMs)
      // As in the plans of membership_plans.ts, a machine that loses its disk is `lost`.
      .filter(({ kind }) => kind !== "wipe" && kind !== "flip"),
    work: { ...workOf(plan, clients), thinkMs: 120, visitors: 2 },
  };
}

/** Each group belongs to a region. Nodes crash during the first start, and later one region loses disks: see wipes.ts. */
export function sparseWipes(plan: Plan, prng: Prng): Plan {
  const victim = prng.pick(groups);
  const [own, others] = prng.pick([[1, 1], [1, 1], [3, 1], [3, 1], [3, 2], [4, 2]] as const);
  const nodes = groups.flatMap((group) => Array<string>(group === victim ? own : others).fill(group.name))
    .map((region, index) => ({
      id: index + 1,
      name: `n${index + 1}`,
      region,
      link: addressOf(index + 1),
      http: urlOf(index + 1, "http"),
    }));
  const nodesIn = (name: string): typeof nodes => nodes.filter(({ region }) => region === name);
  const placed = groups.map((group) => {
    const learners = nodesIn(group.name).map(({ name }) => name);
    return { ...group, acceptors: learners.slice(0, 3), learners };
  });
  const topology: RegionalTopology = {
    ...withMeta(parseTopology({ cluster: "world", nodes, groups: placed })),
    regions: groups.map(({ name }, index) => ({ name, group: index + 1, ...defaultPolicy })),
  };
  const safetyMs = 600;
  const chosen = clients.filter(([[kind]]) => ["registers", "transfers", "counts"].includes(kind!));
  const [kinds, users] = prng.pick(chosen);
  return {
    ...plan,
    ...economical(plan),
    isSparse: true,
    topology,
    durability: "sync",
    permanentFault: "none",
    safetyMs,
    faults: drawFaults(prng, topology, "sync", safetyMs, ["crash", "cut"]),
    moves: [],
    wipe: {
      region: victim.name,
      policy: prng.pick([{}, {}, { survive: "region" }, { survive: "region" }, { replicas: "all" }] as const),
      key: `${victim.keys[0]!.from}0-kept`,
      nodes: prng.sample(nodesIn(victim.name), Math.min(own, prng.pick([1, 2, own]))).map(({ id }) => id),
      downMs: prng.pick([10, 900]),
      cutMs: prng.pick([0, 1_000]),
      restartMs: prng.chance(0.4) ? prng.range(0, 1_200) : null,
    },
    work: { ...workOf(plan, [[kinds, users]]), kinds, backupUsers: 0, thinkMs: 120, visitors: 1 },
  };
}

/** Heartbeats and checkpoints would otherwise take most of the time. */
export function economical(
  { limits, checkpoints }: Plan,
): Pick<Plan, "sealing" | "limits" | "checkpoints" | "afterMs"> {
  return {
    sealing: "cheap",
    limits: { ...limits, heartbeatMs: 100, heartbeatIdleMs: 200, leaseMs: 650 },
    checkpoints: {
      ...checkpoints,
      lookMs: 200,
      everyMs: Math.max(700, checkpoints.everyMs),
      stateCheckMs: Math.max(500, checkpoints.stateCheckMs),
    },
    afterMs: 0,
  };
}

export function goodNetwork({ network }: Plan): NetworkFaults {
  const { delayMinMs, delayTypicalMs, datagrams } = network;
  return {
    delayMinMs: Math.min(delayMinMs, 1),
    delayTypicalMs: Math.min(delayTypicalMs, 1),
    loss: 0,
    bytesPerMs: 100_000,
    datagrams: { ...harmless, bytesMax: datagrams.bytesMax },
  };
}

function workOf({ work }: Plan, chosen: typeof clients): Work {
  const none = { registers: 0, appenders: 0, listers: 0, watchers: 0, callers: 0 };
  return {
    ...chosen.reduce((all, [, some]) => ({ ...all, ...some }), { ...work, ...none }),
    backupUsers: 1,
    kinds: ["backups", ...chosen.flatMap(([kinds]) => kinds)],
    keys: 2,
    timeoutMs: Math.max(work.timeoutMs, 1_000),
  };
}

function withChanges(plan: Plan, prng: Prng, size: Size): Plan {
  const { safetyMs } = plan;
  const names = Array.from({ length: size.founders + 1 }, (_, index) => `n${index + 1}`);
  const founders = names.slice(0, -1);
  const leaver = prng.int(founders.length);
  // The groups that each machine may have. The newcomer succeeds the one that leaves.
  const allowed = founders.map((_, index) => {
    const home = index % groups.length;
    const other = (home + prng.between(1, 2)) % groups.length;
    return prng.chance(0.6) ? [groupNames[home]!, groupNames[other]!] : [groupNames[home]!];
  });
  allowed.push(allowed[leaver]!);
  const eligible = (group: string, among: readonly string[]): string[] =>
    prng.shuffle(among.filter((_, index) => allowed[index]!.includes(group)));
  const first = groups.map((group) => {
    const able = eligible(group.name, founders);
    const acceptors = able.slice(0, able.length >= 3 ? 3 : prng.pick([1, 1, 2]));
    return { ...group, acceptors, learners: acceptors };
  });
  const votesOf = (group: string): number => first.find(({ name }) => name === group)!.acceptors.length;
  // The founders of one named region would spend the run listening for an earlier cluster.
  const regions = prng.pick([["local"], ["r0", "r1", "r2"]]);
  const topologyOf = (some: readonly string[]): Topology =>
    withMeta(parseTopology({
      cluster: "world",
      nodes: some.map((name, index) => ({
        name,
        region: regions[index % regions.length]!,
        link: addressOf(index + 1),
      })),
      groups: first,
    }));
  const times = (least: number): number[] =>
    Array.from({ length: prng.between(least, size.changes) }, () => prng.range(100, safetyMs * 0.7));
  const cancel = (): { cancelAfterMs?: number } =>
    prng.chance(0.15) ? { cancelAfterMs: prng.range(0, 500) } : {};
  // Without its successor's help, a group must keep an acceptor, and after a loss a quorum.
  const fewest = Math.min(...allowed[leaver]!.map(votesOf));
  const membership: Membership = {
    founding: topologyOf(founders),
    invitedAt: prng.range(50, safetyMs / 4),
    orders: times(0).map((at) => {
      const group = prng.pick(groupNames);
      const shape = prng.pick(["star", "star", "ring"] as const);
      return { at, kind: "votes", group, candidates: eligible(group, names), count: votesOf(group), shape };
    }),
    departure: {
      at: prng.range(safetyMs / 4, safetyMs * 0.8),
      node: leaver + 1,
      how: prng.pick((["replaced", "removed", "lost"] as const).slice(0, fewest)),
    },
  };
  return {
    ...plan,
    isSparse: true,
    topology: topologyOf(names),
    durability: "sync",
    permanentFault: "none",
    membership,
    moves: times(1).map((at, turn) => {
      const range = prng.pick(ranges);
      const owner = groups.findLast(({ keys }) => keys[0]!.from <= range.from)!.name;
      const others = groupNames.filter((name) => name !== owner);
      return { at, ...range, group: prng.pick(turn === 0 ? others : groupNames), ...cancel() };
    }),
    logMoves: times(1).map((at) => ({
      at: safetyMs * 0.4 + at * 0.7,
      selection: prng.pick(selections),
      group: prng.pick(["g1", "g3", ...groupNames]),
      ...cancel(),
    })),
    learnerChanges: times(1).map((at) => {
      const group = prng.pick(groupNames);
      return { at, group, learners: eligible(group, names).slice(0, prng.between(0, 1)) };
    }),
  };
}
