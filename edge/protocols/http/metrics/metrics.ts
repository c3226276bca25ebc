/**
 * /metrics in the Prometheus text format. Values are in seconds and bytes. Labels are groups, peers, routes
 * and statuses, of which there are few; never keys or log names.
 */
import { ballotNode } from "../../../../core/ids.ts";
import type { Holder } from "../../../../services/call/peers/trail.ts";
import { phases } from "../../../../services/phases.ts";
import type { Telemetry } from "../../../access/telemetry.ts";
import { timeAt } from "../../../health/health.ts";
import { unixMillis } from "../../../runtime.ts";
import type { RequestSeries } from "../context.ts";
import { type Availability, writeAvailability } from "./availability.ts";
import { writeLinks } from "./links.ts";
import { type Labels, Page, seconds } from "./page.ts";
import { writeSetup } from "./setup.ts";

export function metricsText(
  telemetry: Telemetry,
  requests: Iterable<RequestSeries>,
  availability: Availability,
  unscrapedMs?: number,
): string {
  const page = new Page();
  const { version, runtime = "", nodeName } = telemetry;
  page.gauge("carillon_build_info", "Always 1; the labels say what is running.", [[
    { version, runtime, node: nodeName },
    1,
  ]]);
  writeAvailability(page, availability);
  page.histogram(
    "carillon_http_request_duration_seconds",
    "Time until the response headers are sent.",
    Array.from(
      requests,
      ({ route, method, code, duration }) => [{ route, method, code }, duration] as const,
    ),
  );
  writeLatency(page, telemetry);
  writeGroups(page, telemetry);
  writeMerges(page, telemetry);
  writeBlocked(page, telemetry);
  writeUnmet(page, telemetry);
  writeLinks(page, telemetry);
  writeAdmission(page, telemetry);
  writeShares(page, telemetry);
  writeTurnover(page, telemetry);
  writeCredentials(page, telemetry);
  writeMachine(page, telemetry);
  writeSetup(page, telemetry, unscrapedMs);
  writeHealth(page, telemetry);
  writeMemory(page, telemetry);
  writeHistory(page, telemetry);
  return page.toString();
}

// A metric of its own: a `group` label on the HTTP histogram would split the series that existing alerts select, and would not
// cover etcd.
function writeLatency(page: Page, { latency, failedRequests }: Telemetry): void {
  page.histogram(
    "carillon_request_duration_seconds",
    "Duration of requests for data, of all protocols, without streams and long polls.",
    latency.map(({ group, kind, duration }) => [{ group, kind }, duration] as const),
  );
  page.counter(
    "carillon_request_phase_seconds_total",
    "Time that these requests have spent in each phase.",
    latency.flatMap(({ group, kind, phaseMs }) =>
      phases.map((phase) => [{ group, kind, phase }, seconds(phaseMs[phase])] as const)
    ),
  );
  page.counter(
    "carillon_slow_requests_total",
    "Those that took longer than node.slowRequest, whether or not they were logged.",
    latency.map(({ group, kind, slow }) => [{ group, kind }, slow] as const),
  );
  page.counter("carillon_failed_requests_total", "Those that ended with a server error.", failedRequests);
}

function writeGroups(page: Page, { view, names }: Telemetry): void {
  const { groups } = view();
  const each = page.each(groups, ({ group }) => ({ group: names.group(group) }));
  each.counter("carillon_group_decided_total", "Entries decided.", (group) => group.decided);
  each.counter(
    "carillon_group_slots_total",
    "Slots of the group's log that are filled, with commands or skips.",
    (group) => group.slots,
  );
  each.gauge(
    "carillon_group_inflight",
    "Entries that are accepted but not yet known to be decided.",
    (group) => group.last - group.decided,
  );
  each.gauge(
    "carillon_group_pending",
    "Commands proposed by this node that are not yet decided.",
    (group) => group.pendingCommands,
  );
  each.gauge(
    "carillon_group_pending_bytes",
    "Bytes of commands proposed by this node that are not yet decided.",
    (group) => group.pendingBytes,
  );
  each.gauge(
    "carillon_group_lease_holders",
    "Nodes that writes wait for, because they hold read leases.",
    (group) => group.leaseHolders?.length ?? 0,
  );
  each.gauge(
    "carillon_group_lease_held",
    "1 while this node serves linearizable reads under a read lease.",
    (group) => group.holdsLease ? 1 : 0,
  );
  page.gauge(
    "carillon_group_coordinator",
    "1 for the node that coordinates the group, as far as this node knows.",
    groups.filter(({ coordinator }) => coordinator !== 0).map((
      { group, coordinator },
    ) => [{ group: names.group(group), node: names.node(coordinator) }, 1]),
  );
  page.gauge(
    "carillon_group_promised",
    "Round of the highest ballot promised. It rises with every election.",
    groups.map(({ group, promised }) => [
      { group: names.group(group), node: promised === 0 ? "" : names.node(ballotNode(promised)) },
      Math.floor(promised / 65_536),
    ]),
  );
}

