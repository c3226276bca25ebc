/**
 * The open findings: failures that the search has found, and that are not fixed. No simulator imports this file, so editing it
 * draws no new seeds. CONTRIBUTING.md says when an entry may be added or removed.
 */
import type { Finding } from "./finding.ts";

export const findings: readonly Finding[] = [{
  name: "slow-read-lock",
  summary:
    "Without any fault, a linearizable scan of two groups waits more than a second for its read lock, and times out. Many clients run conflicting transactions on its range, and the lock probably queues behind them. The rest of the run passes.",
  harm: "transient",
  message: /timeout for the abandoned call.*disturbed: nothing.*Cannot scan: the keys are being written/,
  counted: ["features: crowd", "features: ranges", "features: spanning"],
  oracle: "errors",
  seen: {
    commit: "8b85ed8d",
    target: {
      simulator: "world",
    },
    seed: 967756097,
    message:
      'nothing explains timeout for the abandoned call of ranger 7 at n2 from 269 to 1525 ms (disturbed: nothing): Cannot scan: the keys are being written, and the call ended before all groups involved had responded; try again, or read a snapshot with consistency "session"',
    plan: [
      "features: spanning,pipelines,logs,lists,ranges,queues,crowd,range-layers,lagging-node,confined",
      'fails: nothing explains timeout for the abandoned call of ranger 7 at n2 from 269 to 1525 ms (disturbed: nothing): Cannot scan: the keys are being written, and the call ended before all groups involved had responded; try again, or read a snapshot with consistency "session"',
    ],
  },
}];
