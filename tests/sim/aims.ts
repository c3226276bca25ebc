/**
 * Aims: plans that target one kind of fault. Some rules matter only when several rare events coincide, which these
 * plans make likely. They are still drawn from the seed, so that different seeds explore different runs.
 */
import { defaultLimits } from "../../core/limits.ts";
import { driftMax } from "../../core/roster.ts";
import { parseTopology } from "../../core/topology.ts";
import type { Plan } from "./plan.ts";
import type { Prng } from "./prng.ts";

export type Aim = keyof typeof aims;

/**
 * Constant coordinator changes on a network that loses and reorders messages, with wall clocks seconds apart and
 * learners that receive more than candidates do.
 */
function failovers(plan: Plan, prng: Prng): Plan {
  const names = ["n1", "n2", "n3", "n4"];
  return {
    ...plan,
    topology: parseTopology({
      cluster: "sim",
      merge: "ts",
      nodes: names.map((name) => ({ name })),
      groups: ["g1", "g2"].map((name) => ({
        name,
        acceptors: prng.shuffle(names.slice(0, 3)),
        shape: "star" as const,
      })),
    }),
    durability: "sync",
    limits: {
      ...defaultLimits,
      heartbeatMs: 5,
      heartbeatIdleMs: 10,
      leaseMs: 40,
      electionMs: 10,
      resendMs: 40,
      entryCommands: prng.pick([1, 4]),
      batchCommands: prng.pick([1, 4]),
      pendingCommands: 24,
    },
    network: {
      delayMinMs: 0.1,
      delayTypicalMs: prng.pick([1, 4]),
      loss: prng.range(0.1, 0.4),
      duplicate: 0.05,
      inOrder: false,
    },
    disk: {
      syncMinMs: 0.1,
      syncTypicalMs: prng.pick([0.2, 5]),
      stallMs: 50,
      stallChance: 0.02,
      keepTornTail: 0.5,
    },
    clock: { offsetMs: 3_000, drift: 0.0001, stepMs: 0, stepEveryMs: 1_000 },
    faultRates: {
      partitionEveryMs: prng.range(60, 200),
      partitionLastsMs: prng.pick([30, 80]),
      holdEveryMs: prng.range(100, 300),
      crashEveryMs: Infinity,
      downMs: 10,
      pauseEveryMs: prng.pick([200, Infinity]),
      pauseMs: 50,
      handoverEveryMs: prng.range(30, 100),
      unreachableEveryMs: prng.range(50, 200),
      staleCoordinatorEveryMs: Infinity,
    },
    work: {
      ...plan.work,
      proposeEveryMs: 3,
      burst: prng.pick([1, 3]),
      demand: Infinity,
      confirmEveryMs: Infinity,
    },
    tickMs: 0,
    safetyMs: 3_000,
    permanentFault: "none",
  };
}

/** Adds multi-group commands to the drawn plan. */
function multiGroup(plan: Plan, prng: Prng): Plan {
  const names = plan.topology.nodes.map(({ name }) => name);
  // A node without peers must find their outcome in its own journal.
  const alone = prng.chance(0.15);
  const { burst, payloadBytes } = plan.work;
  const { batchCommands = 0, batchBytes = 0 } = plan.limits;
  return {
    ...plan,
    limits: {
      ...plan.limits,
      ...(alone ? { sparseIndexEvery: 2, retainBytes: 0, retainEntries: 0 } : {}),
      // Each batch takes an entry in every group. With one command per batch, a burst would never drain.
      ...(!alone && burst > 3
        ? {
          batchCommands: Math.max(batchCommands, burst),
          batchBytes: Math.max(batchBytes, burst * payloadBytes),
        }
        : {}),
    },
    topology: parseTopology({
      cluster: "sim",
      merge: "ts",
      nodes: names.map((name) => ({ name })),
      groups: Array.from({ length: prng.between(2, 4) }, (_, index) => ({
        name: `g${index + 1}`,
        acceptors: alone ? ["n1"] : prng.sample(names, Math.min(names.length, 3)),
        ...(alone ? { learners: ["n1"], proposers: ["n1"] } : {}),
        shape: prng.pick(["star", "ring"] as const),
        leadMs: prng.pick([0, 0, 5]),
      })),
    }),
    work: { ...plan.work, multiGroupShare: prng.pick([0.05, 0.3, 0.9]) },
  };
}