function writeMerges(page: Page, { view, now, names, metrics, health }: Telemetry): void {
  const { subscriptions, groups } = view();
  const { mono, wall } = now();
  const { steady } = timeAt(wall, health);
  const waits = new Map<number, number>(groups.map(({ group }) => [group, 0]));
  const lags = new Map<string, number>();
  for (const { groups: merged, blockedOn, blockedSince, lag } of subscriptions) {
    if (blockedOn !== 0) {
      waits.set(blockedOn, Math.max(waits.get(blockedOn) ?? 0, (mono - blockedSince) / 1_000));
    }
    const label = merged.map(names.group).join("+");
    lags.set(label, Math.max(lags.get(label) ?? 0, lag));
  }
  page.gauge(
    "carillon_merge_wait_seconds",
    "How long deliveries have been waiting for this group.",
    Array.from(waits, ([group, wait]) => [{ group: names.group(group) }, Math.max(0, wait)] as const),
  );
  page.gauge(
    "carillon_apply_lag_entries",
    "Entries known to this node but not yet delivered.",
    Array.from(lags, ([group, lag]) => [{ group }, lag] as const),
  );
  // With the merge `ts` a frontier is a timestamp, so its age is this node's lag behind the group. With `rr` it is a
  // small counter.
  const timed = groups.filter(({ frontier }) => frontier.major > 2 ** 32);
  page.gauge(
    "carillon_apply_lag_seconds",
    "Age of the timestamp up to which this node has the group's complete log (merge ts only).",
    timed.map(({ group, frontier }) =>
      [{ group: names.group(group) }, Math.max(0, (steady - frontier.major) / 1e6)] as const
    ),
  );
  // A group that another one spans has two replicas here, which differ in the groups that they merge.
  const replicas = page.each(
    metrics?.services?.().replicas,
    ({ group, merges }) => ({ group, merges: merges.join("+") }),
  );
  replicas.counter("carillon_apply_commands_total", "Commands applied.", (replica) => replica.commands);
  replicas.gauge("carillon_idempotency_keys", "Idempotency keys retained.", (replica) => replica.sessions);
  replicas.gauge("carillon_kv_entries", "Entries stored.", ({ kv }) => kv?.entries);
  replicas.gauge("carillon_kv_bytes", "Bytes of the keys and values stored.", ({ kv }) => kv?.bytes);
  replicas.gauge("carillon_log_records", "Records stored.", ({ log }) => log?.records);
  replicas.gauge("carillon_log_bytes", "Bytes of the records stored.", ({ log }) => log?.bytes);
  // Gauges, not counters: deleting a consumer removes its counts.
  replicas.gauge("carillon_queue_consumers", "Queue consumers.", ({ queue }) => queue?.consumers);
  replicas.gauge(
    "carillon_queue_unfinished",
    "Unfinished records, summed over consumers.",
    ({ queue }) => queue?.unfinished,
  );
  replicas.gauge("carillon_queue_retried", "Redeliveries of records.", ({ queue }) => queue?.retried);
  replicas.gauge(
    "carillon_queue_failed",
    "Records moved to a dead-letter log.",
    ({ queue }) => queue?.failed,
  );
}

