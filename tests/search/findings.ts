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
];
