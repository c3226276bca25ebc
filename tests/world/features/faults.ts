/** Bad conditions, which last until healing, and faults: each kind of fault.ts, and patterns that chance would rarely form. */
import type { NodeId } from "../../../core/ids.ts";
import type { Prng } from "../../sim/prng.ts";
import { drawFaults, type Fault, type TimedKind } from "../fault.ts";
import type { Plan } from "../plan.ts";
import { type Feature, has, moments } from "./feature.ts";
import { someOf } from "./settings.ts";
import { writeLoss } from "./write_loss.ts";

const hourMs = 3_600_000;
const peers = { traits: ["peers"] } as const;
const redundancy = { traits: ["redundancy"] } as const;
const lossOfOne = { ...redundancy, excludes: { "loss-beside-write-loss": ["write-loss"] } } as const;

export const conditions: readonly Feature[] = [
  {
    name: "bad-network",
    chance: 0.15,
    ...peers,
    apply: ({ network }, prng) => ({
      network: {
        ...someOf(prng, network, {
          delayMinMs: prng.pick([1, 10]),
          delayTypicalMs: prng.pick([1, 5, 10]),
          loss: prng.range(0, 0.1),
          bytesPerMs: prng.pick([100, 1_000]),
        }),
        datagrams: someOf(prng, network.datagrams, {
          loss: prng.range(0, 0.3),
          duplicate: prng.range(0, 0.5),
          late: prng.range(0, 0.2),
          corrupt: prng.range(0, 0.1),
        }),
      },
    }),
  },
  {
    // Many sectors are being written when the power fails.
    name: "slow-syncs",
    chance: 0.08,
    apply: (_, prng) => ({
      disk: {
        syncMinMs: prng.pick([0.5, 4]),
        syncTypicalMs: prng.pick([3, 3, 20]),
        torn: 0.3,
        whole: prng.pick([0, 0.3]),
      },
    }),
  },
  // Mostly more than a message takes, and too little for any node to count as wrong.
  {
    name: "skew",
    chance: 0.25,
    apply: ({ clock }, prng) => ({ clock: { ...clock, offsetMs: prng.pick([5, 100, 250, 450]) } }),
  },
  { name: "far-skew", chance: 0.08, apply: ({ clock }) => ({ clock: { ...clock, offsetMs: 3_000 } }) },
  {
    name: "drift",
    chance: 0.15,
    apply: ({ clock }, prng) => ({ clock: { ...clock, drift: prng.pick([0.003, 0.05, 0.1]) } }),
  },
  // Clients, faults and the operator do not wait for the cluster to form.
  { name: "bootstrap", chance: 0.15, apply: () => ({}) },
  // Each kind of fault strikes several times a second.
  { name: "storm", chance: 0.06, apply: () => ({}) },
  { name: "stream-resets", chance: 0.4, ...peers, favours: ["watches"], apply: () => ({}) },
  {
    name: "permanent-fault",
    chance: 0.07,
    ...redundancy,
    excludes: {
      "second-absence": ["region-loss", "independence", "departure", "shard-shrinking"],
      "absence-during-loss": ["diskless", "write-loss"],
    },
    apply: (_, prng) => ({ permanentFault: prng.pick(["dead", "cut"]) }),
  },
];

