/** The generated alert rules and dashboard: Prometheus accepts them, each rule fires, and nodes have their metrics. */
import { afterAll, expect, test } from "bun:test";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { alertsOf } from "../../../../edge/cli/deploy/alerts.ts";
import { open } from "../../../../mod.ts";
import { testAuthority } from "../../../harness/certificates.ts";
import { needs } from "../../../harness/prerequisite.ts";
import { RealCluster } from "../../../harness/real_cluster.ts";
import { until } from "../../../harness/until.ts";
import { deployed, newFolder, runHere } from "./kit.ts";

const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));
await deployed(root, ["compose"]);
const cwd = join(root, "deploy/compose");
const alerts = alertsOf("carillon");
const { panels } = JSON.parse(readFileSync(join(cwd, "dashboard.json"), "utf8")) as {
  readonly panels: readonly { readonly targets?: readonly { readonly expr: string }[] }[];
};
const queries = panels.flatMap(({ targets = [] }) => targets).map(({ expr }) =>
  expr.replaceAll("$__rate_interval", "5m").replaceAll("$job", "carillon").replaceAll("$instance", ".*")
);
const withPromtool = needs("promtool", Bun.which("promtool") !== null);

/** The samples of an hour, one a minute, in promtool's notation: those of a healthy node, and of one in trouble. */
type Story = readonly (readonly [series: string, healthy: string, troubled: string])[];

const flag = (series: string): Story => [[series, "0x60", "1x60"]];
const unmet = (
  kind: string,
  seconds: number,
): Story => [[`carillon_unmet_seconds{kind="${kind}"}`, `${seconds}x60`, `${seconds}+60x60`]];
const day = 86_400;
const stories: Readonly<Record<string, Story>> = {
  // n1 is restarting at the end of the hour, so the cluster depends on n2.
  ClusterDown: [['carillon_ready{instance="n2"}', "1x60", "_x61"], ['up{instance="n2"}', "1x60", "_x61"]],
  GroupUnavailable: flag('carillon_group_unavailable{group="sin"}'),
  RequestsFailing: [
    ["carillon_failed_requests_total", "0+4x60", "0+60x60"],
    ['carillon_request_duration_seconds_count{group="fra",kind="read"}', "0+1000x60", "0+1000x60"],
  ],
  WritesFailing: flag('carillon_unmet_goals{kind="writes-failing"}'),
  OtherCluster: flag("carillon_other_cluster_peers"),
  ClosedForRestore: flag("carillon_restoring"),
  // A restart is no reason for an alert.
  NodeDown: [["up", "1x58 0 0", "0x60"]],
  NotReady: [["carillon_ready", "1x57 stale 0 0", "0x60"]],
  PeerUnreachable: flag('carillon_link_suspected{peer="n2"}'),
  ReplicaSick: unmet("replica-sick", 300),
  RepairBlocked: unmet("repair-blocked", 600),
  VotesConcentrated: unmet("votes-concentrated", 3_600),
  ChangeStuck: unmet("group-beginning", 600),
  ChangeSlow: unmet("move", 6 * 3_600),
  TenantCut: unmet("tenant-cut", 3_600),
  UpgradeHeld: unmet("upgrade-held", day),
  ErasureOverdue: unmet("erasure-overdue", 1_800),
  UnknownPeer: unmet("unknown-peer", 60),
  KeysHidden: unmet("keys-hidden", 60),
  PartitionStalled: unmet("partition-stalled", 60),
  PartitionDiverged: unmet("partition-diverged", 0),
  SnapshotsFailing: unmet("snapshots-failing", 600),
  GroupBlocked: [['carillon_blocked_seconds{group="fra",by="sin"}', "2x60", "0+60x60"]],
  MergeWaiting: [['carillon_merge_wait_seconds{group="fra"}', "1x60", "0+60x60"]],
  ReplicasDiffer: flag('carillon_state_differs{group="fra"}'),
  ReplicasDiffered: [['carillon_state_mismatches_total{group="fra"}', "1x60", "0x30 1x29"]],
  DiskFull: flag("carillon_disk_full"),
  DiskFilling: [["carillon_disk_free_bytes", "30x60", "10x60"], [
    "carillon_disk_size_bytes",
    "100x60",
    "100x60",
  ]],
  DiskDamaged: flag("carillon_journal_damaged_records_total"),
  DiskSlow: [
    ['carillon_journal_sync_duration_seconds_bucket{le="0.05"}', "0+100x60", "0+90x60"],
    ['carillon_journal_sync_duration_seconds_bucket{le="0.1"}', "0+100x60", "0+100x60"],
    ['carillon_journal_sync_duration_seconds_bucket{le="+Inf"}', "0+100x60", "0+100x60"],
  ],
  KeyIndexFull: flag("carillon_key_index_full"),
  MemoryShort: [["carillon_key_index_bytes", "70x60", "90x60"], [
    "carillon_key_index_limit_bytes",
    "100x60",
    "100x60",
  ]],
  Overloaded: [["carillon_admission_refused_total", "0x57 9 9 9", "0+9x60"]],
  JobsOverdue: unmet("jobs-overdue", 600),
  JobStuck: unmet("job-stuck", 600),
  DeadLetters: unmet("dead-letters", 0),
  QueueGrowing: [['carillon_queue_unfinished{group="fra"}', "1000+100x60", "1000+100x60"], [
    'carillon_unmet_goals{kind="jobs-overdue"}',
    "_x61",
    "1x60",
  ]],
  HistoryCutShort: flag('carillon_history_cut_short{group="fra"}'),
  ClockWrong: [["carillon_clock_error_seconds", "0x60", "-90x60"]],
  // 0 means that the first backup is still to come.
  BackupStale: [
    ["carillon_backup_last_success_timestamp_seconds", "0x40 2400+60x19", "60x60"],
    ["carillon_backup_interval_seconds", "600x60", "600x60"],
  ],
  BackupFailing: flag("carillon_backup_failing"),
  IssuerWithoutKeys: [['carillon_issuer_keys{issuer="web",state="failing"}', "2x60", "0x60"]],
  // The scrapes end with the certificate.
  CertificateExpired: [[
    'carillon_tls_certificate_expiry_timestamp_seconds{instance="n2"}',
    `600x9 stale _x9 ${15 * day}x40`,
    "600x9 stale",
  ]],
  CertificateExpiring: [[
    "carillon_tls_certificate_expiry_timestamp_seconds",
    `${15 * day}x60`,
    `${13 * day}x60`,
  ]],
  AuthorityExpiring: [[
    'carillon_tls_ca_expiry_timestamp_seconds{setting="tls.ca"}',
    `${61 * day}x60`,
    `${59 * day}x60`,
  ]],
};