/**
 * Learners receive from the old coordinator but not from the new one, which the acceptors follow. Proposals are rare,
 * because learners that wait for a decision would notice that none arrives.
 */
function staleCoordinator(plan: Plan, prng: Prng): Plan {
  const base = failovers(plan, prng);
  return {
    ...base,
    network: { ...base.network, delayTypicalMs: 1, loss: prng.pick([0, 0.1]) },
    faultRates: {
      ...base.faultRates,
      partitionEveryMs: Infinity,
      partitionLastsMs: 60,
      holdEveryMs: Infinity,
      pauseEveryMs: Infinity,
      handoverEveryMs: Infinity,
      unreachableEveryMs: Infinity,
      staleCoordinatorEveryMs: prng.range(150, 300),
    },
    work: { ...base.work, proposeEveryMs: prng.pick([20, 60]), burst: 1 },
  };
}

/**
 * Candidates with slow clocks and stale information: heartbeats are rare and mostly lost, and coordinators transfer
 * leadership to any node. Only the clocks in the promises give the next coordinator the current time.
 */
function slowClocks(plan: Plan, prng: Prng): Plan {
  const base = failovers(plan, prng);
  return {
    ...base,
    limits: {
      ...base.limits,
      heartbeatMs: 40,
      heartbeatIdleMs: 40,
      leaseMs: 160,
      activeMs: 0,
      resendMs: 20,
    },
    network: {
      delayMinMs: 0.1,
      delayTypicalMs: 0.5,
      loss: prng.range(0.2, 0.5),
      duplicate: 0,
      inOrder: false,
    },
    disk: { syncMinMs: 0, syncTypicalMs: 0.1, stallMs: 0, stallChance: 0, keepTornTail: 0 },
    faultRates: {
      ...base.faultRates,
      partitionEveryMs: Infinity,
      holdEveryMs: Infinity,
      pauseEveryMs: Infinity,
      unreachableEveryMs: Infinity,
      handoverEveryMs: prng.range(10, 40),
    },
    work: { ...base.work, proposeEveryMs: 20, burst: 1 },
    safetyMs: 2_000,
  };
}

/** Diskless nodes that crash constantly while wall clocks step back and forth. One node is only a learner. */
function diskless(plan: Plan, prng: Prng): Plan {
  const base = failovers(plan, prng);
  return {
    ...base,
    durability: "memory",
    network: { ...base.network, delayTypicalMs: prng.pick([0.5, 2]), loss: prng.pick([0, 0.1, 0.3]) },
    clock: { offsetMs: prng.pick([0, 3_000]), drift: 0.001, stepMs: 3_000, stepEveryMs: 100 },
    faultRates: {
      ...base.faultRates,
      partitionEveryMs: prng.range(200, 600),
      crashEveryMs: prng.range(30, 100),
      downMs: prng.pick([0.5, 5]),
      handoverEveryMs: prng.range(50, 300),
    },
  };
}