export const faults: readonly Feature[] = [
  // Only some of these meet a mark, so they have a rate of their own.
  pattern(
    "at-mark",
    0.55,
    {},
    ({ topology, safetyMs }, prng) => drawFaults(prng, topology, safetyMs, "at-mark"),
  ),
  kind("crash", 0.35),
  // It holds up only one group at one node, so it need not share the rate either.
  pattern(
    "slow-replica",
    0.1,
    {},
    ({ topology, safetyMs }, prng) =>
      prng.sample(drawFaults(prng, topology, safetyMs, "slow-replica"), Math.ceil(safetyMs / 800)),
  ),
  kind("cut", 0.3, peers),
  kind("break", 0.15, peers),
  kind("slow-path", 0.25, peers),
  kind("handover", 0.25, peers),
  kind("pause", 0.2),
  kind("black-out", 0.1, { favours: ["slow-syncs", "large-values"] }),
  kind("clock-step", 0.12),
  kind("slow-disk", 0.12),
  kind("full-disk", 0.08),
  kind("failed-sync", 0.08, { favours: ["slow-disk"] }),
  kind("failed-write", 0.06),
  kind("wipe", 0.11, lossOfOne),
  kind("flip", 0.08, {
    ...redundancy,
    excludes: { "latent-damage": ["region-loss", "independence"] },
  }),
  kind("cut-tail", 0.04, lossOfOne),
  kind("spoil", 0.05, { needs: ["short-logs"] }),
  // A file on the disk of a former replica is of no help, so the group needs further replicas.
  kind("rot", 0.06, { ...redundancy, needs: ["small-files"], favours: ["scrubs"] }),
  kind("client-cut", 0.2, { needs: ["remote"] }),
  // Processes are back while their clients are still waiting.
  pattern(
    "fast-restarts",
    0.08,
    {},
    (plan, prng) =>
      drawn(plan, prng, "crash").map((fault) =>
        fault.kind === "crash" ? { ...fault, how: "kill", downMs: 1 } : fault
      ),
  ),
  pattern(
    "lost-replies",
    0.08,
    peers,
    (plan, prng) =>
      thinned(plan, prng, moments(plan, prng, 200)).flatMap((at): Fault[] => {
        const target = anyNode(plan, prng);
        const cut: Fault = {
          at,
          kind: "cut",
          shape: "mute",
          target,
          lastsMs: prng.range(5, 40),
          breaks: true,
        };
        // Only a restart breaks a link over UDP.
        return prng.chance(0.5)
          ? [cut]
          : [cut, { at: at + 5, kind: "crash", target, how: "kill", downMs: 1 }];
      }),
  ),
  pattern("lagging-node", 0.04, peers, laggingNode),
  pattern("silences", 0.03, { ...peers, leastMs: 4_000 }, silence),
  pattern(
    "region-cuts",
    0.15,
    { traits: ["region policies"] },
    (plan, prng) =>
      moments(plan, prng, 1_500).map((at) => {
        const [near, far] = prng.sample(regionsOf(plan), 2) as [NodeId[], NodeId[]];
        const between = [prng.chance(0.3) ? [prng.pick(near)] : near, far] as const;
        return {
          at,
          kind: "cut",
          shape: { between },
          target: near[0]!,
          lastsMs: prng.range(100, 1_500),
          breaks: prng.chance(0.5),
        };
      }),
  ),
  pattern(
    "region-outage",
    0.08,
    { traits: ["region policies"], favours: ["backups"], leastMs: 4_000 },
    regionOutage,
  ),
  pattern("wrong-clocks", 0.05, { leastMs: 2_500, ...peers, favours: ["durations", "skew"] }, wrongClocks),
  // All clocks are set back, and then all nodes restart.
  pattern(
    "clocks-back",
    0.03,
    { favours: ["far-skew"] },
    (plan, prng) =>
      drawn(plan, prng, "black-out").flatMap((fault) => {
        const byMs = -prng.pick([300, 3_000, hourMs]);
        const steps = plan.topology.nodes.map(({ id }): Fault => ({
          at: fault.at,
          kind: "clock-step",
          target: id,
          byMs,
        }));
        return [...steps, fault];
      }),
  ),
  writeLoss,
];

function kind(name: TimedKind, chance: number, rest: Partial<Feature> = {}): Feature {
  return pattern(name, chance, rest, (plan, prng) => drawn(plan, prng, name));
}

function pattern(
  name: string,
  chance: number,
  rest: Partial<Feature>,
  draw: (plan: Plan, prng: Prng) => Fault[],
): Feature {
  return {
    name,
    chance,
    ...rest,
    apply: (plan, prng) => ({ faults: [...plan.faults, ...draw(plan, prng)].sort((a, b) => a.at - b.at) }),
  };
}

function drawn(plan: Plan, prng: Prng, kind: TimedKind): Fault[] {
  return thinned(plan, prng, drawFaults(prng, plan.topology, plan.safetyMs, kind));
}

