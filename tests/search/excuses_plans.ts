/** The excuses about plans. */
import type { Excuse } from "./excusing.ts";

const quorum = {
  page: "reference/guarantees.md",
  sentence: "A group is available while a quorum of its acceptors can communicate.",
} as const;
const oneLoss = {
  page: "reference/guarantees.md",
  sentence: "One node at a time may lose or corrupt durable data, until it votes again.",
} as const;

export const ofPlans = {
  "last-quorum": {
    covers:
      "A node does not stay broken if a group needs it for a quorum, and no policy leaves a group to one node that may fail for good or lose data.",
    ...quorum,
  },
  "second-absence": {
    covers: "No node stays broken in a plan that also takes a region away, or removes a healthy node.",
    ...quorum,
  },
  "not-voting-yet": {
    covers:
      "No node fails for good while another, which is new or has lost data, needs all acceptors to gain its vote.",
    ...oneLoss,
  },
  "departure-during-loss": {
    covers: "No node leaves in a plan whose nodes lose data, since the two together can cost a quorum.",
    ...oneLoss,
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
  "founder-with-old-file": {
    covers:
      "The first node of a grown cluster, whose file lists only itself, loses all its data only in `region-loss`.",
    page: "operating/manual-recovery.md",
    sentence: "List all nodes in the empty nodes' file.",
  },
  "role-of-broken-node": {
    covers:
      "A group's change of roles stays pending if it needs a broken node that the operator does not remove.",
    page: "operating/cluster-changes.md",
    sentence: "The change takes effect when all of them have caught up.",
  },
  "unstored-policy": {
    covers:
      "While a node is broken, a file's policy of shards takes effect only with the operator's first change.",
    page: "operating/cluster-changes.md",
    sentence:
      "As soon as all nodes are up, a cluster whose file has `shards` or `replaceAfter` stores its configuration",
  },
  "unheard-acceptor": {
    covers:
      "A node may refuse a change because it does not hear a peer that the change needs, until 15 s after healing.",
    page: "operating/cluster-changes.md",
    sentence: "a new group whose name is taken, or whose acceptors are not all reachable",
  },
  "catalog-in-lost-region": {
    covers:
      "If the catalog has no quorum without the first region, the others need only use an existing log.",
    page: "operating/cluster-changes.md",
    sentence: "Without its quorum, keys and existing logs can still be read and written.",
  },
  "unvoted-command-in-outage": {
    covers: "The check of independence does not run while nodes propose the multi-group commands of 0.1.1.",
    page: "reference/protocol.md",
    sentence:
      "The whole group blocks until [all groups have kept the timestamp](../../core/group/unvoted/tracker.ts)",
  },
  "many-wrong-clocks": {
    covers: "Durations are not measured in plans that can make the clocks of several regions wrong.",
    page: "reference/guarantees.md",
    sentence: "Durations [tolerate wrong clocks](../operating/clocks.md) in one node or region.",
  },
  "uncounted-idempotency-keys": {
    covers:
      "Workloads that use idempotency keys without counting them do not run with a small limit of those.",
    page: "reference/limits.md",
    sentence: "a retry is applied again",
  },
} as const satisfies Record<string, Excuse>;