function writeBlocked(page: Page, { health, view, now, names }: Telemetry): void {
  const blocked = health?.blocked?.();
  if (blocked === undefined) return;
  const nowMs = Math.ceil(unixMillis(timeAt(now().wall, health).time));
  const commands = new Map(blocked.map(({ group, commands }) => [group, commands]));
  page.gauge(
    "carillon_blocked_commands",
    "Commands of this group that cannot be executed, because another group does not respond.",
    view().groups.map(({ group: id }) =>
      [{ group: names.group(id) }, commands.get(names.group(id)) ?? 0] as const
    ),
  );
  page.gauge(
    "carillon_blocked_seconds",
    "Age of the oldest blocked command, by the group that blocks it.",
    blocked.flatMap(({ group, by, sinceMs }) =>
      by.map((other) => [{ group, by: other }, Math.max(0, (nowMs - sinceMs) / 1_000)] as const)
    ),
  );
}

function writeUnmet(page: Page, { health }: Telemetry): void {
  const each = page.each(
    [...Map.groupBy(health?.unmet?.() ?? [], ({ kind }) => kind)],
    ([kind]) => ({ kind }),
  );
  each.gauge("carillon_unmet_goals", "Unmet goals that this node knows of.", ([, goals]) => goals.length);
  each.gauge(
    "carillon_unmet_seconds",
    "Age of the oldest of them.",
    ([, goals]) => seconds(goals.reduce((oldest, { ageMs }) => Math.max(oldest, ageMs), 0)),
  );
}

function writeAdmission(page: Page, { admission, eventCounts }: Telemetry): void {
  const { requests, room, bytes, streams, watches, refused } = admission;
  page.gauge("carillon_admission_requests", "Requests in flight.", requests);
  page.gauge("carillon_admission_room", "Current limit on requests in flight.", room);
  page.gauge("carillon_admission_bytes", "Body bytes of the requests in flight.", bytes);
  page.gauge("carillon_admission_streams", "Open streams and long polls.", streams);
  page.gauge("carillon_admission_watches", "Open watches.", watches);
  page.counter("carillon_admission_refused_total", "Requests refused because of overload.", refused);
  page.counter(
    "carillon_events_total",
    "Events, as in /v1/events.",
    Array.from(eventCounts, ([kind, count]) => [{ kind }, count] as const),
  );
}

function writeShares(page: Page, { shares = [] }: Telemetry): void {
  const limited = shares.filter(({ limit }) => limit !== Infinity);
  const each = page.each(limited, ({ resource }) => ({ resource }));
  each.gauge("carillon_shared_used", "Use of a resource that all clients share.", ({ used }) => used);
  each.gauge("carillon_shared_limit", "Its limit, without the reserve.", ({ limit }) => limit);
  page.gauge(
    "carillon_shared_largest",
    "What its largest holder has, while half of the limit is used.",
    limited.flatMap(({ resource, largest }) => {
      if (largest === null) return [];
      return [[{ resource, ...holderLabels(largest.holder) }, largest.held] as const];
    }),
  );
}

function writeTurnover(page: Page, { metrics, recordHolder }: Telemetry): void {
  const tables = (metrics?.services?.().replicas ?? []).flatMap(({ group, merges, turnover }) =>
    turnover === undefined ? [] : [{ labels: { group, merges: merges.join("+") }, ...turnover }]
  );
  page.gauge(
    "carillon_idempotency_kept_seconds",
    "Age of the newest evicted idempotency record, in a group that credentials write to.",
    tables.map(({ labels, keptMs }) => [labels, keptMs / 1_000] as const),
  );
  page.gauge(
    "carillon_idempotency_largest",
    "Idempotency records of that group's largest holder.",
    tables.map(({ labels, holder, held }) =>
      [{ ...labels, ...holderLabels(recordHolder?.(holder)) }, held] as const
    ),
  );
}

function holderLabels(holder: Holder | undefined): Labels {
  if (holder === undefined) return { credential: "", kind: "unknown", subject: "" };
  const { id, credential, subject = "" } = holder;
  return { credential, kind: id === "" ? "root" : id === credential ? "token" : "issuer", subject };
}

function writeCredentials(page: Page, { credentials }: Telemetry): void {
  const each = page.each(credentials, ([credential]) => ({ credential }));
  each.counter(
    "carillon_credential_requests_total",
    "Requests by the name of their credential.",
    ([, counts]) => counts.requests,
  );
  each.counter(
    "carillon_credential_limited_total",
    "Requests refused because of their credential's rate or stream limit.",
    ([, counts]) => counts.limited,
  );
}

