/**
 * Every exception of the simulators: an outcome that an oracle accepts, a check that it skips, or a fault that is not
 * injected. See docs/design/testing.md#excuses.
 */
import type { Excuse } from "./excusing.ts";
import { ofLosses } from "./excuses_losses.ts";
import { ofPlans } from "./excuses_plans.ts";

export const excuses = {
  // Failed calls: tests/world/check/errors.ts.
  "no-quorum": {
    covers: "`no-quorum`, once a quorum has been disturbed for 1 s, as the next entry defines it.",
    page: "reference/limits.md",
    sentence: "Quorum unreachable | 1.6 s | requests for the group fail with `no-quorum`.",
  },
  "quorum-disturbed": {
    covers:
      "A delay of a call whose node lacks an undisturbed quorum of one of its groups. A fault disturbs for 3 s after its end, plus its duration up to 6 s. An operator's command counts as a call at every node.",
    page: "reference/guarantees.md",
    sentence: "A group is available while a quorum of its acceptors can communicate.",
  },
  "fail-over": {
    covers:
      "A delay, but not `no-quorum`, while a member of the call's groups is slow or catching up, and for 3 s after one falls silent.",
    page: "reference/guarantees.md",
    sentence: "A call can time out while a member of its groups fails, is slow or catches up.",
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
    covers: "`disk-full` and `compacted`, for 4 s after a disk was full at the call's node or in its groups.",
    page: "reference/guarantees.md",
    sentence: "A full disk stops no node. Writes are rejected, and resume within 5 s once there is space",
  },
  "damaged-file": {
    covers:
      "A delay or `compacted`, once a bit has flipped at the call's node or in its groups. Damage stays until it is read.",
    page: "reference/guarantees.md",
    sentence: "One node at a time may lose or corrupt durable data, until it votes again.",
  },
  "change-in-progress": {
    covers: "A delay, for 4 s after a change that concerns the call's key or groups.",
    page: "design/placement.md",
    sentence: "Moved values are written again, and writers pause during the hand-over.",
  },
  "recovery-in-progress": {
    covers:
      "Any unavailability of a group that has lost writes, until its nodes and the configuration have settled.",
    page: "reference/guarantees.md",
    sentence: "A group is available while a quorum of its acceptors can communicate.",
  },
  "error-after-loss": {
    covers: "`compacted`, `not-found` and `past-tail`, after one of the call's groups may have lost writes.",
    page: "reference/lost-history.md",
    sentence: "The affected groups record the loss, and a reader that reaches across it gets `compacted`.",
  },
  "short-history": {
    covers: "`compacted` in a plan with a small history. The oracle of retention checks each such position.",
    page: "building/history.md",
    sentence: "Beyond the history, the error is `compacted`.",
  },
  "error-after-erasure": {
    covers:
      "`compacted` after an erasure or a group's removal. The oracle of retention checks each such position.",
    page: "reference/limits.md",
    sentence: "A watch that resumes across a move gets `compacted` if the old group has been removed",
  },
  "upgrade-in-progress": {
    covers: "The refusal of a newer feature, until 4 s after all nodes have its command level.",
    page: "operating/upgrading.md",
    sentence: "While one is missing, the cluster serves without the newer features.",
  },
  "unvoted-retry": {
    covers:
      "The refusal of a retry that not all groups remember, in plans with the multi-group commands of 0.1.1.",
    page: "operating/upgrading.md",
    sentence: "exchanges no data with a node of 0.1",
  },
  "bootstrap": {
    covers: "The refusal of a change in a cluster's first 4 s, if a node has yet to see another.",
    page: "operating/cluster-changes.md",
    sentence: "The first change needs all nodes up.",
  },
  "skipped-result": {
    covers: "A timeout in a plan whose logs are so short that a healthy replica may need a checkpoint.",
    page: "design/store.md",
    sentence: "checkpoint skips time out with the outcome `unknown`.",
  },
  "checkpoint-backlog": {
    covers: "The refusal that asks for a checkpoint, in a plan with a tiny journal.",
    page: "design/journal.md",
    sentence: "If they fall behind, or none can be taken, the node refuses new commands with `overloaded`",
  },
  "parking-full": {
    covers: "The refusal of another parked command, in a plan that allows few.",
    page: "reference/limits.md",
    sentence: "Parked multi-group commands per group, and as many behind them",
  },
  "abandoned-call": {
    covers:
      "`in-progress`, for 4 s after a caller has stopped waiting. That call itself may find its log deleted or replaced.",
    page: "reference/http.md",
    sentence: "A retry gets 409 `in-progress` while the same node is still processing the first request.",
  },

  // The simulator of the protocol cores.
  "diskless-crash": {
    covers:
      "A node without a disk does not crash while it may have the only copy of an entry or a checkpoint.",
    page: "reference/guarantees.md",
    sentence: "One node at a time may lose or corrupt durable data, until it votes again.",
  },
  "diskless-checkpoint": {
    covers:
      "A node without a disk gets its checkpoint back if peers have trimmed on its last report, and no other copy covers that.",
    page: "reference/guarantees.md",
    sentence: "One node at a time may lose or corrupt durable data, until it votes again.",
  },

  "fewer-than-all-acceptors": {
    covers:
      "No node stays broken in a plan whose nodes lose data, since those need all other acceptors to vote again.",
    page: "reference/guarantees.md",
    sentence: "One node at a time may lose or corrupt durable data, until it votes again.",
  },
  ...ofLosses,
  ...ofPlans,
} as const satisfies Record<string, Excuse>;

export type ExcuseName = keyof typeof excuses;