/** Nodes stay down for a long time while the others write checkpoints and trim their logs. */
function lagging(plan: Plan, prng: Prng): Plan {
  const base = failovers(plan, prng);
  const names = ["n1", "n2", "n3", "n4", "n5"];
  const groups = ["g1", "g2"].map((name) => ({
    name,
    acceptors: prng.shuffle(names.slice(0, 3)),
    shape: prng.pick(["star", "ring"] as const),
  }));
  const learners = prng.pick([names, names.slice(1)]);
  return {
    ...base,
    durability: prng.pick(["sync", "sync", "memory"]),
    topology: parseTopology({
      cluster: "sim",
      merge: prng.pick(["ts", "rr"]),
      nodes: names.map((name) => ({ name })),
      groups: [
        ...groups.map((group) => ({ ...group, learners })),
        ...(prng.chance(0.5) ? [{ name: "g3", acceptors: names.slice(2), spans: ["g1", "g2"] }] : []),
      ],
    }),
    limits: {
      ...base.limits,
      sparseIndexEvery: prng.pick([2, 5]),
      retainBytes: prng.pick([0, 2_000]),
      suffixBytes: prng.pick([0, 500, 5_000]),
    },
    network: { ...base.network, delayTypicalMs: 0.5, loss: prng.pick([0, 0.05]) },
    faultRates: {
      ...base.faultRates,
      partitionEveryMs: prng.range(100, 400),
      partitionLastsMs: 200,
      crashEveryMs: prng.range(100, 400),
      downMs: prng.pick([50, 300]),
      handoverEveryMs: 200,
    },
    work: { ...base.work, subscriptionsPerNode: 1, resubscribeEveryMs: 200, confirmEveryMs: 50 },
    checkpoints: {
      everyMs: prng.pick([10, 40]),
      writeMs: prng.pick([1, 20]),
      fetchMs: prng.pick([1, 30]),
      rebase: prng.pick([0.2, 1]),
    },
    permanentFault: prng.pick(["none", "dead"]),
  };
}

/** Processes restart immediately, while responses to their previous incarnation are still in flight. */
function fastRestarts(plan: Plan, prng: Prng): Plan {
  const base = failovers(plan, prng);
  return {
    ...base,
    network: { delayMinMs: 0.1, delayTypicalMs: prng.pick([5, 20]), loss: 0, duplicate: 0, inOrder: false },
    disk: { ...base.disk, syncTypicalMs: 0.2 },
    faultRates: {
      ...base.faultRates,
      partitionEveryMs: Infinity,
      pauseEveryMs: Infinity,
      handoverEveryMs: Infinity,
      unreachableEveryMs: Infinity,
      crashEveryMs: prng.range(20, 60),
      downMs: 0.5,
    },
    work: { ...base.work, proposeEveryMs: 5, confirmEveryMs: 3 },
  };
}

/**
 * The acceptors of groups change constantly, during all other faults or during coordinator changes. In half of the
 * plans the learners change too.
 */
function reconfiguration(plan: Plan, prng: Prng): Plan {
  const { topology, faultRates, ...rest } = prng.chance(0.5) ? plan : failovers(plan, prng);
  const changing = {
    ...rest,
    topology: { ...topology, changes: true },
    durability: prng.pick(["sync", "sync", "async"] as const),
    faultRates: { ...faultRates, changeEveryMs: prng.range(50, 600) },
  };
  if (prng.chance(0.5)) return changing;
  return {
    ...changing,
    faultRates: { ...changing.faultRates, relearnEveryMs: prng.range(100, 600) },
    checkpoints: { ...plan.checkpoints, everyMs: prng.pick([20, 100]), fetchMs: prng.pick([1, 20]) },
  };
}

/** Multi-group commands while the acceptors of their groups change. */
function multiGroupReconfiguration(plan: Plan, prng: Prng): Plan {
  const { topology, faultRates, ...rest } = multiGroup(plan, prng);
  return {
    ...rest,
    topology: { ...topology, changes: true },
    durability: "sync",
    faultRates: { ...faultRates, changeEveryMs: prng.range(50, 600) },
  };
}

/** Diskless acceptors crash while the set of acceptors changes. */
function disklessReconfiguration(plan: Plan, prng: Prng): Plan {
  const { topology, faultRates, ...rest } = failovers(plan, prng);
  return {
    ...rest,
    topology: { ...topology, changes: true },
    durability: "memory",
    faultRates: {
      ...faultRates,
      changeEveryMs: prng.range(50, 300),
      crashEveryMs: prng.range(50, 300),
      downMs: prng.pick([0.5, 5]),
    },
  };
}