/** The kinds of a plan share one rate, which leaves time for progress. Each strikes at least once. */
function thinned<T>(plan: Plan, prng: Prng, all: readonly T[]): T[] {
  const share = has(plan, "storm") ? 1 : 0.6 / faults.filter(({ name }) => has(plan, name)).length;
  return prng.sample(all, Math.ceil(share * all.length));
}

/** With `lost-region`, it begins once the load is steady, and half of the regions return under that load. */
function regionOutage(plan: Plan, prng: Prng): Fault[] {
  const isLoaded = has(plan, "lost-region");
  const at = prng.range(isLoaded ? 0.35 : 0.1, 0.4) * plan.safetyMs;
  const half = prng.pick(regionsOf(plan));
  const lastsMs = isLoaded && prng.chance(0.5) ? prng.range(500, 5_000) : plan.safetyMs;
  const how = prng.pick(["power", "kill", "pause", "cut", "mute", "deaf"] as const);
  if (how === "pause") return half.map((target) => ({ at, kind: "pause", target, lastsMs }));
  if (how === "power" || how === "kill") {
    return half.map((target) => ({ at, kind: "crash", how, target, downMs: lastsMs }));
  }
  const shape = how === "cut" ? { half } : { half, only: how };
  return [{ at, kind: "cut", shape, target: half[0]!, lastsMs, breaks: false }];
}

/** One node receives everything late. If its clock is behind too, its timestamps follow only what it has received. */
function laggingNode(plan: Plan, prng: Prng): Fault[] {
  const [to, byMs, at] = [anyNode(plan, prng), prng.pick([40, 150, 400]), prng.range(0, plan.safetyMs / 2)];
  const slow = plan.topology.nodes.filter(({ id }) => id !== to).map(({ id: from }): Fault => ({
    at,
    kind: "slow-path",
    from,
    to,
    byMs,
    lastsMs: plan.safetyMs / 2,
  }));
  const isBehind = !has(plan, "durations") && (has(plan, "far-skew") || prng.chance(0.25));
  return isBehind ? [{ at: 0, kind: "clock-step", target: to, byMs: -10_000 }, ...slow] : slow;
}

/** A node falls silent for longer than a read lease, and may have its wall clock set back meanwhile. */
function silence(plan: Plan, prng: Prng): Fault[] {
  const [at, target, lastsMs] = [
    prng.range(0.1, 0.4) * plan.safetyMs,
    anyNode(plan, prng),
    prng.range(2_000, 3_000),
  ];
  const shape = prng.pick(["deaf", "mute", "isolated", "isolated"] as const);
  const step: Fault = { at: at + prng.range(0, 1_000), kind: "clock-step", target, byMs: -3_000 };
  return [
    prng.chance(0.3)
      ? { at, kind: "pause", target, lastsMs }
      : { at, kind: "cut", shape, target, lastsMs, breaks: false },
    ...!has(plan, "durations") && prng.chance(0.5) ? [step] : [],
  ];
}

/** The clocks of one node, or of one of several regions, are far off: after a restart, or by a jump. Some are corrected. */
function wrongClocks(plan: Plan, prng: Prng): Fault[] {
  const regions = regionsOf(plan);
  const victims = regions.length > 2 && prng.chance(0.5) ? prng.pick(regions) : [anyNode(plan, prng)];
  const byMs = prng.pick([1, 1, -1]) * prng.pick([1, 24, 24 * 3_650]) * hourMs;
  const at = prng.chance(0.2) ? 0 : prng.range(500, plan.safetyMs * 0.8);
  const restarts = at > 0 && prng.chance(0.5);
  const correctedAt = prng.range(at, 2 * plan.safetyMs);
  return victims.flatMap((target): Fault[] => [
    ...restarts ? [{ at, kind: "crash", how: "kill", target, downMs: prng.range(10, 300) } as const] : [],
    { at, kind: "clock-step", target, byMs },
    { at: correctedAt, kind: "clock-step", target, byMs: -byMs },
  ]);
}

function anyNode({ topology }: Plan, prng: Prng): NodeId {
  return prng.pick(topology.nodes).id;
}

export function regionsOf({ topology: { nodes } }: Plan): NodeId[][] {
  return [...new Set(nodes.map(({ region }) => region))].map((name) =>
    nodes.filter(({ region }) => region === name).map(({ id }) => id)
  );
}
