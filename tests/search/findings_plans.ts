/** The open findings about plans. */
import type { Finding } from "./finding.ts";

export const ofPlans: readonly Finding[] = [
  {
    name: "dead-node-cannot-be-removed",
    summary:
      "A cluster runs from its file, one node dies, and the others restart. Every change is then refused, because the first one requires that the process has heard from all nodes (config_store.ts).",
    harm: "lasting",
    oracle: "orders",
    message:
      /^no node accepts .* without the broken minority: Cannot change the cluster yet: .* cannot be reached, or must be upgraded first/,
    counted: [],
    seen: {
      commit: "0b254654",
      target: { simulator: "world", only: ["rolling-restart"] },
      seed: 2,
      message:
        "no node accepts n1 is removed without the broken minority: Cannot change the cluster yet: n1 cannot be reached, or must be upgraded first; nothing was changed",
      plan: [
        "features: one-region,registers,dead-node,rolling-restart",
        '1600.0 crash how="kill" target=2 downMs=20',
        '2000.0 crash how="kill" target=3 downMs=20',
      ],
    },
  },

  {
    name: "group-removal-waits-for-dead-node",
    summary:
      "An empty group is not removed while any member is down, because every node must acknowledge the removal (reconciler.ts).",
    harm: "lasting",
    oracle: "changes",
    message: /^the removal of the empty group \S+ waits only for the broken minority$/,
    counted: [],
    seen: {
      commit: "0b254654",
      target: { simulator: "world", only: ["dead-node", "group-removal"] },
      seed: 1,
      message: "the removal of the empty group spare waits only for the broken minority",
      plan: [
        "features: one-region,registers,group-removal,dead-node",
        '230.0 order {"kind":"move-keys","from":"n","to":"o","group":"spare"}',
        '841.1 order {"kind":"retire","group":"spare"}',
        '1146.1 order {"kind":"retire","group":"spare"}',
      ],
    },
  },

  {
    name: "repair-gives-one-host-a-quorum",
    summary:
      "While one of three hosts is away, a repair moves its votes to a host that has one already. They move back only some time after its return, so the failure of the next host stops the group.",
    harm: "transient",
    oracle: "hosts",
    message:
      /^an automatic change lets host \S+ stop .*, to replace a failed voter, with 0 healthy candidates on other hosts$/,
    counted: ["features: shards"],
    seen: {
      commit: "0b254654",
      target: { simulator: "world", only: ["deployed-hosts", "host-outages"] },
      seed: 2,
      message:
        "an automatic change lets host h1 stop g1: version 11 moves its votes from [1,2,3] to [2,3,5], to replace a failed voter, with 0 healthy candidates on other hosts",
      plan: [
        "features: deployed-hosts,routed,shards,host-outages",
        '1589.8 crash how="power" target=1 downMs=5516.42',
        '1589.8 crash how="power" target=4 downMs=5516.42',
      ],
    },
  },

  {
    name: "new-shard-on-dead-nodes",
    summary:
      "A shard that is given to nodes which have just failed never has a quorum. A repair needs that quorum, and nothing replaces the empty shard.",
    harm: "lasting",
    oracle: "shards",
    message: /^the region does not settle: the new shard \S+ was given to nodes that had just failed/,
    counted: ["features: permanent-fault"],
    seen: {
      commit: "0b254654",
      target: { simulator: "world", only: ["hosts", "lost-members"], seconds: 1 },
      seed: 2,
      message:
        "the region does not settle: the new shard g1.2 was given to nodes that had just failed: g1 votes at 2,3,4 and is at 2,3,4; g1.2 votes at 4,5,6 and is at 4",
      plan: ["features: hosts,routed,shards,lost-members,permanent-fault"],
    },
  },

  {
    name: "unvoted-command-blocks-recovery",
    summary:
      "A give-up never ends in a run with the multi-group commands of 0.1.1. This fits an undecided one whose outcome only the lost nodes could tell (docs/reference/protocol.md#commands-in-old-journals).",
    harm: "lasting",
    oracle: "recovery",
    message: /^still waiting for the recovery$/,
    counted: ["features: legacy-commit", "marks: give-up: an empty group replaces the lost one"],
    seen: {
      commit: "0b254654",
      target: { simulator: "world", only: ["legacy-commit", "region-loss"], seconds: 0 },
      seed: 24,
      message: "still waiting for the recovery",
      plan: ["features: regions,transfers,legacy-commit,region-loss"],
    },
  },

  {
    name: "votes-move-before-hosts-are-known",
    summary:
      "Nodes announce their hosts one by one, and each announcement places votes as if the remaining nodes were alone on theirs. One host can so get a quorum, until its nodes have announced it.",
    harm: "transient",
    oracle: "hosts",
    message: /^an automatic change lets host \S+ stop .*, before \S+ has announced its host$/,
    counted: ["features: shards"],
    seen: {
      commit: "587f237c",
      target: { simulator: "world", only: ["hosts", "lost-members"], seconds: 1 },
      seed: 11,
      message:
        "an automatic change lets host h1 stop +cluster: version 6 moves its votes from [1,2,3,5,6] to [1,2,5], before n2 has announced its host",
      plan: ["features: hosts,routed,shards,lost-members,permanent-fault"],
    },
  },
];
