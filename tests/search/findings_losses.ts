/** The open findings about losses. */
import type { Finding } from "./finding.ts";

export const ofLosses: readonly Finding[] = [
  {
    name: "async-move-loses-old-keys",
    summary:
      "Under `async`, a move deletes the source's copies before the target has synced its own. A power failure then loses keys of any age, or leaves them unreadable until a repair.",
    harm: "lost data",
    oracle: "synced",
    message: /; its move from group \d+ to \d+ was not synced when the power failed$/,
    counted: ["features: async", "losses: unsynced moves"],
    seen: {
      commit: "03b49d31",
      target: {
        simulator: "world",
        only: [
          "regions",
          "write-loss",
          "key-moves",
          "write-once",
        ],
      },
      seed: 2,
      message:
        'writer of a-once- misses "a-once-1", which a quorum had synced at 506 ms, after a power failure at 2300 ms; its move from group 1 to 2 was not synced when the power failed',
      plan: [
        "features: regions,write-once,async,key-moves,write-loss",
        "450.0 slow-disk target=2 byMs=1800 lastsMs=1350",
        '450.0 order {"kind":"move-keys","from":"a-once-","to":"a-once.","group":"g2"}',
        "1800.0 black-out downMs=[47.080287917051464,47.5367250747513,80.4061588877812]",
      ],
    },
  },

  {
    name: "removed-node-serves-over-udp",
    summary:
      "Only an HTTP/2 link tells a node that a recovery has removed it. With `udp` alone, one that returns keeps serving its old data.",
    harm: "wrong answer",
    oracle: "recovery",
    message: /^n\d+ was named as lost, and serves \S+; its links are udp$/,
    counted: ["features: quorum-loss"],
    seen: {
      commit: "03b49d31",
      target: {
        simulator: "world",
        only: [
          "quorum-loss",
          "write-once",
        ],
        link: "udp",
      },
      seed: 204,
      message: "n4 was named as lost, and serves g1; its links are udp",
      plan: [
        "features: quorum-loss,write-once",
      ],
    },
  },

  {
    name: "needless-compacted-for-listener",
    summary:
      "A replica knows only its last eviction. So a listener at a trimmed position gets `compacted`, although the journal has all its messages.",
    harm: "transient",
    oracle: "retention",
    message:
      /missed nothing from \w+ to \w+; a replica has evicted a later message, which the journal still has$/,
    counted: ["features: messages"],
    seen: {
      commit: "03b49d31",
      target: {
        simulator: "world",
        only: [
          "groups",
          "messages",
          "pipelines",
          "short-history",
          "short-logs",
          "frequent-checkpoints",
          "crash",
        ],
      },
      seed: 52,
      message:
        "n3's other listener got `compacted`, and missed nothing from 00246139e2fd08000100 to 00246139f6137b0003ff; a replica has evicted a later message, which the journal still has",
      plan: [
        "features: groups,pipelines,messages,frequent-checkpoints,short-logs,short-history,crash",
        '32.0 crash how="stop" target=4 downMs=526.67',
        '91.7 crash how="stop" target=0 downMs=1.76',
        '237.9 crash how="kill" target=0 downMs=9.59',
        '384.5 crash how="power" target=0 downMs=173.23',
        '679.7 crash how="stop" target=0 downMs=23.89',
        '766.5 crash how="power" target=0 downMs=73.38',
        '899.1 crash how="power" target=3 downMs=1393.9',
        '1360.8 crash how="kill" target=0 downMs=19.09',
      ],
    },
  },

  {
    name: "async-move-hangs",
    summary:
      "Under `async`, a power failure can roll back steps of a move in its source, its target or the configuration. The move then does not end, and nodes may keep different configurations.",
    harm: "lasting",
    oracle: "changes",
    message:
      /^still waiting for .*n\d+, where [^;]* (are moving to group|have moved; the old copies|stay in group) /,
    counted: ["features: async", "losses: unsynced moves"],
    seen: {
      commit: "e9e592c0",
      target: {
        simulator: "world",
        only: [
          "one-region",
          "write-loss",
          "key-moves",
          "write-once",
        ],
      },
      seed: 9,
      message:
        'still waiting for n1, where all keys from "z-" are moving to group g2; n2, where all keys from "z-" are moving to group g2; n3, where all keys from "z-" are moving to group g2',
      plan: [
        "features: one-region,write-once,async,key-moves,write-loss",
        '190.6 order {"kind":"move-keys","from":"m","to":"o","group":"g2"}',
        "450.0 slow-disk target=1 byMs=1800 lastsMs=1350",
        '699.4 order {"kind":"move-keys","from":"b","to":"u","group":"g2"}',
        '858.4 order {"kind":"move-keys","from":"m","to":"o","group":"g1"}',
        '1741.7 order {"kind":"move-keys","from":"z-","to":null,"group":"g2"}',
        "1800.0 black-out downMs=[22.34804701525718,91.88762335688807,40.13432904961519]",
      ],
    },
  },

  {
    name: "group-begins-with-one-vote",
    summary:
      "Global data that is added while one of three regions is away begins with one acceptor, so it does not survive the loss of one disk.",
    harm: "lasting",
    oracle: "redundancy",
    message: /^the added group global has begun with one vote, /,
    counted: [],
    seen: {
      commit: "e9e592c0",
      target: {
        simulator: "world",
        only: [
          "regions",
          "young-groups",
          "write-once",
        ],
      },
      seed: 4,
      message: "the added group global has begun with one vote, and loses it with the data of n1",
      plan: [
        "features: regions,write-once,young-groups,wipe",
        "635.7 wipe target=3 downMs=4016.47",
        '1800.0 order {"kind":"add-global","prefix":"north/young/"}',
        "1802.5 wipe target=3 downMs=5",
        "2866.3 wipe target=0 downMs=11.28",
      ],
    },
  },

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
];