function writeHealth(page: Page, { health }: Telemetry): void {
  const checkpoints = page.each(health?.checkpoints?.(), ({ group }) => ({ group }));
  checkpoints.gauge(
    "carillon_checkpoint_age_seconds",
    "Time since the newest checkpoint was created or installed.",
    ({ ageMs }) => seconds(ageMs),
  );
  checkpoints.gauge("carillon_checkpoint_bytes", "Size of the newest checkpoint.", ({ bytes }) => bytes);
  checkpoints.counter("carillon_checkpoint_made_total", "Checkpoints created.", ({ made }) => made);
  checkpoints.counter(
    "carillon_checkpoint_installed_total",
    "Checkpoints installed from other nodes.",
    ({ installed }) => installed,
  );
  const erasure = health?.erasure?.() ?? null;
  page.each(erasure === null ? [] : [erasure], ({ waitsFor }) => ({ waits_for: waitsFor })).gauge(
    "carillon_erasure_pending_seconds",
    "Time since the oldest move whose values are still in this node's files.",
    ({ forMs }) => seconds(forMs),
  );
  page.each(health?.asideCopies?.(), (directory) => ({ directory })).gauge(
    "carillon_aside_copy",
    "1 for each copy of the data directory that was set aside.",
    () => 1,
  );
  const states = page.each(health?.states?.(), ({ group }) => ({ group }));
  states.counter("carillon_state_checks_total", "Comparisons with other replicas.", (state) => state.checks);
  states.counter(
    "carillon_state_mismatches_total",
    "Comparisons that found a mismatch.",
    (state) => state.mismatches,
  );
  states.counter(
    "carillon_state_repairs_total",
    "Times this replica was replaced with the majority's state.",
    (state) => state.repairs,
  );
  states.gauge(
    "carillon_state_differs",
    "1 while this replica differs from another one.",
    (state) => state.differs,
  );
  const data = health?.data?.();
  page.gauge("carillon_data_files", "Data files, which store values and records.", data?.files);
  page.gauge("carillon_data_bytes", "Total size of the data files.", data?.bytes);
  page.gauge(
    "carillon_cache_bytes",
    "Memory used to cache values and records.",
    data?.cachedBytes,
  );
  page.counter(
    "carillon_cache_hits_total",
    "Reads of older values served from the cache.",
    data?.hits,
  );
  page.counter("carillon_cache_misses_total", "Reads of older values served from disk.", data?.misses);
  page.gauge(
    "carillon_group_trimmed",
    "The group's log is trimmed up to this entry.",
    (health?.trims?.() ?? []).map(({ group, upTo }) => [{ group }, upTo] as const),
  );
  const repairs = health?.repairs?.();
  page.counter("carillon_journal_damaged_records_total", "Damaged records found.", repairs?.found);
  page.counter(
    "carillon_journal_repaired_records_total",
    "Damaged records repaired.",
    repairs?.repaired,
  );
  page.gauge(
    "carillon_disk_full",
    "1 while writes are refused because the disk is full.",
    health?.disk?.()?.full,
  );
  const times = health?.times?.();
  if (times === undefined) return;
  page.gauge(
    "carillon_clock_error_seconds",
    "This node's wall clock minus the cluster's time; 0 while the node uses its wall clock.",
    times.error / 1e6,
  );
  page.gauge(
    "carillon_clock_shift_seconds",
    "Timestamps minus the cluster's time; 0 if they are within a few seconds.",
    times.trust === "unknown" ? 0 : times.shift / 1e6,
  );
}

function writeMemory(page: Page, { health }: Telemetry): void {
  const memory = health?.memory?.();
  page.gauge("carillon_memory_budget_bytes", "Memory that the process may use.", memory?.budgetBytes);
  page.gauge(
    "carillon_memory_pressure",
    "1 while fewer requests are admitted because memory is short.",
    memory?.isUnderPressure,
  );
  page.gauge(
    "carillon_key_index_bytes",
    "Estimated memory of keys, logs, queues and ranges.",
    memory?.keyBytes,
  );
  page.gauge("carillon_key_index_limit_bytes", "Their share of the memory budget.", memory?.keyBytesMax);
  page.gauge("carillon_key_index_full", "1 while new keys are refused.", memory?.refusesKeys);
  page.each(Object.entries<number>({ ...memory?.stateBytes }), ([kind]) => ({ kind }))
    .gauge("carillon_state_bytes", "Estimated memory of the replicated state.", ([, bytes]) => bytes);
}

