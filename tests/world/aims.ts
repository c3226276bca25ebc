/** Aims: plans that target one kind of fault, which general plans would take too many seeds to reach. */
import { defaultLimits } from "../../core/limits.ts";
import { parseTopology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document.ts";
import type { Prng } from "../sim/prng.ts";
import { catalog, lostRegion } from "./catalog_plans.ts";
import { quorumLoss } from "./disaster.ts";
import { drawFaults, type Fault, type FaultKind } from "./fault.ts";
import { history } from "./history_plans.ts";
import { readLeases, withLeases } from "./lease_plans.ts";
import { withLogMoves } from "./log_moves.ts";
import { addressOf } from "./network.ts";
import { groupRemoval, membershipChanges, membershipWithDiskLoss } from "./membership_plans.ts";
import type { LearnerChange, Plan } from "./plan.ts";
import { withRelaxedReads } from "./read_plans.ts";
import { recoveredBackups, recoveries } from "./recovery_plans.ts";
import { sparseScans } from "./scan_plans.ts";
import { skewed, withWrongClocks } from "./clock_plans.ts";
import { sparse, sparseCalls, sparseCrossing, sparseLarge, sparseWipes } from "./sparse_plans.ts";

export type Aim = keyof typeof aims;

export const aims = {
  /** Frequent power failures, on slow disks that tear the sectors being written. */
  power: (plan: Plan, prng: Prng): Plan => {
    const disk = {
      syncMinMs: prng.pick([0.5, 4]),
      syncTypicalMs: prng.pick([3, 20]),
      torn: 0.3,
      whole: prng.pick([0, 0.3]),
    };
    return withFaults({ ...plan, disk, work: { ...plan.work, valueBytes: prng.pick([200, 3_000]) } }, prng, [
      "crash",
      "black-out",
      "slow-disk",
    ]);
  },
  /** Constant coordinator changes, caused by leadership transfers, partitions and crashes. */
  failovers: (plan: Plan, prng: Prng): Plan => {
    const troubled = withFaults(plan, prng, ["handover", "cut", "crash", "slow-path"]);
    // Half of the stops are clean, so that nothing is in flight when the next incarnation starts.
    const stops = (): "stop" | "power" => prng.chance(0.5) ? "stop" : "power";
    return {
      ...troubled,
      faults: troubled.faults.map((fault) => fault.kind === "crash" ? { ...fault, how: stops() } : fault),
    };
  },
  /** Processes restart immediately, while their clients are still waiting. */
  "fast-restarts": (plan: Plan, prng: Prng): Plan => {
    const back = withFaults({ ...plan, work: { ...plan.work, thinkMs: 5, timeoutMs: 4_000 } }, prng, [
      "crash",
      "slow-path",
    ]);
    return {
      ...back,
      faults: back.faults.map((fault) =>
        fault.kind === "crash" ? { ...fault, how: "kill", downMs: 1 } : fault
      ),
    };
  },
  /** Workers share a queue, while nodes die and coordinators change. */
  consumers: (plan: Plan, prng: Prng): Plan => {
    const { nodes, groups, order } = plan.topology;
    const timed = order.merge === "ts" ? plan.topology : parseTopology({
      nodes: nodes.map(({ name, id }) => ({ name, id, link: addressOf(id) })),
      groups: groups.filter(({ spans }) => spans.length === 0).map(({ name, keys }) => ({ name, keys })),
    });
    const work = { ...plan.work, consumers: 4, thinkMs: 5 };
    return withFaults({ ...plan, topology: timed, work }, prng, ["crash", "handover", "cut", "slow-path"]);
  },
  /** All nodes crash repeatedly while the cluster is bootstrapping. */
  bootstrap: (plan: Plan, prng: Prng): Plan => {
    const slow = withFaults({ ...plan, safetyMs: 5_000 }, prng, ["crash", "black-out", "cut"]);
    return { ...slow, safetyMs: 500, faults: slow.faults.map((fault) => ({ ...fault, at: fault.at / 10 })) };
  },
  /** Disks are wiped and corrupted, while the nodes that hold the same data crash and restart. */
  "disk-loss": (plan: Plan, prng: Prng): Plan =>
    withFaults(plan, prng, ["wipe", "flip", "crash", "handover"]),
  /** Bits flip in small, mostly uncached data files. Reads, restarts and scrubs find the damage. */
  "bit-rot": (plan: Plan, prng: Prng): Plan => {
    const rotten = withFaults(plan, prng, ["rot", "crash"]);
    const own = prng.split("files");
    return {
      ...rotten,
      serviceLimits: { ...plan.serviceLimits, dataFileBytes: own.pick([300, 2_000]) },
      checkpoints: {
        ...plan.checkpoints,
        cacheBytes: own.pick([0, 3_000]),
        scrubEveryMs: own.pick([300, plan.checkpoints.scrubEveryMs]),
        lookMs: 20,
      },
    };
  },
  /** A node without peers, which must recover from its own disk. */
  "single-node": (plan: Plan, prng: Prng): Plan => {
    const node = { name: "n1", id: 1, link: addressOf(1) };
    const topology = parseTopology({
      cluster: "world",
      nodes: [node],
      groups: [{ name: "g1", acceptors: ["n1"], keys: [{ from: "" }] }],
    });
    const lonely = withFaults({ ...plan, topology, permanentFault: "none" }, prng, ["spoil", "crash"]);
    return {
      ...lonely,
      limits: { ...plan.limits, sparseIndexEvery: 2, retainBytes: 0, retainEntries: 0 },
      checkpoints: { ...plan.checkpoints, everyBytes: 1_000, restMs: 0, lookMs: 20 },
    };
  },
  /** With `async`, one machine at a time loses power and the tail of its journal. */
  "async-power-loss": (plan: Plan, prng: Prng): Plan => ({
    ...plan,
    durability: "async",
    faults: drawFaults(prng, plan.topology, "async", plan.safetyMs, ["crash", "cut", "handover"]),
  }),
  /** The same at several or all nodes almost simultaneously. Writes that a quorum has lost are rolled back. */
  "async-write-loss": (plan: Plan, prng: Prng): Plan => {
    const drawn = drawFaults(prng, plan.topology, "async", plan.safetyMs, [
      "outage",
      "black-out",
      "handover",
    ]);
    // Give the restarted nodes time to continue without the one that kept its power.
    let quietUntil = 0;
    const faults = drawn.filter((fault) => {
      if (fault.kind === "handover") return true;
      if (fault.at < quietUntil) return false;
      quietUntil = fault.at + (fault.kind === "outage" ? fault.lastsMs + 500 : 1_000);
      return true;
    }).map((fault): Fault => fault.kind === "outage" ? { ...fault, downMs: 5 } : fault);
    return { ...plan, durability: "async", faults, permanentFault: "none", allowsLostWrites: true };
  },
  /** One journal at a time loses its tail although it was synced. */
  "lost-tail": (plan: Plan, prng: Prng): Plan => withFaults(plan, prng, ["cut-tail", "cut", "handover"]),
  /** Diskless nodes crash one at a time. */
  diskless: (plan: Plan, prng: Prng): Plan => ({
    ...plan,
    durability: "memory",
    faults: drawFaults(prng, plan.topology, "memory", plan.safetyMs, ["crash", "cut", "pause"]),
  }),
  /** Transactions across three groups that have no spanning group. */
  transfers: (plan: Plan, prng: Prng): Plan => {
    const nodes = plan.topology.nodes.map(({ name, id }) => ({ name, id, link: addressOf(id) }));
    const names = nodes.map(({ name }) => name);
    const acceptors = () => prng.shuffle(names).slice(0, 3);
    const topology = parseTopology({
      cluster: "world",
      nodes,
      groups: [
        { name: "g1", acceptors: acceptors(), keys: [{ from: "", to: "m" }] },
        { name: "g2", acceptors: acceptors(), keys: [{ from: "m", to: "t" }] },
        { name: "g3", acceptors: acceptors(), keys: [{ from: "t" }] },
      ],
    });
    const work = { ...plan.work, registers: 2, appenders: 1, listers: 1, transferUsers: 6 };
    return withFaults({ ...plan, topology, work }, prng, ["crash", "cut", "pause", "handover", "slow-path"]);
  },
  /**
   * The same, but only n1 starts with replicas of all groups. The other nodes' replicas change during the run, and in
   * the end every node replicates every group.
   */
  "partial-replicas": (plan: Plan, prng: Prng): Plan => {
    const moving: Plan = aims.transfers(plan, prng);
    const names = ["n1", "n2", "n3", "n4"];
    const voters = () => ["n1", ...prng.shuffle(names.slice(1)).slice(0, prng.between(0, 2))];
    const topology = parseTopology({
      cluster: "world",
      nodes: names.map((name, index) => ({ name, link: addressOf(index + 1) })),
      groups: moving.topology.groups.map(({ name, keys }) => {
        const acceptors = prng.shuffle(voters());
        return { name, keys, acceptors, learners: [...new Set([...acceptors, "n1", prng.pick(names)])] };
      }),
    });
    const learnerChanges = Array.from({ length: prng.between(1, 8) }, (_, turn): LearnerChange => ({
      at: 100 + prng.range(turn, turn + 1) * plan.safetyMs / 8,
      group: prng.pick(["g1", "g2", "g3"]),
      learners: ["n1", ...prng.shuffle(names.slice(1)).slice(0, prng.between(0, 3))],
    }));
    // Few nodes can execute transactions, so some are batched.
    const work = { ...moving.work, transferUsers: 12, thinkMs: 5 };
    const changing = {
      ...moving,
      topology: withMeta(topology),
      moves: [],
      learnerChanges,
      work,
      permanentFault: "none" as const,
    };
    return withFaults(changing, prng, ["crash", "cut", "pause", "slow-path"]);
  },
  /** As `transfers` and `partial-replicas`, with the protocol of a cluster in which a node runs an earlier release. */
  "legacy-transfers": (plan: Plan, prng: Prng): Plan => ({ ...aims.transfers(plan, prng), unvoted: 1 }),
  "legacy-partial-replicas": (plan: Plan, prng: Prng): Plan => ({
    ...aims["partial-replicas"](plan, prng),
    unvoted: 1,
  }),
  /** Both protocols together, as at the end of an upgrade, with requests that are retried under the other one. */
  upgrade: (plan: Plan, prng: Prng): Plan => {
    const moving: Plan = aims.transfers(plan, prng);
    const work = { ...moving.work, counters: 2, callers: 2, timeoutMs: prng.pick([50, 1_000]) };
    return { ...moving, work, unvoted: 0.4 };
  },
  /** As `transfers`, and half of the sums are read by scans, whose later pages are read at the position of the first. */
  "snapshot-scans": (plan: Plan, prng: Prng): Plan => {
    const moving: Plan = aims.transfers(plan, prng);
    return { ...moving, work: { ...moving.work, scansAccounts: true } };
  },
  /**
   * All clocks are set back, and then all nodes restart. Groups are merged and often idle. Each group has its own
   * acceptor, often the last node to receive from the others, because a node with the logs of both groups could infer
   * the time from their timestamps.
   */
  clocks: (plan: Plan, prng: Prng): Plan => {
    const work = { ...plan.work, registers: 1, appenders: 1, thinkMs: 60, callers: 2 };
    const apart = spanned(plan, 3, (names) => [[names[0]!], [names[1]!], [names[2]!]]);
    const dark = withFaults({ ...apart, work, clock: { ...plan.clock, offsetMs: 3_000 } }, prng, [
      "black-out",
      "slow-path",
    ]);
    const faults = dark.faults.flatMap((fault): Fault[] => {
      if (fault.kind !== "black-out") return [fault];
      const byMs = -prng.pick([300, 3_000, 3_600_000]);
      return [
        ...dark.topology.nodes.map(({ id }): Fault => ({
          at: fault.at,
          kind: "clock-step",
          target: id,
          byMs,
        })),
        fault,
      ];
    });
    return { ...dark, faults };
  },
  /** Many clients append to and read logs of two groups, while one group has delayed messages and a slow clock. */
  "spanning-appends": (plan: Plan, prng: Prng): Plan => {
    const apart = spanned(plan, 3, (names) => [[names[0]!], [names[1]!], [names[2]!]]);
    const work = { ...plan.work, registers: 1, appenders: 24, thinkMs: 40, timeoutMs: 4_000 };
    const byMs = prng.pick([150, 400]);
    const faults: Fault[] = [
      { at: 0, kind: "clock-step", target: 2, byMs: -10_000 },
      ...[1, 3].map((from): Fault => ({
        at: 400,
        kind: "slow-path",
        from,
        to: 2,
        byMs,
        lastsMs: plan.safetyMs,
      })),
    ];
    return { ...apart, work, faults, limits: defaultLimits, durability: "sync" };
  },
  /** Syncs fail on some disks, while others are so slow that no quorum waits for them. */
  "failed-syncs": (plan: Plan, prng: Prng): Plan =>
    withFaults({ ...plan, work: { ...plan.work, registers: 4, thinkMs: 5 } }, prng, [
      "failed-sync",
      "slow-disk",
    ]),
  /**
   * Keys move between existing and new groups while nodes crash and restart. In half of the plans, a fourth, non-voting
   * node gains and loses replicas meanwhile.
   */
  "key-moves": (plan: Plan, prng: Prng): Plan => {
    const own = prng.split("lessons");
    const voters = ["n1", "n2", "n3"];
    const names = own.chance(0.5) ? voters : [...voters, "n4"];
    const groups = [{ name: "g1", keys: [{ to: "m" }] }, { name: "g2", keys: [{ from: "m" }] }];
    const topology = parseTopology({
      cluster: "world",
      nodes: names.map((name, index) => ({ name, link: addressOf(index + 1) })),
      groups: groups.map((group) => ({ ...group, acceptors: prng.shuffle([...voters]) })),
    });
    const bound = (): string => prng.pick([..."abcdefghijklmnopqrstuvwxyz"]);
    // All client keys begin with "a-" or "z-". A scan of one prefix is checked at one position, so each moves as a
    // whole.
    const parts = [["a-", "b"], ["z-", null]] as const;
    const moves = Array.from({ length: 16 }, (_, turn) => {
      const [from, to] = prng.chance(0.2) ? [bound(), bound()].sort() as [string, string] : prng.pick(parts);
      const at = 100 + prng.range(turn, turn + 1) * plan.safetyMs / 16;
      return { at, from, to, group: prng.pick(["g1", "g2", "g3"]) };
    });
    const learnerChanges = names === voters ? [] : Array.from({ length: 8 }, (_, turn): LearnerChange => ({
      at: 100 + own.range(turn, turn + 1) * plan.safetyMs / 8,
      group: own.pick(["g1", "g2", "g3"]),
      learners: own.pick([[], ["n4"]]),
    }));
    // A short timeout leaves the outcome of a write unknown, so the client retries it after its key has moved.
    const timeoutMs = own.pick([50, plan.work.timeoutMs]);
    // Not in all plans, so that the regression seeds keep their runs.
    const counters = plan.seed % 3 === 1 ? 3 : 0;
    const work = { ...plan.work, registers: 4, keys: 3, watchers: 2, counters, thinkMs: 10, timeoutMs };
    const moving = {
      ...plan,
      topology: withMeta(topology),
      moves,
      learnerChanges,
      work,
      permanentFault: "none" as const,
    };
    return withFaults(
      moving,
      prng,
      prng.pick([["crash"], ["crash", "cut", "pause"], ["handover", "slow-path"]]),
    );
  },
  /**
   * Seven nodes in four regions. Four of them follow the configuration group through the tree, and gain and lose replicas, so
   * that they often have no group and no link in common with others.
   */
  "relay-tree": (plan: Plan, prng: Prng): Plan => {
    const moving: Plan = aims["key-moves"](plan, prng);
    const names = Array.from({ length: 7 }, (_, index) => `n${index + 1}`);
    const [voters, others] = [names.slice(0, 3), names.slice(3)];
    const topology = parseTopology({
      cluster: "world",
      nodes: names.map((name, index) => ({ name, region: `r${index >> 1}`, link: addressOf(index + 1) })),
      groups: [{ name: "g1", keys: [{ to: "m" }] }, { name: "g2", keys: [{ from: "m" }] }]
        .map((group) => ({ ...group, acceptors: prng.shuffle([...voters]), learners: voters })),
    });
    const learnerChanges = Array.from({ length: 6 }, (_, turn): LearnerChange => ({
      at: 500 + prng.range(turn, turn + 1) * plan.safetyMs / 8,
      group: prng.pick(["g1", "g2", "g3"]),
      learners: prng.sample(others, prng.between(0, 1)),
    }));
    const limits = { ...plan.limits, heartbeatMs: 40, heartbeatIdleMs: 120, leaseMs: 500 };
    const work = { ...moving.work, registers: 2, watchers: 1, thinkMs: 40 };
    const moves = moving.moves!.filter(() => prng.chance(0.3));
    return withFaults(
      { ...moving, topology: withMeta(topology), limits, work, moves, learnerChanges },
      prng,
      ["crash", "cut"],
    );
  },
  /**
   * The same keys move constantly, while some nodes lag or are partitioned for so long that their commands arrive after
   * other nodes have completed the step. One group starts without keys, so its checkpoints contain none.
   */
  "repeated-moves": (plan: Plan, prng: Prng): Plan => {
    const moving: Plan = aims["key-moves"](plan, prng);
    const moveCount = prng.between(15, 50);
    const moves = Array.from({ length: moveCount }, (_, turn) => ({
      at: 100 + turn * plan.safetyMs / moveCount,
      ...prng.pick([{ from: "a-", to: "b" }, { from: "z-", to: null }]),
      group: prng.pick(turn < moveCount / 3 ? ["g1", "g2"] : ["g1", "g2", "g3"]),
    }));
    const work = {
      ...moving.work,
      registers: 2,
      roamingReaders: 4,
      watchers: 0,
      counters: 2,
      keys: 2,
      thinkMs: 5,
      timeoutMs: prng.pick([50, 300]),
    };
    const checkpoints = { ...plan.checkpoints, everyBytes: 1_000, everyMs: 200, restMs: 0, lookMs: 20 };
    const often = prng.pick([["slow-path", "pause"], ["slow-path", "crash"]] as const);
    const troubled = withFaults({ ...moving, moves, learnerChanges: [], work, checkpoints }, prng, often);
    const cuts = prng.chance(0.5) ? [] : Array.from({ length: 4 }, (_, turn): Fault => ({
      at: 200 + prng.range(turn, turn + 1) * plan.safetyMs / 4,
      kind: "cut",
      shape: "isolated",
      target: prng.pick([1, 2, 3]),
      lastsMs: prng.range(500, 2_000),
      breaks: false,
    }));
    return { ...troubled, faults: [...troubled.faults, ...cuts].sort((a, b) => a.at - b.at) };
  },
  /**
   * Several ranges move at a time, and half of the moves are cancelled, often around their last copy. One group needs
   * a fourth node, which is cut off again and again with moves half done.
   */
  "cancelled-moves": (plan: Plan, prng: Prng): Plan => {
    const moving: Plan = aims["repeated-moves"](plan, prng);
    const voters = ["n1", "n2", "n3"];
    const topology = parseTopology({
      cluster: "world",
      nodes: [...voters, "n4"].map((name, index) => ({ name, link: addressOf(index + 1) })),
      groups: [
        { name: "g1", acceptors: prng.shuffle([...voters]), keys: [{ to: "m" }] },
        { name: "g2", acceptors: prng.shuffle([...voters]), keys: [{ from: "m" }] },
        { name: "g3", acceptors: ["n4", ...prng.sample(voters, 2)], q1: 1, q2: 3, keys: [] },
      ],
    });
    const safetyMs = Math.max(plan.safetyMs, 6_000);
    const moves = Array.from({ length: 40 }, (_, turn) => ({
      at: 300 + prng.range(turn, turn + 1) * safetyMs / 44,
      ...prng.pick([{ from: "a-", to: "b" }, { from: "z-", to: null }, { from: "c", to: "d" }]),
      group: prng.pick(["g1", "g2", "g3"]),
      ...prng.chance(0.6) && { cancelAfterMs: prng.range(0, prng.pick([300, 300, 1_000])) },
    }));
    const work = { ...moving.work, watchers: 2 };
    const often = prng.pick([["slow-path"], ["slow-path", "pause"], ["slow-path", "crash"]] as const);
    const troubled = withFaults(
      { ...moving, topology: withMeta(topology), safetyMs, moves, work },
      prng,
      often,
    );
    const cuts = Array.from({ length: 3 }, (_, turn): Fault => ({
      at: 1_000 + prng.range(turn, turn + 1) * safetyMs / 4,
      kind: "cut",
      shape: "isolated",
      target: 4,
      lastsMs: prng.range(300, 1_500),
      breaks: prng.chance(0.5),
    }));
    // Few other faults, so that many moves reach their late stages.
    const faults = [...troubled.faults.filter(() => prng.chance(0.3)), ...cuts];
    return { ...troubled, faults: faults.sort((a, b) => a.at - b.at) };
  },
  /**
   * Members, acceptors, groups, replicas and key ranges change, during multi-group transactions and all kinds of
   * faults.
   */
  membership: membershipChanges,
  "group-removal": groupRemoval,
  "membership-disk-loss": membershipWithDiskLoss,
  /** Backups are taken during multi-group transactions, key moves, or a regional outage. */
  backups: (plan: Plan, prng: Prng): Plan => {
    const base: Plan = [aims.transfers, aims["key-moves"], lostRegion][plan.seed % 3]!(plan, prng);
    const others = { registers: 1, appenders: 1, listers: 0, watchers: 0, callers: 0, counters: 0 };
    const work = { ...plan.work, ...others, transferUsers: 2, backupUsers: 2, thinkMs: 20, timeoutMs: 4_000 };
    return { ...base, learnerChanges: [], work };
  },
  /** The same, or log moves, with backups that are joined from parts. */
  "backup-parts": (plan: Plan, prng: Prng): Plan => {
    const base: Plan = aims.backups(plan, prng);
    const saving = { ...base, work: { ...base.work, savesParts: true } };
    return plan.seed % 6 === 1 ? withLogMoves(saving, prng) : saving;
  },
  /** The last backup of a cluster of `backups` is restored into one with different groups, whose nodes crash and restart. */
  restores: (plan: Plan, prng: Prng): Plan => {
    const source: Plan = {
      ...aims.backups({ ...plan, safetyMs: 1_000 }, prng.split("source")),
      permanentFault: "none",
    };
    const nodes = plan.topology.nodes.map(({ name, id }) => ({ name, id, link: addressOf(id) }));
    const groups = prng.pick([
      [{ name: "g2", keys: [{ from: "" }] }],
      [{ name: "g1", keys: [{ to: "m" }] }, { name: prng.pick(["g2", "g9"]), keys: [{ from: "m" }] }],
    ]);
    const topology = withMeta(parseTopology({ cluster: "world", nodes, groups }));
    const work = {
      ...plan.work,
      registers: 1,
      appenders: 1,
      listers: 0,
      watchers: 0,
      callers: 0,
      thinkMs: 60,
    };
    return withFaults({ ...plan, source, topology, work, permanentFault: "none" }, prng, ["crash", "cut"]);
  },
  /** Logs are created and deleted while the catalog moves, or while the first group is down. */
  catalog,
  /** A group permanently loses its quorum, during transactions with an intact group. */
  "quorum-loss": quorumLoss,
  /** Every kind of write is interrupted, while disks fill up, nodes stop, and in half of the plans keys move. */
  "write-outcomes": (plan: Plan, prng: Prng): Plan => {
    const base: Plan = prng.chance(0.5) ? aims.transfers(plan, prng) : aims["key-moves"](plan, prng);
    const work = { ...plan.work, registers: 1, appenders: 1, watchers: 0, listers: 0, outcomeCheckers: 4 };
    return withFaults({ ...base, learnerChanges: [], work }, prng, ["full-disk", "crash", "cut"]);
  },
  /** Logs and queues move constantly, beside key moves, backups, or changes of members and the removal of groups. */
  "log-moves": (plan: Plan, prng: Prng): Plan => {
    const base: Plan = [aims["key-moves"], aims["repeated-moves"], membershipChanges][plan.seed % 3]!(
      plan,
      prng,
    );
    const others = { registers: 1, roamingReaders: 0, listers: 0, watchers: 0, callers: 0, counters: 0 };
    const saving = plan.seed % 2 === 0 && { backupUsers: 1, timeoutMs: 4_000 };
    const work = { ...base.work, ...others, ...saving, thinkMs: 20 };
    return withLogMoves({ ...base, moves: base.moves!.filter(() => prng.chance(0.2)), work }, prng);
  },
  /** No node has all groups, while keys, logs and members move and backups are taken. */
  "sparse-wipes": sparseWipes,
  sparse,
  "sparse-calls": sparseCalls,
  "sparse-crossing": sparseCrossing,
  "sparse-scans": sparseScans,
  "sparse-large": sparseLarge,
  "sparse-clocks": (plan: Plan, prng: Prng): Plan => withWrongClocks(sparse(plan, prng), prng),
  "sparse-skew": (plan: Plan, prng: Prng): Plan => skewed(sparse(plan, prng), prng),
  /** Watches and reads from far back, across restarts, checkpoint transfers, lost disks and moves. */
  history,
  /** Sessions, bounded reads and transaction functions: in general plans, while keys move, and where no node has all groups. */
  "relaxed-reads": (plan: Plan, prng: Prng): Plan =>
    withRelaxedReads([plan, aims["key-moves"](plan, prng), sparse(plan, prng)][plan.seed % 3]!, prng),
  /** Two partitions on three nodes, of which each lags behind the others in one of them. */
  lagging: (plan: Plan, prng: Prng): Plan => {
    const work = { ...plan.work, registers: 4, watchers: 2, keys: 2, thinkMs: 5 };
    return withFaults({ ...spanned(plan, 3), work }, prng, ["slow-path", "pause"]);
  },
  /** Global data and regions with local reads, whose policies change, while holders fall silent and readers hunt for stale reads. */
  "read-leases": readLeases,
  /** The plans of other aims in turn, with a read lease at every replica. */
  "leases-everywhere": (plan: Plan, prng: Prng): Plan => {
    const others: readonly ((plan: Plan, prng: Prng) => Plan)[] = [
      aims["snapshot-scans"],
      aims["log-moves"],
      aims["cancelled-moves"],
      aims["sparse-scans"],
      aims.sparse,
      aims.membership,
      aims["write-outcomes"],
    ];
    return withLeases(others[plan.seed % others.length]!(plan, prng));
  },
  /** A region is lost and recovered: in grown clusters, from copies that lag, from old directories, or from a backup. */
  recoveries,
  "recovered-backups": recoveredBackups,
} as const;

function withFaults(plan: Plan, prng: Prng, often: readonly FaultKind[]): Plan {
  return {
    ...plan,
    durability: "sync",
    faults: drawFaults(prng, plan.topology, "sync", plan.safetyMs, often),
  };
}

/**
 * `acceptorsOf` returns the acceptors of the two groups and of the one that spans them. By default they are
 * the same for all, but in another order for the second.
 */
function spanned(
  plan: Plan,
  most: number,
  acceptorsOf: (names: readonly string[]) => readonly (readonly string[])[] = (
    names,
  ) => [names, [...names].reverse(), names],
): Plan {
  const nodes = plan.topology.nodes.slice(0, most).map(({ name, id }) => ({ name, id, link: addressOf(id) }));
  const [first, second, both] = acceptorsOf(nodes.slice(0, 3).map(({ name }) => name));
  const topology = parseTopology({
    cluster: "world",
    nodes,
    groups: [
      { name: "g1", acceptors: first!, keys: [{ from: "", to: "m" }] },
      { name: "g2", acceptors: second!, keys: [{ from: "m" }] },
      { name: "all", acceptors: both!, spans: ["g1", "g2"] },
    ],
  });
  return { ...plan, topology };
}