withPromtool("Prometheus accepts the configuration, the rules and the dashboard's queries", () => {
  expect(runHere(["promtool", "check", "config", "prometheus.yml"], { cwd })).toContain(
    `${alerts.length} rules found`,
  );
  const rules = queries.map((expr, index) => ({ record: `panel:${index}`, expr }));
  writeFileSync(join(root, "panels.yml"), JSON.stringify({ groups: [{ name: "panels", rules }] }));
  expect(runHere(["promtool", "check", "rules", "panels.yml"], { cwd: root })).toContain(
    `${rules.length} rules found`,
  );
});

test("every rule has a story", () => {
  expect(Object.keys(stories).map((name) => `Carillon${name}`)).toEqual(alerts.map(({ name }) => name));
});

for (const troubled of [null, ...Object.keys(stories)]) {
  withPromtool(
    troubled === null ? "no rule fires for a healthy node" : `only ${troubled} fires in its story`,
    () => {
      const tests = [{
        interval: "1m",
        input_series: Object.entries(stories).flatMap(([name, story]) =>
          story.map(([series, healthy, trouble]) => ({
            series: series.replace(
              /\{|$/,
              `{job="carillon",${series.includes("instance=") ? "" : 'instance="n1",'}`,
            ).replace(/,$/, "}"),
            values: name === troubled ? trouble : healthy,
          }))
        ),
        promql_expr_test: [{
          expr: 'count by (alertname) (ALERTS{alertstate="firing"})',
          eval_time: "60m",
          exp_samples: troubled === null ? [] : [{ labels: `{alertname="Carillon${troubled}"}`, value: 1 }],
        }],
      }];
      writeFileSync(join(cwd, "tests.yml"), JSON.stringify({ rule_files: ["alerts.yml"], tests }));
      expect(runHere(["promtool", "test", "rules", "tests.yml"], { cwd })).toContain("SUCCESS");
    },
  );
}

test("docs/operating/monitoring.md lists every alert, with its severity", () => {
  const page = readFileSync(join(import.meta.dir, "../../../../docs/operating/monitoring.md"), "utf8");
  expect(
    [...page.matchAll(/^\| (\*\*)?`(Carillon\w+)`/gm)].map(([, bold, name]) => [name, bold !== undefined]),
  )
    .toEqual(alerts.map(({ name, severity }) => [name, severity === "critical"]));
});

test(
  "a node has every metric that the rules and the dashboard name, and says when it is not ready",
  async () => {
    const tls = await testAuthority();
    await using cluster = await RealCluster.start({
      tls,
      beforeStart: (nodes) =>
        Promise.resolve(
          nodes.forEach((node) =>
            node.env = { CARILLON_TLS_CA: tls.ca, CARILLON_BACKUP_TO: join(root, "backups") }
          ),
        ),
    });
    const [first, ...others] = cluster.nodes;
    await using carillon = await open(first!.url, { ca: tls.ca });
    await carillon.kv.put("a", "1");
    const scrape = async (): Promise<string> =>
      await (await fetch(`${first!.url}/metrics`, { tls: { ca: tls.ca } })).text();
    const named = new Set(
      [...alerts.map(({ expr }) => expr), ...queries].join(" ").match(/\b(carillon|process)_\w+/g),
    );
    // This one has samples only while a group is blocked, as in tests/edge/node/lost_quorum.test.ts.
    named.delete("carillon_blocked_seconds");
    // This one needs an issuer, as in tests/jwt/cli.long.test.ts.
    named.delete("carillon_issuer_keys");
    // These need an unmet goal, as in tests/edge/health/unmet.test.ts.
    named.delete("carillon_unmet_seconds");
    named.delete("carillon_unmet_goals");
    let absent: string[] = [];
    await until(() => `the node has ${absent.join(", ")}`, async () => {
      const page = await scrape();
      absent = [...named].filter((name) => !new RegExp(`^${name}[ {]`, "m").test(page));
      return absent.length === 0 && page.includes("\ncarillon_ready 1\n");
    });
    await Promise.all(others.map((node) => node.kill()));
    await until("the node is not ready", async () => (await scrape()).includes("\ncarillon_ready 0\n"));
  },
  120_000,
);
