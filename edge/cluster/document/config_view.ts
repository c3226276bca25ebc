/** The cluster's configuration as `GET /v1/config` reports it: nodes and groups by name, and changes in progress. */
import {
  about,
  count,
  either,
  flag,
  list,
  maybe,
  number,
  object,
  one,
  orNull,
  position,
  type Static,
  text,
  texts,
} from "../../util/schema.ts";

export const keyRange = object({ from: text, to: orNull(text) });
const keys = list(keyRange, "Key ranges: `from` is inclusive, `to` is exclusive (null: unbounded).");
export const rangeCount = maybe(
  count,
  "The number of all ranges, if `Carillon-Ranges-Max` has shortened the list.",
);

export const reason = object({
  kind: about(text, "A stable name. Later releases add kinds."),
  subject: maybe(text, "The node, group or region that it is about."),
  text,
  next: maybe(text, "The command to run next."),
});

export type SurvivalReport = Static<typeof SurvivalReport>;
const SurvivalReport = object({
  nodes: number,
  hosts: maybe(number, "Absent if no voter has announced a host."),
  zones: maybe(number, "Absent if no voter has announced a zone."),
  regions: number,
  quorumHost: maybe(text, "The host that can acknowledge a write alone."),
  quorumZone: maybe(text, "The zone that can acknowledge a write alone."),
});
export const survival = maybe(
  SurvivalReport,
  "The further failures of each kind that it survives now, in the worst case; -1 without a quorum.",
);

export type NodeConfig = Static<typeof NodeConfig>;
export const NodeConfig = object({
  name: text,
  id: count,
  region: text,
  zone: maybe(text, "Its failure domain within the region, if it has announced one."),
  host: maybe(text, "The machine that it may share with other nodes, if it has announced one."),
  link: text,
  http: text,
  keys: about(texts, "The node's public keys, or the public part of its join token."),
  state: one("member", "invited", "drained", "leaving"),
});

export type GroupConfig = Static<typeof GroupConfig>;
export const GroupConfig = object({
  name: text,
  id: count,
  acceptors: texts,
  learners: texts,
  proposers: texts,
  ring: about(texts, "All nodes with a role in the group, in ring order."),
  q1: about(count, "Election quorum (Paxos phase 1)."),
  q2: about(count, "Write quorum (Paxos phase 2)."),
  shape: one("star", "ring"),
  leadMs: number,
  spans: texts,
  keys,
  rangeCount,
  restoring: maybe(
    text,
    "The backup for which this group was closed when it was given up. Absent once it is open.",
  ),
  leaseHolders: maybe(texts, "The nodes that should hold a read lease. Absent if there are none."),
  survival,
});

const write = object({
  region: text,
  roundTripMs: orNull(number, "0 within the region, otherwise measured or estimated, and null if unknown."),
}, "The farthest region that a write waits for, and the round trip to it.");
const survives = object(
  { nodes: count, region: flag },
  "With all nodes up: how many may fail, and whether any one region may.",
);
const storedIn = about(texts, "The regions of the acceptors and learners.");
const localIn = maybe(texts, "The regions in which linearizable reads are local. Absent if there are none.");

export type RegionConfig = Static<typeof RegionConfig>;
export const RegionConfig = object(
  {
    name: text,
    nodes: texts,
    policy: orNull(
      object({
        group: about(text, "Its only group, or its first shard."),
        survive: one("node", "region"),
        replicas: about(either(one("home", "all"), texts), "`home`, `all`, or a list of regions."),
        localReads: maybe(one("home", "all"), "Absent for `none`."),
        shards: maybe(
          either(one("auto"), count),
          "The number of groups that it should have. Absent for `off`.",
        ),
        spares: maybe(count, "The nodes that `auto` holds back. Absent for 0."),
        together: maybe(texts, "The prefixes whose keys and logs stay in one shard."),
        replaceAfterMs: maybe(
          either(count, one("never")),
          "How long a node may be silent until others take its roles. Absent for the default.",
        ),
        balance: maybe(flag, "False if the balancer is off, and otherwise absent."),
        emptying: maybe(text, "The shard that is being emptied, and is then removed."),
        state: one("active", "leaving"),
      }),
      "Null unless the region has been added.",
    ),
    groups: about(
      texts,
      "The groups of its policy, the first shard first. Without one, the groups whose preferred coordinator is in the region.",
    ),
    spareNodes: maybe(texts, "With `shards`: its nodes that have joined, and have a role in none of them."),
    keys,
    rangeCount,
    write: orNull(write),
    survives: orNull(survives),
    survival,
    storedIn,
    localIn,
  },
  "For several groups, `write` and `survives` describe the worst. They are null for a region without a group.",
);

export type GlobalConfig = Static<typeof GlobalConfig>;
export const GlobalConfig = object({
  group: text,
  state: one("active", "leaving"),
  keys,
  rangeCount,
  home: about(text, "The region of the preferred coordinator, from which `write` is measured."),
  write,
  survives,
  survival,
  storedIn,
  localIn,
});

const progress = {
  source: text,
  target: text,
  state: about(
    one("moving", "moved", "cancelled"),
    "After `moved` and `cancelled`, only the cleanup is left.",
  ),
  cancellable: flag,
  job: maybe(count, "The `number` of the job that has started it."),
  blockedBy: about(texts, "Groups without a quorum that its next step needs."),
  description: about(
    text,
    "One sentence. It is also in `pending`, unless it describes a blocked cleanup, or its job has one there.",
  ),
};

