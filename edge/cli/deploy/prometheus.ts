/** The files for monitoring: a scrape configuration and alert rules for Prometheus, and a dashboard for Grafana. */
import { alertsFile } from "./alerts.ts";
import { dashboardFile } from "./dashboard.ts";
import { secretPaths } from "./files.ts";
import { type DeployNode, indexOf, type Plan, type Platform } from "./platform.ts";

export const scrapesName = "prometheus.yml";
const alertsName = "alerts.yml";

/**
 * Contents by name. Without a token for metrics, the operator has a scrape configuration of their own.
 * `present`: the directory's scrape configuration, in which rollouts mark the removed nodes.
 */
export function monitoringFiles(
  plan: Plan,
  platform: Platform,
  hasToken: boolean,
  present: string,
): Record<string, string> {
  return {
    ...hasToken && { [scrapesName]: prometheusFile(plan, platform, present) },
    [alertsName]: alertsFile(plan.label),
    "dashboard.json": dashboardFile(plan.label),
  };
}

/** Comments the node's target out, or in again. The rest of the text, which may be edited, stays as it is. */
export function withTarget(
  text: string,
  plan: Plan,
  platform: Platform,
  node: string,
  isScraped: boolean,
): string {
  const { scraped, removed } = linesOf(plan.nodes.find(({ name }) => name === node)!, plan, platform);
  return isScraped ? text.replace(removed, () => scraped) : text.replace(scraped, () => removed);
}

/** Adds the missing targets after the last one that the text has, and keeps its edits. Null if it has none. */
export function withAllTargets(text: string, plan: Plan, platform: Platform): string | null {
  const lines = plan.nodes.map((node) => linesOf(node, plan, platform));
  const last = lines.flatMap(({ scraped, removed }) => [scraped, removed]).findLast((one) =>
    text.includes(one)
  );
  if (last === undefined) return null;
  const missing = lines.filter(({ scraped, removed }) => !text.includes(scraped) && !text.includes(removed));
  return text.replace(last, () => last + missing.map(({ scraped }) => scraped).join(""));
}

export function withoutTargets(
  text: string,
  plan: Plan,
  platform: Platform,
  nodes: readonly DeployNode[],
): string {
  return nodes.flatMap((node) => Object.values(linesOf(node, plan, platform))).reduce(
    (rest, line) => rest.replace(line, ""),
    text,
  );
}

function linesOf(
  { name, http }: DeployNode,
  plan: Plan,
  { targetOf }: Platform,
): Record<"scraped" | "removed", string> {
  // The name tells a removed node from a successor at the same address.
  const item = `- ${JSON.stringify(targetOf?.(indexOf(plan, name)) ?? new URL(http).host)} # ${name}`;
  return { scraped: `          ${item}\n`, removed: `          # ${item}, which the cluster has removed\n` };
}

function prometheusFile(
  plan: Plan,
  platform: Platform,
  present: string,
): string {
  const { label, nodes, shipsCertificates } = plan;
  const targets = plan.nodes.map((node) => linesOf(node, plan, platform))
    .map(({ scraped, removed }) => present.includes(removed) ? removed : scraped);
  return `# Scrapes every node. Paths are relative to this file; Prometheus needs no other secret.
rule_files: [${alertsName}]
scrape_configs:
  - job_name: ${JSON.stringify(label)}
    scheme: ${new URL(nodes[0]!.http).protocol.slice(0, -1)}
    authorization: { credentials_file: ${secretPaths.metrics} }
${shipsCertificates ? `    tls_config: { ca_file: ${secretPaths.ca} }\n` : ""}    static_configs:
      - targets:
${targets.join("")}`;
}
