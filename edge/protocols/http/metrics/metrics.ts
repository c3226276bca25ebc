/**
 * /metrics in the Prometheus text format. Values are in seconds and bytes. Labels are groups, peers, routes
 * and statuses, of which there are few; never keys or log names.
 */
import { ballotNode } from "../../../../core/ids.ts";
import { writeLinks } from "./links.ts";
import { type Labels, Page, some } from "./page.ts";
import { timeAt } from "../../../health/health.ts";
import { unixMillis } from "../../../runtime.ts";
import type { Telemetry } from "../../../security/access/telemetry.ts";
import type { RequestSeries } from "../context.ts";

export function metricsText(telemetry: Telemetry, requests: Iterable<RequestSeries>): string {
  const page = new Page();
  const { version, runtime = "", nodeName } = telemetry;
  page.gauge("carillon_build_info", "Always 1; the labels say what is running.", [[
    { version, runtime, node: nodeName },
    1,
  ]]);
  page.histogram(
    "carillon_http_request_duration_seconds",
    "Time until the response headers are sent.",
    Array.from(
      requests,
      ({ route, method, code, duration }) => [{ route, method, code }, duration] as const,
    ),
  );
  writeGroups(page, telemetry);
  writeMerges(page, telemetry);
  writeBlocked(page, telemetry);
  writeLinks(page, telemetry);
  writeAdmission(page, telemetry);
  writeCredentials(page, telemetry);
  writeMachine(page, telemetry);
  writeHealth(page, telemetry);
  writeMemory(page, telemetry);
  return page.toString();
}

