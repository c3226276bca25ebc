/** A Grafana dashboard for a deployed cluster. */

/** `unit` is Grafana's name for it. Each query has its legend. */
type Panel = readonly [title: string, unit: string, ...queries: (readonly [expr: string, legend: string])[]];

const of = (metric: string, more = ""): string => `${metric}{job="$job",instance=~"$instance"${more}}`;
const rate = (metric: string, more = ""): string => `rate(${of(metric, more)}[$__rate_interval])`;
const p99 = (histogram: string, by: string): string =>
  `histogram_quantile(0.99, sum by (le, ${by}) (${rate(`${histogram}_bucket`)}))`;
const byNode = (expr: string): readonly [string, string] => [expr, "{{instance}}"];
const byGroup = (expr: string): readonly [string, string] => [`max by (group) (${expr})`, "{{group}}"];

const rows: Readonly<Record<string, readonly Panel[]>> = {
  Health: [
    ["Nodes", "short", [`sum(${of("carillon_ready")})`, "ready"], [`count(${of("up")})`, "all"]],
    ["Nodes that suspect a peer", "short", [`sum by (peer) (${of("carillon_link_suspected")})`, "{{peer}}"]],
    ["Blocked commands", "short", byGroup(of("carillon_blocked_commands"))],
    ["Unmet goals", "short", [`max by (kind) (${of("carillon_unmet_goals")})`, "{{kind}}"]],
    ["Oldest unmet goal", "s", [`max by (kind) (${of("carillon_unmet_seconds")})`, "{{kind}}"]],
  ],
  Requests: [
    ["HTTP requests", "reqps", [
      `sum by (code) (${rate("carillon_http_request_duration_seconds_count")})`,
      "{{code}}",
    ]],
    ["Latency, p99", "s", [p99("carillon_request_duration_seconds", "group, kind"), "{{group}} {{kind}}"]],
    ["Mean time of a request, by phase", "s", [
      `sum by (group, phase) (${
        rate("carillon_request_phase_seconds_total")
      }) / ignoring (phase) group_left sum by (group) (${rate("carillon_request_duration_seconds_count")})`,
      "{{group}} {{phase}}",
    ]],
    ["Slow requests", "reqps", [`sum by (group) (${rate("carillon_slow_requests_total")})`, "{{group}}"]],
    ["Refused for overload", "reqps", byNode(rate("carillon_admission_refused_total"))],
  ],
  Groups: [
    ["Commands applied", "ops", byGroup(rate("carillon_apply_commands_total"))],
    ["Entries not yet applied", "short", byGroup(of("carillon_apply_lag_entries"))],
    ["Round trip between nodes", "s", [of("carillon_link_rtt_seconds"), "{{instance}} to {{peer}}"]],
    ["Keys", "short", byGroup(of("carillon_kv_entries"))],
    [
      "Size of keys, values and records",
      "bytes",
      byGroup(`${of("carillon_kv_bytes")} + ${of("carillon_log_bytes")}`),
    ],
    ["Unfinished queue records", "short", byGroup(of("carillon_queue_unfinished"))],
  ],
  Machines: [
    ["CPU cores", "short", byNode(rate("process_cpu_seconds_total"))],
    [
      "Memory, of the budget",
      "percentunit",
      byNode(`${of("process_resident_memory_bytes")} / ${of("carillon_memory_budget_bytes")}`),
    ],
    [
      "Key index, of its limit",
      "percentunit",
      byNode(`${of("carillon_key_index_bytes")} / ${of("carillon_key_index_limit_bytes")}`),
    ],
    ["Disk used", "bytes", byNode(`${of("carillon_journal_bytes")} + ${of("carillon_data_bytes")}`)],
    ["Disk free", "bytes", byNode(of("carillon_disk_free_bytes"))],
    ["Disk sync, p99", "s", byNode(p99("carillon_journal_sync_duration_seconds", "instance"))],
    ["Event loop delay", "s", byNode(of("carillon_process_event_loop_delay_seconds"))],
  ],
};

const datasource = { type: "prometheus", uid: "${datasource}" };
/** Grafana's grid has 24 columns. */
const [columns, width, height] = [3, 8, 8];

export function dashboardFile(job: string): string {
  let top = 0;
  const panels = Object.entries(rows).flatMap(([title, row]) => {
    const y = top;
    top += 1 + Math.ceil(row.length / columns) * height;
    return [
      { type: "row", title, gridPos: { x: 0, y, w: columns * width, h: 1 } },
      ...row.map(([title, unit, ...queries], at) => ({
        type: "timeseries",
        title,
        datasource,
        gridPos: {
          x: at % columns * width,
          y: y + 1 + Math.floor(at / columns) * height,
          w: width,
          h: height,
        },
        fieldConfig: { defaults: { unit, min: 0 }, overrides: [] },
        targets: queries.map(([expr, legendFormat], index) => ({ refId: "ABC"[index], expr, legendFormat })),
      })),
    ];
  });
  const variable = (name: string, query: string): object => ({
    name,
    type: "query",
    datasource,
    query,
    refresh: 2,
  });
  const dashboard = {
    title: `Carillon: ${job}`,
    tags: ["carillon"],
    schemaVersion: 39,
    time: { from: "now-1h", to: "now" },
    refresh: "30s",
    templating: {
      list: [
        { name: "datasource", type: "datasource", query: "prometheus" },
        { ...variable("job", "label_values(carillon_build_info, job)"), current: { text: job, value: job } },
        { ...variable("instance", 'label_values(up{job="$job"}, instance)'), multi: true, includeAll: true },
      ],
    },
    panels: panels.map((panel, index) => ({ id: index + 1, ...panel })),
  };
  return `${JSON.stringify(dashboard, null, 2)}\n`;
}
