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
];