function writeHistory(page: Page, { health }: Telemetry): void {
  const each = page.each(health?.history?.(), ({ group }) => ({ group }));
  each.gauge(
    "carillon_history_seconds",
    "How far back the history reaches. Absent until a change has been evicted.",
    ({ reachMs }) => seconds(reachMs),
  );
  each.gauge("carillon_history_bytes", "Size of the history in the data files.", ({ bytes }) => bytes);
  each.gauge(
    "carillon_history_index_bytes",
    "Memory of the history's index.",
    ({ indexBytes }) => indexBytes,
  );
  each.gauge(
    "carillon_history_cut_short",
    "1 while memory, disk space or damage makes the history shorter than its settings ask for.",
    ({ cutShortBy }) => cutShortBy !== undefined,
  );
}

function writeMachine(page: Page, { metrics }: Telemetry): void {
  const space = metrics?.space?.();
  page.gauge("carillon_disk_free_bytes", "Space that the node can still use on its disk.", space?.freeBytes);
  page.gauge(
    "carillon_disk_size_bytes",
    "Size of the file system with the data directory.",
    space?.totalBytes,
  );
  const journal = metrics?.journal?.();
  page.gauge("carillon_journal_bytes", "Size of the journal on disk.", journal?.bytes);
  page.counter(
    "carillon_journal_written_bytes_total",
    "Bytes written to the journal.",
    journal?.bytesWritten,
  );
  page.counter("carillon_journal_records_total", "Records written to the journal.", journal?.records);
  page.counter(
    "carillon_journal_batches_total",
    "Batches of records that became durable together.",
    journal?.batches,
  );
  if (journal?.syncSeconds !== undefined) {
    const help = "Time from the write of a batch until it is durable.";
    page.histogram("carillon_journal_sync_duration_seconds", help, [[{}, journal.syncSeconds]]);
  }
  const services = metrics?.services?.();
  page.gauge("carillon_calls_waiting", "Calls waiting for a result.", services?.waiting);
  page.gauge("carillon_streams", "Open streams of deliveries and log tails.", services?.streams);
  page.counter(
    "carillon_peer_calls_total",
    "Calls and streams that this node has served for other nodes.",
    services && Array.from(services.peerCalls, ([call, count]) => [{ call }, count] as const),
  );
  const listener = metrics?.listener?.();
  if (listener) {
    const labels = Object.fromEntries(Object.entries(listener).map(([name, value]) => [name, String(value)]));
    page.gauge("carillon_http_listener_info", "Who can reach the HTTP port, and what protects it.", [[
      labels,
      1,
    ]]);
  }
  page.gauge(
    "carillon_issuer_keys",
    "Usable public keys of each issuer of JWTs.",
    metrics?.issuers?.().map(({ name, state, keys }) => [{ issuer: name, state }, keys]),
  );
  const backups = metrics?.backups?.();
  page.gauge(
    "carillon_backup_last_success_timestamp_seconds",
    "The time of the newest scheduled backup that is complete in all regions; 0 if there is none.",
    seconds(backups?.lastAtMs),
  );
  page.gauge(
    "carillon_backup_interval_seconds",
    "The interval of scheduled backups.",
    seconds(backups?.everyMs),
  );
  page.gauge("carillon_backup_failing", "Whether this node's latest backup has failed.", backups?.isFailing);
  page.gauge(
    "carillon_tls_certificate_expiry_timestamp_seconds",
    "When the first certificate in the HTTP port's chain expires.",
    seconds(metrics?.certificateExpiresAtMs?.()),
  );
  page.gauge(
    "carillon_tls_ca_expiry_timestamp_seconds",
    "When a CA that the node relies on expires.",
    metrics?.caExpiries?.().map(([setting, atMs]) => [{ setting }, seconds(atMs)]),
  );
  const { eventLoopDelayMs, residentBytes, cpuSeconds } = metrics?.process?.() ?? {};
  page.gauge("carillon_process_event_loop_delay_seconds", "Event loop lag.", seconds(eventLoopDelayMs));
  page.gauge("process_resident_memory_bytes", "Resident memory.", residentBytes);
  page.counter("process_cpu_seconds_total", "CPU time, user and system.", cpuSeconds);
}
