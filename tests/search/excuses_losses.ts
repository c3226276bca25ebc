/** The excuses about losses. */
import type { Excuse } from "./excusing.ts";

export const ofLosses = {
  "one-loss-at-a-time": {
    covers:
      "No node loses data while another has yet to vote again after its own loss, except under `write-loss`.",
    page: "reference/guarantees.md",
    sentence: "One node at a time may lose or corrupt durable data, until it votes again.",
  },
  "last-copy-of-a-tail": {
    covers:
      "No journal loses its tail while a quorum could continue without those entries, except under `write-loss`.",
    page: "reference/guarantees.md",
    sentence:
      "An acknowledged write is lost if the group continues while no node that still has it is reachable.",
  },
  "unsynced-write": {
    covers: "A write may be missing if the power failed after it began, and before a quorum had synced it.",
    page: "reference/guarantees.md",
    sentence: "A process crash loses nothing, but a machine that loses power loses its newest writes",
  },
  "only-lost-copies": {
    covers:
      "After a recovery, a write from before the loss may be missing if its group lost its quorum, or if it has moved from or to such a group.",
    page: "operating/manual-recovery.md",
    sentence: "Acknowledged writes that only the lost nodes stored are lost, and nothing can list them.",
  },
  "lost-nodes-acknowledge": {
    covers: "If lost nodes are to return, the keys that are written once go only through survivors.",
    page: "operating/manual-recovery.md",
    sentence:
      "A lost node that returns can serve its old data, and **acknowledge writes that will be lost**.",
  },
  "early-recovery": {
    covers: "A recovery may be refused for 7 s after a node has started or a partition has ended.",
    page: "operating/manual-recovery.md",
    sentence:
      "The command refuses while a node is neither reachable nor named in `--lose`, and while a missing node is still connected to a survivor.",
  },
  "repair-after-unsynced-move": {
    covers:
      "If the power has failed before a move was synced, an operator repairs the cluster before the final reads.",
    finding: "async-move-loses-old-keys",
  },
  "struck-data": {
    covers:
      "From a loss on, responses about a key, log or move of a struck group are not compared with others. Synced writes still are.",
    page: "reference/lost-history.md",
    sentence: "can leave clients that have seen writes which no longer exist.",
  },
  "struck-workload": {
    covers:
      "From a loss on, a workload that relates all its data is not judged if some of that is in a struck group (work/footprints.ts).",
    page: "reference/lost-history.md",
    sentence: "can leave clients that have seen writes which no longer exist.",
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
    covers: "`compacted` for keys and messages of a group that a loss has reached.",
    page: "reference/lost-history.md",
    sentence: "The affected groups record the loss, and a reader that reaches across it gets `compacted`.",
  },
  "history-below-level-3": {
    covers: "`compacted` for a position from before all nodes had command level 3.",
    page: "design/services.md",
    sentence: "or if the move began below command level 3, which recorded no source.",
  },
  "bounded-history": {
    covers: "`compacted` under a small bound, unless the changes are known to fill at most half of it.",
    page: "building/history.md",
    sentence: "Beyond the history, the error is `compacted`.",
  },
  "purged-history": {
    covers: "`compacted` for purged keys, before the purge.",
    page: "building/history.md",
    sentence:
      "Reads, watches and reverts from before the purge fail with `compacted` immediately, if their range includes one of the keys.",
  },
  "erased-history": {
    covers: "`compacted` for keys that have moved since the position, if the plan erases early.",
    page: "design/store.md",
    sentence: "fails once one of them has evicted or [erased](#erasure) its part.",
  },
  "history-of-removed-group": {
    covers: "`compacted` for keys that have moved since the position, and have been in a removed group.",
    page: "reference/limits.md",
    sentence: "A watch that resumes across a move gets `compacted` if the old group has been removed",
  },
  "history-on-full-disk": {
    covers:
      "`compacted` in the groups of a node, for positions up to 4 s after its disk last refused a write.",
    page: "building/history.md",
    sentence: "Keys take precedence over history, whatever the settings.",
  },
  "damaged-history": {
    covers: "`compacted` in the groups of a node, after a bit has flipped on its disk.",
    page: "reference/http.md",
    sentence: "is shorter than its settings ask for, `by` memory, disk or damage",
  },
  "before-first-write": {
    covers: "A revert to a position before a group's first write is refused.",
    page: "reference/behaviour.md",
    sentence: "History begins with a group's first write",
  },
  "bounded-messages": {
    covers:
      "`compacted` for a listener that has missed a message, under a small bound or after a full disk in its groups.",
    page: "building/multicast.md",
    sentence: "It throws `compacted` if a later message is no longer retained",
  },
  "unknown-messages": {
    covers: "`compacted` for a listener after damage in its groups, or at a position below command level 4.",
    page: "design/services.md",
    sentence: "all messages up to that checkpoint count as evicted.",
  },
  "evicted-idempotency-keys": {
    covers: "A client does not retry once its idempotency key may have been evicted.",
    page: "reference/limits.md",
    sentence: "a retry is applied again",
  },
  "erasure-without-majority": {
    covers: "Disks are not searched for erased values while most replicas of a group stay broken.",
    page: "design/store.md",
    sentence: "It takes longer while one of the node's groups lacks a majority of its replicas",
  },
  "unconfirmed-time": {
    covers:
      "While a node stays broken, an expiry time may be off by the error of a clock whose node cannot confirm the time.",
    page: "operating/clocks.md",
    sentence: "is *confirmed* once the clocks of two regions agree on it.",
  },
  "whole-unvoted-commands": {
    covers:
      "Where values are stored is not checked in a run with the multi-group commands of 0.1.1, which give every group the whole command.",
    page: "reference/protocol.md",
    sentence: "0.1.0 and 0.1.1 proposed multi-group commands on which the groups do not vote.",
  },
} as const satisfies Record<string, Excuse>;
