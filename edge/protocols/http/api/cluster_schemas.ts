/** Schemas of the status, configuration and events of a cluster. */
import { NewGroups } from "../../../admin/arguments.ts";
import {
  BackupCheck,
  DescribedEvent,
  EventPage,
  InviteResult,
  LinkReport,
  LinkStatus,
  Readiness,
  RecoveryStatus,
  UsageReport,
  WriteReport,
} from "../../../admin/results.ts";
import { CheckReport, RecoveryResult, RepairReport } from "../../../cluster/check/report.ts";
import {
  ClusterConfig,
  keyRange,
  rangeCount,
  reason,
  survival,
  UnmetList,
} from "../../../cluster/document/config_view.ts";
import { StopAnswer } from "../../../cluster/stop/report.ts";
import { BalanceReport } from "../../../cluster/regions/balance/report.ts";
import {
  about,
  count,
  extensible,
  flag,
  list,
  maybe,
  number,
  object,
  one,
  orNull,
  position,
  text,
  texts,
} from "../../../util/schema.ts";

const Group = object({
  id: count,
  name: text,
  shape: one("star", "ring"),
  acceptors: texts,
  coordinator: orNull(text),
  ballot: text,
  decided: count,
  spans: texts,
  keys: list(keyRange),
  rangeCount,
  roles: texts,
  lag: about(count, "Entries that this node has not delivered yet."),
  lagMs: orNull(number),
  leaseHolders: maybe(texts, "The nodes that writes wait for, because they hold read leases."),
  survival,
});
const Node = object({
  id: count,
  name: text,
  region: text,
  http: about(text, "The advertised URL of its HTTP API; empty if it has none."),
  connected: flag,
  rttMs: orNull(number),
  otherCluster: maybe(
    text,
    "Present if it is refused because it belongs to another cluster: the id of that.",
  ),
  refusal: maybe(
    text,
    "Present if its release cannot run beside that of the responding node: why, and what to do.",
  ),
});
const waits = list(
  object({ groups: texts, on: text, forMs: number }),
  "Merges of this node that wait for a group.",
);
const blocked = maybe(
  list(
    object({
      group: text,
      by: texts,
      sinceMs: number,
      commands: count,
      keys: texts,
      logs: texts,
      messages: flag,
    }),
  ),
  "For each group, the commands that wait for the groups `by`, and the first 20 keys and logs that they block.",
);
const checks = maybe(Readiness.entries.checks);

const dataLoss = object({
  cause: one("give-up", "recovery"),
  group: about(text, "Empty for the configuration group."),
  id: count,
  epoch: maybe(count, "The epoch that a recovery has forced."),
  atMs: maybe(count, "The time of a give-up."),
  isRestored: maybe(flag, "A restore has covered the given-up group, or the loss was accepted."),
});

const home = { region: text, group: text };

