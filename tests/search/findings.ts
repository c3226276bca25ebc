/**
 * The open findings: failures that the search has found, and that are not fixed. No simulator imports this file, so editing it
 * draws no new seeds. CONTRIBUTING.md says when an entry may be added or removed.
 */
import type { Finding } from "./finding.ts";

export const findings: readonly Finding[] = [
  {
    name: "dry-run-delays-erasure",
    summary:
      "A revert that fails or meets a move, even a dry run, can keep its hold on the history for ten minutes. Erasures wait for it.",
    harm: "lasting",
    oracle: "erasure",
    message: /"waitsFor":"history".*; a dry run of a revert still holds its history$/,
    counted: ["features: history"],
    seen: {
      commit: "e9e592c0",
      target: {
        simulator: "world",
        only: [
          "regions",
          "history",
          "placements",
          "key-moves",
          "crash",
          "slow-path",
        ],
      },
      seed: 17,
      message:
        'n3 has <home 0> of y-home2/0, which has moved to g1, in checkpoint-g3-0024613a0b8ecc0002ff; its erasure: {"forMs":12273.09347365822,"waitsFor":"history"}; a dry run of a revert still holds its history',
      plan: [
        "features: regions,history,key-moves,crash,slow-path,placements",
        '1.8 order {"kind":"move-keys","from":"m","to":"o","group":"g2"}',
        "29.9 slow-path from=3 to=1 byMs=100 lastsMs=26.04",
        '113.6 order {"kind":"move-keys","from":"a-","to":"b","group":"g2"}',
        '242.4 order {"kind":"move-keys","from":"a-","to":"b","group":"g3"}',
        '351.2 order {"kind":"move-keys","from":"a-","to":"b","group":"g3"}',
        "616.4 slow-path from=3 to=1 byMs=400 lastsMs=386.35",
        '859.3 crash how="power" target=0 downMs=725.47',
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