function writeGroups(page: Page, { view, names }: Telemetry): void {
  const groups = view().groups.map((group) => ({ label: { group: names.group(group.group) }, ...group }));
  const each = (value: (group: (typeof groups)[number]) => number): (readonly [Labels, number])[] =>
    groups.map((group) => [group.label, value(group)] as const);
  page.counter("carillon_group_decided_total", "Entries decided.", each(({ decided }) => decided));
  page.counter(
    "carillon_group_slots_total",
    "Slots of the group's log that are filled, with commands or skips.",
    each(({ slots }) => slots),
  );
  page.gauge(
    "carillon_group_inflight",
    "Entries that are accepted but not yet known to be decided.",
    each(({ last, decided }) => last - decided),
  );
  page.gauge(
    "carillon_group_pending",
    "Commands proposed by this node that are not yet decided.",
    each(({ pendingCommands }) => pendingCommands),
  );
  page.gauge(
    "carillon_group_pending_bytes",
    "Bytes of commands proposed by this node that are not yet decided.",
    each(({ pendingBytes }) => pendingBytes),
  );
  page.gauge(
    "carillon_group_coordinator",
    "1 for the node that coordinates the group, as far as this node knows.",
    groups.filter(({ coordinator }) => coordinator !== 0).map(({ label, coordinator }) =>
      [{ ...label, node: names.node(coordinator) }, 1] as const
    ),
  );
  page.gauge(
    "carillon_group_promised",
    "Round of the highest ballot promised. It rises with every election.",
    groups.map(({ label, promised }) =>
      [
        { ...label, node: promised === 0 ? "" : names.node(ballotNode(promised)) },
        Math.floor(promised / 65_536),
      ] as const
    ),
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
    Array.from(waits, ([group, seconds]) => [{ group: names.group(group) }, Math.max(0, seconds)] as const),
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
  const replicas = (metrics?.services?.().replicas ?? []).map((replica) => ({
    ...replica,
    label: { group: replica.group, merges: replica.merges.join("+") },
  }));
  page.counter(
    "carillon_apply_commands_total",
    "Commands applied.",
    replicas.map(({ label, commands }) => [label, commands] as const),
  );
  page.gauge(
    "carillon_idempotency_keys",
    "Idempotency keys retained.",
    replicas.map(({ label, sessions }) => [label, sessions] as const),
  );
  const kvs = replicas.flatMap(({ label, kv }) => kv === null ? [] : [{ label, ...kv }]);
  page.gauge(
    "carillon_kv_entries",
    "Entries stored.",
    kvs.map(({ label, entries }) => [label, entries] as const),
  );
  page.gauge(
    "carillon_kv_bytes",
    "Bytes of the keys and values stored.",
    kvs.map(({ label, bytes }) => [label, bytes] as const),
  );
  const logs = replicas.flatMap(({ label, log }) => log === null ? [] : [{ label, ...log }]);
  page.gauge(
    "carillon_log_records",
    "Records stored.",
    logs.map(({ label, records }) => [label, records] as const),
  );
  page.gauge(
    "carillon_log_bytes",
    "Bytes of the records stored.",
    logs.map(({ label, bytes }) => [label, bytes] as const),
  );
  const queues = replicas.flatMap(({ label, queue }) => queue === null ? [] : [{ label, ...queue }]);
  // Gauges, not counters: deleting a consumer removes its counts.
  for (
    const [name, help] of [
      ["consumers", "Queue consumers."],
      ["unfinished", "Unfinished records, summed over consumers."],
      ["retried", "Redeliveries of records."],
      ["failed", "Records moved to a dead-letter log."],
    ] as const
  ) page.gauge(`carillon_queue_${name}`, help, queues.map((queue) => [queue.label, queue[name]] as const));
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

function writeAdmission(page: Page, { admission, eventCounts }: Telemetry): void {
  const { requests, room, bytes, streams, refused } = admission;
  page.gauge("carillon_admission_requests", "Requests in flight.", [[{}, requests]]);
  page.gauge("carillon_admission_room", "Current limit on requests in flight.", [[{}, room]]);
  page.gauge("carillon_admission_bytes", "Body bytes of the requests in flight.", [[{}, bytes]]);
  page.gauge("carillon_admission_streams", "Open streams and long polls.", [[
    {},
    streams,
  ]]);
  page.counter("carillon_admission_refused_total", "Requests refused because of overload.", [[
    {},
    refused,
  ]]);
  page.counter(
    "carillon_events_total",
    "Events, as in /v1/events.",
    Array.from(eventCounts, ([kind, count]) => [{ kind }, count] as const),
  );
}

function writeCredentials(page: Page, { credentials }: Telemetry): void {
  if (credentials.size === 0) return;
  page.counter(
    "carillon_credential_requests_total",
    "Requests by the name of their credential.",
    Array.from(credentials, ([credential, { requests }]) => [{ credential }, requests] as const),
  );
  page.counter(
    "carillon_credential_limited_total",
    "Requests refused because of their credential's rate or stream limit.",
    Array.from(credentials, ([credential, { limited }]) => [{ credential }, limited] as const),
  );
}

function writeHealth(page: Page, { health }: Telemetry): void {
  const checkpoints = (health?.checkpoints?.() ?? []).map((checkpoint) => ({
    label: { group: checkpoint.group },
    ...checkpoint,
  }));
  page.gauge(
    "carillon_checkpoint_age_seconds",
    "Time since the newest checkpoint was created or installed.",
    checkpoints.flatMap(({ label, ageMs }) => ageMs === null ? [] : [[label, ageMs / 1_000] as const]),
  );
  page.gauge(
    "carillon_checkpoint_bytes",
    "Size of the newest checkpoint.",
    checkpoints.map(({ label, bytes }) => [label, bytes] as const),
  );
  page.counter(
    "carillon_checkpoint_made_total",
    "Checkpoints created.",
    checkpoints.map(({ label, made }) => [label, made] as const),
  );
  page.counter(
    "carillon_checkpoint_installed_total",
    "Checkpoints installed from other nodes.",
    checkpoints.map(({ label, installed }) => [label, installed] as const),
  );
  const states = health?.states?.() ?? [];
  const byGroup = (field: "checks" | "mismatches" | "repairs" | "differs") =>
    states.map((state) => [{ group: state.group }, Number(state[field])] as const);
  page.counter("carillon_state_checks_total", "Comparisons with other replicas.", byGroup("checks"));
  page.counter(
    "carillon_state_mismatches_total",
    "Comparisons that found a mismatch.",
    byGroup("mismatches"),
  );
  page.counter(
    "carillon_state_repairs_total",
    "Times this replica was replaced with the majority's state.",
    byGroup("repairs"),
  );
  page.gauge("carillon_state_differs", "1 while this replica differs from another one.", byGroup("differs"));
  const data = health?.data?.();
  page.gauge("carillon_data_files", "Data files, which store values and records.", some(data?.files));
  page.gauge("carillon_data_bytes", "Total size of the data files.", some(data?.bytes));
  page.gauge(
    "carillon_cache_bytes",
    "Memory used to cache values and records.",
    some(data?.cachedBytes),
  );
  page.counter(
    "carillon_cache_hits_total",
    "Reads of older values served from the cache.",
    some(data?.hits),
  );
  page.counter("carillon_cache_misses_total", "Reads of older values served from disk.", some(data?.misses));
  page.gauge(
    "carillon_group_trimmed",
    "The group's log is trimmed up to this entry.",
    (health?.trims?.() ?? []).map(({ group, upTo }) => [{ group }, upTo] as const),
  );
  const repairs = health?.repairs?.();
  page.counter("carillon_journal_damaged_records_total", "Damaged records found.", some(repairs?.found));
  page.counter(
    "carillon_journal_repaired_records_total",
    "Damaged records repaired.",
    some(repairs?.repaired),
  );
  const disk = health?.disk?.();
  page.gauge(
    "carillon_disk_full",
    "1 while writes are refused because the disk is full.",
    some(disk === undefined ? undefined : Number(disk.full)),
  );
  const times = health?.times?.();
  if (times === undefined) return;
  page.gauge(
    "carillon_clock_error_seconds",
    "This node's wall clock minus the cluster's time; 0 while the node uses its wall clock.",
    some(times.error / 1e6),
  );
  page.gauge(
    "carillon_clock_shift_seconds",
    "Timestamps minus the cluster's time; 0 if they are within a few seconds.",
    some(times.trust === "unknown" ? 0 : times.shift / 1e6),
  );
}

function writeMemory(page: Page, { health }: Telemetry): void {
  const memory = health?.memory?.();
  if (memory === undefined) return;
  page.gauge("carillon_memory_budget_bytes", "Memory that the process may use.", some(memory.budgetBytes));
  page.gauge(
    "carillon_memory_pressure",
    "1 while fewer requests are admitted because memory is short.",
    some(Number(memory.isUnderPressure)),
  );
  page.gauge("carillon_key_index_bytes", "Estimated memory of the key indexes.", some(memory.keyBytes));
  page.gauge("carillon_key_index_limit_bytes", "Their share of the memory budget.", some(memory.keyBytesMax));
  page.gauge("carillon_key_index_full", "1 while new keys are refused.", some(Number(memory.refusesKeys)));
}

function writeMachine(page: Page, { metrics }: Telemetry): void {
  const journal = metrics?.journal?.();
  if (journal !== undefined) {
    const { bytes, bytesWritten, records, batches, syncSeconds } = journal;
    page.gauge("carillon_journal_bytes", "Size of the journal on disk.", [[{}, bytes]]);
    page.counter("carillon_journal_written_bytes_total", "Bytes written to the journal.", some(bytesWritten));
    page.counter("carillon_journal_records_total", "Records written to the journal.", some(records));
    page.counter(
      "carillon_journal_batches_total",
      "Batches of records that became durable together.",
      some(batches),
    );
    if (syncSeconds !== undefined) {
      page.histogram(
        "carillon_journal_sync_duration_seconds",
        "Time from the write of a batch until it is durable.",
        [[
          {},
          syncSeconds,
        ]],
      );
    }
  }
  const services = metrics?.services?.();
  if (services !== undefined) {
    page.gauge("carillon_calls_waiting", "Calls waiting for a result.", [[{}, services.waiting]]);
    page.gauge("carillon_streams", "Open streams of deliveries and log tails.", [[{}, services.streams]]);
  }
  const listener = metrics?.listener?.();
  if (listener) {
    const labels = Object.fromEntries(Object.entries(listener).map(([name, value]) => [name, String(value)]));
    page.gauge("carillon_http_listener_info", "Who can reach the HTTP port, and what protects it.", [[
      labels,
      1,
    ]]);
  }
  const issuers = metrics?.issuers?.() ?? [];
  if (issuers.length > 0) {
    page.gauge(
      "carillon_issuer_keys",
      "Usable public keys of each issuer of JWTs.",
      issuers.map(({ name, state, keys }) => [{ issuer: name, state }, keys]),
    );
  }
  const expiresAtMs = metrics?.certificateExpiresAtMs?.();
  if (expiresAtMs !== undefined) {
    page.gauge(
      "carillon_tls_certificate_expiry_timestamp_seconds",
      "When the first certificate in the HTTP port's chain expires.",
      [
        [{}, expiresAtMs / 1_000],
      ],
    );
  }
  const caExpiries = metrics?.caExpiries?.() ?? [];
  if (caExpiries.length > 0) {
    page.gauge(
      "carillon_tls_ca_expiry_timestamp_seconds",
      "When a CA that the node relies on expires.",
      caExpiries.map(([setting, atMs]) => [{ setting }, atMs / 1_000]),
    );
  }
  const { eventLoopDelayMs, residentBytes, cpuSeconds } = metrics?.process?.() ?? {};
  if (eventLoopDelayMs !== undefined) {
    page.gauge("carillon_process_event_loop_delay_seconds", "Event loop lag.", [[
      {},
      eventLoopDelayMs / 1_000,
    ]]);
  }
  if (residentBytes !== undefined) {
    page.gauge("process_resident_memory_bytes", "Resident memory.", [[{}, residentBytes]]);
  }
  if (cpuSeconds !== undefined) {
    page.counter("process_cpu_seconds_total", "CPU time, user and system.", [[{}, cpuSeconds]]);
  }
}