export const clusterSchemas = {
  Placed: object({
    prefix: text,
    ...home,
    from: list(object(home), "Where its keys and logs were. Empty if nothing had to move."),
    endsHistory: about(flag, "Keys leave a region, so reads and reverts cannot reach before the move."),
    erasure: maybe(text, "The id for `GET /v1/erasure`. Absent after a dry run."),
    lastJob: maybe(count, "Only after a dry run with `last-job`: the value for that parameter."),
  }),
  ErasureStatus: object({
    complete: about(flag, "No member of the cluster has the values in its data directory."),
    remaining: list(
      object({
        kind: one("erasing", "behind", "unreachable", "copy", "move", "superseded", "lost"),
        node: maybe(text),
        text,
      }),
      "Why it is not complete.",
    ),
    elsewhere: list(
      object({ kind: one("backups", "removed-nodes", "copy"), text }),
      "Copies that the cluster cannot erase, and which may have the values.",
    ),
  }),
  Located: object({
    prefix: text,
    region: orNull(text, "Null unless all of its `homes` are in one region."),
    homes: list(object(home), "The groups that have its keys or logs, except that for global data."),
    hasGlobalData: flag,
    movingTo: orNull(text, "The region to which the latest unfinished move takes some of it."),
  }),
  Erased: object({
    prefix: text,
    keys: about(count, "The number of keys when it began."),
    logs: about(count, "The number of logs when it began."),
    left: about(object({ keys: count, logs: count }), "What was written meanwhile, and still exists."),
    hasGlobalData: flag,
    returnedTo: orNull(text, "The region to which `unplace` has returned the prefix."),
    erasure: orNull(text, "The id that tells when the values have left all disks. Null in a dry run."),
    partners: maybe(
      list(text),
      "Partitions outside the prefix that have an unfinished command with one under it.",
    ),
    warnings: maybe(list(reason), "Present if the erase affects others."),
  }),
  NewGroups: object({ groups: NewGroups }),
  Group,
  Groups: object({ groups: list(Group), position }),
  Node,
  Nodes: object({ nodes: list(Node), position }),
  Config: ClusterConfig,
  BackupCheck,
  Writes: WriteReport,
  Usage: UsageReport,
  StopAnswer,
  Balance: object({ regions: list(BalanceReport) }),
  Unmet: UnmetList,
  Losses: RecoveryStatus,
  Recovered: object({ groups: texts }),
  Recovery: RecoveryResult,
  Upgraded: object({ commandLevel: count }),
  Announced: object({ announced: flag }),
  Check: CheckReport,
  Repair: RepairReport,
  Invitation: InviteResult,
  Cluster: object({
    cluster: text,
    node: about(text, "The responding node."),
    version: text,
    merge: one("ts", "rr"),
    durability: one("sync", "async", "memory"),
    position,
    nodes: list(Node),
    groups: list(Group),
    configurationGroup: maybe(Group),
    waits,
    blocked,
    journalBytes: count,
    memory: maybe(
      object({
        budgetBytes: count,
        source: one("setting", "container", "machine"),
        residentBytes: count,
        isUnderPressure: flag,
        keyBytes: count,
        keyBytesMax: count,
        refusesKeys: flag,
        stateBytes: maybe(
          object({
            keys: count,
            deadlines: count,
            logs: count,
            catalog: count,
            queues: count,
            ranges: count,
            idempotency: count,
            counters: count,
            parked: count,
            values: count,
          }),
          "The estimated memory of the replicated state, by kind.",
        ),
      }),
      "The memory budget of the responding node, and its use.",
    ),
    history: maybe(
      list(object({
        group: text,
        oldest: about(text, "The earliest position that can be read."),
        oldestAtMs: maybe(count, "Its time. Absent if no change has been evicted."),
        reachMs: maybe(count, "How long ago that is."),
        movedIn: maybe(text, "When keys last moved into the group, if later. A revert stops at their move."),
        changes: count,
        bytes: count,
        indexBytes: count,
        keepMs: maybe(count, "The setting `store.history`."),
        cutShortBy: maybe(one("memory", "disk", "damage"), "Why it is shorter than its settings ask for."),
        largest: maybe(object({ prefix: text, percent: count }), "The prefix with the largest part of it."),
      })),
      "The history of each group that the responding node replicates.",
    ),
    backup: maybe(
      object({
        series: maybe(text, "Ends the names of this cluster's scheduled backups."),
        losses: list(dataLoss),
        kept: maybe(
          list(object({ loss: dataLoss, backup: maybe(text, "Absent if none is known.") })),
          "The last complete backup from before each loss. It never expires.",
        ),
      }),
      "Absent if there is neither a schedule of backups nor a loss of data.",
    ),
    upMs: number,
    restoring: ClusterConfig.entries.restoring,
    clusterId: maybe(
      text,
      "The value for the setting `cluster.id`. Absent with `memory`.",
    ),
    heldLevel: maybe(count, "During a held upgrade, the level above which `commandLevel` does not rise."),
    commandLevel: maybe(
      count,
      "The newest command level that all nodes support. It rises when the last node is upgraded.",
    ),
    notReady: texts,
    notReadyReasons: about(list(reason), "`notReady` as data, in the same order."),
  }),
  Link: LinkStatus,
  Links: LinkReport,
  Event: DescribedEvent,
  EventPage,
  Live: object({ status: one("live"), checks }),
  Ready: extensible(object({ status: one("ready"), checks, waits: maybe(waits), blocked })),
};
