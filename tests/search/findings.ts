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
  evidence: {
    kind: "seed",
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
  },
}, {
  name: "check-awaits-former-replica",
  summary:
    "After an `async` loss, a node that has rolled back withholds its other replicas until a state check ends. With an old configuration, it asks a node that has dropped its replica. That one never responds, and the round is not judged again when the members change. The replica is withheld for the full 10 s, and then served before the check has ended. The rest of the run passes.",
  harm: "transient",
  evidence: {
    kind: "seed",
    message:
      /joining for the call.*disturbed: nothing.*is being compared with the others, because this node rolled back/,
    counted: ["features: async", "features: write-loss", "features: replicas"],
    oracle: "errors",
    seen: {
      commit: "173e1be0",
      target: { simulator: "world" },
      seed: 653223208,
      message:
        "nothing explains joining for the call of last visitor of n1 at n1 from 11595 to 11596 ms (disturbed: nothing): Cannot serve this here: replica g2 is being compared with the others, because this node rolled back decisions of another group. Use another node",
      plan: [
        "features: groups,registers,pipelines,watches,transfers,counts,tokens,crowd,large-values,async,small-files,scrubs,few-idempotency-keys,key-moves,cancels,group-removal,replicas,bootstrap,stream-resets,at-mark,slow-path,lost-replies,lagging-node,write-loss",
        "525.0 slow-disk target=2 byMs=2100 lastsMs=1575",
        "525.0 slow-disk target=3 byMs=2100 lastsMs=1575",
        "525.0 slow-disk target=4 byMs=2100 lastsMs=1575",
        '525.0 order {"kind":"move-keys","from":"a-once-","to":"a-once.","group":"spare"}',
        "2275.8 outage target=1 downMs=5 lastsMs=1834.1",
        "fails: nothing explains joining for the call of last visitor of n1 at n1 from 8532 to 8533 ms (disturbed: nothing): Cannot serve this here: replica g2 is being compared with the others, because this node rolled back decisions of another group. Use another node",
      ],
    },
  },
}, {
  name: "backup-trusts-isolated-replica",
  summary:
    "A backup reads a group from another node, which is then cut off while it waits for the backup's position. That node reports that the group has no quorum, and its reply arrives when the cut ends. The backup fails with this retryable error, and does not try another replica, although the group had a quorum throughout.",
  harm: "transient",
  evidence: {
    kind: "seed",
    // All disturbances are links of one node, which is not the caller's.
    message:
      /no-quorum for the call of saver \d+ at (n\d+) .*\(disturbed:(?=[^)]*\b(?!\1\b)(n\d+)\b[^)]*\b\2\b)(?: \2-n\d+| n\d+-\2)+\): Cannot make a (?:whole )?backup: group "[^"]+" has no quorum/,
    counted: ["features: backups", "faults: cut"],
    oracle: "errors",
    seen: {
      commit: "6cd6c882",
      target: { simulator: "world" },
      seed: 775307106,
      message:
        'nothing explains no-quorum for the call of saver 5 at n6 from 3837 to 6565 ms (disturbed: n1-n3 n2-n3 n3-n4 n3-n5 n3-n6): Cannot make a backup: group "g1" has no quorum',
      plan: [
        "features: deployed-hosts,registers,pipelines,logs,routed,watches,backups,queues,remote,fail-over,tokens,default-timers,small-files,short-history,few-idempotency-keys,key-moves,log-moves,shards,repairs,at-step",
        '0.0 at-step step="placement drop" skips=0 afterMs=315.35 victim="replica" until={"step":"repair copy","skips":0,"afterMs":0}: cut shape="isolated" target=marked lastsMs=7000 breaks=false',
        'fails: nothing explains no-quorum for the call of saver 5 at n6 from 3822 to 6552 ms (disturbed: n1-n3 n2-n3 n3-n4 n3-n5 n3-n6): Cannot make a backup: group "g1" has no quorum',
      ],
    },
  },
}, {
  name: "retry-trusts-lagging-log-replica",
  summary:
    "A transaction that appends to two logs is retried with its idempotency key, at a node whose replica has yet to learn that one log had moved before the first attempt. The former group has no record of the key. `checked` in relocation.ts asks only the local replica, so the second attempt goes there too. The call fails with `key-reused` and the outcome `unknown`, although both groups have their results. Nothing is applied twice. The plan is not shrunk.",
  harm: "transient",
  evidence: {
    kind: "seed",
    message:
      /Cannot commit a transaction: its idempotency key has been used before, and not all groups remember the outcome/,
    counted: ["features: bank", "orders: move-logs", "faults: slow-replica"],
    oracle: "bank",
    seen: {
      commit: "bfc1cea9",
      target: { simulator: "world" },
      seed: 345779481,
      message:
        'customer 2: Cannot finish the call to "a/bank", "z/bank": Cannot commit a transaction: its idempotency key has been used before, and not all groups remember the outcome; the write may have been applied, wholly or in part, or may still be, so repeat it only if it is idempotent. The command may be applied',
      plan: [
        "features: sparse,registers,pipelines,logs,write-once,watches,transfers,bank,counts,sequences,backups,log-deletions,etcd,tenants,tokens,frequent-checkpoints,short-logs,short-history,leases,key-moves,log-moves,cancels,group-removal,far-skew,drift,at-mark,crash,cut,cut-tail,silences,confined,shuttles",
      ],
    },
  },
}];
