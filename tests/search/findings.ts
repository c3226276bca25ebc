/**
 * The open findings: failures that the search has found, and that are not fixed. No simulator imports this file, so editing it
 * draws no new seeds. CONTRIBUTING.md says when an entry may be added or removed.
 */
import type { Finding } from "./finding.ts";

export const findings: readonly Finding[] = [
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
    name: "async-move-hangs",
    summary:
      "Under `async`, a power failure can roll back steps of a move in its source, its target or the configuration. The move then does not end, and nodes may keep different configurations.",
    harm: "lasting",
    oracle: "changes",
    message:
      /^still waiting for .*n\d+, where [^;]* (are moving to group|have moved; the old copies|stay in group) .*, or one that it follows, was not synced when the power failed$/,
    counted: ["features: async", "losses: unsynced moves"],
    seen: {
      commit: "2b3f82a4",
      target: {
        simulator: "world",
        only: [
          "one-region",
          "write-loss",
          "key-moves",
          "write-once",
        ],
      },
      seed: 19,
      message:
        'still waiting for n1, where all keys from "a-" before "b" have moved; the old copies are being deleted; n2, where all keys from "a-" before "b" have moved; the old copies are being deleted; n3, where all keys from "a-" before "b" have moved; the old copies are being deleted; move 7, or one that it follows, was not synced when the power failed',
      plan: [
        "features: one-region,write-once,async,key-moves,write-loss",
        "450.0 slow-disk target=1 byMs=1800 lastsMs=1350",
        "450.0 slow-disk target=2 byMs=1800 lastsMs=1350",
        "450.0 slow-disk target=3 byMs=1800 lastsMs=1350",
        '450.0 order {"kind":"move-keys","from":"z-once-","to":"z-once.","group":"g2"}',
        '1216.3 order {"kind":"move-keys","from":"e","to":"h","group":"g1"}',
        '1368.0 order {"kind":"move-keys","from":"z-","to":null,"group":"g1"}',
        '1615.2 order {"kind":"move-keys","from":"a-","to":"b","group":"g2"}',
        '1781.0 order {"kind":"move-keys","from":"a-","to":"b","group":"g2"}',
        "1800.0 black-out downMs=[78.13251958112232,77.87949144723825,37.84798262757249]",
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
  {
    name: "dead-node-cannot-be-removed",
    summary:
      "A cluster runs from its file, one node dies, and the others restart. Every change is then refused, because the first one requires that the process has heard from all nodes (config_store.ts).",
    harm: "lasting",
    oracle: "orders",
    message:
      /^no node accepts .* without the broken minority: Cannot change the cluster yet: .* cannot be reached, or must be upgraded first/,
    counted: ["permanent faults: of any kind"],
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
    name: "unvoted-command-blocks-recovery",
    summary:
      "A give-up never ends while a replica waits for a multi-group command of 0.1.1 whose outcome only the lost nodes could tell (docs/reference/protocol.md#commands-in-old-journals).",
    harm: "lasting",
    oracle: "recovery",
    message: /^still waiting for the recovery; a replica waits for the outcome of an unvoted command$/,
    counted: ["features: legacy-commit", "marks: give-up: an empty group replaces the lost one"],
    seen: {
      commit: "2b3f82a4",
      target: {
        simulator: "world",
        only: [
          "legacy-commit",
          "region-loss",
        ],
        seconds: 0,
      },
      seed: 3,
      message: "still waiting for the recovery; a replica waits for the outcome of an unvoted command",
      plan: [
        "features: regions,transfers,legacy-commit,region-loss",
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
  {
    name: "async-move-spoils-backup",
    summary:
      "After a power failure has interrupted a move under `async`, a backup succeeds, but has another number of keys than it declares, and cannot be read. The cause is probably that of async-move-loses-old-keys.",
    harm: "wrong answer",
    oracle: "exception",
    message: /^Cannot read the backup: it has \d+ of \d+ keys and (\d+) of \1 logs/,
    counted: ["features: async", "losses: unsynced moves"],
    seen: {
      commit: "2b3f82a4",
      target: { simulator: "world", with: ["write-loss", "key-moves"] },
      seed: 7,
      message: "Cannot read the backup: it has 73 of 44 keys and 5 of 5 logs; use another backup",
      plan: [
        "features: one-region,registers,pipelines,logs,write-once,watches,transfers,counts,backups,queues,expiry,durations,tokens,async,join,key-moves,votes,slow-syncs,at-mark,slow-path,write-loss,shuttles",
        '17.8 order {"kind":"shuttle","from":"a-","to":"a.","groups":["g2","g1"]}',
        '99.3 order {"kind":"shuttle","from":"z-","to":"z.","groups":["g2","g1"]}',
        "190.4 slow-replica target=0 choice=1 lastsMs=1268.78",
        '1948.4 order {"kind":"move-keys","from":"z-","to":null,"group":"g1"}',
        "1950.0 slow-disk target=1 byMs=1800 lastsMs=1350",
        "1950.0 slow-disk target=2 byMs=1800 lastsMs=1350",
        "1950.0 slow-disk target=3 byMs=1800 lastsMs=1350",
        '2884.9 order {"kind":"move-keys","from":"d","to":"e","group":"g2"}',
        "3382.4 black-out downMs=[0.8706944965901361,379.6142572121376,1.3150269968233304,1281.400687359983]",
      ],
    },
  },
  {
    name: "async-move-leaves-hidden-keys",
    summary:
      "After a power failure has interrupted a move under `async`, groups store keys that no scan finds, even after a repair. The cause is probably that of async-move-loses-old-keys.",
    harm: "lasting",
    oracle: "moves",
    message: /^the groups store \d+ entries, but a scan finds \d+$/,
    counted: ["features: async", "losses: unsynced moves"],
    seen: {
      commit: "2b3f82a4",
      target: { simulator: "world", with: ["write-loss", "key-moves"] },
      seed: 15,
      message: "the groups store 73 entries, but a scan finds 71",
      plan: [
        "features: groups,registers,pipelines,watches,sequences,remote,batching,async,real-cipher,tight-limits,state-checks,few-idempotency-keys,join,key-moves,votes,skew,at-mark,crash,cut,handover,fast-restarts,write-loss",
        '158.9 order {"kind":"move-keys","from":"z-","to":null,"group":"g2"}',
        '345.5 order {"kind":"move-keys","from":"a-","to":"b","group":"g2"}',
        "450.0 slow-disk target=3 byMs=1800 lastsMs=1350",
        "450.0 slow-disk target=2 byMs=1800 lastsMs=1350",
        "450.0 slow-disk target=1 byMs=1800 lastsMs=1350",
        '450.0 order {"kind":"move-keys","from":"a-once-","to":"a-once.","group":"g2"}',
        '450.0 order {"kind":"move-keys","from":"z-once-","to":"z-once.","group":"g2"}',
        '609.6 order {"kind":"move-keys","from":"z-","to":null,"group":"g3"}',
        '647.7 order {"kind":"votes","group":"g3","candidates":["n1","n4","n3","n2"],"count":3,"shape":"ring"}',
        '764.7 order {"kind":"move-keys","from":"t","to":"y","group":"g1"}',
        '1056.5 order {"kind":"votes","group":"g3","candidates":["n2","n4","n1","n3"],"count":4,"shape":"ring"}',
        '1086.5 order {"kind":"move-keys","from":"z-","to":null,"group":"g1"}',
        '1293.2 order {"kind":"move-keys","from":"z-","to":null,"group":"g3"}',
        '1544.9 order {"kind":"move-keys","from":"m","to":"o","group":"g2"}',
        "1800.0 black-out downMs=[92.21095065469854,65.33968919189647,31.46459079347551,53.512269601924345]",
        '1873.1 crash how="kill" target=3 downMs=111.45',
        "2465.5 outage target=4 downMs=5 lastsMs=794.54",
        '2966.6 order {"kind":"votes","group":"g1","candidates":["n2","n4","n1","n3"],"count":3,"shape":"star"}',
      ],
    },
  },
];
