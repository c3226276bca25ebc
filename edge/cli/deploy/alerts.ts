/** Prometheus alert rules for a deployed cluster. docs/operating/monitoring.md lists them. */

export interface Alert {
  readonly name: string;
  /** `critical`: requests fail or data is at risk. `warning`: that will happen unless an operator acts. */
  readonly severity: "critical" | "warning";
  readonly expr: string;
  /** How long the condition must hold. */
  readonly for: string;
  readonly summary: string;
  readonly action: string;
}

/** A path in the source of the release, since the project has no public URL for `runbook_url`. */
const runbook = "docs/operating/monitoring.md#when-an-alert-fires";

const node = "{{ $labels.instance }}";
const group = "{{ $labels.group }}";
const day = 86_400;

/**
 * Longer than Prometheus's default scrape interval, so that one sample pages nobody. Short enough that a restarted
 * Prometheus fires again before Alertmanager takes the alert for resolved.
 */
const outageFor = "90s";

/** `job` is the name of the scrape job. The rules select only its series, so that clusters can share a Prometheus. */
export function alertsOf(job: string): readonly Alert[] {
  const rule =
    (severity: Alert["severity"]) =>
    (name: string, expr: string, during: string, summary: string, action: string): Alert => ({
      name: `Carillon${name}`,
      severity,
      expr: expr.replace(
        /\b(up|carillon_\w+)\b(?:\{(.*?)\})?/g,
        (_, metric, labels) => `${metric}{job="${job}"${labels === undefined ? "" : `,${labels}`}}`,
      ),
      for: during,
      summary,
      action,
    });
  const [critical, warning] = [rule("critical"), rule("warning")];
  const undrained = "unless on (instance) carillon_drained == 1";
  const refused = "rate(carillon_admission_refused_total[2m])";
  const requests = "sum without (group, kind) (rate(carillon_request_duration_seconds_count[2m]))";
  const failures = `rate(carillon_failed_requests_total[2m]) + ${refused}`;
  const unmet = (kinds: string, seconds: number): string =>
    `max by (job, kind) (carillon_unmet_seconds{kind=~"${kinds}"}) > ${seconds}`;
  return [
    // `absent` also holds when service discovery has dropped the targets. The second term is for crash loops.
    critical(
      "ClusterDown",
      "absent(carillon_ready == 1) or absent(avg_over_time(up[3m]) >= 0.5)",
      outageFor,
      `No node of ${job} responds and is ready`,
      "Run carillon doctor. Start the machines; if they run, check their certificates and the metrics token. Only if all disks are lost, run carillon rollout restore.",
    ),
    // The average outlasts a quorum that returns for a moment.
    critical(
      "GroupUnavailable",
      "count by (job, group) ((carillon_group_unavailable == 1" +
        ` or avg_over_time(carillon_group_unavailable[3m]) > 0.5 and carillon_group_unavailable) ${undrained})`,
      outageFor,
      `Requests for group ${group} fail at {{ $value }} nodes, which reach no quorum of it`,
      "Run carillon doctor. Start or reconnect the machines. Only if a region's disks are lost, run carillon rollout restore --region NAME.",
    ),
    // It waits for longer than a short burst stays in the rates.
    critical(
      "RequestsFailing",
      `${failures} > 0 unless ${failures} <= 0.05 * (${requests} + ${refused})`,
      "3m",
      `Over 5 % of the requests at ${node} fail`,
      "Run carillon doctor.",
    ),
    critical(
      "WritesFailing",
      `carillon_unmet_goals{kind="writes-failing"} > 0 ${undrained}`,
      outageFor,
      `All writes at ${node} fail`,
      "Run carillon doctor, which names the cause.",
    ),
    critical(
      "OtherCluster",
      "carillon_other_cluster_peers > 0",
      outageFor,
      `${node} has met a node of another cluster, so one of them has lost its data`,
      "Delete nothing. Run carillon doctor, and check the volumes.",
    ),
    critical(
      "ClosedForRestore",
      "max by (job) (carillon_restoring) == 1",
      outageFor,
      `Data of ${job} is closed until its restore ends`,
      "If the restore was interrupted, repeat it. carillon doctor prints the command.",
    ),
    warning(
      "NodeDown",
      "up == 0",
      "2m",
      `${node} does not respond to Prometheus`,
      "Restart or replace the node. If it runs, check the metrics token and its certificate.",
    ),
    warning(
      "NotReady",
      `carillon_ready == 0 ${undrained}`,
      "2m",
      `${node} cannot serve requests`,
      "Run carillon doctor.",
    ),
    warning(
      "PeerUnreachable",
      "count by (job, peer) (carillon_link_suspected == 1)",
      "2m",
      "{{ $value }} nodes do not reach {{ $labels.peer }}",
      "Restart or replace the node, or repair the network. Another failure may cost a quorum.",
    ),
    warning(
      "ReplicaSick",
      unmet("replica-sick", 300),
      "1m",
      "A member of a group responds, but cannot do its work",
      "Run carillon doctor, which names the node and the cause.",
    ),
    warning(
      "RepairBlocked",
      unmet("repair-blocked", 600),
      "1m",
      "A failed member of a group cannot be replaced",
      "Run carillon doctor. Bring the node back, or add a machine.",
    ),
    warning(
      "VotesConcentrated",
      unmet("votes-concentrated", 3_600),
      "1m",
      "One host or zone has too many votes of a group",
      "Run carillon doctor before you stop any machine.",
    ),
    warning(
      "ChangeStuck",
      unmet("move-blocked|move-failing|shard-stuck|acceptors-no-quorum|group-beginning", 600),
      "1m",
      "A change of the cluster cannot continue ({{ $labels.kind }})",
      "Run carillon doctor.",
    ),
    warning(
      "ChangeSlow",
      unmet(
        ".*-changing|.*-closing|giving-up|node-leaving|handing-over|region-adapting|shard-emptying|move",
        6 * 3_600,
      ),
      "1m",
      "A change of the cluster has been pending for 6 hours ({{ $labels.kind }})",
      "Run carillon doctor.",
    ),
    warning(
      "TenantCut",
      unmet("tenant-cut", 3_600),
      "1m",
      "A prefix that should stay in one shard is in several",
      "Run carillon doctor.",
    ),
    warning(
      "UpgradeHeld",
      unmet("upgrade-held", day),
      "1m",
      "An upgrade has been held for a day",
      "Run carillon rollout finish, or roll back.",
    ),
    warning(
      "ErasureOverdue",
      unmet("erasure-overdue", 1_800),
      "1m",
      "Moved or purged values are still on a disk after 30 minutes",
      "Run carillon doctor, which says what the erasure waits for.",
    ),
    warning(
      "UnknownPeer",
      unmet("unknown-peer", 60),
      "1m",
      "A node that the cluster does not list keeps dialling it, and may be the survivor of an earlier cluster",
      "Delete nothing. Run carillon doctor, and check the volumes.",
    ),
    critical(
      "KeysHidden",
      unmet("keys-hidden", 60),
      "1m",
      "A group stores keys that it does not own, so no call finds them",
      "Run carillon doctor, which names the range.",
    ),
    critical(
      "PartitionStalled",
      unmet("partition-stalled", 60),
      "1m",
      "A partition of a state machine completes no commands",
      "Run carillon doctor, which names the partition and the cause.",
    ),
    warning(
      "PartitionDiverged",
      unmet("partition-diverged", 0),
      "1m",
      "The replicas of a state machine have disagreed",
      "Run carillon doctor, which names the partition. Correct the application's code.",
    ),
    warning(
      "SnapshotsFailing",
      unmet("snapshots-failing", 600),
      "1m",
      "A state machine completes no snapshot, so its log grows",
      "Run carillon doctor, which names the partition.",
    ),
    critical(
      "GroupBlocked",
      "max by (job, group, by) (carillon_blocked_seconds) > 10",
      "1m",
      `Data of group ${group} is blocked by group {{ $labels.by }}`,
      "Restore the quorum of the blocking group.",
    ),
    warning(
      "MergeWaiting",
      "max by (job, group) (carillon_merge_wait_seconds) > 5",
      "1m",
      `Deliveries wait for the coordinator of group ${group}`,
      "Run carillon status.",
    ),
    critical(
      "ReplicasDiffer",
      "carillon_state_differs == 1",
      "10m",
      `The replica of group ${group} at ${node} differs from another one`,
      "Run carillon doctor. Without a majority that agrees, no replica is repaired.",
    ),
    warning(
      "ReplicasDiffered",
      "increase(carillon_state_mismatches_total[1h]) > 0",
      "0m",
      `${node} has found a mismatch between replicas of group ${group}`,
      "Run carillon doctor, and check the memory and disk of the diverged node.",
    ),
    critical(
      "DiskFull",
      "carillon_disk_full == 1",
      "0m",
      `${node} refuses writes because its disk is full`,
      "Delete keys, trim logs or add space.",
    ),
    warning(
      "DiskFilling",
      "carillon_disk_free_bytes / carillon_disk_size_bytes < 0.2",
      "10m",
      `Less than 20 % of the disk of ${node} is free`,
      "Delete keys, trim logs, shorten store.history or add space.",
    ),
    // Not an increase: most damage is found at the start, before the first scrape.
    warning(
      "DiskDamaged",
      "carillon_journal_damaged_records_total > 0",
      "0m",
      `The disk of ${node} has returned corrupt data since the node started`,
      "Replace the disk. The node repairs the data from its peers.",
    ),
    warning(
      "DiskSlow",
      "histogram_quantile(0.99, rate(carillon_journal_sync_duration_seconds_bucket[5m])) > 0.05",
      "10m",
      `Syncs at ${node} take over 50 ms`,
      "Check what else uses the disk.",
    ),
    critical(
      "KeyIndexFull",
      "carillon_key_index_full == 1",
      "0m",
      `${node} refuses new keys`,
      "Delete keys, or raise node.memoryMb.",
    ),
    warning(
      "MemoryShort",
      "carillon_key_index_bytes / carillon_key_index_limit_bytes > 0.8 or avg_over_time(carillon_memory_pressure[5m]) > 0.5",
      "5m",
      `${node} has nearly used up its memory budget`,
      "Delete keys, or raise node.memoryMb.",
    ),
    warning(
      "Overloaded",
      "rate(carillon_admission_refused_total[5m]) > 0",
      "10m",
      `${node} is shedding load`,
      "Reduce the load or add nodes.",
    ),
    warning(
      "JobsOverdue",
      unmet("jobs-overdue", 600),
      "1m",
      "Due jobs of a queue wait for over 5 minutes",
      "Run carillon doctor, which names the queue. Start or add workers, or make room for its schedule.",
    ),
    warning(
      "JobStuck",
      unmet("job-stuck", 600),
      "1m",
      "A job has been running for over 5 minutes",
      "Run carillon doctor, which names the job. If its handler hangs, restart the worker, and give it a timeLimitMs.",
    ),
    warning(
      "DeadLetters",
      unmet("dead-letters", 0),
      "1m",
      "A queue has dead letters",
      "Run carillon doctor, which names the queue. Replay or discard them with carillon queue replay.",
    ),
    // Delayed jobs are unfinished too, and accumulate in a healthy queue.
    warning(
      "QueueGrowing",
      "max by (job, group) (deriv(carillon_queue_unfinished[15m])) > 0 and max by (job, group) (carillon_queue_unfinished) > 1000" +
        ' and on (job) carillon_unmet_goals{kind="jobs-overdue"} > 0',
      "30m",
      `Unfinished records keep accumulating in group ${group}`,
      "Run carillon queue ls. Add workers, or remove the consumer with carillon queue forget.",
    ),
    warning(
      "HistoryCutShort",
      "carillon_history_cut_short == 1",
      "10m",
      `The history of group ${group} at ${node} is shorter than configured`,
      "Run carillon doctor.",
    ),
    warning(
      "ClockWrong",
      "carillon_clock_error_seconds != 0",
      "5m",
      `${node} ignores its wrong clock`,
      "Check its time service.",
    ),
    critical(
      "BackupStale",
      "time() - (max by (job) (carillon_backup_last_success_timestamp_seconds) > 0) > 3 * max by (job) (carillon_backup_interval_seconds)",
      "5m",
      "The newest complete backup is more than three intervals old",
      "Run carillon doctor.",
    ),
    warning(
      "BackupFailing",
      "carillon_backup_failing == 1",
      "10m",
      `${node} cannot store its backup`,
      "Run carillon doctor, and check the destination and its credentials.",
    ),
    critical(
      "IssuerWithoutKeys",
      'max by (job, issuer) (carillon_issuer_keys{state!="expired"} == 0)',
      outageFor,
      "JWTs of issuer {{ $labels.issuer }} are refused, because a node has none of its keys",
      "Run carillon doctor.",
    ),
    // Prometheus cannot scrape such a node, and its peers notice nothing, so the rule uses the last sample.
    critical(
      "CertificateExpired",
      "last_over_time(carillon_tls_certificate_expiry_timestamp_seconds[7d]) < time() and up",
      "0m",
      `Clients refuse the expired certificate of ${node}`,
      "Run carillon rollout renew.",
    ),
    warning(
      "CertificateExpiring",
      `carillon_tls_certificate_expiry_timestamp_seconds - time() < ${14 * day}`,
      "0m",
      `The certificate of ${node} expires within 14 days`,
      "Run carillon rollout renew.",
    ),
    warning(
      "AuthorityExpiring",
      `carillon_tls_ca_expiry_timestamp_seconds - time() < ${60 * day}`,
      "0m",
      `A CA in {{ $labels.setting }} of ${node} expires within 60 days`,
      "Replace the CA, at the clients too.",
    ),
  ];
}

export function alertsFile(job: string): string {
  const rules = alertsOf(job).map((alert) =>
    `      - alert: ${alert.name}
        expr: ${JSON.stringify(alert.expr)}
        for: ${alert.for}
        labels: { severity: ${alert.severity}, job: ${JSON.stringify(job)} }
        annotations:
          summary: ${JSON.stringify(alert.summary)}
          description: ${JSON.stringify(alert.action)}
          runbook: ${JSON.stringify(runbook)}
`
  );
  return `# Alert rules for Prometheus. After a change: promtool check rules alerts.yml
groups:
  - name: ${JSON.stringify(job)}
    interval: 30s
    rules:
${rules.join("")}`;
}
