/** The files for monitoring: a scrape configuration and alert rules for Prometheus, and a dashboard for Grafana. */
import { alertsFile } from "./alerts.ts";
import { dashboardFile } from "./dashboard.ts";
import { secretPaths } from "./files.ts";
import type { Plan, Platform } from "./platform.ts";

const alertsName = "alerts.yml";

/** Contents by name. Without a token for metrics, the operator has a scrape configuration of their own. */
export function monitoringFiles(plan: Plan, platform: Platform, hasToken: boolean): Record<string, string> {
  return {
    ...hasToken && { "prometheus.yml": prometheusFile(plan, platform) },
    [alertsName]: alertsFile(plan.label),
    "dashboard.json": dashboardFile(plan.label),
  };
}

function prometheusFile({ label, nodes, shipsCertificates }: Plan, { targetOf }: Platform): string {
  const urls = nodes.map(({ http }) => new URL(http));
  const targets = urls.map(({ host }, index) => JSON.stringify(targetOf?.(index) ?? host));
  return `# Scrapes every node. Paths are relative to this file; Prometheus needs no other secret.
rule_files: [${alertsName}]
scrape_configs:
  - job_name: ${JSON.stringify(label)}
    scheme: ${urls[0]!.protocol.slice(0, -1)}
    authorization: { credentials_file: ${secretPaths.metrics} }
${shipsCertificates ? `    tls_config: { ca_file: ${secretPaths.ca} }\n` : ""}    static_configs:
      - targets: [${targets.join(", ")}]
`;
}