const endsHistory = maybe(flag, "Present if the keys leave a region, so that their history ends.");

export type MoveStatus = Static<typeof MoveStatus>;
export const MoveStatus = object({ number: count, ...keyRange.entries, ...progress, endsHistory });

export type MoveJobStatus = Static<typeof MoveJobStatus>;
export const MoveJobStatus = object({
  number: count,
  ...keyRange.entries,
  source: maybe(text, "Present if it takes only the keys of this group."),
  target: text,
  ranges: about(count, "The ranges that it moves."),
  moved: about(count, "Those that the target has received."),
  endsHistory,
  description: about(
    text,
    "One sentence. It is also in `pending`, unless that of its only move says the same.",
  ),
}, "It moves any number of ranges, a few at a time, and then their logs.");

export type LogMoveStatus = Static<typeof LogMoveStatus>;
export const LogMoveStatus = object(
  { number: count, name: maybe(text), prefix: maybe(text), ...progress },
  "It has either `name` or `prefix`. Its `number` is counted apart from key moves.",
);

export type FailedMove = Static<typeof FailedMove>;
export const FailedMove = object({
  kind: one("keys", "logs"),
  number: about(count, "As in `moves` or `logMoves`."),
  job: maybe(count, "The job that had started it."),
  message: text,
  attempt: maybe(
    object({ action: text, cause: text }),
    "The parts of `message`. Absent if 0.3.0 has stored the failure.",
  ),
});

export type ClusterConfig = Static<typeof ClusterConfig>;
export const ClusterConfig = object({
  version: about(count, "Increases with every change; 0 until the configuration is stored."),
  cluster: text,
  merge: one("ts", "rr"),
  turn: maybe(count, "M of Multi-Ring Paxos. Present with the merge `rr`, as are the next two, λ and Δ."),
  skipRate: maybe(number),
  skipIntervalMs: maybe(number),
  nodes: list(NodeConfig),
  groups: list(GroupConfig),
  configurationGroup: maybe(
    GroupConfig,
    "The group that orders changes of the cluster.",
  ),
  moves: maybe(list(MoveStatus), "Unfinished key moves, oldest first."),
  logMoves: maybe(list(LogMoveStatus), "Unfinished log moves, oldest first."),
  moveJobs: maybe(list(MoveJobStatus), "Unfinished jobs, oldest first. Absent if there are none."),
  erasure: maybe(text, "Only in the result of `moveKeys` and `moveLogs`: the id for `carillon.erasure`."),
  failedMoves: maybe(
    list(FailedMove),
    "The latest moves that were cancelled because their copy differed or did not fit, oldest first.",
  ),
  regions: maybe(
    list(RegionConfig),
    "Every region that has a node or a policy.",
  ),
  global: maybe(
    GlobalConfig,
    "The data that survives any region and is read locally in all, if there is any.",
  ),
  restoring: maybe(
    object({ backup: text, groups: maybe(texts) }),
    "Present while these groups, or else the whole cluster, are closed to applications until a backup is restored.",
  ),
  lostGroups: maybe(
    list(object({ name: text, id: count, untilMs: maybe(number), isRestored: maybe(flag) })),
    "The groups that were given up, oldest first. `isRestored`: a restore has covered it, or an operator has accepted the loss.",
  ),
  restoredFrom: maybe(text, "The backup for which the cluster was bootstrapped."),
  warnings: maybe(
    list(reason),
    "In the response to a change or its dry run: the groups that survive less afterwards.",
  ),
  pending: about(texts, "One sentence for each change that is committed but not complete."),
  pendingReasons: about(list(reason), "`pending` as data, in the same order."),
});

export type UnmetGoal = Static<typeof UnmetGoal>;
export const UnmetGoal = object({
  ...reason.entries,
  node: maybe(text, "The member that it is about, if the subject is a group."),
  ageMs: about(count, "For how long a running node has known of it."),
  outlook: about(text, "What will happen next, for people."),
  needsOperator: about(flag, "The cluster cannot resolve it alone."),
  isPending: about(flag, "It is a committed change, which `pending` of the configuration lists too."),
}, "Something that is wanted and not yet true.");

export type UnmetList = Static<typeof UnmetList>;
export const UnmetList = object({
  unmet: list(
    UnmetGoal,
    "Those that need an operator come first, then the oldest. At most 100 of each kind.",
  ),
  omitted: about(count, "The number of further goals."),
  unasked: about(
    texts,
    "The nodes that do not respond. What only they know is missing.",
  ),
});

export type QuorumLoss = Static<typeof QuorumLoss>;
export const QuorumLoss = object({
  group: about(text, "Empty for the configuration group."),
  missing: about(texts, "The unreachable acceptors."),
  by: about(text, "The survivor with the most complete log."),
  http: about(text, "That node's URL."),
  position: about(position, "The log is complete up to this position. Later writes may be lost."),
}, "A group that has no quorum.");

export type Emptied = Static<typeof Emptied>;
export const Emptied = object({
  nodes: about(texts, "The nodes that cannot regain their state in a group that has no quorum."),
  groups: about(texts, "The groups of which no reachable node has a copy."),
  changing: maybe(
    list(object({ group: text, holders: texts })),
    "For groups whose learners are changing: the nodes that have held a copy, which the roles do not tell.",
  ),
}, "What is lost although its machines are up, because they have restarted without their data.");