/** Processes crash soon after they start, on slow disks, while the acceptors change. */
function earlyCrashes(plan: Plan, prng: Prng): Plan {
  const { topology, faultRates, disk, ...rest } = failovers(plan, prng);
  return {
    ...rest,
    topology: { ...topology, changes: true },
    disk: { ...disk, syncTypicalMs: prng.pick([5, 30]), keepTornTail: 0 },
    faultRates: {
      ...faultRates,
      changeEveryMs: prng.range(30, 200),
      crashEveryMs: prng.range(10, 60),
      downMs: 0.5,
    },
  };
}

/** Up to eight nodes, of which each group has about three. The others propose from outside. */
function sparse(plan: Plan, prng: Prng): Plan {
  const names = Array.from({ length: prng.between(5, 8) }, (_, index) => `n${index + 1}`);
  const topology = parseTopology({
    cluster: "sim",
    nodes: names.map((name, index) => ({ name, region: `r${index >> 1}` })),
    groups: Array.from({ length: prng.between(2, 3) }, (_, index) => {
      const acceptors = prng.sample(names, 3);
      const learners = [...new Set([...prng.sample(acceptors, prng.between(1, 3)), prng.pick(names)])];
      return { name: `g${index + 1}`, acceptors, learners, shape: prng.pick(["star", "ring"] as const) };
    }),
  });
  return { ...plan, topology, work: { ...plan.work, proposeEveryMs: 40 } };
}

/** Holders of read leases, with clocks that drift as far as allowed, and faults that outlast a lease. */
function readLeases(plan: Plan, prng: Prng): Plan {
  const base = prng.pick([(same: Plan) => same, failovers, reconfiguration, sparse])(plan, prng);
  const groups = base.topology.groups.map((group) => ({
    ...group,
    leaseHolders: group.learners.filter(() => prng.chance(0.8)),
  }));
  const rarely = (): number => prng.chance(0.6) ? prng.range(1_500, 6_000) : Infinity;
  const { changeEveryMs = Infinity, relearnEveryMs = Infinity } = base.faultRates;
  return {
    ...base,
    // Skips, heartbeats and commands are rarer than elsewhere, because the run is longer.
    topology: { ...base.topology, groups, skipIntervalMs: 60 },
    limits: { ...base.limits, heartbeatMs: 25, heartbeatIdleMs: 125, leaseMs: 500 },
    work: { ...base.work, proposeEveryMs: prng.pick([100, 400]), demandEveryMs: 200 },
    clock: { ...base.clock, drift: prng.pick([0, driftMax, driftMax]) },
    faultRates: {
      ...base.faultRates,
      partitionEveryMs: rarely(),
      partitionLastsMs: prng.pick([200, 2_000, 4_000]),
      holdEveryMs: rarely(),
      crashEveryMs: rarely(),
      pauseEveryMs: rarely(),
      pauseMs: prng.pick([150, 2_000, 4_000]),
      handoverEveryMs: rarely(),
      changeEveryMs: 8 * changeEveryMs,
      relearnEveryMs: 8 * relearnEveryMs,
      reassignEveryMs: rarely(),
    },
    safetyMs: prng.range(6_000, 10_000),
  };
}

/** One group of four to seven acceptors, most of which learn decisions later, from the coordinator. */
function manyAcceptors(plan: Plan, prng: Prng): Plan {
  const names = Array.from({ length: prng.between(4, 7) }, (_, index) => `n${index + 1}`);
  const topology = parseTopology({
    cluster: "sim",
    merge: plan.topology.order.merge,
    nodes: names.map((name) => ({ name })),
    groups: [{ name: "g1", acceptors: prng.shuffle(names) }],
  });
  return { ...plan, topology };
}

export const aims = {
  failovers,
  "stale-coordinator": staleCoordinator,
  "slow-clocks": slowClocks,
  diskless,
  lagging,
  "fast-restarts": fastRestarts,
  reconfiguration,
  "multi-group": multiGroup,
  "multi-group-reconfiguration": multiGroupReconfiguration,
  "diskless-reconfiguration": disklessReconfiguration,
  "early-crashes": earlyCrashes,
  sparse,
  "read-leases": readLeases,
  "many-acceptors": manyAcceptors,
} as const;
