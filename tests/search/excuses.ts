/**
 * Every exception of the simulators: an outcome that an oracle accepts, a check that it skips, or a fault that is not
 * injected. See docs/design/testing.md#excuses.
 */
import type { Excuse } from "./excusing.ts";

const quorum = {
  page: "reference/guarantees.md",
  sentence: "A group is available while a quorum of its acceptors can communicate.",
} as const;
const oneLoss = {
  page: "reference/guarantees.md",
  sentence: "One node at a time may lose or corrupt durable data, until it votes again.",
} as const;

export const excuses = {
  // Failed calls: tests/world/check/errors.ts.
  "no-quorum": {
    covers: "`no-quorum`, as in the next entry, once one of the disturbances is 1 s old.",
    page: "reference/limits.md",
    sentence: "Quorum unreachable | 1.6 s | requests for the group fail with `no-quorum`.",
  },
  "quorum-disturbed": {
    covers:
      "A delay of a call whose node lacks an undisturbed quorum of one of its groups. Unless an arbiter has its quorum, these include the groups of conflicting commands. A fault disturbs for 3 s after its end, plus its duration up to 6 s. An operator's command counts as a call at every node.",
    ...quorum,
  },
  "fail-over": {
    covers:
      "A delay, but not `no-quorum`, while a member of the call's groups is slow or catching up, and for 3 s after one falls silent.",
    page: "reference/guarantees.md",
    sentence: "A call can time out while a member of its groups fails, is slow or catches up.",
  },
  "lost-region-pause": {
    covers:
      "A timeout within three seconds more than the usual time, of a call that does not need the one region that is lost. Such a call has none of the three excuses above.",
    ...quorum,
  },
  "short-timeout": {
    covers:
      "A timeout that is shorter than two stalls of a disk or connection, plus twenty rounds of the protocol.",
    page: "reference/guarantees.md",
    sentence: "**Disks** stall, fill up, fail writes and syncs, and tear unsynced sectors.",
  },
  "short-lease": {
    covers: "A delay in a plan whose coordinators' lease is shorter than one stall of a disk.",
    page: "reference/guarantees.md",
    sentence: "**Disks** stall, fill up, fail writes and syncs, and tear unsynced sectors.",
  },
  "node-down": {
    covers: "A refused or broken connection, for 4 s after the addressed node was down.",
    page: "reference/guarantees.md",
    sentence: "**Processes** crash, pause and restart at any time.",
  },
  "client-cut": {
    covers: "A delay of a remote client, for 4 s after its path to the addressed node was cut.",
    page: "reference/guarantees.md",
    sentence:
      "**Networks** lose, delay, duplicate, reorder and corrupt packets, and partition in one or both directions.",
  },
  "wrong-clock": {
    covers: "A delay, for 4 s after a clock has jumped or two have differed by over 150 ms.",
    page: "reference/guarantees.md",
    sentence: "**Clocks** drift and jump.",
  },
  "leadership-transfer": {
    covers: "A delay, for 4 s after a leadership transfer was ordered.",
    page: "reference/guarantees.md",
    sentence: "A group whose preferred acceptor returns pauses once",
  },
  "full-disk": {
    covers:
      "`disk-full` and `compacted`, for 4 s after a disk was full at the call's node or in its groups, or after a pause that kept that node from noticing the space. `disk-full` also for 4 s after the end of a cut that has held that node's report.",
    page: "reference/guarantees.md",
    sentence: "A full disk stops no node. Writes are rejected, and resume within 5 s once there is space",
  },
  "damaged-file": {
    covers:
      "A delay or `compacted`, once a bit has flipped at the call's node or in its groups. Damage stays until it is read.",
    ...oneLoss,
  },
  "change-in-progress": {
    covers: "A delay, for 4 s after a change that concerns the call's key or groups.",
    page: "design/placement.md",
    sentence: "Moved values are written again, and writers pause during the hand-over.",
  },
  "recovery-in-progress": {
    covers:
      "Any unavailability of a group that has lost writes, until its nodes and the configuration have settled.",
    ...quorum,
  },
  "lowered-limit": {
    covers:
      "An error that reports a limit which the plan has lowered (check/limits.ts). For the history of keys, not if the changes are known to fill at most half of it.",
    page: "reference/limits.md",
    sentence:
      "The last column gives the [error code](routes.md#error-codes) or the behaviour beyond the limit.",
  },
  "unvoted-retry": {
    covers:
      "The refusal of a retry that not all groups remember, in plans with the multi-group commands of 0.1.1.",
    page: "design/protocol.md",
    sentence: "0.1.0 and 0.1.1 proposed multi-group commands on which the groups do not vote.",
  },
  "skipped-result": {
    covers: "A timeout in a plan whose logs are so short that a healthy replica may need a checkpoint.",
    page: "design/store.md",
    sentence: "checkpoint skips time out with the outcome `unknown`.",
  },
  "resend-after-move": {
    covers: "A resend ends as `unknown` after a change of the cluster, which may have moved its data.",
    page: "reference/limits.md",
    sentence:
      "A marked retry of a write that was never applied can also end as `unknown` if its data has moved meanwhile",
  },
  "abandoned-call": {
    covers:
      "`in-progress`, for 4 s after a caller has stopped waiting, or a process has ended during a call on the same key. An abandoned call itself may find its log deleted or replaced.",
    page: "reference/http.md",
    sentence: "A retry gets 409 `in-progress` while the same node is still processing the first request.",
  },

  // The simulator of the protocol cores.
  "diskless-crash": {
    covers:
      "A node without a disk does not crash while it may have the only copy of an entry or a checkpoint.",
    ...oneLoss,
  },
  "diskless-checkpoint": {
    covers:
      "A node without a disk gets its checkpoint back if peers have trimmed on its last report, and no other copy covers that.",
    ...oneLoss,
  },

  // Lost disks, lost writes and history.
  "one-loss-at-a-time": {
    covers:
      "No node loses data while another has yet to vote again after its own loss, except under `write-loss`.",
    ...oneLoss,
  },
  "last-copy-of-a-tail": {
    covers:
      "No journal loses its tail while a quorum could continue without those entries, except under `write-loss`.",
    page: "reference/guarantees.md",
    sentence:
      "An acknowledged write is lost if the group continues while no node that still has it is reachable.",
  },
  "only-lost-copies": {
    covers:
      "A write may be missing if the power failed before a quorum had synced it. After a recovery, also if its group lost its quorum, if it has moved from or to such a group, or if the configuration may have lost the end of its move.",
    page: "reference/guarantees.md",
    sentence:
      "An acknowledged write is lost if the group continues while no node that still has it is reachable.",
  },
  "lost-nodes-acknowledge": {
    covers: "If lost nodes are to return, the keys that are written once go only through survivors.",
    page: "operating/manual-recovery.md",
    sentence:
      "Lost nodes that return with a quorum can serve their old data, and acknowledge writes that finishing the recovery loses.",
  },
  "early-recovery": {
    covers: "A recovery may be refused for 7 s after a node has started or a partition has ended.",
    page: "operating/manual-recovery.md",
    sentence:
      "The command refuses while a node is neither reachable nor named in `--lose`, and while a missing node is still connected to a survivor.",
  },
  "struck-data": {
    covers:
      "From a loss on, responses about a key, log or move of a struck group are not compared with others, nor is data that a workload relates to them (work/footprints.ts). Synced writes still are.",
    page: "reference/lost-history.md",
    sentence: "can leave clients that have seen writes which no longer exist.",
  },
  "slot-after-set-back": {
    covers:
      "A schedule makes no job after healing, while timestamps and its next slot are ahead of the cluster's time.",
    page: "building/queues.md",
    sentence: "If all clocks are set back, schedules wait for their next slot.",
  },
  "split-commands": {
    covers:
      "From a loss on, keys and logs that may share a command with a struck group are not compared with their past.",
    page: "operating/manual-recovery.md",
    sentence:
      "A recovered copy may have missed a move, a deletion or a decision that the other groups have applied.",
  },
  "diverged-replicas": {
    covers:
      "Replicas of a group that a loss has reached may differ, and so may logs after a journal of their group has lost data. In the end they must agree.",
    page: "design/recovery.md",
    sentence:
      "A power failure under `async`, or a damaged journal tail, can erase decided entries without a trace.",
  },
  "forced-roles": {
    covers:
      "A struck group may run at any node, and acknowledge with one durable copy. The rules for changes of shards are checked up to the loss.",
    page: "operating/manual-recovery.md",
    sentence: "`carillon recover --lose` lets the survivor with the longest log continue alone.",
  },
  "local-read-after-wipe": {
    covers: "A local read may miss a key at a wiped node that has restarted while it fetched the group.",
    page: "building/reads.md",
    sentence: '| nothing in particular | `consistency: "local"` | always |',
  },
  "lost-history": {
    covers:
      "`compacted`, `not-found`, `past-tail`, `joining` on a stream, and the reasons `history-lost`, `records-evicted` and `outcome-forgotten`, after one of the call's groups may have lost writes. A call that may wait for any group counts after any loss. The oracles of retention accept `compacted` only for a group that a loss has reached.",
    page: "reference/lost-history.md",
    sentence: "The affected groups record the loss, and a reader that reaches across it gets `compacted`.",
  },
  "purged-history": {
    covers: "`compacted` for purged keys, before the purge.",
    page: "building/history.md",
    sentence:
      "Reads, watches and reverts from before the purge fail with `compacted` immediately, if their range includes one of the keys.",
  },
  "moved-history": {
    covers:
      "`compacted` for keys that have moved since the position, if the plan erases early or a former owner has been removed.",
    page: "design/store.md",
    sentence:
      "Such a read needs a replica of each former owner, and fails once one of them has evicted or [erased](#erasure) its part.",
  },
  "history-on-bad-disk": {
    covers:
      "`compacted` for keys and messages in the groups of a node: after a bit has flipped on its disk, or for positions up to 4 s after that disk last refused a write.",
    page: "reference/limits.md",
    sentence:
      "A full or damaged disk can shorten the history and the retained messages of its node's groups.",
  },
  "before-first-write": {
    covers: "A revert to a position before a group's first write is refused.",
    page: "reference/behaviour.md",
    sentence: "History begins with a group's first write",
  },
  "erasure-without-majority": {
    covers: "Disks are not searched for erased values while most replicas of a group stay broken.",
    page: "design/store.md",
    sentence: "It takes longer while one of the node's groups lacks a majority of its replicas",
  },
  "restart-before-receipt": {
    covers:
      "A complete erasure has to complete again, after a node that had installed a checkpoint has restarted within two polls of getting the receipt, or without it.",
    page: "design/store.md",
    sentence: "If it restarts before it has stored the receipt, it cannot be told from an old disk",
  },
  "unconfirmed-time": {
    covers:
      "While a node stays broken, an expiry time may be off by the error of a clock whose node cannot confirm the time.",
    page: "operating/clocks.md",
    sentence:
      "Until the time is confirmed, a node reports dates such as `expiresAtMs` by its own wall clock.",
  },
  "whole-unvoted-commands": {
    covers:
      "Where values are stored is not checked in a run with the multi-group commands of 0.1.1, which give every group the whole command.",
    page: "design/protocol.md",
    sentence: "0.1.0 and 0.1.1 proposed multi-group commands on which the groups do not vote.",
  },

  // Plans and orders.
  "absence-during-loss": {
    covers:
      "No node leaves or stays broken in a plan whose nodes lose data, since those need all other acceptors to vote again.",
    ...oneLoss,
  },
  "last-quorum": {
    covers:
      "A node does not stay broken if a group needs it for a quorum, and no policy leaves a group to one node that may fail for good or lose data.",
    ...quorum,
  },
  "second-absence": {
    covers:
      "No node stays broken in a plan that also takes a region away. One that removes a healthy node removes the dead one too.",
    ...quorum,
  },
  "not-voting-yet": {
    covers:
      "No node fails for good while another, which is new or has lost data, needs all acceptors to gain its vote.",
    page: "operating/troubleshooting.md",
    sentence: "The node has a new disk, or had a damaged journal. Start all other acceptors of the group",
  },
  "loss-beside-write-loss": {
    covers: "No node loses synced data in a plan in which several lose their unsynced writes.",
    ...oneLoss,
  },
  "latent-damage": {
    covers: "No bit flips in a plan that takes a region away, since a restart may find the damage only then.",
    ...oneLoss,
  },
  "unfinished-upgrade": {
    covers: "No node fails for good before some node has the current command level.",
    page: "operating/upgrading.md",
    sentence: "Finishing needs every node up and upgraded.",
  },
  "unsynced-writes": {
    covers:
      "Without `sync`, faults that can drop the unsynced writes of several nodes are left to `write-loss`.",
    page: "reference/guarantees.md",
    sentence:
      "An acknowledged write is lost if the group continues while no node that still has it is reachable.",
  },
  "role-of-broken-node": {
    covers:
      "A group's change of roles stays pending if it needs a broken node that the operator does not remove.",
    page: "operating/cluster-changes.md",
    sentence: "The change takes effect when all of them have caught up.",
  },
  "ordered-placement": {
    covers:
      "One host may get a quorum in the version in which an operator changes the members or a policy, or gives up a group, if the stored hosts show that.",
    page: "design/placement.md",
    sentence: "instead, because shrinking a cluster is legitimate.",
  },
  "recorded-work": {
    covers:
      "A timeout of `place` or `erase` after the cluster has recorded its work. That must still end after healing.",
    page: "reference/reasons.md",
    sentence:
      "`place` or `erase` has stopped waiting. With `isMoving` or `isErasing`, the cluster continues the work",
  },
  "unheard-acceptor": {
    covers:
      "A node may refuse a change because it does not hear a peer that the change needs, until 15 s after healing, or for good if that peer stays broken.",
    page: "operating/cluster-changes.md",
    sentence: "a new group whose name is taken, or whose acceptors are not all reachable",
  },
  "fill-awaits-replica": {
    covers: "A new shard stays empty while the region has a dead replica that no other host can replace.",
    page: "operating/sizing.md",
    sentence: "It moves nothing while a replica in the region is silent and has not been replaced.",
  },
  "opt-in-awaits-voter": {
    covers:
      "A single shard that has a replica on every node keeps them, dead ones too, while no other host can replace a dead voter.",
    page: "design/placement.md",
    sentence: "While a voter is down, it drops none.",
  },
  "shard-awaits-region": {
    covers: "No shard is added while another region has fewer live nodes than votes in the first shard.",
    page: "design/placement.md",
    sentence: "A shard is not created while another region has too few nodes up for its votes",
  },
  "catalog-in-lost-region": {
    covers:
      "If the catalog has no quorum without the first region, the others need only use an existing log.",
    page: "operating/cluster-changes.md",
    sentence: "Without its quorum, keys and existing logs can still be read and written.",
  },
  "many-wrong-clocks": {
    covers: "Durations are not measured in plans that can make the clocks of several regions wrong.",
    page: "reference/guarantees.md",
    sentence: "Durations [tolerate wrong clocks](../operating/clocks.md) in one node or region.",
  },
  "unmarked-retries": {
    covers:
      "Workloads that repeat a call without marking it as a resend do not run with few idempotency keys.",
    page: "reference/http.md",
    sentence: "Without this header, such a retry is applied again.",
  },
} as const satisfies Record<string, Excuse>;

export type ExcuseName = keyof typeof excuses;
